# Demo sites. Browsers and curl send every hostname below localhost to this machine.
http:
  routers:
    shop:
      rule: Host(`shop.localhost`)
      service: two-servers
      middlewares: [cache]
    photos:
      rule: Host(`photos.localhost`)
      service: two-servers
      middlewares: [login]
    grafana:
      rule: Host(`grafana.localhost`)
      service: two-servers
      middlewares: [this-machine]
    store:
      rule: Host(`store.localhost`)
      service: noop@internal
      middlewares: [to-shop]

  middlewares:
    cache:
      httpCache: {}
    login:
      basicAuth:
        users: ["demo:$apr1$quick$M.iUrZ2HsFknSROcu9EnL."]  # the password is "demo"
    this-machine:
      ipAllowList:
        sourceRange: [127.0.0.0/8]
    to-shop:
      redirectRegex:
        regex: ^http://store\.localhost(.*)
        replacement: http://shop.localhost${1}
