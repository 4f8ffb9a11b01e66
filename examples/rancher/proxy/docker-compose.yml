version: "2"
services:
  ferrovia:
    image: registry.example.org/ferrovia:0.4.0
    command:
      - --entryPoints.web.address=:8000
      - --entryPoints.web.asDefault=true
      # Keep accepting until the load balancer has seen /ping fail. Both fit into Docker's 10 s stop timeout.
      - --entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=4s
      - --entryPoints.web.transport.lifeCycle.graceTimeOut=5s
      - --entryPoints.ping.address=:8080
      - --ping.entryPoint=ping
      - --providers.rancher.exposedByDefault=false
      - --entryPoints.admin.address=:8443
      - --api.dashboard=true
      - --providers.file.filename=/etc/ferrovia/dashboard.yml
    ports: ["80:8000", "8080:8080", "8443:8443"]
    volumes: ["/etc/ferrovia:/etc/ferrovia:ro"]
    labels:
      # One container on each host that has the label.
      io.rancher.scheduler.global: "true"
      io.rancher.scheduler.affinity:host_label: traefik_lb=true
