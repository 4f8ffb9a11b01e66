{{- $settings := include "ferrovia.settings" . | fromJson }}
{{- range $name, $service := $settings.services }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  {{- include "ferrovia.labels" (list $settings .labels) }}
  {{- with .annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ include "ferrovia.text" $value | quote }}
    {{- end }}
  {{- end }}
spec:
  {{- toYaml .spec | nindent 2 }}
  selector: {app.kubernetes.io/name: ferrovia, app.kubernetes.io/instance: {{ $.Release.Name }}}
  ports:
    {{- range .ports }}
    - {{ include "ferrovia.fields" . | indent 6 | trim }}
    {{- end }}
{{- end }}
