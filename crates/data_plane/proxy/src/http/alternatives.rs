//! Finds out whether a request that one service has failed can still be served in another way.
//!
//! Each step that the request has passed says where it would send the request next. Asking them
//! runs no response phase, so a request that is held instead passes every step once.

use ::exchange::{Exchange, Recovery, Stage};
use balance::CoarseInstant;
use routing::{Reachability, RouteTarget, Service, ServiceKind};

use crate::http::chain::{ChainStage, RouteHop};
use crate::http::exchange_loop::ExchangeDriver;

impl ExchangeDriver<'_> {
    /// Returns `true` if the exchange's failure leads to a response, or to a service other than
    /// `failed` that can take the request.
    pub(super) fn has_alternative(&self, failed: &Service, exchange: &Exchange) -> bool {
        let now = self.worker.clock.coarse_now();
        let is_way_out = |next: &Service| has_other_responder(next, failed, now);
        let recovers = |ChainStage { stage, state, hop, .. }: &ChainStage<'_>| {
            let Stage::Async { middleware, .. } = stage else { return false };
            match middleware.recovery(exchange, state) {
                Some(Recovery::Respond) => true,
                Some(Recovery::Retry) => service_after(*hop, exchange).is_some_and(is_way_out),
                None => false,
            }
        };
        let status = exchange.response.status;
        self.chain.stages.iter().any(recovers)
            || self.chain.interceptors.iter().filter_map(|it| it.fallback(status)).any(is_way_out)
            || self.attempts.parent.is_some_and(|parent| is_way_out(parent.service))
    }
}

/// Returns the service that follows the stages of a router or service.
fn service_after<'s>(hop: RouteHop<'s>, exchange: &Exchange) -> Option<&'s Service> {
    let route = match hop {
        RouteHop::Service(service) => return Some(service),
        RouteHop::Route(route) => route,
    };
    match &route.target {
        RouteTarget::Service(service) | RouteTarget::Closed { service, .. } => Some(service),
        RouteTarget::Children(index) => {
            let child = index.find(&exchange.request, &exchange.connection)?;
            service_after(RouteHop::Route(child), exchange)
        }
    }
}

/// Returns `true` if anything in a subtree other than `failed` can take requests.
fn has_other_responder(subtree: &Service, failed: &Service, now: CoarseInstant) -> bool {
    match &subtree.kind {
        // A reload may have replaced it.
        _ if subtree.name == failed.name => false,
        ServiceKind::LoadBalancer(balancer) => {
            balancer.pool.reachability(now) <= Reachability::Suspect
        }
        ServiceKind::Internal(_) | ServiceKind::Scripted(_) | ServiceKind::Nginx(_) => true,
        kind => kind.responders().any(|child| has_other_responder(child, failed, now)),
    }
}
