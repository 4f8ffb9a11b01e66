//! The objects of a file, and the references between objects.

use std::collections::BTreeSet;

use config::decode_dynamic::{ConfigObjectKind as Kind, DecodedConfig, decode_dynamic};
use config::dynamic::Configuration;
use config::parse::parse;
use config::qualified_names::qualify;

use crate::merge::format_of;

/// A kind and a name. Only the names of other providers' objects are qualified.
pub(crate) type ObjectId = (Kind, String);

/// A text that does not parse has no objects.
pub(crate) fn decode(file: &str, text: &str) -> DecodedConfig {
    parse(text, file, format_of(file)).map(decode_dynamic).unwrap_or_default()
}

pub(crate) fn list_objects(configuration: &Configuration) -> BTreeSet<ObjectId> {
    let of_kind =
        |kind| configuration.names(kind).into_iter().map(move |name| (kind, name.clone()));
    Kind::ALL.into_iter().flat_map(of_kind).collect()
}

/// Returns the objects that one refers to, whether or not they exist.
pub(crate) fn references(configuration: &Configuration, kind: Kind, name: &str) -> Vec<ObjectId> {
    let written = written_references(configuration, kind, name).into_iter();
    let local = written.map(|(kind, name)| {
        let name = qualify(&name, "@file");
        (kind, name.strip_suffix("@file").unwrap_or(&name).to_owned())
    });
    // The default TLS options exist without a definition.
    local.filter(|(kind, name)| (*kind, name.as_str()) != (Kind::TlsOptions, "default")).collect()
}

/// Returns the references of an object of any provider, as they are written.
pub fn written_references(
    configuration: &Configuration,
    kind: Kind,
    name: &str,
) -> Vec<(Kind, String)> {
    let Configuration { http, tcp, udp, .. } = configuration;
    let mut found = Vec::new();
    let mut add = |kind: Kind, name: &str| {
        if !name.is_empty() {
            found.push((kind, name.to_owned()));
        }
    };
    if let (Kind::Router, Some(router)) = (kind, http.routers.get(name)) {
        add(Kind::Service, &router.service);
        router.parent_refs.iter().for_each(|parent| add(Kind::Router, parent));
        router.middlewares.iter().for_each(|name| add(Kind::Middleware, name));
        router.tls.iter().for_each(|tls| add(Kind::TlsOptions, &tls.options));
    }
    if let (Kind::Service, Some(service)) = (kind, http.services.get(name)) {
        service.children().for_each(|child| add(Kind::Service, child));
        service.all_middlewares().for_each(|name| add(Kind::Middleware, name));
        if let Some(balancer) = &service.load_balancer {
            add(Kind::ServersTransport, &balancer.servers_transport);
        }
    }
    if let (Kind::Middleware, Some(middleware)) = (kind, http.middlewares.get(name)) {
        let members = middleware.chain_members().unwrap_or_default();
        members.iter().for_each(|member| add(Kind::Middleware, member));
        add(Kind::Service, middleware.referenced_service().unwrap_or_default());
    }
    if let (Kind::TcpRouter, Some(router)) = (kind, tcp.routers.get(name)) {
        add(Kind::TcpService, &router.service);
        router.middlewares.iter().for_each(|name| add(Kind::TcpMiddleware, name));
        router.tls.iter().for_each(|tls| add(Kind::TlsOptions, &tls.options));
    }
    if let (Kind::TcpService, Some(service)) = (kind, tcp.services.get(name)) {
        let children = service.weighted.iter().flat_map(|weighted| &weighted.services);
        children.for_each(|child| add(Kind::TcpService, &child.name));
        if let Some(failover) = &service.failover {
            add(Kind::TcpService, &failover.service);
            add(Kind::TcpService, &failover.fallback);
        }
        if let Some(balancer) = &service.load_balancer {
            add(Kind::TcpServersTransport, &balancer.servers_transport);
        }
    }
    if let (Kind::UdpRouter, Some(router)) = (kind, udp.routers.get(name)) {
        add(Kind::UdpService, &router.service);
    }
    if let (Kind::UdpService, Some(service)) = (kind, udp.services.get(name)) {
        let children = service.weighted.iter().flat_map(|weighted| &weighted.services);
        children.for_each(|child| add(Kind::UdpService, &child.name));
    }
    found
}

/// Returns an object's name as conflicts list it, such as `http.routers.shop`.
pub fn object_path(kind: Kind, name: &str) -> String {
    let section = match kind {
        Kind::Router => "http.routers",
        Kind::Service => "http.services",
        Kind::Middleware => "http.middlewares",
        Kind::ServersTransport => "http.serverstransports",
        Kind::TcpRouter => "tcp.routers",
        Kind::TcpService => "tcp.services",
        Kind::TcpMiddleware => "tcp.middlewares",
        Kind::TcpServersTransport => "tcp.serverstransports",
        Kind::UdpRouter => "udp.routers",
        Kind::UdpService => "udp.services",
        Kind::TlsOptions => "tls.options",
        Kind::TlsStore => "tls.stores",
        Kind::Certificate => return "tls.certificates".to_owned(),
    };
    format!("{section}.{name}")
}
