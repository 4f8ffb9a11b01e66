# Ferrovia in the namespace `ferrovia`. `scripts/manifests` writes this file; edit the chart.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ferrovia
  namespace: ferrovia
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: ferrovia}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ferrovia
  namespace: ferrovia
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ferrovia
rules:
  - apiGroups: [""]
    resources: [services, secrets, configmaps, nodes, namespaces]
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses, ingressclasses]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses/status]
    verbs: [update, patch]
  - apiGroups: [traefik.io]
    resources:
      - ingressroutes
      - ingressroutetcps
      - ingressrouteudps
      - middlewares
      - middlewaretcps
      - traefikservices
      - serverstransports
      - serverstransporttcps
      - tlsoptions
      - tlsstores
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ferrovia
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: ferrovia}
subjects:
  - {kind: ServiceAccount, name: ferrovia, namespace: ferrovia}
---
apiVersion: v1
kind: Service
metadata:
  name: ferrovia
  namespace: ferrovia
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  selector: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: ferrovia}
  ports:
    - {name: web, port: 80, targetPort: web}
    - {name: websecure, port: 443, targetPort: websecure}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ferrovia
  namespace: ferrovia
  labels: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: ferrovia}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: ferrovia}
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: ferrovia}
    spec:
      serviceAccountName: ferrovia
      # Must be longer than the sum of the two graceful shutdown timeouts below.
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: ferrovia}
      containers:
        - name: ferrovia
          image: ferrovia:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - --entryPoints.web.address=:8000
            - --entryPoints.websecure.address=:8443
            - --entryPoints.websecure.http.tls=true
            - --entryPoints.traefik.address=:8080
            # New requests keep arriving until every node knows that this pod is terminating.
            - --entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=10s
            - --entryPoints.web.transport.lifeCycle.graceTimeOut=40s
            - --entryPoints.websecure.transport.lifeCycle.requestAcceptGraceTimeout=10s
            - --entryPoints.websecure.transport.lifeCycle.graceTimeOut=40s
            - --ping=true
            - --api.dashboard=true
            - --providers.kubernetesIngress=true
            - --providers.kubernetesIngress.ingressEndpoint.publishedService=ferrovia/ferrovia
            - --providers.kubernetesCRD=true
          ports:
            - {name: web, containerPort: 8000}
            - {name: websecure, containerPort: 8443}
            - {name: traefik, containerPort: 8080}
          # /ping returns 503 until the routes are loaded, and as soon as the pod is terminating.
          readinessProbe: {httpGet: {path: /ping, port: traefik}, periodSeconds: 5, failureThreshold: 1}
          livenessProbe: {tcpSocket: {port: traefik}, periodSeconds: 10, failureThreshold: 3}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 64Mi
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: state, mountPath: /var/lib/ferrovia}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: state, emptyDir: {}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: ferrovia
  annotations: {ingressclass.kubernetes.io/is-default-class: "false"}
spec:
  controller: traefik.io/ingress-controller
