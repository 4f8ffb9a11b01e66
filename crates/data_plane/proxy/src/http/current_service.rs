//! Finds the current servers for a request that has waited through a reload, as behind `buffering`.
//!
//! The request has passed the old middlewares. It must not reach a new server past one that was
//! added or changed with that server.

use std::sync::Arc;

use ::exchange::{ClientConnectionInfo, Request, Stage};
use routing::{Reachability, Route, RouteTarget, RoutingSnapshot, Service, ServiceKind};
use telemetry::AccessRecord;

use crate::http::exchange_loop::ExchangeDriver;

/// How a client's request was routed.
pub(super) struct RouteOrigin<'s> {
    pub(super) snapshot: &'s RoutingSnapshot,
    pub(super) route: &'s Route,
}

/// How the current configuration differs for a held request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RouteChange {
    /// At most the servers have changed, and [`ExchangeDriver::current_service`] finds them.
    Compatible,
    /// The request must be routed afresh.
    Incompatible,
}

pub(super) type RequestOnConnection<'a> = (&'a Request, &'a ClientConnectionInfo);

impl ExchangeDriver<'_> {
    /// Compares the route of a request that waits for `service` with the current one.
    pub(super) fn route_change(
        &self,
        service: &Service,
        request: RequestOnConnection<'_>,
    ) -> RouteChange {
        let Some(origin) = &self.origin else { return RouteChange::Compatible };
        let Some(snapshot) = self.worker.snapshot_after(origin.snapshot) else {
            return RouteChange::Compatible;
        };
        let is_same_route =
            self.route_in(&snapshot, request).is_some_and(|it| std::ptr::eq(it, origin.route));
        // Passing a middleware twice would count twice against a rate limit, and needs the body.
        let keeps_its_stages = || {
            !self.original.is_unedited()
                // They would send the request to the old mirrors or fallback.
                && self.chain.interceptors.is_empty()
                && self.successor(service, request).is_some_and(|it| it.load_balancer().is_some())
        };
        match is_same_route || keeps_its_stages() {
            true => RouteChange::Compatible,
            false => RouteChange::Incompatible,
        }
    }

    /// Returns `true` if a reload has put a guard before `service` that the request has not passed.
    pub(super) fn has_missed_guard(
        &self,
        service: &Service,
        request: RequestOnConnection<'_>,
    ) -> bool {
        let Some(origin) = &self.origin else { return false };
        let Some(snapshot) = self.worker.snapshot_after(origin.snapshot) else { return false };
        let route = self.route_in(&snapshot, request);
        let stages = route.iter().flat_map(|route| &route.stages).chain(&service.stages);
        stages.filter(|stage| stage.is_guard()).any(|guard| {
            self.chain.stages.iter().all(|passed| instance(passed.stage) != instance(guard))
        })
    }

    /// Returns `true` if a reload has removed this server, and the request must not go there.
    ///
    /// A first attempt may still go to a server that finishes its work, unless another site now has
    /// that address.
    #[inline(never)]
    pub(super) fn must_skip_server(
        &self,
        (service, url): (&str, &str),
        request: RequestOnConnection<'_>,
        record: &AccessRecord,
    ) -> bool {
        let Some(origin) = &self.origin else { return false };
        let Some(snapshot) = self.worker.snapshot_after(origin.snapshot) else { return false };
        if !origin.snapshot.has_http_server(service, url) || snapshot.has_http_server(service, url)
        {
            return false;
        }
        let is_retry =
            self.connect_retry_count > 0 || record.retry_count > 0 || self.hold.is_some();
        let has_heir = || snapshot.services.keys().any(|name| snapshot.has_http_server(name, url));
        let is_still_its_server = || match self.route_in(&snapshot, request).map(|it| &it.target) {
            Some(RouteTarget::Service(root)) => root.load_balancers().iter().any(|(other, _)| {
                snapshot.has_http_server(&other.name, url) && !self.has_missed_guard(other, request)
            }),
            _ => false,
        };
        is_retry || has_heir() && !is_still_its_server()
    }

    /// Returns the current version of a load balancer, if a reload has replaced it.
    #[inline(never)]
    pub(super) fn current_service(
        &self,
        service: &Service,
        request: RequestOnConnection<'_>,
    ) -> Option<Arc<Service>> {
        // A removed server that is still draining is better than none, unless the request can wait.
        self.successor(service, request).filter(|current| {
            self.hold.is_some()
                || current.reachability(self.worker.clock.coarse_now()) != Reachability::Down
        })
    }

    /// Returns the current version of a service, if the same router and middlewares lead to it.
    fn successor(
        &self,
        service: &Service,
        request: RequestOnConnection<'_>,
    ) -> Option<Arc<Service>> {
        let origin = self.origin.as_ref()?;
        let snapshot = self.worker.snapshot_after(origin.snapshot)?;
        let (old, new) = (origin.route, self.route_in(&snapshot, request)?);
        let (RouteTarget::Service(old_root), RouteTarget::Service(new_root)) =
            (&old.target, &new.target)
        else {
            return None;
        };
        if old.name != new.name
            || old.tls_options != new.tls_options
            || !are_same(&old.stages, &new.stages)
        {
            return None;
        }
        find_successor(service, old_root, new_root).cloned()
    }

    /// Returns the route that the request would take in another snapshot.
    fn route_in<'a>(
        &self,
        snapshot: &'a RoutingSnapshot,
        (request, connection): RequestOnConnection<'_>,
    ) -> Option<&'a Route> {
        let route: &Route = match self.original.copy() {
            Some((request, connection)) => snapshot.find_route(request, connection)?,
            None => {
                let mut original = request.clone_head();
                original.restore_client_target();
                snapshot.find_route(&original, connection)?
            }
        };
        Some(route)
    }
}

/// Descends through two versions of a service, until the old one reaches `wanted`.
fn find_successor<'a>(
    wanted: &Service,
    old: &Service,
    new: &'a Arc<Service>,
) -> Option<&'a Arc<Service>> {
    if old.name != new.name || !are_same(&old.stages, &new.stages) {
        return None;
    }
    if std::ptr::eq(old, wanted) {
        return Some(new);
    }
    let new_children = children(new);
    children(old)
        .into_iter()
        .find_map(|old| new_children.iter().find_map(|new| find_successor(wanted, old, new)))
}

fn children(service: &Service) -> Vec<&Arc<Service>> {
    match &service.kind {
        ServiceKind::Weighted(weighted) => weighted.services.iter().collect(),
        ServiceKind::HighestRandomWeight(hashed) => hashed.services.iter().collect(),
        ServiceKind::Failover(failover) => vec![&failover.service, &failover.fallback],
        ServiceKind::Mirroring(mirroring) => vec![&mirroring.service],
        ServiceKind::Scripted(scripted) => vec![&scripted.script_service],
        ServiceKind::LoadBalancer(_) | ServiceKind::Internal(_) | ServiceKind::Nginx(_) => {
            Vec::new()
        }
    }
}

fn are_same(old: &[Stage], new: &[Stage]) -> bool {
    old.iter().map(instance).eq(new.iter().map(instance))
}

/// An unchanged middleware keeps its instance across reloads.
fn instance(stage: &Stage) -> *const () {
    match stage {
        Stage::Sync { middleware, .. } => Arc::as_ptr(middleware).cast(),
        Stage::Async { middleware, .. } => Arc::as_ptr(middleware).cast(),
    }
}
