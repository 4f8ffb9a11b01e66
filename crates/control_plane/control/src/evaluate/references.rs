//! References between configuration objects.

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{Configuration, Router, Service};
use routing::qualify;

use crate::aggregate::{EntryPointModels, MergedConfig, ObjectId};

/// Returns the objects that this one references, whether or not they exist.
pub(super) fn references(id: &ObjectId, merged: &MergedConfig) -> Vec<ObjectId> {
    let Configuration { http, tcp, udp, .. } = &merged.configuration;
    let mut found = References { owner: &id.name, ids: Vec::new() };
    match id.kind {
        ConfigObjectKind::Router => {
            if let Some(router) = merged.routers.get(&id.name) {
                found.collect_from_router(router, &merged.models);
            }
        }
        ConfigObjectKind::Service => {
            if let Some(service) = http.services.get(&id.name) {
                found.collect_from_service(service);
            }
        }
        ConfigObjectKind::Middleware => {
            if let Some(middleware) = http.middlewares.get(&id.name) {
                let members = middleware.chain_members().unwrap_or_default();
                members.iter().for_each(|name| found.add(ConfigObjectKind::Middleware, name));
                middleware
                    .referenced_service()
                    .into_iter()
                    .for_each(|name| found.add(ConfigObjectKind::Service, name));
            }
        }
        ConfigObjectKind::TcpRouter => {
            if let Some(router) = tcp.routers.get(&id.name) {
                found.add(ConfigObjectKind::TcpService, &router.service);
                router
                    .middlewares
                    .iter()
                    .for_each(|name| found.add(ConfigObjectKind::TcpMiddleware, name));
                found.add_tls_options(router.tls.as_ref().map(|tls| tls.options.as_str()));
            }
        }
        ConfigObjectKind::TcpService => {
            if let Some(service) = tcp.services.get(&id.name) {
                if let Some(balancer) = &service.load_balancer {
                    found.add(ConfigObjectKind::TcpServersTransport, &balancer.servers_transport);
                }
                let children = service.weighted.iter().flat_map(|weighted| &weighted.services);
                children.for_each(|child| found.add(ConfigObjectKind::TcpService, &child.name));
                if let Some(failover) = &service.failover {
                    found.add(ConfigObjectKind::TcpService, &failover.service);
                    found.add(ConfigObjectKind::TcpService, &failover.fallback);
                }
            }
        }
        ConfigObjectKind::UdpRouter => {
            if let Some(router) = udp.routers.get(&id.name) {
                found.add(ConfigObjectKind::UdpService, &router.service);
            }
        }
        ConfigObjectKind::UdpService => {
            if let Some(service) = udp.services.get(&id.name) {
                let children = service.weighted.iter().flat_map(|weighted| &weighted.services);
                children.for_each(|child| found.add(ConfigObjectKind::UdpService, &child.name));
            }
        }
        ConfigObjectKind::ServersTransport
        | ConfigObjectKind::TcpMiddleware
        | ConfigObjectKind::TcpServersTransport
        | ConfigObjectKind::TlsOptions
        | ConfigObjectKind::TlsStore
        | ConfigObjectKind::Certificate => {}
    }
    found.ids
}

struct References<'a> {
    owner: &'a str,
    ids: Vec<ObjectId>,
}

impl References<'_> {
    fn add(&mut self, kind: ConfigObjectKind, name: &str) {
        if !name.is_empty() {
            self.ids.push(ObjectId::new(kind, qualify(name, self.owner)));
        }
    }

    fn collect_from_router(&mut self, router: &Router, models: &EntryPointModels) {
        self.add(ConfigObjectKind::Service, &router.service);
        router.parent_refs.iter().for_each(|name| self.add(ConfigObjectKind::Router, name));
        router.middlewares.iter().for_each(|name| self.add(ConfigObjectKind::Middleware, name));
        self.add_tls_options(router.tls.as_ref().map(|tls| tls.options.as_str()));
        for entry_point in models.entry_points(router) {
            let Some(model) = models.by_entry_point.get(entry_point) else { continue };
            model.middlewares.iter().for_each(|name| self.add(ConfigObjectKind::Middleware, name));
            if router.tls.is_none() {
                self.add_tls_options(model.tls.as_ref().map(|tls| tls.options.as_str()));
            }
        }
    }

    /// Adds the TLS options of a TLS router.
    fn add_tls_options(&mut self, options: Option<&str>) {
        match options {
            None => {}
            Some("" | "default") => {
                self.ids.push(ObjectId::new(ConfigObjectKind::TlsOptions, "default"))
            }
            Some(options) => self.add(ConfigObjectKind::TlsOptions, options),
        }
    }

    fn collect_from_service(&mut self, service: &Service) {
        service.all_middlewares().for_each(|name| self.add(ConfigObjectKind::Middleware, name));
        if let Some(balancer) = &service.load_balancer {
            self.add(ConfigObjectKind::ServersTransport, &balancer.servers_transport);
        }
        service.children().for_each(|child| self.add(ConfigObjectKind::Service, child));
    }
}
