{{/* The flags of the Kubernetes providers. Takes what ferrovia.pod takes. */}}
{{- define "ferrovia.providerFlags" }}
{{- $root := . }}
{{- $names := list }}
{{- $publishesAddress := and .Values.publishAddress (hasKey .settings.services .Release.Name) }}
{{- if .Values.providers.ingress }}
{{- $names = append $names "kubernetesIngress" }}
{{- if .Values.namespaces }}
- --providers.kubernetesIngress.ingressClass={{ .Values.ingressClass.name }}
{{- end }}
- --providers.kubernetesIngress=true
{{- if and .Values.reportNodeInternalIPs .Values.namespaces }}
{{- fail "reportNodeInternalIPs needs to list nodes, which a Role per namespace cannot allow: remove namespaces" }}
{{- else if .Values.reportNodeInternalIPs }}
- --providers.kubernetesIngress.reportNodeInternalIPs=true
{{- else if $publishesAddress }}
- --providers.kubernetesIngress.ingressEndpoint.publishedService={{ .Release.Namespace }}/{{ .Release.Name }}
{{- end }}
{{- end }}
{{- if .Values.providers.crd }}
{{- $names = append $names "kubernetesCRD" }}
- --providers.kubernetesCRD=true
{{- end }}
{{- if .Values.providers.gateway }}
{{- $names = append $names "kubernetesGateway" }}
- --providers.kubernetesGateway=true
{{- if .Values.servicePerGateway }}
- --providers.kubernetesGateway.servicePerGateway=true
{{- end }}
{{- if $publishesAddress }}
- --providers.kubernetesGateway.statusAddress.service.name={{ .Release.Name }}
- --providers.kubernetesGateway.statusAddress.service.namespace={{ .Release.Namespace }}
{{- end }}
{{- end }}
{{- if .Values.providers.ingressNginx }}
- --providers.kubernetesIngressNGINX=true
{{- if gt (len .Values.namespaces) 1 }}
{{- fail "providers.ingressNginx watches one namespace or all: name one in namespaces, and install the chart once for each" }}
{{- end }}
{{- range .Values.namespaces }}
- --providers.kubernetesIngressNGINX.watchNamespace={{ . }}
{{- end }}
{{- if $publishesAddress }}
- --providers.kubernetesIngressNGINX.publishService={{ .Release.Namespace }}/{{ .Release.Name }}
{{- end }}
{{- end }}
{{- if .Values.namespaces }}
{{- range $names }}
- --providers.{{ . }}.namespaces={{ join "," $root.Values.namespaces }}
{{- if ne . "kubernetesGateway" }}
- --providers.{{ . }}.disableClusterScopeResources=true
{{- end }}
{{- end }}
{{- end }}
{{- end }}
