version: "3.8"

# Applications need no labels: with dnsrr, a service's name resolves to its tasks.
# Give the images a HEALTHCHECK, and let them finish their requests on SIGTERM.
x-application: &application
  networks: [public]
  stop_grace_period: 30s
  deploy:
    replicas: 3
    endpoint_mode: dnsrr
    update_config: {parallelism: 1, order: start-first, failure_action: rollback}

services:
  portal:
    <<: *application
    image: registry.example.org/portal:${VERSION:-1}
  notebooks:
    <<: *application
    image: registry.example.org/notebooks:${VERSION:-1}

networks:
  public: {external: true}
