entryPoints:
  http:
    address: ":80"
    http: {redirections: {entryPoint: {to: https, permanent: false}}}
    # A stopping proxy keeps accepting until keepalived has moved the address.
    transport: &graceful {lifeCycle: {requestAcceptGraceTimeout: 5s, graceTimeOut: 50s}}
  https: {address: ":443", transport: *graceful}
  ping: {address: "127.0.0.1:8082", transport: *graceful}
ping: {entryPoint: ping}
providers: {file: {filename: /etc/ferrovia/routes.yml}}
