http:
  routers:
    dashboard: {entryPoints: [admin], rule: "PathPrefix(`/`)", tls: {}, middlewares: [admins], service: api@internal}
  middlewares:
    admins: {basicAuth: {usersFile: /etc/ferrovia/users}}
