# docs/reference/helm-values.md has the details. Unknown and mistyped values get a warning in the install notes.

# The container image. `scripts/image` builds it. Quote a tag such as "1.10", which YAML would read as 1.1.
image: {repository: ferrovia, tag: "", pullPolicy: IfNotPresent}

# Secrets for a private registry: [{name: registry}]
imagePullSecrets: []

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

# The IngressClass that new Ingresses select with `ingressClassName`. `enabled: false` omits it.
ingressClass: {name: ferrovia, isDefault: false}

# The GatewayClass of `providers.gateway`. Takes enabled, labels and name, which defaults to the release's.
gatewayClass: {}

# Redirects HTTP to HTTPS, on port 443 of the Service.
redirectToHttps: false

# Entry points, by name. Yours are merged into these, and `web: {enabled: false}` removes one:
#   web: {port: 8000, exposedPort: 80, expose: {default: true}}
#   websecure: {port: 8443, exposedPort: 443, expose: {default: true}, http: {tls: {enabled: true}}}
#   traefik: {port: 8080}
# A port also takes protocol, hostPort, hostIP, nodePort, http3.enabled, and entry point options such as proxyProtocol.
# ports: {}

# The Service for clients. It also takes enabled, labels, single and additionalServices.
service:
  type: LoadBalancer
  annotations: {}
  # Local always preserves the client IP address; Cluster does so only with the PROXY protocol.
  externalTrafficPolicy: Local
  # The client networks that the load balancer admits. Empty admits all.
  loadBalancerSourceRanges: []
  # Other fields of the Service, such as loadBalancerIP, loadBalancerClass, externalIPs and ipFamilyPolicy.
  spec: {}

# Additional options, as flags: `--accessLog=true`. Data nodes do not get those for providers, certificate resolvers,
# the cluster, the editor and the API token.
arguments: []

# Sets core.zone from each pod's label topology.kubernetes.io/zone, for zone-aware balancing.
zoneAware: false
# Environment variables, plain or from Secrets: {TZ: UTC, CF_DNS_API_TOKEN: {secret: cloudflare, key: token}}
environment: {}
# The same for data nodes, which do not get `environment`.
dataEnvironment: {}
# Environment variables as Kubernetes writes them. Data nodes do not get them.
env: []
# Secrets and ConfigMaps whose keys become environment variables. Data nodes do not get them.
envFrom: []

# The container's resources. `limits: null` removes the limit.
resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}

# The workload. It also takes annotations, labels, minReadySeconds, revisionHistoryLimit, lifecycle, dnsPolicy, dnsConfig,
# hostAliases, hostUsers, runtimeClassName and shareProcessNamespace.
deployment:
  # Deployment or DaemonSet.
  kind: Deployment
  # A terminating pod accepts requests for 10 s, and finishes them until 10 s before this deadline.
  terminationGracePeriodSeconds: 60
  podAnnotations: {}
  podLabels: {}
  initContainers: []
  additionalContainers: []
  # Volumes of any type, for `additionalVolumeMounts` and the other containers.
  additionalVolumes: []

# Listens on the node's own addresses, with all ports. Prefer `ports.<name>.hostPort`.
hostNetwork: false

# By default, a new pod is ready before an old one stops. With host ports, one pod at a time stops first.
updateStrategy: {}

# Takes enabled, and maxUnavailable or minAvailable. Default: {maxUnavailable: 1}
podDisruptionBudget: {}

# A HorizontalPodAutoscaler. It needs maxReplicas, and takes minReplicas (default: `replicas`), metrics and behavior.
autoscaling: {enabled: false}

# Placement, as in a pod's spec.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# By default, pods prefer different nodes. A constraint without labelSelector selects the workload's own pods.
topologySpreadConstraints: []

# Merged into {periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3}. It requests /ping.
readinessProbe: {}
# Merged into {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3}. It opens a connection.
livenessProbe: {}
# Merged into {periodSeconds: 1, failureThreshold: 600}. By default, only clusters have it.
startupProbe: {}

# Merged into {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}.
# `runAsUser: ""` removes that field.
# podSecurityContext: {}

# Merged into {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}.
# securityContext: {}

# An existing account to use instead of the chart's.
serviceAccount: {name: ""}
# Annotations of the chart's account, as for a cloud's workload identity.
serviceAccountAnnotations: {}
# Creates the roles and their bindings.
rbac: {enabled: true}

# Secrets and ConfigMaps to mount: [{name: geoip, type: configMap, mountPath: /geoip}]
volumes: []
# Mounts of `deployment.additionalVolumes`.
additionalVolumeMounts: []
# A PersistentVolumeClaim at /data. A cluster with a store needs none for its certificates.
persistence: {enabled: false}

metrics:
  # Serves /metrics on port 9100, with `enabled: true` or one of these.
  prometheus:
    service: {enabled: false}
    serviceMonitor: {enabled: false}

# Labels for the chart's objects and pods.
commonLabels: {}

# More objects for the release, such as a TLSStore or a Gateway. The chart does not expand templates in them.
extraObjects: []
