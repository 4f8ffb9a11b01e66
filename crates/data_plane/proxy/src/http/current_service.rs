//! Finds the current servers for a request that has waited through a reload, as behind `buffering`.
//!
//! The request has passed the old middlewares. It must not reach a new server past a guard that was
//! added or changed with that server.

use std::sync::Arc;

use ::exchange::Stage;
use routing::{Reachability, RouteTarget, Service, ServiceKind};

use crate::http::exchange_loop::ExchangeDriver;

impl ExchangeDriver<'_> {
    /// Returns the current version of a load balancer, if a reload has replaced it.
    #[inline(never)]
    pub(super) fn current_service(&self, service: &Service) -> Option<Arc<Service>> {
        let (old_snapshot, old) = self.origin?;
        let snapshot = self.worker.snapshot_after(old_snapshot)?;
        let new = &snapshot.routers(self.downstream.connection)?.router(&old.name)?.route;
        let (RouteTarget::Service(old_root), RouteTarget::Service(new_root)) =
            (&old.target, &new.target)
        else {
            return None;
        };
        if old.rule != new.rule
            || old.tls_options != new.tls_options
            || has_new_guard(&old.stages, &new.stages)
        {
            return None;
        }
        let current = find_successor(service, old_root, new_root)?;
        // A removed server that is still draining is better than none.
        (current.reachability(self.worker.clock.coarse_now()) != Reachability::Down)
            .then(|| Arc::clone(current))
    }
}

/// Descends through two versions of a service, until the old one reaches `wanted`.
fn find_successor<'a>(
    wanted: &Service,
    old: &Service,
    new: &'a Arc<Service>,
) -> Option<&'a Arc<Service>> {
    if old.name != new.name || has_new_guard(&old.stages, &new.stages) {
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

/// An unchanged middleware keeps its instance across reloads.
fn has_new_guard(old: &[Stage], new: &[Stage]) -> bool {
    let instance = |stage: &Stage| match stage {
        Stage::Sync { middleware, .. } => Arc::as_ptr(middleware).cast::<()>(),
        Stage::Async { middleware, .. } => Arc::as_ptr(middleware).cast(),
    };
    new.iter().any(|new| new.is_guard() && old.iter().all(|old| instance(old) != instance(new)))
}
