http:
  routers:
    photos:
      description: Monitored site
      rule: Host(`photos.home.localhost`)
      entryPoints:
        - websecure
      service: photos
      middlewares:
        - photos-login
      tls: {}
    photos-http:
      rule: Host(`photos.home.localhost`)
      entryPoints:
        - web
      service: noop@internal
      middlewares:
        - to-https
  middlewares:
    photos-login:
      basicAuth:
        realm: photos.home.localhost
        removeHeader: true
        users:
          - kim:HASH
    to-https:
      redirectScheme:
        permanent: true
        scheme: https
  services:
    photos:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:1
