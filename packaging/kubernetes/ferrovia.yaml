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
    matchLabels:
      app.kubernetes.io/instance: ferrovia
      app.kubernetes.io/name: ferrovia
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
  externalTrafficPolicy: Local
  type: LoadBalancer
  selector: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: ferrovia}
  ports:
    - name: web
      port: 80
      protocol: TCP
      targetPort: web
    - name: websecure
      port: 443
      protocol: TCP
      targetPort: websecure
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ferrovia
  namespace: ferrovia
  labels:
    app.kubernetes.io/instance: ferrovia
    app.kubernetes.io/name: ferrovia
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/instance: ferrovia
      app.kubernetes.io/name: ferrovia
  strategy:
    rollingUpdate:
      maxSurge: 25%
      maxUnavailable: 0
    type: RollingUpdate
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: ferrovia
        app.kubernetes.io/name: ferrovia
    spec:
      serviceAccountName: ferrovia
      securityContext:
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/instance: ferrovia
            app.kubernetes.io/name: ferrovia
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: ferrovia
          image: ferrovia:0.4.0
          imagePullPolicy: IfNotPresent
          args:
            - "--entryPoints.traefik.address=:8080"
            - "--entryPoints.web.address=:8000"
            - "--entryPoints.web.transport.lifeCycle.graceTimeOut=40s"
            - "--entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=10s"
            - "--entryPoints.websecure.address=:8443"
            - "--entryPoints.websecure.transport.lifeCycle.graceTimeOut=40s"
            - "--entryPoints.websecure.transport.lifeCycle.requestAcceptGraceTimeout=10s"
            - "--entryPoints.websecure.http.tls=true"
            - --ping=true
            - --api.dashboard=true
            - --providers.kubernetesIngress=true
            - --providers.kubernetesIngress.ingressEndpoint.publishedService=ferrovia/ferrovia
            - --providers.kubernetesCRD=true
          livenessProbe:
            failureThreshold: 3
            periodSeconds: 10
            tcpSocket:
              port: traefik
            timeoutSeconds: 5
          readinessProbe:
            failureThreshold: 3
            httpGet:
              path: /ping
              port: traefik
            periodSeconds: 5
            timeoutSeconds: 5
          ports:
          - containerPort: 8000
            name: web
            protocol: TCP
          - containerPort: 8443
            name: websecure
            protocol: TCP
          - containerPort: 8080
            name: traefik
            protocol: TCP
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
          - mountPath: /tmp
            name: tmp
          - mountPath: /var/lib/ferrovia
            name: state
      volumes:
        - {"emptyDir":{},"name":"state"}
        - {"emptyDir":{},"name":"tmp"}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: ferrovia
  annotations: {ingressclass.kubernetes.io/is-default-class: "false"}
spec:
  controller: traefik.io/ingress-controller
