{{- $settings := include "ferrovia.settings" . | fromJson }}
{{- $prometheus := $settings.values.metrics.prometheus }}
{{- $labels := dict "app.kubernetes.io/name" "ferrovia" "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "metrics" }}
{{- if and $settings.metricsPort (or $prometheus.service.enabled $settings.hasServiceMonitor) }}
{{- $port := get $settings.values.ports $settings.metricsPort }}
{{- range $settings.workloads }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}-metrics
  namespace: {{ $.Release.Namespace }}
  {{- include "ferrovia.labels" (list $settings $prometheus.service.labels $labels) }}
  {{- with $prometheus.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector: {{- toYaml .selector | nindent 4 }}
  ports: [{name: metrics, port: {{ $port.port }}, targetPort: {{ quote $port.name }}}]
{{- end }}
{{- end }}
{{- if $settings.hasServiceMonitor }}
{{- $monitor := $prometheus.serviceMonitor }}
---
apiVersion: {{ $monitor.apiVersion }}
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  namespace: {{ $monitor.namespace | default .Release.Namespace }}
  {{- include "ferrovia.labels" (list $settings $monitor.additionalLabels) }}
spec:
  {{- with $monitor.jobLabel }}
  jobLabel: {{ quote . }}
  {{- end }}
  namespaceSelector: {{ $monitor.namespaceSelector | default (dict "matchNames" (list .Release.Namespace)) | toJson }}
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  endpoints:
    {{- $endpoint := omit $monitor "enabled" "apiVersion" "namespace" "namespaceSelector" "additionalLabels" "jobLabel" }}
    - {{ include "ferrovia.fields" (set $endpoint "port" "metrics") | indent 6 | trim }}
{{- end }}
