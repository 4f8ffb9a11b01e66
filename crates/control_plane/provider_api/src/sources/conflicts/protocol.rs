//! Reads and modifies HTTP, TCP and UDP objects through one interface.

use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::Configuration;
use config::protection::RouterView;

use super::definitions::{content, find_rejected};
use crate::sources::SourceState;

/// The kinds of a protocol's routers and services.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Protocol {
    pub(super) router: Kind,
    pub(super) service: Kind,
}

pub(super) const HTTP: Protocol = Protocol { router: Kind::Router, service: Kind::Service };
pub(super) const TCP: Protocol = Protocol { router: Kind::TcpRouter, service: Kind::TcpService };
pub(super) const UDP: Protocol = Protocol { router: Kind::UdpRouter, service: Kind::UdpService };
pub(super) const PROTOCOLS: [Protocol; 3] = [HTTP, TCP, UDP];

pub(super) fn is_middleware(kind: Kind) -> bool {
    matches!(kind, Kind::Middleware | Kind::TcpMiddleware)
}

impl Protocol {
    pub(super) fn of_router(kind: Kind) -> Option<Self> {
        PROTOCOLS.into_iter().find(|protocol| protocol.router == kind)
    }

    pub(super) fn of_service(kind: Kind) -> Option<Self> {
        PROTOCOLS.into_iter().find(|protocol| protocol.service == kind)
    }

    /// Returns a source's router, or what is known of an invalid one.
    pub(super) fn router_view<'a>(self, state: &'a SourceState, name: &str) -> RouterView<'a> {
        let find = |objects: &'a Configuration| match self {
            UDP => objects.udp.routers.get(name).map(|router| RouterView {
                entry_points: &router.entry_points,
                service: &router.service,
                ..RouterView::default()
            }),
            _ => RouterView::find(objects, self.router, name),
        };
        find(&content(state).configuration).unwrap_or_else(|| {
            let rejected = find_rejected(state, self.router, name);
            let part = rejected.and_then(|it| it.valid_part.as_deref().or(it.access.readable()));
            let known = part.and_then(find).unwrap_or_default();
            RouterView { is_unreadable: true, service: "", ..known }
        })
    }

    /// Sets the rule and the priority of an HTTP or TCP router.
    pub(super) fn set_match(self, objects: &mut Configuration, name: &str, new: &RouterMatch) {
        if self == HTTP {
            if let Some(router) = objects.http.routers.get_mut(name).map(Arc::make_mut) {
                router.rule.clone_from(&new.rule);
                router.pin_priority(new.priority);
            }
        } else if let Some(router) = objects.tcp.routers.get_mut(name) {
            router.rule.clone_from(&new.rule);
            router.priority = new.priority;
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

/// What decides the requests that a router gets.
pub(super) struct RouterMatch {
    pub(super) rule: String,
    pub(super) priority: i64,
}
