//! Kubernetes providers.

use crate::Duration;

section! {
    /// Kubernetes Ingress.
    pub struct KubernetesIngress {
        /// API server URL. Default: the cluster's own. Example: `https://kubernetes.internal:6443`.
        pub endpoint: String,
        /// Access token. Example: `b7c4e1`.
        pub token: String,
        /// CA certificate file for the API server. Example: `/etc/kubernetes/ca.crt`.
        pub cert_auth_file_path: String,
        /// Namespaces to watch. Default: all. Example: `[shop, blog]`.
        pub namespaces: Vec<String>,
        /// Label selector for Ingresses. Example: `app=shop`.
        pub label_selector: String,
        /// Ingress class to handle. Example: `ferrovia`.
        pub ingress_class: String,
        /// Address to publish in Ingress status. Default: none is written.
        pub ingress_endpoint: Option<IngressEndpoint>,
        /// Publishes the internal IPs of all nodes in Ingress status. Conflicts with
        /// `ingressEndpoint` and `disableClusterScopeResources`. Default: false.
        #[serde(rename = "reportNodeInternalIPs")]
        pub report_node_internal_ips: bool,
        /// Minimum interval between updates. Default: 0. Example: `10s`.
        pub throttle_duration: Duration,
        /// Keeps routes to Services without pods, which return 503 instead of 404. Traefik: false.
        /// Default: true.
        pub allow_empty_services: bool = true,
        /// Allows ExternalName services. Default: false.
        pub allow_external_name_services: bool,
        /// Deprecated: use `disableClusterScopeResources`.
        pub disable_ingress_class_lookup: bool,
        /// Does not watch cluster-scoped resources. Default: false.
        pub disable_cluster_scope_resources: bool,
        /// Routes to Service IPs instead of pod endpoints. Default: false.
        #[serde(rename = "nativeLBByDefault")]
        pub native_lb_by_default: bool,
        /// Matches prefixes by whole path segments. Default: false.
        pub strict_prefix_matching: bool,
        /// Namespaces that may reference objects of other providers. An empty list allows none.
        /// Default: all, within limits. Example: `[shop]`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cross_provider_namespaces: Option<Vec<String>>,
    }
}

section! {
    /// The address to publish in Ingress status.
    pub struct IngressEndpoint {
        /// IP address. Example: `203.0.113.7`.
        pub ip: String,
        /// Hostname. Example: `proxy.example.org`.
        pub hostname: String,
        /// `namespace/name` of the service to copy the address from. Example: `default/ferrovia`.
        pub published_service: String,
    }
}

section! {
    /// Kubernetes Ingress with ingress-nginx annotations.
    pub struct KubernetesIngressNginx {
        /// API server URL. Default: the cluster's own. Example: `https://kubernetes.internal:6443`.
        pub endpoint: String,
        /// Access token. Example: `b7c4e1`.
        pub token: String,
        /// CA certificate file for the API server. Example: `/etc/kubernetes/ca.crt`.
        pub cert_auth_file_path: String,
        /// Minimum interval between updates. Default: 0. Example: `10s`.
        pub throttle_duration: Duration,
        /// Namespace to watch. Default: all. Example: `shop`.
        pub watch_namespace: String,
        /// Label selector for namespaces. Conflicts with `watchNamespace`. Example: `team=shop`.
        pub watch_namespace_selector: String,
        /// Ingress class to handle. Default: `nginx`.
        pub ingress_class: String = "nginx",
        /// Controller name of the IngressClass. Default: `k8s.io/ingress-nginx`.
        pub controller_class: String = "k8s.io/ingress-nginx",
        /// Also handles Ingresses without a class. Default: false.
        pub watch_ingress_without_class: bool,
        /// Matches the IngressClass by name. Default: false.
        pub ingress_class_by_name: bool,
        /// `namespace/name` of the Service whose address is published in Ingress status. Default:
        /// none is written. Example: `default/ferrovia`.
        pub publish_service: String,
        /// Addresses to publish in Ingress status. Example: `[203.0.113.7]`.
        pub publish_status_address: Vec<String>,
        /// `namespace/name` of the Service for unmatched requests. Example: `default/errors`.
        pub default_backend_service: String,
        /// Forbids ExternalName services. Default: false.
        pub disable_svc_external_name: bool,
        /// Allows annotations to reference other namespaces. Default: false.
        pub allow_cross_namespace_resources: bool,
        /// Allows snippet annotations. Default: false.
        pub allow_snippet_annotations: bool,
        /// Rejects paths with special characters. Default: true.
        pub strict_validate_path_type: bool = true,
        /// Entry point for plain HTTP. Example: `web`.
        pub http_entry_point: String,
        /// Entry point for HTTPS. Example: `websecure`.
        pub https_entry_point: String,
        /// Buffers requests. Default: false.
        pub proxy_request_buffering: bool,
        /// Request body buffer size, in bytes. Default: 16384.
        pub client_body_buffer_size: i64 = 16_384,
        /// Maximum request body size, in bytes. Default: 1048576.
        pub proxy_body_size: i64 = 1_048_576,
        /// Buffers responses. Default: false.
        pub proxy_buffering: bool,
        /// Response buffer size, in bytes. Default: 8192.
        pub proxy_buffer_size: i64 = 8192,
        /// Number of response buffers. Default: 4.
        pub proxy_buffers_number: i64 = 4,
        /// Connect timeout, in seconds. Default: 60.
        pub proxy_connect_timeout: i64 = 60,
        /// Timeout between reads, in seconds. Default: 60.
        pub proxy_read_timeout: i64 = 60,
        /// Timeout between writes, in seconds. Default: 60.
        pub proxy_send_timeout: i64 = 60,
        /// Conditions for retrying on the next upstream. Default: `error timeout`.
        pub proxy_next_upstream: String = "error timeout",
        /// Timeout for all attempts, in seconds. 0 (default): no limit. Example: `10`.
        pub proxy_next_upstream_timeout: i64,
        /// Total number of attempts. Default: 3.
        pub proxy_next_upstream_tries: i64 = 3,
        /// Idle connection timeout, in seconds. Default: 60.
        pub upstream_keepalive_timeout: i64 = 60,
        /// Status codes that the default backend handles. Example: `["404", "503"]`.
        #[serde(rename = "customHTTPErrors")]
        pub custom_http_errors: Vec<String>,
        /// Response headers that annotations may set. Example: `[X-Version]`.
        pub global_allowed_response_headers: Vec<String>,
        /// Forwards headers with underscores, which many upstreams treat as hyphens. Default:
        /// false. Not in Traefik.
        pub enable_underscores_in_headers: bool,
        /// Sends X-Request-ID, X-Scheme and X-Forwarded-Scheme upstream, as ingress-nginx does.
        /// Default: false. Not in Traefik.
        pub request_headers: bool,
        /// Sends Strict-Transport-Security for hosts with a certificate. Default: false. Not in
        /// Traefik.
        pub hsts: bool,
        /// HSTS max-age, in seconds. Default: 31536000. Not in Traefik.
        pub hsts_max_age: i64 = 31_536_000,
        /// Adds HSTS `includeSubDomains`. Default: true. Not in Traefik.
        pub hsts_include_subdomains: bool = true,
        /// Adds HSTS `preload`. Default: false. Not in Traefik.
        pub hsts_preload: bool,
        /// External authentication URL for all requests. Example: `http://auth.internal/verify`.
        #[serde(rename = "globalAuthURL")]
        pub global_auth_url: String,
        /// Client IP detection for IP allowlists.
        pub ip_allow_list_strategy: Option<IpAllowListStrategy>,
        /// ModSecurity WAF. An Ingress opts out with the annotation `enable-modsecurity: "false"`.
        pub modsec: Option<ModSecurity>,
    }
}

section! {
    /// The ModSecurity settings of the ingress-nginx ConfigMap.
    pub struct ModSecurity {
        /// Enables the WAF for all Ingresses. Default: false. Not in Traefik.
        pub enabled: bool,
        /// Uses the Core Rule Set in `/etc/ferrovia/crs`. Default: false. Not in Traefik.
        pub owasp_core_rules: bool,
        /// Directives, one per line. Without `SecRuleEngine On`, nothing is blocked. Not in
        /// Traefik. Example: `SecRuleEngine On`.
        pub snippet: String,
    }
}

section! {
    /// Client IP detection for IP allowlists.
    pub struct IpAllowListStrategy {
        /// Position in X-Forwarded-For, from the right. 0 (default): the peer address. Example:
        /// `1`.
        pub depth: i64,
        /// Uses the rightmost X-Forwarded-For IP that is not in this list. Example: `[10.0.0.1]`.
        #[serde(rename = "excludedIPs")]
        pub excluded_ips: Vec<String>,
        /// Prefix length for grouping IPv6 addresses. Example: `64`.
        #[serde(rename = "ipv6Subnet")]
        pub ipv6_subnet: Option<i64>,
    }
}

section! {
    /// Traefik's Kubernetes CRDs.
    pub struct KubernetesCrd {
        /// API server URL. Default: the cluster's own. Example: `https://kubernetes.internal:6443`.
        pub endpoint: String,
        /// Access token. Example: `b7c4e1`.
        pub token: String,
        /// CA certificate file for the API server. Example: `/etc/kubernetes/ca.crt`.
        pub cert_auth_file_path: String,
        /// Namespaces to watch. Default: all. Example: `[shop, blog]`.
        pub namespaces: Vec<String>,
        /// Allows cross-namespace references. Default: false.
        pub allow_cross_namespace: bool,
        /// Allows ExternalName services. Default: false.
        pub allow_external_name_services: bool,
        /// Label selector for resources. Example: `app=shop`.
        pub label_selector: String,
        /// Ingress class to handle. Example: `ferrovia`.
        pub ingress_class: String,
        /// Minimum interval between updates. Default: 0. Example: `10s`.
        pub throttle_duration: Duration,
        /// Keeps routes to Services without pods, which return 503 instead of 404. Traefik: false.
        /// Default: true.
        pub allow_empty_services: bool = true,
        /// Routes to Service IPs instead of pod endpoints. Default: false.
        #[serde(rename = "nativeLBByDefault")]
        pub native_lb_by_default: bool,
        /// Does not watch cluster-scoped resources. Default: false.
        pub disable_cluster_scope_resources: bool,
        /// Namespaces that may reference objects of other providers. An empty list allows none.
        /// Default: all, within limits. Example: `[shop]`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cross_provider_namespaces: Option<Vec<String>>,
        /// Namespace of the default TLS resources. Default: any. Example: `default`.
        #[serde(rename = "defaultTLSResourcesNamespace")]
        pub default_tls_resources_namespace: String,
        /// Generates collision-free names. Default: false.
        pub safe_naming: bool,
    }
}

section! {
    /// Kubernetes Gateway API.
    pub struct KubernetesGateway {
        /// API server URL. Default: the cluster's own. Example: `https://kubernetes.internal:6443`.
        pub endpoint: String,
        /// Access token. Example: `b7c4e1`.
        pub token: String,
        /// CA certificate file for the API server. Example: `/etc/kubernetes/ca.crt`.
        pub cert_auth_file_path: String,
        /// Namespaces to watch. Default: all. Example: `[shop, blog]`.
        pub namespaces: Vec<String>,
        /// Label selector for GatewayClasses. Example: `app=shop`.
        pub label_selector: String,
        /// Minimum interval between updates. Default: 0. Example: `10s`.
        pub throttle_duration: Duration,
        /// Enables experimental channel resources. Default: false.
        pub experimental_channel: bool,
        /// Address to publish in Gateway status. Default: none is written.
        pub status_address: Option<GatewayStatusAddress>,
        /// Routes to Service IPs instead of pod endpoints. Default: false.
        #[serde(rename = "nativeLBByDefault")]
        pub native_lb_by_default: bool,
        /// Namespaces that may reference objects of other providers. An empty list allows none.
        /// Default: all, within limits. Example: `[shop]`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cross_provider_namespaces: Option<Vec<String>>,
        /// Requests per second to the API server. Default: 50.
        pub qps: i64 = 50,
        /// Maximum burst of requests to the API server. Default: 100.
        pub burst: i64 = 100,
        /// Gateways to serve. Default: all.
        pub gateways: Vec<GatewayReference>,
        /// Creates a LoadBalancer Service per Gateway, with its own address and ports. Default:
        /// false: Gateways share the entry points. Not in Traefik.
        pub service_per_gateway: bool,
    }
}

section! {
    /// A Gateway to serve.
    pub struct GatewayReference {
        /// Name. Example: `shop`.
        pub name: String,
        /// Namespace. Example: `default`.
        pub namespace: String,
    }
}

section! {
    /// The address to publish in Gateway status.
    pub struct GatewayStatusAddress {
        /// IP address. Example: `203.0.113.7`.
        pub ip: String,
        /// Hostname. Example: `proxy.example.org`.
        pub hostname: String,
        /// Service to copy the address from.
        pub service: Option<GatewayStatusService>,
    }
}

section! {
    /// A Kubernetes service.
    pub struct GatewayStatusService {
        /// Name. Example: `ferrovia`.
        pub name: String,
        /// Namespace. Example: `default`.
        pub namespace: String,
    }
}

section! {
    /// Knative.
    pub struct Knative {
        /// API server URL. Default: the cluster's own. Example: `https://kubernetes.internal:6443`.
        pub endpoint: String,
        /// Access token. Example: `b7c4e1`.
        pub token: String,
        /// CA certificate file for the API server. Example: `/etc/kubernetes/ca.crt`.
        pub cert_auth_file_path: String,
        /// Namespaces to watch. Default: all. Example: `[shop, blog]`.
        pub namespaces: Vec<String>,
        /// Label selector for resources. Example: `app=shop`.
        pub label_selector: String,
        /// Minimum interval between updates. Default: 0. Example: `10s`.
        pub throttle_duration: Duration,
        /// Entry points for public services. Example: `[web]`.
        #[serde(rename = "publicEntrypoints")]
        pub public_entry_points: Vec<String>,
        /// Service that exposes the public entry points.
        pub public_service: Option<GatewayStatusService>,
        /// Entry points for cluster-local services. Example: `[internal]`.
        #[serde(rename = "privateEntrypoints")]
        pub private_entry_points: Vec<String>,
        /// Service that exposes the private entry points.
        pub private_service: Option<GatewayStatusService>,
    }
}
