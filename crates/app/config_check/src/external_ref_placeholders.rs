//! Placeholders for references to objects outside the checked files.
//!
//! An application often has its own Compose file, and the proxy runs from another directory. The
//! check then assumes that the proxy's entry points, certificate resolvers and middlewares exist,
//! so that it can validate everything else.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{
    Configuration, IpAllowList, Middleware, Router, Server, ServersLoadBalancer, Service,
    TcpIpAllowList, TcpMiddleware, TcpServer, TcpServersLoadBalancer, TcpService, UdpServer,
    UdpServersLoadBalancer, UdpService,
};
use config::static_config::{Api, CertificateResolver, EntryPoint, Ping, StaticConfiguration};
use config::{Cause, Diagnostic, DiagnosticObject, suggest};
use provider_api::MergedProviderConfig;

use crate::offline_evaluation;

/// The parts of the deployment that the check cannot see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnavailableSources {
    /// Whether the proxy's static configuration is unavailable, and with it all its other sources.
    pub(crate) lacks_static_config: bool,
    /// Providers with unavailable sources, such as other containers.
    pub(crate) providers: BTreeSet<Arc<str>>,
    /// Whether the proxy in the Compose files also reads the labels of other projects.
    pub(crate) reads_other_projects: bool,
    /// Whether the proxy runs in a container, with different files and environment variables.
    pub(crate) is_containerized: bool,
}

impl UnavailableSources {
    /// Adds placeholders for references that cannot be resolved locally. Returns their display
    /// names.
    pub(crate) fn add_placeholders(
        &self,
        configuration: &mut StaticConfiguration,
        updates: &mut Vec<MergedProviderConfig>,
    ) -> Vec<String> {
        if !self.lacks_static_config && self.providers.is_empty() && !self.reads_other_projects {
            return Vec::new();
        }
        // Include the valid parts of objects with errors.
        let whole = |it: &MergedProviderConfig| {
            provider_api::without_invalid_objects(it).unwrap_or_else(|| it.clone())
        };
        let whole: Vec<MergedProviderConfig> = updates.iter().map(whole).collect();
        let mut names = Vec::new();
        if self.lacks_static_config {
            names.extend(add_static_placeholders(configuration, &whole));
        }
        // Enabling another provider suppresses the lints for unused objects.
        configuration.providers.docker.get_or_insert_default();
        let evaluated = offline_evaluation::evaluate_updates(configuration, &whole);
        let referred = evaluated.referenced_objects();
        let objects: Vec<_> = whole.iter().map(|update| &update.configuration).collect();
        let written = serde_json::to_string(&(&configuration.entry_points, objects));
        let written = written.unwrap_or_default();
        let mut stand_ins: BTreeMap<&str, MergedProviderConfig> = BTreeMap::new();
        for (kind, qualified) in &referred {
            let Some((name, provider)) = qualified.rsplit_once('@') else { continue };
            let own = whole.iter().find(|update| &*update.provider == provider);
            let may_be = match own {
                _ if evaluated.defines(*kind, qualified) || provider == "internal" => false,
                Some(own) => {
                    // If an unreferenced object has a similar name, the reference is a typo.
                    let names = own.configuration.names(*kind).into_iter().filter(|other| {
                        !referred.contains(&(*kind, format!("{other}@{provider}")))
                    });
                    // In the proxy's own project, only `name@provider` points to another one.
                    let is_foreign = self.reads_other_projects
                        && ["docker", "swarm"].contains(&provider)
                        && written.contains(&serde_json::json!(qualified).to_string());
                    (is_foreign || self.providers.contains(provider))
                        && (provider == "file" || may_be_external(&own.configuration, *kind, name))
                        && suggest::nearest(name, names.map(String::as_str)).is_none()
                }
                None => self.lacks_static_config || self.providers.contains(provider),
            };
            if !may_be {
                continue;
            }
            let stand_in = stand_ins
                .entry(provider)
                .or_insert_with(|| MergedProviderConfig::new(provider.into()));
            add_placeholder(&mut stand_in.configuration, *kind, name);
            names.push(DiagnosticObject::new(*kind, qualified).to_string());
        }
        // Source locations come from a provider's last update, so the placeholders go first.
        updates.splice(0..0, stand_ins.into_values());
        names
    }

    /// Keeps the findings that hold regardless of the unavailable parts: certificates,
    /// authentication and container files.
    pub(crate) fn retain_conclusive(&self, findings: &mut Vec<Diagnostic>) {
        let is_of_machine = |finding: &Diagnostic| match finding.cause() {
            Some(Cause::Io { kind: ErrorKind::NotFound, .. }) => finding.code != "unreadable-file",
            cause => cause == Some(&Cause::Environment),
        };
        let count = findings.len();
        findings.retain(|finding| !(self.is_containerized && is_of_machine(finding)));
        let knows_objects = !self.lacks_static_config && self.providers.is_empty();
        let knows_files = findings.len() == count;
        findings.retain(|finding| match finding.code {
            "host-without-certificate" => knows_objects && knows_files,
            "open-api" | "unused-certificate" => knows_objects,
            _ => true,
        });
    }
}

/// Returns `true` if the labels of another container may define this object. Labels have no TLS
/// options, and a router's service belongs to its container unless it is written `name@provider`.
fn may_be_external(labels: &Configuration, kind: ConfigObjectKind, name: &str) -> bool {
    let Configuration { http, tcp, udp, .. } = labels;
    match kind {
        ConfigObjectKind::Service => http.routers.values().all(|router| router.service != name),
        ConfigObjectKind::TcpService => tcp.routers.values().all(|router| router.service != name),
        ConfigObjectKind::UdpService => udp.routers.values().all(|router| router.service != name),
        ConfigObjectKind::Middleware
        | ConfigObjectKind::TcpMiddleware
        | ConfigObjectKind::ServersTransport
        | ConfigObjectKind::TcpServersTransport => true,
        _ => false,
    }
}

/// Adds the entry points and certificate resolvers that routers reference.
fn add_static_placeholders(
    configuration: &mut StaticConfiguration,
    updates: &[MergedProviderConfig],
) -> Vec<String> {
    let mut entry_points = BTreeSet::new();
    let mut resolvers = BTreeSet::new();
    for MergedProviderConfig { configuration: Configuration { http, tcp, udp, .. }, .. } in updates
    {
        for router in http.routers.values() {
            entry_points.extend(router.entry_points.iter().map(|name| (name, "")));
            resolvers.extend(router.tls.as_ref().map(|tls| &tls.cert_resolver));
        }
        for router in tcp.routers.values() {
            entry_points.extend(router.entry_points.iter().map(|name| (name, "")));
            resolvers.extend(router.tls.as_ref().map(|tls| &tls.cert_resolver));
        }
        for router in udp.routers.values() {
            entry_points.extend(router.entry_points.iter().map(|name| (name, "/udp")));
        }
    }
    let mut names = Vec::new();
    let mut routers = updates.iter().flat_map(|update| update.configuration.udp.routers.values());
    if routers.any(|router| router.entry_points.is_empty()) {
        let any = EntryPoint { address: ":80/udp".to_owned(), ..EntryPoint::default() };
        configuration.entry_points.insert("udp".to_owned(), any);
    }
    for (name, protocol) in entry_points {
        // Its port, TLS settings and trusted proxies are unknown.
        let mut entry_point =
            EntryPoint { address: format!(":80{protocol}"), ..EntryPoint::default() };
        entry_point.forwarded_headers.insecure = true;
        configuration.entry_points.insert(name.clone(), entry_point);
        names.push(format!("entry point {name:?}"));
    }
    for name in resolvers.into_iter().filter(|name| !name.is_empty()) {
        configuration.certificates_resolvers.insert(name.clone(), CertificateResolver::default());
        names.push(format!("certificate resolver {name:?}"));
    }
    configuration.api.get_or_insert_with(Api::default);
    let ping = Ping { manual_routing: true, ..Ping::default() };
    configuration.ping.get_or_insert(ping);
    names
}

/// Adds a valid placeholder object.
fn add_placeholder(configuration: &mut Configuration, kind: ConfigObjectKind, name: &str) {
    let name = name.to_owned();
    let everybody = || vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()];
    let Configuration { http, tcp, udp, tls } = configuration;
    match kind {
        ConfigObjectKind::Router => {
            let router = Router { rule: "PathPrefix(`/`)".to_owned(), ..Router::default() };
            http.routers.insert(name, router.into());
        }
        ConfigObjectKind::Service => {
            let server =
                Server { url: format!("http://{PLACEHOLDER_ADDRESS}"), ..Server::default() };
            let balancer = ServersLoadBalancer { servers: vec![server], ..Default::default() };
            let service = Service { load_balancer: Some(balancer), ..Service::default() };
            http.services.insert(name, service.into());
        }
        ConfigObjectKind::Middleware => {
            let list = IpAllowList { source_range: everybody(), ..IpAllowList::default() };
            let middleware = Middleware { ip_allow_list: Some(list), ..Middleware::default() };
            http.middlewares.insert(name, middleware.into());
        }
        ConfigObjectKind::ServersTransport => {
            http.servers_transports.insert(name, Default::default());
        }
        ConfigObjectKind::TcpService => {
            let server =
                TcpServer { address: format!("{PLACEHOLDER_ADDRESS}:1"), ..TcpServer::default() };
            let balancer = TcpServersLoadBalancer { servers: vec![server], ..Default::default() };
            let service = TcpService { load_balancer: Some(balancer), ..TcpService::default() };
            tcp.services.insert(name, service);
        }
        ConfigObjectKind::TcpMiddleware => {
            let list = TcpIpAllowList { source_range: everybody(), ..Default::default() };
            let middleware = TcpMiddleware { ip_allow_list: Some(list), ..Default::default() };
            tcp.middlewares.insert(name, middleware);
        }
        ConfigObjectKind::TcpServersTransport => {
            tcp.servers_transports.insert(name, Default::default());
        }
        ConfigObjectKind::UdpService => {
            let server =
                UdpServer { address: format!("{PLACEHOLDER_ADDRESS}:1"), ..UdpServer::default() };
            let balancer = UdpServersLoadBalancer { servers: vec![server] };
            let service = UdpService { load_balancer: Some(balancer), ..Default::default() };
            udp.services.insert(name, service);
        }
        ConfigObjectKind::TlsOptions => {
            tls.options.insert(name, Default::default());
        }
        ConfigObjectKind::TcpRouter
        | ConfigObjectKind::UdpRouter
        | ConfigObjectKind::TlsStore
        | ConfigObjectKind::Certificate => {}
    }
}

/// A documentation address (RFC 5737). Nothing is sent to it.
const PLACEHOLDER_ADDRESS: &str = "192.0.2.1";
