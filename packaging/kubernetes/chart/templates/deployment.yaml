{{- $settings := include "ferrovia.settings" . | fromJson }}
{{- $values := $settings.values }}
{{- $annotations := $values.deployment.annotations }}
{{- with $settings.warnings }}
  {{- /* Argo CD and `helm template` show no install notes. */}}
  {{- $_ := set $annotations "ferrovia/warnings" (join "\n" .) }}
{{- end }}
{{- range $settings.workloads }}
{{- $isDeployment := eq .kind "Deployment" }}
{{- $role := $settings.isCluster | ternary (dict "ferrovia/role" (ternary "data" "control" .isData)) dict }}
---
apiVersion: apps/v1
kind: {{ .kind }}
metadata:
  name: {{ .name }}
  namespace: {{ $.Release.Namespace }}
  {{- include "ferrovia.labels" (list $settings $values.deployment.labels .selector) }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if and $isDeployment (not .isAutoscaled) }}
  replicas: {{ .replicas }}
  {{- end }}
  selector:
    matchLabels: {{- toYaml .selector | nindent 6 }}
  {{ $isDeployment | ternary "strategy" "updateStrategy" }}: {{- toYaml .strategy | nindent 4 }}
  {{- with pick $values.deployment "minReadySeconds" "revisionHistoryLimit" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  template:
    metadata:
      {{- include "ferrovia.labels" (list $settings $values.deployment.podLabels .selector $role) | replace "\n" "\n    " }}
      {{- with $values.deployment.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- $context := dict "Values" $.Values "Release" $.Release "Chart" $.Chart "Capabilities" $.Capabilities
        "settings" $settings "workload" . "secrets" dict }}
      {{- include "ferrovia.pod" $context | trim | nindent 6 }}
{{- /* A drain does not evict the pods of a DaemonSet. */}}
{{- if and $isDeployment $values.podDisruptionBudget.enabled }}
{{- $budget := empty .suffix | ternary $values.podDisruptionBudget dict }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .name }}
  namespace: {{ $.Release.Namespace }}
  {{- include "ferrovia.labels" (list $settings) }}
spec:
  {{ coalesce (pick $budget "maxUnavailable") (pick $budget "minAvailable") (dict "maxUnavailable" 1) | toYaml }}
  selector:
    matchLabels: {{- toYaml .selector | nindent 6 }}
{{- end }}
{{- if .isAutoscaled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .name }}
  namespace: {{ $.Release.Namespace }}
  {{- include "ferrovia.labels" (list $settings) }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ .name }}}
  minReplicas: {{ $values.autoscaling.minReplicas | default (min .replicas $values.autoscaling.maxReplicas | max 1) }}
  {{- include "ferrovia.fields" (pick $values.autoscaling "maxReplicas" "metrics" "behavior") | nindent 2 }}
{{- end }}
{{- end }}
