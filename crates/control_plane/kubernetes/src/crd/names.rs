//! Generated names of resources in the dynamic configuration. Metrics, dashboards and references
//! use these names.

use crate::names::{normalize_name, short_hash};
use crate::object_store::{ClusterView, Kind, Object};

/// The naming scheme: either Traefik's legacy names, where the older of two colliding objects keeps
/// the name, or safe names that cannot collide.
#[derive(Clone, Copy)]
pub(crate) struct NamingScheme<'a> {
    pub(crate) uses_safe_naming: bool,
    pub(crate) view: &'a ClusterView<'a>,
}

impl NamingScheme<'_> {
    /// Returns the name of a Middleware, TraefikService, transport or TLSOption.
    pub(crate) fn object_name(self, kind: Kind, namespace: &str, name: &str) -> String {
        if self.uses_safe_naming {
            return format!("{namespace}_{name}");
        }
        let called = normalize_name(&format!("{namespace}-{name}"));
        match kind {
            Kind::TraefikService => self.view.service_name(called, (kind, namespace, name)),
            _ => self.view.unique_name(called, (kind, namespace, name), |_, rest| rest.is_empty()),
        }
    }

    /// Returns `true` if the object is missing, and another one has the name that it would get. A
    /// reference to it must fail, because a last known good referrer still uses that name.
    pub(crate) fn is_reassigned(self, kind: Kind, namespace: &str, name: &str) -> bool {
        !self.uses_safe_naming
            && self.view.get(kind, namespace, name).is_none()
            && self.object_name(kind, namespace, name)
                != normalize_name(&format!("{namespace}-{name}"))
    }

    /// Returns the router name for a route.
    pub(super) fn router_name(self, route: &Object, index: usize, rule: &str) -> String {
        match self.uses_safe_naming {
            true => self.tcp_router_name(route, index, rule),
            false => normalize_name(&self.tcp_router_name(route, index, rule)),
        }
    }

    // Traefik: TCP and UDP names keep their dots.
    pub(super) fn tcp_router_name(self, route: &Object, index: usize, rule: &str) -> String {
        match self.uses_safe_naming {
            true => self.udp_router_name(route, index),
            false => format!("{}-{}", self.route_prefix(route), short_hash(rule)),
        }
    }

    pub(super) fn udp_router_name(self, route: &Object, index: usize) -> String {
        match self.uses_safe_naming {
            true => format!("{}_{}_{index}", route.namespace, route.name),
            false => format!("{}-{index}", self.route_prefix(route)),
        }
    }

    /// Returns the name prefix of a route's routers.
    fn route_prefix(self, route: &Object) -> String {
        let Object { kind, namespace, name, .. } = route;
        let called = format!("{namespace}-{name}");
        let is_taken = self.object_name(*kind, namespace, name) != normalize_name(&called);
        if is_taken { format!("{called}-{}", short_hash(&route.id)) } else { called }
    }

    /// Returns the service name for a router with a single service.
    pub(super) fn single_service_name(self, router: &str) -> String {
        if self.uses_safe_naming { format!("{router}_lb") } else { router.to_owned() }
    }

    /// Returns the name of the weighted service for a router with several services.
    pub(super) fn weighted_service_name(self, router: &str) -> String {
        if self.uses_safe_naming { format!("{router}_wrr") } else { router.to_owned() }
    }

    /// Returns the name for a Service referenced by a weighted service or a TraefikService. `role`
    /// distinguishes the references.
    pub(super) fn member_name(
        self,
        role: &str,
        namespace: &str,
        service: &str,
        port: &str,
    ) -> String {
        match self.uses_safe_naming {
            true => format!("{role}_{namespace}_{service}_{port}"),
            // All references share one service.
            false => self.view.service_name(
                normalize_name(&format!("{namespace}-{service}-{port}")),
                (Kind::Service, namespace, service),
            ),
        }
    }

    /// Like [`Self::member_name`], for TCP and UDP.
    pub(super) fn l4_member_name(
        self,
        (router, index): (&str, usize),
        (namespace, service, port): (&str, &str, &str),
    ) -> String {
        match self.uses_safe_naming {
            true => format!("{router}_wrr_{index}_{namespace}_{service}_{port}"),
            false => format!("{router}-{service}-{port}"),
        }
    }
}
