# The static configuration of Ferrovia. `systemctl reload ferrovia` reads it again; `ferrovia check` says what is wrong.
# Every option: https://github.com/ferrovia-proxy/ferrovia/blob/main/docs/reference.md

entryPoints:
  web:
    address: ":80"
  websecure:
    address: ":443"
    http:
      tls: {}
  # The API, the dashboard and /ping, for this machine alone.
  traefik:
    address: "127.0.0.1:8080"

# Routes, services and certificates: YAML or TOML files, read again when they change.
providers:
  file:
    directory: /etc/ferrovia/dynamic

api: {insecure: true}
ping: {}

# An access log, which logrotate rotates:
# accessLog:
#   filePath: /var/log/ferrovia/access.log

# Automatic certificates:
# certificatesResolvers:
#   letsencrypt:
#     acme:
#       email: you@example.org
#       storage: /var/lib/ferrovia/acme.json
#       httpChallenge: {entryPoint: web}
