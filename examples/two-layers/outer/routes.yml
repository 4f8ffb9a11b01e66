tcp:
  routers:
    all: {entryPoints: [https], rule: "HostSNI(`*`)", tls: {passthrough: true}, service: nodes}
  services:
    nodes:
      loadBalancer:
        strategy: source
        serversTransport: with-client-address
        servers:
          - {address: "192.0.2.21:443"}
          - {address: "192.0.2.22:443"}
          - {address: "192.0.2.23:443"}
        healthCheck: {port: 8082, http: {path: /ping}, interval: 500ms, timeout: 1s, fall: 2}
  serversTransports:
    with-client-address: {proxyProtocol: {version: 2}}
