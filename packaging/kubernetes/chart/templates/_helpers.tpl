{{/* Takes the settings and a message for the install notes. */}}
{{- define "ferrovia.warn" }}
{{- $_ := set (first .) "warnings" (append (first .).warnings (last .) | uniq) }}
{{- end }}

{{/* Prints a scalar. Without toJson, the number 20260101 would print as 2.0260101e+07. */}}
{{- define "ferrovia.text" }}
{{- kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{/*
Takes two mappings, and merges the second into the first. Null keeps what is there.
Sprig's merge functions treat false and 0 as missing.
*/}}
{{- define "ferrovia.merge" }}
{{- $target := first . }}
{{- range $key, $value := last . }}
  {{- if kindIs "map" $value }}
    {{- if not (kindIs "map" (get $target $key)) }}
      {{- $_ := set $target $key dict }}
    {{- end }}
    {{- include "ferrovia.merge" (list (get $target $key) $value) }}
  {{- else if not (kindIs "invalid" $value) }}
    {{- $_ := set $target $key $value }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Prints a mapping's fields as YAML, without the empty ones. False and 0 are not empty. */}}
{{- define "ferrovia.fields" }}
{{- $fields := dict }}
{{- range $key, $value := . }}
  {{- if not (has (toJson $value) (list "\"\"" "[]" "{}" "null")) }}
    {{- $_ := set $fields $key $value }}
  {{- end }}
{{- end }}
{{- if $fields }}{{ toYaml $fields }}{{ end }}
{{- end }}

{{/* Takes the settings and mappings of labels, of which later ones win. Prints the field `labels` of an object's metadata. */}}
{{- define "ferrovia.labels" }}
{{- $labels := deepCopy (first .).values.commonLabels }}
{{- range rest . }}
  {{- include "ferrovia.merge" (list $labels .) }}
{{- end }}
{{- with $labels }}{{ dict "labels" . | toYaml | nindent 2 }}{{ end }}
{{- end }}

{{/* Takes a prefix and a tree of options. Prints a list item for each flag. */}}
{{- define "ferrovia.flags" }}
{{- $prefix := first . }}
{{- $value := last . }}
{{- if kindIs "map" $value }}
  {{- range $key, $child := $value }}
    {{- include "ferrovia.flags" (list (print $prefix "." $key) $child) }}
  {{- end }}
{{- else if hasPrefix "[{" (toJson $value) }}
  {{- range $index, $child := $value }}
    {{- include "ferrovia.flags" (list (printf "%s[%d]" $prefix $index) $child) }}
  {{- end }}
{{- else if not (has (toJson $value) (list "\"\"" "[]" "null")) }}
- {{ print "--" $prefix "=" (kindIs "slice" $value | ternary (join "," $value) (include "ferrovia.text" $value)) | quote }}
{{- end }}
{{- end }}
