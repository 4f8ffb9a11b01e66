http:
  routers:
    dashboard: {rule: "Host(`proxy.example.org`)", middlewares: [admins], service: api@internal}
  middlewares:
    admins: {basicAuth: {usersFile: /etc/ferrovia/users}}
    secure-headers:
      headers:
        stsSeconds: 31536000
        contentTypeNosniff: true
tls:
  options:
    default: {sniStrict: true}
