{{- range (include "ferrovia.settings" . | fromJson).values.extraObjects }}
---
{{ toYaml . }}
{{- end }}
