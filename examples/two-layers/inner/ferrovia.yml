entryPoints:
  https:
    address: ":443"
    proxyProtocol: {trustedIPs: [192.0.2.11, 192.0.2.12], required: true}
    http: {tls: {certResolver: dns}, middlewares: [hsts@file, per-client@file]}
    transport: &graceful
      # A stopping proxy keeps accepting until the outer layer has seen /ping fail.
      lifeCycle: {requestAcceptGraceTimeout: 3s, graceTimeOut: 30s}
      # A stopping outer proxy cannot ask clients to reconnect, so this layer does it regularly.
      keepAliveMaxTime: 20s
      respondingTimeouts: {idleTimeout: 10s}
  ping: {address: ":8082", transport: *graceful}
ping: {entryPoint: ping}
providers: {file: {filename: /etc/ferrovia/routes.yml}}
cluster: {peers: ["tasks.inner_proxy:4242"], secretFile: /run/secrets/cluster-secret}
certificatesResolvers:
  dns:
    acme:
      email: admin@example.org
      storage: /var/lib/ferrovia/acme.json
      keyType: EC256
      dnsChallenge: {provider: rfc2136}
