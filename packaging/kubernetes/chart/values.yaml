# The container image. `scripts/image` builds it. Quote a tag such as "1.10", which YAML would read as 1.1.
image: {repository: ferrovia, tag: "", pullPolicy: IfNotPresent}

# The pods that serve requests.
replicas: 2

cluster:
  # Shares certificates, sessions and rate limits between the pods. `auto` is on for a new `helm install`, and with
  # `controlReplicas`, `existingSecret` or `acme.email`. Otherwise an upgrade keeps what it has, and `helm template` is off.
  enabled: auto
  # Keeps the shared state in encrypted ConfigMaps, so that it outlives all pods. This grants write access to the ConfigMaps
  # of the release's namespace. `auto` is on if the cluster is created with `enabled: true` or one of the three values above,
  # unless another release has its store there.
  store: auto
  # Runs this many separate control nodes. The `replicas` then are data nodes, without API access or the cluster secret.
  controlReplicas: 0
  # A Secret with the key `secret`, instead of a generated one: `openssl rand -hex 32`.
  existingSecret: ""
  # A Secret with the key `token`, for data nodes with `existingSecret`: `ferrovia cluster token --role=data`.
  existingTokenSecret: ""
  # A free Service IP at which data nodes reach the control nodes. Only for Kubernetes without cluster DNS.
  serviceIP: ""

dashboard:
  # Serves the dashboard behind a password, at the ClusterIP Service `<release>-dashboard`. `auto` is on in a cluster and
  # with `existingSecret`, unless `arguments` set `api.insecure` or a file provider.
  enabled: auto
  # A Secret with htpasswd lines in the key `users`, instead of a generated password.
  existingSecret: ""

acme:
  # Creates the certificate resolver `acme`, with the HTTP-01 challenge. Define other resolvers in `arguments`.
  email: ""
  # The CA's directory URL. Default: Let's Encrypt.
  caServer: ""
  # A Secret with the key `ca.crt`, to verify a private `caServer`.
  caSecret: ""

# The sources of routes. The RBAC role grants only what the enabled providers need.
providers:
  ingress: true        # Ingress
  crd: true            # IngressRoute, Middleware and Traefik's other kinds, if the CRDs are installed
  gateway: false       # Gateway API, if the CRDs are installed
  ingressNginx: false  # Ingresses with ingress-nginx annotations

# Creates a LoadBalancer Service per Gateway, with its own address and ports. This grants the role write access to Services.
servicePerGateway: false

# Publishes this Service's address in the status of Ingresses and Gateways. Disable it while another controller serves the
# same objects.
publishAddress: true

# Publishes the nodes' internal IPs in the status of Ingresses, instead of the Service's address. It needs the ClusterRole, so
# `namespaces` must be empty.
reportNodeInternalIPs: false

# Watches only these namespaces, with a Role in each instead of a ClusterRole.
namespaces: []

# The IngressClass that new Ingresses select with `ingressClassName`.
ingressClass: {name: ferrovia, isDefault: false}

# Redirects HTTP to HTTPS, on port 443 of the Service.
redirectToHttps: false

service:
  type: LoadBalancer
  annotations: {}
  # Local always preserves the client IP address; Cluster does so only with the PROXY protocol.
  externalTrafficPolicy: Local

# Additional options, as flags: `--accessLog=true`. Data nodes do not get those for providers, certificate resolvers,
# the cluster, the editor and the API token.
arguments: []

# Environment variables from Secrets, such as DNS provider credentials: {CF_DNS_API_TOKEN: {secret: cloudflare, key: token}}
environment: {}
# The same for data nodes, which do not get `environment`.
dataEnvironment: {}

# The container's resources. `limits: null` removes the limit.
resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}
