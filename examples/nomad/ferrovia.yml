entryPoints:
  web:
    address: ":80"
    http: {redirections: {entryPoint: {to: websecure}}}
    # Keep accepting until the floating IP has moved, then finish the requests in flight.
    transport: {lifeCycle: {requestAcceptGraceTimeout: 5s, graceTimeOut: 20s}}
  websecure:
    address: ":443"
    asDefault: true
    http: {tls: {certResolver: letsencrypt}}
    transport: {lifeCycle: {requestAcceptGraceTimeout: 5s, graceTimeOut: 20s}}
  internal: {address: ":8080"}

ping: {entryPoint: internal}
api: {dashboard: true}

providers:
  consulCatalog:
    exposedByDefault: false
    endpoint: {address: "127.0.0.1:8500"}
  file: {directory: local/dynamic}

certificatesResolvers:
  letsencrypt:
    acme:
      email: admin@example.org
      # Outside the allocation directory, which is deleted with the allocation.
      storage: /etc/ferrovia/acme.json
      keyType: EC256
      dnsChallenge: {provider: rfc2136}

dataDir: /var/lib/ferrovia
cluster:
  peers: ["192.0.2.11:4242", "192.0.2.12:4242"]
  secretFile: /etc/ferrovia/secret
