# A DaemonSet with a value of nearly every section.
imagePullSecrets: [registry]
commonLabels: {team: edge}
deployment:
  kind: DaemonSet
  imagePullSecrets: [{name: mirror}]
  terminationGracePeriodSeconds: 120
  podAnnotations: {prometheus.io/port: 9100}
  podLabels: {app.kubernetes.io/name: other}
  initContainers: [{name: prepare, image: registry.example.org/prepare}]
  additionalContainers: [{name: shipper, image: registry.example.org/shipper}]
  additionalVolumes: [{name: tmp, emptyDir: {sizeLimit: 1Gi}}, {name: logs, emptyDir: {}}]
additionalVolumeMounts: [{name: logs, mountPath: /logs}]
volumes: [{name: routes, type: configMap, mountPath: /routes}, {name: example.org, type: secret, mountPath: /tls}]
persistence: {enabled: true, accessMode: ReadWriteMany}
nodeSelector: {edge: true}
tolerations: [{key: edge, operator: Exists}]
environment: {TZ: UTC, TOKEN: {secret: credentials, key: token}}
env: [{name: LIMIT, value: 20000000}]
envFrom: [{secretRef: {name: credentials}}]
podSecurityContext: {runAsUser: ""}
securityContext: {readOnlyRootFilesystem: false}
livenessProbe: {httpGet: {path: "/ping?condition=serving"}}
serviceAccountAnnotations: {example.org/role: dns}
ports:
  web:
    hostPort: 80
    http: {redirections: {entryPoint: {to: websecure, permanent: false}}}
    proxyProtocol: {trustedIPs: [], insecure: false}
  websecure:
    hostPort: 443
    nodePort: 30443
    http3: {enabled: true}
    forwardedHeaders: {trustedIPs: [10.0.0.0/8, "fd00::/8"]}
    http: {maxHeaderBytes: 2000000}
    tls: {domains: [{main: example.org, sans: ["*.example.org"]}]}
  dns: {port: 53, protocol: UDP, expose: true}
  postgres_read_replica: {port: 5432, expose: {internal: true}}
service:
  spec: {loadBalancerIP: 192.0.2.7, ipFamilyPolicy: PreferDualStack}
  additionalServices:
    internal: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8]}
metrics:
  prometheus:
    addRoutersLabels: true
    buckets: 0.1,1
    serviceMonitor: {enabled: true, interval: 15s}
extraObjects: [{apiVersion: v1, kind: ConfigMap, metadata: {name: routes}, data: {text: '{{ env "TZ" }}'}}]
