//! Reads and modifies HTTP and TCP objects through one interface.

use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig};
use config::dynamic::Configuration;
use config::protection::RouterView;

/// The kinds of objects of a protocol with middlewares.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Protocol {
    pub(super) router: ConfigObjectKind,
    pub(super) service: ConfigObjectKind,
    pub(super) middleware: ConfigObjectKind,
}

pub(super) const HTTP: Protocol = Protocol {
    router: ConfigObjectKind::Router,
    service: ConfigObjectKind::Service,
    middleware: ConfigObjectKind::Middleware,
};

pub(super) const TCP: Protocol = Protocol {
    router: ConfigObjectKind::TcpRouter,
    service: ConfigObjectKind::TcpService,
    middleware: ConfigObjectKind::TcpMiddleware,
};

impl Protocol {
    pub(super) fn kinds(self) -> [ConfigObjectKind; 3] {
        [self.router, self.service, self.middleware]
    }

    /// Returns a source's router, or the valid part of an invalid one.
    pub(super) fn router_view<'a>(self, content: &'a DecodedConfig, name: &str) -> RouterView<'a> {
        let partial = content.rejected.iter().filter_map(|object| object.valid_part.as_deref());
        let mut all = [&content.configuration].into_iter().chain(partial);
        let found = all.find_map(|objects| RouterView::find(objects, self.router, name));
        found.unwrap_or(RouterView { is_unreadable: true, ..RouterView::default() })
    }

    pub(super) fn set_priority(self, objects: &mut Configuration, router: &str, priority: i64) {
        let field = if self == HTTP {
            objects.http.routers.get_mut(router).map(|router| &mut Arc::make_mut(router).priority)
        } else {
            objects.tcp.routers.get_mut(router).map(|router| &mut router.priority)
        };
        if let Some(field) = field {
            *field = priority;
        }
    }

    pub(super) fn set_service(self, objects: &mut Configuration, router: &str, service: String) {
        let field = if self == HTTP {
            objects.http.routers.get_mut(router).map(|router| &mut Arc::make_mut(router).service)
        } else {
            objects.tcp.routers.get_mut(router).map(|router| &mut router.service)
        };
        if let Some(field) = field {
            *field = service;
        }
    }

    pub(super) fn has_servers(self, objects: &Configuration) -> bool {
        if self == HTTP {
            let services = objects.http.services.values();
            let mut balancers = services.flat_map(|service| &service.load_balancer);
            balancers.any(|balancer| !balancer.servers.is_empty())
        } else {
            let services = objects.tcp.services.values();
            let mut balancers = services.flat_map(|service| &service.load_balancer);
            balancers.any(|balancer| !balancer.servers.is_empty())
        }
    }

    pub(super) fn remove_servers(self, objects: &mut Configuration, service: &str) {
        if self == HTTP
            && let Some(service) = objects.http.services.get_mut(service)
            && let Some(balancer) = &mut Arc::make_mut(service).load_balancer
        {
            balancer.servers.clear();
        }
        if self == TCP
            && let Some(service) = objects.tcp.services.get_mut(service)
            && let Some(balancer) = &mut service.load_balancer
        {
            balancer.servers.clear();
        }
    }
}

/// Returns the name without `@provider`, or `None` if it refers to another provider.
pub(super) fn local_name<'a>(reference: &'a str, provider: &str) -> Option<&'a str> {
    match reference.rsplit_once('@') {
        Some((name, qualifier)) => (qualifier == provider).then_some(name),
        None => Some(reference),
    }
}
