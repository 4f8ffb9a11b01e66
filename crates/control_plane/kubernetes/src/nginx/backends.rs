//! Builds the services and transports of Ingress backends.

use std::time::Duration;

use config::dynamic::{
    ForwardingTimeouts, IngressNginx, Middleware, NginxAnnotationAction, NginxIngressPath,
    NginxProxySettings, ServersLoadBalancer, ServersTransport, Service, Sticky, StickyCookie,
};
use config::static_config::KubernetesIngressNginx as Settings;

use super::secrets::{self, SecretName};
use super::snippet_timeouts;
use crate::ingress::spec::ServiceBackend;
use crate::object_store::{
    BalancerOptions, ClusterView, Kind, Object, ResolveOptions, ResolvedPort, ServicePortRef,
    ServiceResolveError, TrafficKind, load_certificate,
};

/// The servers of a path, and the error if its Service could not be resolved.
pub(super) struct BackendEndpoints {
    /// The address of each pod, and whether it is terminating.
    pub(super) servers: Vec<crate::object_store::UpstreamAddress>,
    pub(super) error: Option<String>,
    /// Whether the number, name or `appProtocol` of the Service port indicates HTTPS.
    pub(super) is_tls_port: bool,
    pub(super) options: BalancerOptions,
}

/// Resolves a backend to its servers. If it has none, uses the `default-backend` annotation.
pub(super) fn resolve(
    settings: &Settings,
    view: &ClusterView<'_>,
    ingress: &Object,
    backend: &ServiceBackend,
) -> BackendEndpoints {
    let mut found = resolve_own(settings, view, ingress, backend);
    let other = ingress.nginx_annotation("default-backend").filter(|name| *name != backend.name);
    if let Some(name) = other.filter(|_| found.servers.is_empty()) {
        found.servers = first_port_servers(settings, view, &ingress.namespace, name);
    }
    found
}

/// Resolves a backend to the servers of its own Service.
pub(super) fn resolve_own(
    settings: &Settings,
    view: &ClusterView<'_>,
    ingress: &Object,
    backend: &ServiceBackend,
) -> BackendEndpoints {
    let by_cluster_ip = ingress.nginx_flag("service-upstream") == Some(true);
    let found = resolve_servers(
        settings,
        view,
        &ingress.namespace,
        &backend.name,
        &backend.port(),
        by_cluster_ip,
    );
    let options = view.balancer_options(&ingress.namespace, &backend.name);
    match found {
        Ok(found) if !found.servers.is_empty() => {
            let is_tls_port = found.port.implies_https()
                || found.port.port == 8443
                || found.port.app_protocol.is_some_and(|it| it.eq_ignore_ascii_case("https"));
            BackendEndpoints { servers: found.servers, error: None, is_tls_port, options }
        }
        found => BackendEndpoints {
            servers: Vec::new(),
            error: found.err(),
            is_tls_port: false,
            options,
        },
    }
}

/// Returns the servers of a Service's first port.
pub(super) fn first_port_servers(
    settings: &Settings,
    view: &ClusterView<'_>,
    namespace: &str,
    name: &str,
) -> Vec<crate::object_store::UpstreamAddress> {
    let service = view.get(Kind::Service, namespace, name).and_then(|object| object.as_service());
    let port = service.and_then(|service| service.ports.first()).map_or(80, |port| port.port);
    let found =
        resolve_servers(settings, view, namespace, name, &ServicePortRef::Number(port), false);
    found.map(|found| found.servers).unwrap_or_default()
}

fn resolve_servers<'a>(
    settings: &Settings,
    view: &ClusterView<'a>,
    namespace: &str,
    name: &str,
    port: &ServicePortRef,
    uses_cluster_ip: bool,
) -> Result<ResolvedPort<'a>, String> {
    let balancing = ResolveOptions {
        protocol: TrafficKind::Http,
        uses_cluster_ip,
        uses_node_port: false,
        allows_external_names: !settings.disable_svc_external_name,
    };
    match view.resolve_servers(namespace, name, port, balancing) {
        // A headless Service has no cluster IP, so use its pods.
        Err(ServiceResolveError::ClusterAddress(_)) => {
            let balancing = ResolveOptions { uses_cluster_ip: false, ..balancing };
            view.resolve_servers(namespace, name, port, balancing)
                .map_err(|lacks| lacks.to_string())
        }
        Err(ServiceResolveError::ExternalNames(_)) => Err(format!(
            "Service {namespace}/{name} has type ExternalName, which disableSvcExternalName forbids"
        )),
        found => found.map_err(|lacks| lacks.to_string()),
    }
}

/// Returns the upstream scheme that `backend-protocol` selects.
pub(super) fn backend_scheme(ingress: &Object) -> &'static str {
    match ingress.nginx_annotation("backend-protocol").map(str::to_uppercase).as_deref() {
        Some("HTTPS" | "GRPCS") => "https",
        Some("GRPC") => "h2c",
        _ => "http",
    }
}

/// Returns the upstream scheme for TLS requests and TLS ports. With `ssl-passthrough` it defaults
/// to HTTPS, because the operator expects TLS up to the pods.
pub(super) fn tls_scheme(ingress: &Object) -> &'static str {
    let passes_through = ingress.nginx_flag("ssl-passthrough") == Some(true);
    match ingress.nginx_annotation("backend-protocol") {
        None if passes_through => "https",
        _ => backend_scheme(ingress),
    }
}

/// Builds a service from servers and the annotations of an Ingress.
pub(super) fn build_service(
    ingress: &Object,
    scheme: &str,
    path: &str,
    servers: Vec<crate::object_store::UpstreamAddress>,
    options: BalancerOptions,
    transport: String,
    guard: String,
) -> Service {
    let servers = servers.into_iter().map(|server| server.to_http_server(scheme));
    let strategy =
        if ingress.nginx_annotation("upstream-hash-by").is_some() { "source" } else { "wrr" };
    let balancer = ServersLoadBalancer {
        servers: servers.collect(),
        sticky: affinity_cookie(ingress, path, ""),
        strategy: strategy.into(),
        servers_transport: transport,
        ..options.to_load_balancer()
    };
    let middlewares = if guard.is_empty() { Vec::new() } else { vec![guard] };
    Service { middlewares, load_balancer: Some(balancer), ..Service::default() }
}

/// Builds a service for servers that belong to no Ingress.
pub(super) fn build_plain_service(servers: Vec<crate::object_store::UpstreamAddress>) -> Service {
    let servers = servers.into_iter().map(|server| server.to_http_server("http"));
    let balancer =
        ServersLoadBalancer { servers: servers.collect(), ..ServersLoadBalancer::default() };
    Service { load_balancer: Some(balancer), ..Service::default() }
}

/// Returns the affinity cookie for a server or, with the suffix `suffix`, for a service. Its path
/// is `path` unless the Ingress sets one.
pub(super) fn affinity_cookie(ingress: &Object, path: &str, suffix: &str) -> Option<Sticky> {
    if ingress.nginx_annotation("affinity") != Some("cookie") {
        return None;
    }
    let text = |name| ingress.nginx_annotation(name).unwrap_or_default().to_owned();
    let cookie = StickyCookie {
        name: format!("{}{suffix}", cookie_name(ingress)),
        secure: ingress.nginx_flag("session-cookie-secure") == Some(true),
        http_only: true,
        same_site: text("session-cookie-samesite").to_lowercase().into(),
        max_age: ingress.nginx_number("session-cookie-max-age").unwrap_or_default(),
        path: Some(ingress.nginx_annotation("session-cookie-path").unwrap_or(path).to_owned()),
        domain: text("session-cookie-domain"),
        ..StickyCookie::default()
    };
    Some(Sticky { cookie: Some(cookie), source: None })
}

fn cookie_name(ingress: &Object) -> &str {
    ingress.nginx_annotation("session-cookie-name").unwrap_or("INGRESSCOOKIE")
}

/// Builds the middleware that applies to all requests to a service.
pub(super) fn build_service_middleware(
    settings: &Settings,
    ingress: &Object,
    location: &NginxIngressPath,
) -> Middleware {
    let expires = ingress.nginx_number("session-cookie-expires").filter(|seconds| *seconds != 0);
    let expires = expires.filter(|_| ingress.nginx_annotation("affinity") == Some("cookie"));
    let cookies =
        ["", CANARY_COOKIE_SUFFIX].map(|ending| format!("{}{ending}", cookie_name(ingress)));
    let guard = NginxProxySettings {
        body_bytes_max: u64::try_from(body_bytes_max(settings, ingress)).unwrap_or_default(),
        hash_by: ingress.nginx_annotation("upstream-hash-by").unwrap_or_default().to_owned(),
        expiring: if expires.is_some() { cookies.to_vec() } else { Vec::new() },
        expire_after: expires.unwrap_or_default(),
        keeps_underscores: settings.enable_underscores_in_headers,
    };
    nginx_middleware(location, NginxAnnotationAction::Guard(guard))
}

/// The suffix of the canary affinity cookie's name.
pub(super) const CANARY_COOKIE_SUFFIX: &str = "-wrr";

pub(super) fn nginx_middleware(
    location: &NginxIngressPath,
    step: NginxAnnotationAction,
) -> Middleware {
    let of_nginx = IngressNginx { location: location.clone(), step };
    Middleware { ingress_nginx: Some(Box::new(of_nginx)), ..Middleware::default() }
}

/// The default of the options `proxyReadTimeout` and `proxySendTimeout`.
const DEFAULT_TIMEOUT_SECONDS: i64 = 60;

/// Builds the upstream transport from the annotations of an Ingress.
pub(super) fn build_transport(
    settings: &Settings,
    view: &ClusterView<'_>,
    ingress: &Object,
) -> Result<ServersTransport, String> {
    let seconds = |name, default: i64| {
        let of_snippets = snippet_timeouts::timeout_seconds(ingress, name)
            .filter(|_| settings.allow_snippet_annotations);
        let seconds = of_snippets.or(ingress.nginx_number(name)).unwrap_or(default);
        config::Duration::from(Duration::from_secs(u64::try_from(seconds).unwrap_or_default()))
    };
    // Only a timeout that the user chose bounds pauses. The default would close the idle streams
    // and WebSockets of existing installations.
    let chosen = |name, option: i64| {
        seconds(name, if option == DEFAULT_TIMEOUT_SECONDS { 0 } else { option })
    };
    let timeouts = ForwardingTimeouts {
        dial_timeout: seconds("proxy-connect-timeout", settings.proxy_connect_timeout),
        // nginx does not restart its timer while it reads the headers.
        response_header_timeout: seconds("proxy-read-timeout", settings.proxy_read_timeout),
        read_timeout: chosen("proxy-read-timeout", settings.proxy_read_timeout),
        write_timeout: chosen("proxy-send-timeout", settings.proxy_send_timeout),
        idle_conn_timeout: seconds("", settings.upstream_keepalive_timeout),
        ..ForwardingTimeouts::default()
    };
    let mut transport = ServersTransport {
        forwarding_timeouts: Some(timeouts),
        disable_http2: ingress.nginx_annotation("proxy-http-version") == Some("1.1"),
        ..ServersTransport::default()
    };
    if tls_scheme(ingress) != "https" {
        return Ok(transport);
    }
    transport.server_name =
        ingress.nginx_annotation("proxy-ssl-name").unwrap_or_default().to_owned();
    let verify = ingress.nginx_annotation("proxy-ssl-verify");
    transport.insecure_skip_verify = !verify.is_some_and(|word| word.eq_ignore_ascii_case("on"));
    if let Some(written) = ingress.nginx_annotation("proxy-ssl-secret") {
        let name = SecretName::parse(settings, ingress, "proxy-ssl-secret", written)?;
        let secret = crate::object_store::find_secret(view, &name.namespace, &name.name)?;
        transport.root_cas = secrets::read_ca_certificates(secret).into_iter().collect();
        transport.certificates =
            load_certificate(view, &name.namespace, &name.name).into_iter().collect();
        if transport.root_cas.is_empty() && transport.certificates.is_empty() {
            return Err(format!(
                "Secret {} has neither a client certificate nor a CA certificate",
                secret.id
            ));
        }
    }
    Ok(transport)
}

/// Returns the maximum request body size. 0 means unlimited.
pub(super) fn body_bytes_max(settings: &Settings, ingress: &Object) -> i64 {
    ingress.nginx_size("proxy-body-size").unwrap_or(settings.proxy_body_size)
}
