# One object of each kind, with failures, so that responses have their optional fields.
http:
  routers:
    r: {rule: Host(`shop.localhost`), service: r, middlewares: [waf, r]}
    secure: {rule: Host(`secure.localhost`), service: r, middlewares: [login, bots], tls: {certResolver: ca}}
    broken: {rule: Host(`broken.localhost`), service: missing}
  services:
    r: {loadBalancer: {servers: [{url: "http://CLOSED"}]}}
  middlewares:
    r: {httpCache: {}}
    login: {basicAuth: {users: ["kim:{SHA}nkJodvVJaGQeFTymJqcWXaiNKHk="]}}
    bots: {browserCheck: {}}
    waf:
      waf:
        rules: ""
        mode: block
        directives: ['SecRule ARGS:q "@streq bad" "id:1,phase:1,deny,msg:bad"']
tcp:
  routers:
    r: {rule: HostSNI(`db.localhost`), service: r, middlewares: [r], tls: {passthrough: true}}
  services:
    r: {loadBalancer: {servers: [{address: "CLOSED"}]}}
  middlewares:
    r: {inFlightConn: {amount: 5}}
udp:
  routers:
    r: {entryPoints: [dns], service: r}
  services:
    r: {loadBalancer: {servers: [{address: "CLOSED"}]}}
