{{/* Takes the root and the settings. Sets `services`, the Services for clients, by name. */}}
{{- define "ferrovia.resolveServices" }}
{{- $release := (first .).Release.Name }}
{{- $settings := last . }}
{{- $sections := set ($settings.values.service.additionalServices | default dict | deepCopy) "default" $settings.values.service }}
{{- $services := dict }}
{{- range $name, $port := $settings.values.ports }}
  {{- range $key, $_ := $port.expose }}
    {{- if not (hasKey $sections $key) }}
      {{- include "ferrovia.warn" (list $settings (printf "ports.%s.expose.%s is ignored: use default, or a key of service.additionalServices" $name $key)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $key, $section := $sections }}
{{- if dig "enabled" true $section }}
  {{- $isDefault := eq $key "default" }}
  {{- $path := $isDefault | ternary "service" (print "service.additionalServices." $key) }}
  {{- $spec := include "ferrovia.serviceSpec" (list $settings $path $section) | fromJson }}
  {{- $hasPorts := false }}
  {{- range $socket := $settings.sockets }}
  {{- if get $socket.expose $key }}
    {{- $hasPorts = true }}
    {{- $isSeparate := and (eq $socket.protocol "UDP") (not (dig "single" true $section)) }}
    {{- $name := print $release ($isDefault | ternary "" (print "-" $key)) ($isSeparate | ternary "-udp" "") }}
    {{- if not (hasKey $services $name) }}
      {{- /* Two Services cannot share these. */}}
      {{- $ownSpec := $isSeparate | ternary (omit $spec "clusterIP" "clusterIPs" "healthCheckNodePort") $spec }}
      {{- $annotations := $section.annotations | default dict | deepCopy }}
      {{- $_ := set $services $name (dict "spec" $ownSpec "labels" $section.labels "annotations" $annotations "ports" list) }}
    {{- end }}
    {{- $service := get $services $name }}
    {{- include "ferrovia.merge" (list $service.annotations (get $section (print "annotations" $socket.protocol) | default dict)) }}
    {{- $port := set (pick $socket "name" "protocol" "targetPort" "appProtocol") "port" $socket.exposedPort }}
    {{- if not $socket.nodePort }}
    {{- else if and (not $isDefault) $socket.expose.default (dig "enabled" true $sections.default) }}
      {{- /* The default Service has this node port. */}}
    {{- else if eq $spec.type "ClusterIP" }}
      {{- include "ferrovia.warn" (list $settings (printf "%s has the type ClusterIP, so nodePort is ignored" $path)) }}
    {{- else }}
      {{- $_ := set $port "nodePort" $socket.nodePort }}
    {{- end }}
    {{- $_ := set $service "ports" (append $service.ports $port) }}
    {{- if and $spec.loadBalancerSourceRanges (or $socket.hostPort $settings.values.hostNetwork) }}
      {{- include "ferrovia.warn" (list $settings (print $path ".loadBalancerSourceRanges does not protect host ports")) }}
    {{- end }}
  {{- end }}
  {{- end }}
  {{- if not $hasPorts }}
    {{- include "ferrovia.warn" (list $settings (printf "%s is ignored: set expose.%s in a port" $path $key)) }}
  {{- end }}
{{- end }}
{{- end }}
{{- $_ := set $settings "services" $services }}
{{- end }}

{{/* Takes the settings, and a Service's path and values. Returns its spec as JSON, without fields that its type forbids. */}}
{{- define "ferrovia.serviceSpec" }}
{{- $settings := first . }}
{{- $path := index . 1 }}
{{- $section := last . }}
{{- $spec := dict "type" "ClusterIP" }}
{{- $inline := omit $section "enabled" "single" "labels" "annotations" "annotationsTCP" "annotationsUDP" "spec" "additionalServices" }}
{{- range list $inline $section.spec }}
  {{- include "ferrovia.merge" (list $spec (include "ferrovia.fields" . | fromYaml)) }}
{{- end }}
{{- if eq $spec.type "ClusterIP" }}
  {{- $_ := unset $spec "externalTrafficPolicy" }}
  {{- if $spec.externalIPs }}
    {{- include "ferrovia.merge" (list $spec (pick ($section.spec | default dict) "externalTrafficPolicy")) }}
  {{- end }}
{{- end }}
{{- if ne $spec.type "LoadBalancer" }}
  {{- range $key, $_ := pick $spec "loadBalancerSourceRanges" "loadBalancerClass" "loadBalancerIP" "allocateLoadBalancerNodePorts" "healthCheckNodePort" }}
    {{- include "ferrovia.warn" (list $settings (printf "%s.%s is ignored: it needs the type LoadBalancer" $path $key)) }}
    {{- $_ := unset $spec $key }}
  {{- end }}
{{- end }}
{{- toJson $spec }}
{{- end }}

{{/*
Takes the settings and the installed ServiceAccount's metadata. Sets `dualPorts`: the numbers that one object has for both
TCP and UDP. A client-side patch identifies a port by its number alone, so it adds no second one, and deletes both for one.
*/}}
{{- define "ferrovia.resolveDualPorts" }}
{{- $settings := first . }}
{{- $installed := last . }}
{{- $all := list }}
{{- range $name, $service := $settings.services }}
  {{- range $service.ports }}
    {{- $all = append $all (printf "service/%s:%d" $name (int .port)) }}
  {{- end }}
{{- end }}
{{- range $settings.sockets }}
  {{- if or .hostPort (not .isHttp3) }}
    {{- $all = append $all (printf "pod:%d" (int .containerPort)) }}
  {{- end }}
{{- end }}
{{- $dual := list }}
{{- range $index, $port := $all }}
  {{- if has $port (slice $all 0 $index) }}
    {{- $dual = append $dual $port }}
  {{- end }}
{{- end }}
{{- $_ := set $settings "dualPorts" (join " " $dual) }}

{{- if and $installed (not (contains `"manager":"helm","operation":"Apply"` (toJson $installed.managedFields))) }}
  {{- $before := dig "annotations" "ferrovia/dual-ports" "" $installed | splitList " " }}
  {{- $force := "upgrade with --force (Helm 4: --force-replace)" }}
  {{- range $all }}
    {{- if and (has . $before) (not (has . $dual)) }}
      {{- $confirm := printf "kubectl -n %s annotate serviceaccount %s ferrovia/dual-ports-" $installed.namespace $installed.name }}
      {{- fail (printf "Helm's patch would remove both TCP and UDP from %s: run `%s`, and %s" . $confirm $force) }}
    {{- else if and (has . $dual) (not (has . $before)) }}
      {{- include "ferrovia.warn" (list $settings (printf "%s gets both TCP and UDP only if you %s. A rollback needs that flag too" . $force)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
