//! Resolves the `backendRefs` of routes.

use config::Diagnostic;
use config::dynamic::ServersTransport;
use config::labels::Labels;
use serde::Deserialize;

use super::GatewayTranslator;
use super::backend_tls::{self, ServerTls};
use super::reference_grants::{ReferenceTarget, is_granted};
use super::spec::Reference;
use crate::object_store::{
    BalancerOptions, ClusterView, Kind, Object, ResolveOptions, ServicePort, ServicePortRef,
    ServiceResolveError, TrafficKind, UpstreamAddress, object_id,
};
use crate::reference_policy::{Destination, ReferencePolicy};

/// A resolved backend of a route.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "nearly all backends are servers")]
pub(super) enum Backend {
    /// A service of another provider.
    Named(String),
    Servers(BackendServers),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct BackendServers {
    /// `http`, `https`, `h2c`, `tcp` or `udp`.
    pub(super) scheme: &'static str,
    pub(super) addresses: Vec<UpstreamAddress>,
    pub(super) tls: Option<ServerTls>,
    pub(super) options: BalancerOptions,
}

/// An unresolved reference: a reason for the `ResolvedRefs` condition, and a message.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct BackendRefError {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The Traefik annotations of a Service.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Annotations {
    service: ServiceAnnotations,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServiceAnnotations {
    #[serde(rename = "nativeLB")]
    native_lb: Option<bool>,
}

/// Resolves a backend reference of a route.
pub(super) fn resolve(
    gateways: &GatewayTranslator,
    view: &ClusterView<'_>,
    route: &Object,
    to: &Reference,
    traffic: TrafficKind,
) -> Result<Backend, BackendRefError> {
    let refuse = |reason, message| Err(BackendRefError { reason, message });
    let (home, namespace) = (route.namespace.as_str(), to.namespace(&route.namespace));
    let id = to.id(home);
    let kind = to.kind.as_deref().unwrap_or("Service");
    let target = ReferenceTarget { group: to.group(), kind, namespace, name: &to.name };
    if !is_granted(view, route.kind, home, &target) {
        let kinds = route.kind.name();
        let message = format!(
            "no ReferenceGrant in {namespace} allows {kinds}s in {home} to reference {kind} {id}"
        );
        return refuse("RefNotPermitted", message);
    }
    if to.group() == "traefik.io" && kind == "TraefikService" {
        return resolve_named_service(gateways, view, route, to).map(Backend::Named);
    }
    if !to.is_service() {
        let message = format!("{id} has unsupported kind {kind}");
        return refuse("InvalidKind", message);
    }
    let Some(port) = to.port.filter(|port| *port != 0) else {
        return refuse("UnsupportedProtocol", format!("the reference to Service {id} has no port"));
    };
    let balancing = ResolveOptions {
        protocol: traffic,
        uses_cluster_ip: has_native_lb(gateways, view, namespace, &to.name),
        uses_node_port: false,
        allows_external_names: false,
    };
    let port = service_port_ref(view, (namespace, &to.name), port, route.kind);
    let found = match view.resolve_servers(namespace, &to.name, &port, balancing) {
        Ok(found) => found,
        Err(ServiceResolveError::ExternalNames(_)) => {
            let message =
                format!("Service {id} has type ExternalName, which routes cannot reference");
            return refuse("BackendNotFound", message);
        }
        Err(lacks) => return refuse("BackendNotFound", lacks.to_string()),
    };
    let policy = backend_tls::policies_for_port(view, namespace, &to.name, &found.port.name);
    let tls = policy.first().map(|policy| {
        backend_tls::resolve_server_tls(view, policy).map_err(|refused| BackendRefError {
            reason: "RefNotPermitted",
            message: format!("BackendTLSPolicy {}: {}", policy.id, refused.message),
        })
    });
    let tls = tls.transpose()?;
    let scheme = match (&tls, upstream_scheme(route.kind, &found.port, &gateways.default_transport))
    {
        (Some(_), _) => "https",
        (None, Ok(scheme)) => scheme,
        (None, Err(problem)) => {
            return refuse("UnsupportedProtocol", format!("Service {id}: {problem}"));
        }
    };
    let options = view.balancer_options(namespace, &to.name);
    Ok(Backend::Servers(BackendServers { scheme, addresses: found.servers, tls, options }))
}

/// Identifies a Service port by name where possible, because TCP and UDP may share a port number.
fn service_port_ref(
    view: &ClusterView<'_>,
    (namespace, name): (&str, &str),
    number: u16,
    route: Kind,
) -> ServicePortRef {
    let service = view.get(Kind::Service, namespace, name).and_then(|object| object.as_service());
    let ports = service.into_iter().flat_map(|service| &service.ports);
    let mut ports = ports.filter(|port| port.port == number);
    let fitting = ports.find(|port| (port.protocol == "UDP") == (route == Kind::UdpRoute));
    match fitting {
        Some(port) if !port.name.is_empty() => ServicePortRef::Name(port.name.clone()),
        _ => ServicePortRef::Number(number),
    }
}

/// Returns the name of another provider's service, or of a TraefikService.
fn resolve_named_service(
    gateways: &GatewayTranslator,
    view: &ClusterView<'_>,
    route: &Object,
    to: &Reference,
) -> Result<String, BackendRefError> {
    let home = route.namespace.as_str();
    let refuse = |message| Err(BackendRefError { reason: "RefNotPermitted", message });
    if !to.name.contains('@') {
        return match gateways.naming_scheme(view) {
            Some(names)
                if names.is_reassigned(Kind::TraefikService, to.namespace(home), &to.name) =>
            {
                let message = format!("TraefikService {} not found", to.id(home));
                Err(BackendRefError { reason: "BackendNotFound", message })
            }
            Some(names) => {
                let name = names.object_name(Kind::TraefikService, to.namespace(home), &to.name);
                Ok(format!("{name}@kubernetescrd"))
            }
            None => {
                let message =
                    format!("TraefikService {} requires the kubernetesCRD provider", to.id(home));
                Err(BackendRefError { reason: "InvalidKind", message })
            }
        };
    }
    if to.namespace.as_ref().is_some_and(|namespace| !namespace.is_empty()) {
        return refuse(format!(
            "the cross-provider reference {} must not have a namespace",
            to.name
        ));
    }
    // Traefik's CVE-2026-44774: anyone who can create a route in one namespace would control the
    // whole proxy.
    if to.name == "rest@internal" {
        return refuse(
            "routes must not reference rest@internal, which accepts arbitrary configuration"
                .to_owned(),
        );
    }
    let policy = ReferencePolicy::new(
        gateways.crd_settings.as_ref(),
        &gateways.settings.cross_provider_namespaces,
        &gateways.settings.namespaces,
    );
    if !policy.permits(route, Destination::OtherProvider) {
        return refuse(format!(
            "namespace {home} is not allowed to reference {}: it is not in crossProviderNamespaces",
            to.name
        ));
    }
    let Err(denial) = policy.check_target(view, route, (Kind::TraefikService, &to.name)) else {
        return Ok(to.name.clone());
    };
    // The router stays, so only this finding tells the operator which requests fail.
    let message = format!("requests for the backend {} fail", to.name);
    let finding = Diagnostic::warning("invalid-router", message).with_hint(denial.hint);
    view.warn(finding.with_location(Some(route.location(""))));
    refuse(denial.message)
}

fn has_native_lb(
    gateways: &GatewayTranslator,
    view: &ClusterView<'_>,
    namespace: &str,
    name: &str,
) -> bool {
    let default = gateways.settings.native_lb_by_default;
    let Some(object) = view.get(Kind::Service, namespace, name) else { return default };
    let origin = object_id(namespace, name);
    let pairs = object.annotations.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let decoded =
        Labels::from_annotations(&origin, "traefik.io", pairs).decode_settings::<Annotations>();
    decoded.value.and_then(|it| it.service.native_lb).unwrap_or(default)
}

/// Returns the scheme that a route uses for a Service port. The error is a user-facing message.
fn upstream_scheme(
    route: Kind,
    port: &ServicePort,
    transport: &ServersTransport,
) -> Result<&'static str, String> {
    let protocol = if port.protocol.is_empty() { "TCP" } else { &port.protocol };
    let wanted = if route == Kind::UdpRoute { "UDP" } else { "TCP" };
    if protocol != wanted {
        return Err(format!("port {} uses {protocol}, not {wanted}", port.port));
    }
    let is_grpc = route == Kind::GrpcRoute;
    if !is_grpc && route != Kind::HttpRoute {
        return Ok(if route == Kind::UdpRoute { "udp" } else { "tcp" });
    }
    // Traefik: uses TLS for port 443 and for names that start with `https`, whatever listens there.
    // Only a default transport that is set up for pod certificates can complete such a handshake.
    let trusts_pods = transport.insecure_skip_verify || !transport.root_cas.is_empty();
    let is_https = trusts_pods && port.has_https_name();
    match port.app_protocol.as_deref().map(str::to_ascii_lowercase).as_deref() {
        None if is_grpc => Ok("h2c"),
        None => Ok(if is_https { "https" } else { "http" }),
        Some("kubernetes.io/h2c") => Ok("h2c"),
        Some("https") => Ok("https"),
        Some("http" | "kubernetes.io/ws") if !is_grpc => Ok("http"),
        Some("kubernetes.io/wss") if !is_grpc => Ok("https"),
        Some(other) => Err(format!("appProtocol {other:?} is not supported")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(route: Kind, port: (u16, &str, Option<&str>), expected: Result<&str, &str>) {
        let (number, name, protocol) = port;
        let port = ServicePort {
            port: number,
            name: name.to_owned(),
            app_protocol: protocol.map(str::to_owned),
            ..ServicePort::default()
        };
        assert_eq!(
            upstream_scheme(route, &port, &ServersTransport::default())
                .as_deref()
                .map_err(String::as_str),
            expected.as_deref().map_err(|it| *it)
        );
    }

    #[test]
    fn port_named_https_uses_tls_if_default_transport_skips_verification() {
        let port = ServicePort { name: "https".to_owned(), ..ServicePort::default() };
        let transport = ServersTransport { insecure_skip_verify: true, ..Default::default() };
        assert_eq!(upstream_scheme(Kind::HttpRoute, &port, &transport), Ok("https"));
    }

    #[test]
    fn app_protocol_selects_the_backend_scheme() {
        check(Kind::HttpRoute, (80, "web", None), Ok("http"));
        check(Kind::HttpRoute, (443, "", None), Ok("http"));
        check(Kind::HttpRoute, (8443, "https-web", None), Ok("http"));
        check(Kind::HttpRoute, (443, "", Some("kubernetes.io/h2c")), Ok("h2c"));
        check(Kind::HttpRoute, (80, "", Some("kubernetes.io/WSS")), Ok("https"));
        check(
            Kind::HttpRoute,
            (80, "", Some("redis")),
            Err("appProtocol \"redis\" is not supported"),
        );
        check(Kind::GrpcRoute, (443, "https", None), Ok("h2c"));
        check(Kind::GrpcRoute, (80, "", Some("https")), Ok("https"));
        check(
            Kind::GrpcRoute,
            (80, "", Some("http")),
            Err("appProtocol \"http\" is not supported"),
        );
        check(Kind::TcpRoute, (80, "", Some("redis")), Ok("tcp"));
    }
}
