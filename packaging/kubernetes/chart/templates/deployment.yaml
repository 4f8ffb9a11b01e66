{{- $settings := include "ferrovia.settings" . | fromJson }}
{{- /* The Service always selects the first Deployment, so adding or removing data nodes is a rolling update. */}}
{{- $deployments := list (dict "suffix" "" "replicas" .Values.replicas "isData" $settings.hasDataNodes) }}
{{- if $settings.hasDataNodes }}
{{- $deployments = append $deployments (dict "suffix" "-control" "replicas" .Values.cluster.controlReplicas "isData" false) }}
{{- end }}
{{- range $deployment := $deployments }}
{{- with $ }}
{{- $isData := $deployment.isData }}
{{- $labels := printf "app.kubernetes.io/name: ferrovia%s, app.kubernetes.io/instance: %s" $deployment.suffix .Release.Name }}
{{- $acme := .Values.acme | default dict }}
{{- /* The Secret and its key, by directory in /etc/ferrovia. */}}
{{- $volumes := dict }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}{{ $deployment.suffix }}
  namespace: {{ .Release.Namespace }}
  labels: { {{- $labels -}} }
spec:
  replicas: {{ $deployment.replicas }}
  selector:
    matchLabels: { {{- $labels -}} }
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  template:
    metadata:
      labels: { {{- $labels }}{{ if $settings.isCluster }}, ferrovia/role: {{ ternary "data" "control" $isData }}{{ end -}} }
    spec:
      {{- if $isData }}
      serviceAccountName: {{ .Release.Name }}-data
      automountServiceAccountToken: false
      {{- else }}
      serviceAccountName: {{ .Release.Name }}
      {{- end }}
      # Must be longer than the sum of the two graceful shutdown timeouts below.
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { {{- $labels -}} }
          {{- if semverCompare ">=1.27-0" .Capabilities.KubeVersion.Version }}
          # If the old pods counted, a rollout could put all new ones on one machine.
          matchLabelKeys: [pod-template-hash]
          {{- end }}
      containers:
        - name: ferrovia
          {{- /* Without toJson, the number 20260101 would print as 2.0260101e+07. */}}
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | toJson | trimAll "\"" }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - --entryPoints.web.address=:8000
            - --entryPoints.websecure.address=:8443
            - --entryPoints.websecure.http.tls=true
            {{- if .Values.redirectToHttps }}
            # The Service port, not the container port.
            - --entryPoints.web.http.redirections.entryPoint.to=:443
            {{- end }}
            - --entryPoints.traefik.address=:8080
            # New requests keep arriving until every node knows that this pod is terminating.
            - --entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=10s
            - --entryPoints.web.transport.lifeCycle.graceTimeOut=40s
            - --entryPoints.websecure.transport.lifeCycle.requestAcceptGraceTimeout=10s
            - --entryPoints.websecure.transport.lifeCycle.graceTimeOut=40s
            - --ping=true
            - --api.dashboard=true
            {{- if $isData }}
            {{- $_ := set $volumes "cluster" (list $settings.tokenSecret "token") }}
            - --cluster.role=data
            - --cluster.peers={{ $settings.controlAddress }}
            - --cluster.secretFile=/etc/ferrovia/cluster/token
            {{- else }}
            {{- include "ferrovia.providerFlags" . | trim | nindent 12 }}
            {{- if $settings.isCluster }}
            {{- $_ := set $volumes "cluster" (list $settings.clusterSecret "secret") }}
            - --cluster.secretFile=/etc/ferrovia/cluster/secret
            {{- if $settings.hasStore }}
            - --cluster.store=kubernetes
            - --cluster.requireStore=true
            {{- else }}
            - --cluster.peers={{ $settings.controlAddress }}
            {{- end }}
            {{- end }}
            {{- if $settings.hasDashboard }}
            {{- $_ := set $volumes "dashboard" (list $settings.dashboardSecret "users") }}
            - --providers.file.directory=/etc/ferrovia/routes
            {{- end }}
            {{- if $acme.email }}
            - --certificatesResolvers.acme.acme.email={{ $acme.email }}
            - --certificatesResolvers.acme.acme.storage=/var/lib/ferrovia/acme.json
            - --certificatesResolvers.acme.acme.keyType=EC256
            - --certificatesResolvers.acme.acme.httpChallenge.entryPoint=web
            {{- with $acme.caServer }}
            - --certificatesResolvers.acme.acme.caServer={{ . }}
            {{- end }}
            {{- with $acme.caSecret }}
            {{- $_ := set $volumes "acme" (list . "ca.crt") }}
            - --certificatesResolvers.acme.acme.caCertificates=/etc/ferrovia/acme/ca.crt
            {{- end }}
            {{- end }}
            {{- end }}
            {{- range $isData | ternary $settings.dataArguments .Values.arguments }}
            - {{ . | quote }}
            {{- end }}
          {{- with $isData | ternary .Values.dataEnvironment .Values.environment }}
          env:
            {{- range $name, $from := . }}
            - name: {{ $name }}
              valueFrom: {secretKeyRef: {name: {{ $from.secret }}, key: {{ $from.key }}}}
            {{- end }}
          {{- end }}
          ports:
            - {name: web, containerPort: 8000}
            - {name: websecure, containerPort: 8443}
            - {name: traefik, containerPort: 8080}
            {{- if and $settings.isCluster (not $isData) }}
            - {name: cluster, containerPort: 4242}
            {{- end }}
          # /ping returns 503 until the routes are loaded, and as soon as the pod is terminating.
          readinessProbe: {httpGet: {path: /ping, port: traefik}, periodSeconds: 5, failureThreshold: 1}
          livenessProbe: {tcpSocket: {port: traefik}, periodSeconds: 10, failureThreshold: 3}
          {{- if $settings.isCluster }}
          # A new node opens no port until it has reached the store or a control node.
          startupProbe: {tcpSocket: {port: traefik}, periodSeconds: 1, failureThreshold: 600}
          {{- end }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources:
            {{- .Values.resources | default dict | toYaml | nindent 12 }}
          {{- $hasRoutes := hasKey $volumes "dashboard" }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: state, mountPath: /var/lib/ferrovia}
            {{- range $name, $_ := $volumes }}
            - {name: {{ $name }}, mountPath: /etc/ferrovia/{{ $name }}, readOnly: true}
            {{- end }}
            {{- if $hasRoutes }}
            - {name: routes, mountPath: /etc/ferrovia/routes, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: state, emptyDir: {}}
        {{- range $name, $from := $volumes }}
        - {name: {{ $name }}, secret: {secretName: {{ first $from | quote }}, items: [{key: {{ last $from }}, path: {{ last $from }}}]}}
        {{- end }}
        {{- if $hasRoutes }}
        - {name: routes, configMap: {name: {{ .Release.Name }}-dashboard}}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}{{ $deployment.suffix }}
  namespace: {{ .Release.Namespace }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{- $labels -}} }
{{- end }}
{{- end }}
