{{/* Takes the root and the settings. Sets `metricsPort` if metrics are on, and `hasServiceMonitor`. */}}
{{- define "ferrovia.resolveMetrics" }}
{{- $settings := last . }}
{{- $ports := $settings.values.ports }}
{{- $prometheus := $settings.values.metrics.prometheus }}
{{- $monitor := $prometheus.serviceMonitor }}
{{- $name := $prometheus.entryPoint | default "metrics" }}
{{- $isImplied := or $prometheus.service.enabled $monitor.enabled (hasKey $ports "metrics") (omit $prometheus "service" "serviceMonitor") }}
{{- $isEnabled := dig "enabled" $isImplied $prometheus }}
{{- if or (hasKey $ports "metrics") (and $isEnabled (eq $name "metrics") (not $settings.isMetricsPortRemoved)) }}
  {{- include "ferrovia.merge" (list $ports (dict "metrics" (dict "port" (dig "metrics" "port" 9100 $ports)))) }}
{{- end }}
{{- if not $isEnabled }}
{{- else if not (dig $name "port" 0 $ports) }}
  {{- include "ferrovia.warn" (list $settings "metrics.prometheus is ignored: add its entryPoint to ports") }}
{{- else }}
  {{- $_ := set $settings "metricsPort" $name }}
  {{- if or $prometheus.disableAPICheck $settings.isOffline ((first .).Capabilities.APIVersions.Has $monitor.apiVersion) }}
    {{- $_ := set $settings "hasServiceMonitor" $monitor.enabled }}
  {{- else if $monitor.enabled }}
    {{- include "ferrovia.warn" (list $settings "metrics.prometheus.serviceMonitor is ignored: install the Prometheus Operator's CRDs") }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes the settings. Completes `values.ports`, and sets `sockets`: one for each port, and another for its HTTP/3. */}}
{{- define "ferrovia.resolvePorts" }}
{{- $settings := . }}
{{- $ports := .values.ports }}
{{- $sockets := list }}
{{- range $name := keys $ports | sortAlpha | concat (list "web" "websecure" "traefik") | uniq }}
  {{- $given := get $ports $name | default dict }}
  {{- if $given.port }}
    {{- $port := dict "protocol" "TCP" "exposedPort" $given.port "containerPort" $given.port "expose" dict "http3" dict "http" (dict "tls" dict) }}
    {{- include "ferrovia.merge" (list $port (omit $given "tls" "middlewares" "redirections")) }}
    {{- include "ferrovia.mergeOldPortKeys" (list $port.http $given) }}
    {{- $_ := set $ports $name $port }}
    {{- $_ := set $port "hasTls" (dig "enabled" (values $port.http.tls | compact) $port.http.tls | empty | not) }}
    {{- if and $port.http3.enabled (ne $port.protocol "TCP") }}
      {{- include "ferrovia.warn" (list $settings (printf "ports.%s.http3 is ignored: set it on a TCP port" $name)) }}
      {{- $_ := set $port "http3" dict }}
    {{- end }}
    {{- if and $settings.values.hostNetwork $port.hostPort (ne (int $port.hostPort) (int $port.port)) }}
      {{- include "ferrovia.warn" (list $settings (printf "ports.%s.hostPort is ignored with hostNetwork: set its port" $name)) }}
      {{- $_ := unset $port "hostPort" }}
    {{- end }}
    {{- $_ := set $port "name" (include "ferrovia.portName" (list $name $port.protocol $port.port)) }}
    {{- $socket := pick $port "name" "protocol" "containerPort" "exposedPort" "nodePort" "hostPort" "hostIP" "expose" "appProtocol" }}
    {{- $sockets = append $sockets (set $socket "targetPort" ($port.targetPort | default $port.name)) }}
    {{- if $port.http3.enabled }}
      {{- $quic := omit $socket "appProtocol" }}
      {{- include "ferrovia.merge" (list $quic (dict
        "name" (include "ferrovia.portName" (list (print $name "-http3") "UDP" $port.port))
        "protocol" "UDP"
        "targetPort" $port.containerPort
        "exposedPort" $port.http3.advertisedPort
        "isHttp3" true)) }}
      {{- $sockets = append $sockets $quic }}
    {{- end }}
  {{- else if hasKey $ports $name }}
    {{- include "ferrovia.warn" (list $settings (printf "ports.%s is ignored: set its port" $name)) }}
    {{- $_ := unset $ports $name }}
  {{- end }}
{{- end }}
{{- $owners := .isCluster | ternary (dict "4242/TCP" "cluster") dict }}
{{- range $sockets }}
  {{- $address := printf "%d/%s" (int .containerPort) .protocol }}
  {{- if hasKey $owners $address }}
    {{- include "ferrovia.warn" (list $settings (printf "the ports %s and %s both use %s, so new pods cannot start" (get $owners $address) .name $address)) }}
  {{- end }}
  {{- $_ := set $owners $address .name }}
{{- end }}
{{- $_ := set . "sockets" $sockets }}
{{- end }}

{{/* Takes a port's `http` section and the port. An empty value in one place never removes a restriction in the other. */}}
{{- define "ferrovia.mergeOldPortKeys" }}
{{- $http := first . }}
{{- $port := last . }}
{{- include "ferrovia.merge" (list $http (dict
  "tls" (include "ferrovia.fields" $port.tls | fromYaml)
  "redirections" $port.redirections
  "middlewares" (concat ($http.middlewares | default list) ($port.middlewares | default list) | uniq))) }}
{{- end }}

{{/* Takes a name, a protocol and a number. Kubernetes allows fewer names for ports than Ferrovia does for entry points. */}}
{{- define "ferrovia.portName" }}
{{- $name := first . }}
{{- $isValid := and (le (len $name) 15) (regexMatch "^[a-z](-?[a-z0-9])*$" $name) (ne $name "cluster") }}
{{- $isValid | ternary $name (printf "%s-%d" (index . 1 | lower) (last . | int)) }}
{{- end }}

{{/* Takes the settings and a workload. Prints the flags of the entry points. */}}
{{- define "ferrovia.entryPointFlags" }}
{{- $ports := (first .).values.ports }}
{{- $workload := last . }}
{{- /* New requests keep arriving until every node knows that a pod is terminating. The same time is left as a margin. */}}
{{- $period := int (first .).values.deployment.terminationGracePeriodSeconds }}
{{- $delay := min 10 (div $period 3) }}
{{- range $name, $port := $ports }}
  {{- $prefix := print "entryPoints." $name }}
  {{- $host := and $workload.hasHostNetwork $port.hostIP | default "" }}
  {{- $address := printf (contains ":" $host | ternary "[%s]:%d" "%s:%d") $host (int $port.port) }}
  {{- $options := dict "address" (print $address (eq $port.protocol "UDP" | ternary "/udp" "")) }}
  {{- if not (has $name (list "traefik" "metrics")) }}
    {{- $lifeCycle := dict "requestAcceptGraceTimeout" (print $delay "s") "graceTimeOut" (print (sub $period (mul 2 $delay)) "s") }}
    {{- $_ := set $options "transport" (dict "lifeCycle" $lifeCycle) }}
  {{- end }}
  {{- include "ferrovia.merge" (list $options (pick $port
    "asDefault" "allowACMEByPass" "reusePort" "http" "http2" "udp" "forwardedHeaders" "transport" "observability")) }}
  {{- /* Any flag of this section turns the PROXY protocol on, even `insecure=false`. */}}
  {{- if $port.proxyProtocol | default dict | values | compact }}
    {{- $_ := set $options "proxyProtocol" $port.proxyProtocol }}
  {{- end }}
  {{- if $port.http3.enabled }}
    {{- $_ := set $options "http3" (dict "advertisedPort" ($port.http3.advertisedPort | default $port.exposedPort)) }}
  {{- end }}
  {{- /* Clients reach the Service port, not the container port. */}}
  {{- with get $ports (dig "redirections" "entryPoint" "to" "" $port.http) }}
    {{- $_ := set $options.http.redirections.entryPoint "to" (printf ":%d" (int .exposedPort)) }}
  {{- end }}
  {{- $_ := unset $options.http "tls" }}
  {{- include "ferrovia.flags" (list $prefix $options) }}
  {{- if $port.hasTls }}
    {{- include "ferrovia.flags" (list (print $prefix ".http.tls") true) }}
    {{- include "ferrovia.flags" (list (print $prefix ".http.tls") (omit $port.http.tls "enabled")) }}
  {{- end }}
{{- end }}
{{- end }}
