# Ferrovia's static configuration. Validate it with `ferrovia check`, and apply it with `systemctl reload ferrovia`.
# All options: /usr/share/doc/ferrovia/docs/reference.md

entryPoints:
  web:
    address: ":80"
  websecure:
    address: ":443"
    http:
      tls: {}
  # The API, /ping and the dashboard (http://127.0.0.1:8080/dashboard/), on localhost only. For remote access, use an
  # SSH tunnel: ssh -L 8080:127.0.0.1:8080 server
  traefik:
    address: "127.0.0.1:8080"

# Routers, services and certificates: YAML or TOML files, reloaded when they change.
providers:
  file:
    directory: /etc/ferrovia/dynamic

api:
  # Serves the API and the dashboard on the `traefik` entry point.
  insecure: true
  # Editing and reading need a login, also on localhost.
  editor: {requireLogin: true}
ping: {}

# Access log, rotated by logrotate:
# accessLog:
#   filePath: /var/log/ferrovia/access.log

# Automatic TLS certificates, for routers that select this resolver. The dashboard asks for the account's email
# address; `email` here overrides it.
certificatesResolvers:
  letsencrypt:
    acme:
      storage: /var/lib/ferrovia/acme.json
      keyType: EC256
      httpChallenge: {entryPoint: web}
