{{- $settings := include "ferrovia.settings" . | fromJson }}
{{- $persistence := $settings.values.persistence }}
{{- if and $persistence.enabled (not $persistence.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  {{- include "ferrovia.labels" (list $settings) }}
  annotations: {{ merge ($persistence.annotations | default dict) (dict "helm.sh/resource-policy" "keep") | toJson }}
spec:
  {{- include "ferrovia.fields" (dict
    "accessModes" (list $persistence.accessMode)
    "resources" (dict "requests" (dict "storage" $persistence.size))
    "storageClassName" $persistence.storageClass
    "volumeName" $persistence.volumeName) | nindent 2 }}
{{- end }}
