version: "3.8"

services:
  proxy:
    image: ${IMAGE:-ferrovia}
    hostname: "{{.Node.Hostname}}"      # the cluster node's name, which outlasts the task
    configs:
      - {source: static, target: /etc/ferrovia/ferrovia.yml}
      - {source: routes, target: /etc/ferrovia/routes.yml}
    environment:
      RFC2136_NAMESERVER: ns.example.org
      RFC2136_TSIG_FILE: /run/secrets/dns-key
    secrets:
      - {source: cluster-secret, uid: "65532", mode: 0400}
      - {source: dns-key, uid: "65532", mode: 0400}
    # Host mode keeps the outer machine's IP, which trustedIPs checks.
    ports:
      - {target: 443, published: 443, mode: host}
      - {target: 8082, published: 8082, mode: host}
    volumes: ["data:/var/lib/ferrovia"]
    networks: [public]
    healthcheck: {test: [CMD, ferrovia, healthcheck], interval: 2s, timeout: 30s, retries: 10, start_period: 5s}
    stop_grace_period: 40s
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement: {constraints: [node.labels.proxy == true]}
      restart_policy: {delay: 1s}
      update_config: {parallelism: 1, delay: 3s, failure_action: rollback}
      rollback_config: {parallelism: 1, delay: 3s}

networks:
  public: {name: public, driver: overlay}

volumes:
  data:

# Swarm's configs are immutable, so each change needs a new REVISION.
configs:
  static: {file: ferrovia.yml, name: "inner-static-${REVISION:-1}"}
  routes: {file: routes.yml, name: "inner-routes-${REVISION:-1}"}

secrets:
  cluster-secret: {external: true}
  dns-key: {external: true}
