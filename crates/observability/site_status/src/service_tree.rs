//! Walks from a service to its children.

use std::collections::HashSet;
use std::sync::Arc;

use balance::CoarseInstant;
use routing::{Failover, Reachability, RequestTrend, Service, ServiceKind};

/// Returns the load balancers whose responses reach the clients of a service.
pub fn reachable_balancers(service: &Arc<Service>) -> Vec<&Arc<Service>> {
    find_balancers(service, children)
}

/// The same without the fallbacks that wait for a failure.
pub(crate) fn used_balancers(service: &Arc<Service>, now: CoarseInstant) -> Vec<&Arc<Service>> {
    find_balancers(service, |service| match &service.kind {
        ServiceKind::Failover(failover) if !uses_fallback(failover, now) => vec![&failover.service],
        _ => children(service),
    })
}

fn uses_fallback(failover: &Failover, now: CoarseInstant) -> bool {
    let (primary, statuses) = (&failover.service, &failover.fallback_statuses);
    let fails_requests = || {
        let balancers =
            reachable_balancers(primary).into_iter().filter_map(|it| it.load_balancer());
        let mut servers = balancers.flat_map(|balancer| &balancer.servers);
        servers.any(|server| server.endpoint.results.trend() != RequestTrend::NotFailing)
    };
    primary.reachability(now) >= Reachability::Unreachable
        // A 404 is no failure, so its fallback counts as in use all the time.
        || statuses.contains(http::StatusCode::NOT_FOUND)
        || !statuses.is_empty() && fails_requests()
}

fn find_balancers(
    service: &Arc<Service>,
    children: impl Fn(&Service) -> Vec<&Arc<Service>>,
) -> Vec<&Arc<Service>> {
    let (mut found, mut pending, mut seen) = (Vec::new(), vec![service], HashSet::new());
    while let Some(service) = pending.pop() {
        if service.load_balancer().is_some() {
            found.push(service);
        } else {
            let children = children(service).into_iter().rev();
            pending.extend(children.filter(|child| seen.insert(Arc::as_ptr(child))));
        }
    }
    found
}

/// Omits mirrors, because clients never see their responses.
pub(crate) fn children(service: &Service) -> Vec<&Arc<Service>> {
    match &service.kind {
        ServiceKind::Weighted(weighted) => weighted.services.iter().collect(),
        ServiceKind::HighestRandomWeight(hashed) => hashed.services.iter().collect(),
        ServiceKind::Mirroring(mirroring) => vec![&mirroring.service],
        ServiceKind::Failover(failover) => vec![&failover.service, &failover.fallback],
        ServiceKind::Scripted(scripted) => vec![&scripted.script_service],
        ServiceKind::Nginx(nginx) => nginx.upstreams.iter().collect(),
        ServiceKind::LoadBalancer(_) | ServiceKind::Internal(_) => Vec::new(),
    }
}
