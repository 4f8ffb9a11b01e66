//! Switches: sections that may be enabled without any options.
//!
//! Traefik marks them `allowEmpty`: `tls: {}`, `--api`, `compress: true`. A switch set to `false`
//! is absent. Any other empty section is an error, because it would have no effect.

use crate::dynamic::middleware_kind;
use crate::static_config::PROVIDER_KINDS;

/// Returns `true` if `field` of the type `type_name` is a switch. Both are serde names.
pub fn is_switch(type_name: &str, field: &str) -> bool {
    let is_empty_provider =
        || PROVIDER_KINDS.iter().any(|kind| kind.may_be_empty && kind.section == field);
    SWITCHES.iter().any(|(name, fields)| *name == type_name && fields.contains(&field))
        || type_name == "Providers" && is_empty_provider()
        || type_name == "Middleware" && middleware_kind(field).is_some_and(|kind| kind.may_be_empty)
}

/// Returns `true` if `field` of the type `type_name` is internal: providers set it and data nodes
/// read it, but users cannot set it.
pub fn is_internal(type_name: &str, field: &str) -> bool {
    match type_name {
        "Middleware" => middleware_kind(field).is_some_and(|kind| kind.is_internal),
        "Router" | "TcpRouter" => {
            matches!(field, "isUnreadable" | "hostRank" | "hostNamespace" | "ownPriority")
        }
        "Server" => field == "isTerminating",
        "RateLimit" | "InFlightReq" => field == "limitGroup",
        "Waf" => field == "collectionScope",
        "RouterTls" => field == "listener",
        "ForwardingTimeouts" => field == "attemptTimeout",
        "Retry" => field == "intervalIsMinimum",
        _ => false,
    }
}

/// Returns `true` if the type `type_name` may also be written as a single string.
pub fn has_string_form(type_name: &str) -> bool {
    type_name == "PeerCertSan"
}

const SWITCHES: &[(&str, &[&str])] = &[
    // Dynamic configuration.
    ("Configuration", &["http", "tcp", "udp", "tls"]),
    ("Router", &["tls"]),
    ("TcpRouter", &["tls"]),
    ("Sticky", &["cookie", "source"]),
    ("TcpSticky", &["source", "destination"]),
    ("Server", &["resolve"]),
    ("HttpLabels", &["resolve"]),
    ("TcpLabels", &["resolve"]),
    ("TcpServer", &["resolve"]),
    ("ServersLoadBalancer", &["sticky", "outlierDetection", "retryBudget"]),
    ("HealthCheckStep", &["connect", "http"]),
    ("Mirroring", &["healthCheck"]),
    ("Failover", &["healthCheck"]),
    ("WeightedRoundRobin", &["healthCheck"]),
    ("HighestRandomWeight", &["healthCheck"]),
    ("ServersTransport", &["spiffe", "proxyProtocol"]),
    ("Sablier", &["dynamic", "blocking", "poke"]),
    ("IpAllowList", &["ipStrategy"]),
    ("IpWhiteList", &["ipStrategy"]),
    ("Oidc", &["csrf"]),
    ("SessionStore", &["redis"]),
    ("TcpServersLoadBalancer", &["proxyProtocol", "healthCheck"]),
    ("TcpServerHealthCheck", &["http"]),
    ("TcpWeightedRoundRobin", &["healthCheck"]),
    ("TcpServersTransport", &["proxyProtocol", "tls"]),
    ("TcpTlsClientConfig", &["spiffe"]),
    ("RouterAnnotations", &["tls"]),
    ("ServiceAnnotations", &["sticky"]),
    // Static configuration.
    (
        "StaticConfiguration",
        &["accessLog", "api", "hostResolver", "log", "ocsp", "ping", "tracing"],
    ),
    ("Api", &["editor"]),
    ("EntryPoint", &["http", "http3", "proxyProtocol", "requestId"]),
    ("EntryPointHttp", &["tls"]),
    ("AccessLog", &["otlp"]),
    ("Log", &["otlp"]),
    ("OtlpLog", &["grpc", "http"]),
    ("Tracing", &["otlp"]),
    ("OtlpTracing", &["grpc", "http"]),
    ("Metrics", &["datadog", "influxDB2", "otlp", "prometheus", "statsD"]),
    ("OtlpMetrics", &["grpc", "http"]),
    ("CertificateResolver", &["local", "tailscale"]),
    ("Acme", &["dnsChallenge", "httpChallenge", "tlsChallenge"]),
    ("DnsChallenge", &["propagation"]),
    ("Experimental", &["fastProxy"]),
    ("Plugin", &["settings"]),
    ("LocalPlugin", &["settings"]),
    ("Knative", &["privateService", "publicService"]),
    ("GatewayStatusAddress", &["service"]),
    ("StaticServersTransport", &["spiffe"]),
    ("StaticTcpServersTransport", &["tls"]),
    ("StaticTcpTls", &["spiffe"]),
];
