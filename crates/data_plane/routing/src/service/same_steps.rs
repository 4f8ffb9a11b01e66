//! Compares two versions of a route or service, apart from their servers.

use std::sync::Arc;

use exchange::Stage;

use crate::index::IndexedRouter;
use crate::{Route, RouteTarget, Service, ServiceKind};

impl Route {
    /// Returns `true` if both lead a request through the same routers, middlewares and services.
    pub fn has_same_steps(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || self.name == other.name
                && self.tls_options == other.tls_options
                && self.denied_characters == other.denied_characters
                && self.timeouts == other.timeouts
                && are_pairwise(&self.identity_filter, &other.identity_filter, |a, b| {
                    a.settings == b.settings
                })
                && are_same_stages(&self.stages, &other.stages)
                && is_same_target(&self.target, &other.target)
    }
}

impl Service {
    /// Returns `true` if both lead a request through the same middlewares and services.
    pub fn has_same_steps(&self, other: &Self) -> bool {
        let (one, two) = (&self.kind, &other.kind);
        std::ptr::eq(self, other)
            || self.name == other.name
                && are_same_stages(&self.stages, &other.stages)
                && is_same_kind(one, two)
                && are_pairwise(one.responders(), two.responders(), |a, b| a.has_same_steps(b))
    }
}

fn is_same_target(one: &RouteTarget, two: &RouteTarget) -> bool {
    // Any sibling may take a child's request, by its rule or by its guards.
    let is_same_child = |one: &IndexedRouter, two: &IndexedRouter| {
        one.route.rule == two.route.rule && one.route.has_same_steps(&two.route)
    };
    match (one, two) {
        (RouteTarget::Service(one), RouteTarget::Service(two)) => one.has_same_steps(two),
        (RouteTarget::Children(one), RouteTarget::Children(two)) => {
            are_pairwise(one.entries(), two.entries(), is_same_child)
        }
        (RouteTarget::Closed { .. }, RouteTarget::Closed { .. }) => true,
        _ => false,
    }
}

/// Compares all but the children that respond.
fn is_same_kind(one: &ServiceKind, two: &ServiceKind) -> bool {
    use ServiceKind::*;

    match (one, two) {
        (LoadBalancer(_), LoadBalancer(_))
        | (Weighted(_), Weighted(_))
        | (HighestRandomWeight(_), HighestRandomWeight(_)) => true,
        (Failover(one), Failover(two)) => one.fallback_statuses == two.fallback_statuses,
        // A request has chosen its mirrors before it waits, so their servers count too.
        (Mirroring(one), Mirroring(two)) => {
            are_pairwise(&one.mirrors, &two.mirrors, |a, b| Arc::ptr_eq(&a.service, &b.service))
        }
        (Internal(one), Internal(two)) => Arc::ptr_eq(one, two),
        (Scripted(one), Scripted(two)) => Arc::ptr_eq(&one.file_service, &two.file_service),
        (Nginx(one), Nginx(two)) => {
            Arc::ptr_eq(&one.server, &two.server)
                && are_pairwise(&one.middlewares, &two.middlewares, |a, b| are_same_stages(a, b))
        }
        _ => false,
    }
}

/// An unchanged middleware keeps its instance across reloads.
fn are_same_stages(one: &[Stage], two: &[Stage]) -> bool {
    let instance = |stage: &Stage| match stage {
        Stage::Sync { middleware, .. } => Arc::as_ptr(middleware).cast::<()>(),
        Stage::Async { middleware, .. } => Arc::as_ptr(middleware).cast(),
    };
    one.iter().map(instance).eq(two.iter().map(instance))
}

fn are_pairwise<T>(
    one: impl IntoIterator<Item = T>,
    two: impl IntoIterator<Item = T>,
    is_same: impl Fn(T, T) -> bool,
) -> bool {
    let mut two = two.into_iter();
    one.into_iter().all(|first| two.next().is_some_and(|second| is_same(first, second)))
        && two.next().is_none()
}
