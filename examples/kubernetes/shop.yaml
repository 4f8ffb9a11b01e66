apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: shop}}
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: shop}}
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: shop
          image: registry.example.org/shop:1
          ports: [{name: http, containerPort: 8000}]
          # Without a request, busy neighbors starve the pod, and it fails its probe.
          resources: {requests: {cpu: 250m}}
          readinessProbe: {httpGet: {path: /health, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          # Keeps serving until every proxy knows that the pod is terminating.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
---
# A node drain evicts one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shop}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: shop}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: shop}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations:
    traefik.ingress.kubernetes.io/router.entrypoints: websecure
    traefik.ingress.kubernetes.io/router.tls.certresolver: acme
spec:
  ingressClassName: ferrovia
  rules:
    - host: shop.example.org
      http: &shop
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: shop, port: {name: http}}}}
    - {host: www.example.org, http: *shop}
    - {host: api.example.org, http: *shop}
    - {host: static.example.org, http: *shop}
