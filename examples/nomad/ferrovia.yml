entryPoints:
  web:
    address: ":80"
    http: {redirections: {entryPoint: {to: websecure}}}
  websecure:
    address: ":443"
    http: {tls: {certResolver: letsencrypt}}
    # The other machine has the address within this time, and this one serves until then.
    transport: {lifeCycle: {requestAcceptGraceTimeout: 5s, graceTimeOut: 10s}}
  internal: {address: ":8080"}

ping: {entryPoint: internal}

providers:
  consulCatalog:
    exposedByDefault: false
    endpoint: {address: "127.0.0.1:8500"}
  file: {directory: local/dynamic}

certificatesResolvers:
  letsencrypt:
    acme:
      email: admin@example.org
      # Outside the folder of the allocation, which is gone with it.
      storage: /etc/ferrovia/acme.json
      dnsChallenge: {provider: gandiv5}

# The kernel counts demotions, also those of /etc/rc while the machine starts. The file says that one of them is ours.
hooks:
  preDrain:
    - /bin/sh
    - -c
    - test -e /var/run/demoted || { /sbin/ifconfig -g carp carpdemote && touch /var/run/demoted; }
  onReady:
    - /bin/sh
    - -c
    - test ! -e /var/run/demoted || { /sbin/ifconfig -g carp -carpdemote && rm /var/run/demoted; }
