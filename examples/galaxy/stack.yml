version: "3.8"

services:
  proxy:
    image: ${IMAGE:-ferrovia-drop-in}
    hostname: "{{.Node.Hostname}}"      # the cluster node's name, which outlasts the task
    command:
      - --entryPoints.web.address=:80
      - --entryPoints.web.http.redirections.entryPoint.to=websecure
      - --entryPoints.websecure.address=:443
      - --entryPoints.ping.address=:8082
      # A stopping proxy keeps accepting until keepalived has moved the address. Requests then have 30 s to finish.
      - --entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=5s
      - --entryPoints.websecure.transport.lifeCycle.requestAcceptGraceTimeout=5s
      - --entryPoints.ping.transport.lifeCycle.requestAcceptGraceTimeout=5s
      - --entryPoints.websecure.transport.lifeCycle.graceTimeOut=30s
      # The router of /ping is in rules/sites.yml, so a proxy without its sites is never healthy.
      - --ping.entryPoint=ping
      - --ping.manualRouting=true
      - --metrics.prometheus.manualRouting=true
      - --api.dashboard=true
      - --providers.file.directory=/etc/galaxy/rules
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=edge
      - --certificatesResolvers.dns.acme.email=admin@example.org
      - --certificatesResolvers.dns.acme.caServer=${ACME_CA:-https://acme-v02.api.letsencrypt.org/directory}
      - --certificatesResolvers.dns.acme.storage=/var/lib/ferrovia/acme.json
      - --certificatesResolvers.dns.acme.keyType=EC256
      - --certificatesResolvers.dns.acme.dnsChallenge.provider=rfc2136
      - --cluster.peers=tasks.edge_proxy:4242
      - --cluster.secretFile=/run/secrets/cluster-secret
    environment:
      RFC2136_NAMESERVER: ns.example.org
      RFC2136_TSIG_FILE: /run/secrets/dns-key
      LEGO_CA_CERTIFICATES: ${ACME_CA_ROOT:-}   # for a private CA: a file in /etc/galaxy
    secrets: [cluster-secret, dns-key, dashboard-users]
    # Host mode keeps the client IP.
    ports:
      - {target: 80, published: 80, mode: host}
      - {target: 443, published: 443, mode: host}
      - {target: 8082, published: 8082, mode: host}
    volumes:
      - /etc/galaxy:/etc/galaxy:ro
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - data:/var/lib/ferrovia
    networks: [edge]
    healthcheck: {test: [CMD, traefik, healthcheck], interval: 2s, timeout: 30s, retries: 10, start_period: 5s}
    stop_grace_period: 40s
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement: {constraints: [node.role == manager, node.labels.proxy == true]}
      restart_policy: {delay: 1s}
      # The delay lets keepalived see one proxy return before the other stops.
      update_config: {parallelism: 1, delay: 5s, failure_action: rollback}
      rollback_config: {parallelism: 1, delay: 5s}
      labels:
        traefik.enable: "true"
        traefik.http.routers.dashboard.rule: Host(`proxy.galaxy.example.org`)
        traefik.http.routers.dashboard.entrypoints: websecure
        traefik.http.routers.dashboard.tls.certresolver: dns
        traefik.http.routers.dashboard.service: api@internal
        traefik.http.routers.dashboard.middlewares: admins
        traefik.http.middlewares.admins.basicauth.usersfile: /run/secrets/dashboard-users
        traefik.http.services.unused.loadbalancer.server.port: "80"   # every Swarm service needs a port

networks:
  edge: {name: edge, driver: overlay}

volumes:
  data:

secrets:
  cluster-secret: {external: true}
  dns-key: {external: true}
  dashboard-users: {external: true}
