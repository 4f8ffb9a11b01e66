# The static configuration of Ferrovia, as somebody has edited it.
entryPoints:
  web:
    address: ":80"
  websecure:
    address: ":443"
    http:
      tls: {certResolver: office}
    http3: {enabled: true}      # no such option: it had no effect, and must not keep the program from starting
  traefik:
    address: "127.0.0.1:8080"

providers:
  file:
    directory: /etc/ferrovia/dynamic

api: {insecure: true}
ping: {}
accessLog: {filePath: /var/log/ferrovia/access.log}

certificatesResolvers:
  office:
    acme:
      email: you@example.org
      caServer: https://127.0.0.1:14000/dir
      caCertificates: [/etc/ferrovia/ca.pem]
      storage: /var/lib/ferrovia/acme.json
      httpChallenge: {entryPoint: web}
