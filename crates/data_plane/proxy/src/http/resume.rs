//! hot path
//!
//! Resumes a request that has waited: in a queue, a hold, a retry or a middleware.
//!
//! If a reload has changed only servers meanwhile, the request goes to the current ones. After any
//! other change of its route it is routed afresh, so it reaches no server past a middleware that came
//! with that server. Either way it reaches none that has left: another site may have that address.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::exchange::{Exchange, ProxyError};
use routing::compile::provider_kind;
use routing::{RelistRequest, Route, RoutingSnapshot, Service, provider_of};
use telemetry::ReasonCode;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use crate::http::exchange_loop::ExchangeDriver;
use crate::http::original_request::OriginalRequest;

/// A younger request without a copy of its original counts as in flight, and may keep its route.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);
/// The time that a provider gets for its list, even at the end of a hold.
const RELIST_TIME_MIN: Duration = Duration::from_secs(1);

/// How a client's request was routed.
pub(super) struct RouteOrigin<'s> {
    snapshot: &'s RoutingSnapshot,
    pub(super) route: &'s Route,
    pub(super) original: OriginalRequest,
    /// The exchange must start over with the current routes.
    pub(super) is_rerouted: Cell<bool>,
}

/// Keeps the newer services that a request has moved to alive until its end.
#[derive(Default)]
pub(super) struct ServiceVersions(OnceCell<Box<(Arc<Service>, Self)>>);

impl<'s> ExchangeDriver<'s> {
    /// Returns the version of `service` with which a request that has waited goes on. After `None`,
    /// the exchange has a 503, which its client gets only if it cannot be routed afresh.
    #[inline(never)]
    pub(super) fn resume(
        &mut self,
        service: &'s Arc<Service>,
        exchange: &mut Exchange,
    ) -> Option<&'s Arc<Service>> {
        let current = self.current_version(service, exchange);
        self.has_waited = current.is_none();
        if current.is_none() {
            self.leave_route(exchange);
        }
        current
    }

    /// Returns the current version of a service, or `None` if more than servers have changed.
    #[inline]
    pub(super) fn current_version(
        &self,
        service: &'s Arc<Service>,
        exchange: &Exchange,
    ) -> Option<&'s Arc<Service>> {
        let snapshot = match self.origin {
            Some(origin) => self.worker.snapshot_after(origin.snapshot),
            None => Some(self.worker.snapshot()),
        };
        snapshot.map_or(Some(service), |snapshot| self.version_in(&snapshot, service, exchange))
    }

    #[inline]
    pub(super) fn is_rerouted(&self) -> bool {
        self.origin.is_some_and(|origin| origin.is_rerouted.get())
    }

    /// Waits between two attempts. Fails if the client has given up, whatever its protocol.
    pub(super) async fn wait_before_retry(
        &mut self,
        delay: Duration,
        exchange: &mut Exchange,
    ) -> Result<(), ProxyError> {
        self.has_waited = true;
        self.expect_more_waits();
        let pause = async {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
        };
        self.downstream.wait_unsent(&mut exchange.request.body, pause).await
    }

    /// Waits until the snapshot has the containers of `service` as they are now. Its address may
    /// accept connections again only because another site has inherited it, which a late or
    /// throttled update does not show yet.
    pub(super) async fn confirm_addresses(
        &self,
        service: &Service,
        deadline: Instant,
        exchange: &mut Exchange,
    ) -> Result<(), ProxyError> {
        let Some(requests) = self.worker.workers.relist_requests.get() else { return Ok(()) };
        let deadline = deadline.max(Instant::now() + RELIST_TIME_MIN);
        let names = service.load_balancers().into_iter().map(|(service, _)| &*service.name);
        let mut providers =
            Vec::from_iter(names.filter(|name| provider_kind(name) == "docker").map(provider_of));
        providers.dedup();
        for provider in providers {
            let (done, finished) = oneshot::channel();
            // If the control plane has stopped, this drops `done`.
            let _ = requests.send(RelistRequest { provider: provider.into(), done });
            let finished = timeout_at(deadline.into(), finished);
            if self.downstream.wait_unsent(&mut exchange.request.body, finished).await?.is_err() {
                return Err(ProxyError::before_sending(ReasonCode::NoHealthyServer)
                    .with_detail("Docker has not confirmed the address of the container"));
            }
        }
        Ok(())
    }

    #[inline(never)]
    fn version_in(
        &self,
        snapshot: &RoutingSnapshot,
        service: &'s Arc<Service>,
        exchange: &Exchange,
    ) -> Option<&'s Arc<Service>> {
        let current = snapshot.service(&service.name);
        let has_same_steps = match self.origin {
            Some(origin) => origin
                .original
                .find_route(snapshot, exchange)
                .is_some_and(|route| route.has_same_steps(origin.route)),
            // Ferrovia's own requests start at a service.
            None => current.is_none_or(|current| current.has_same_steps(service)),
        };
        match current {
            _ if !has_same_steps => {
                self.is_in_flight(snapshot, service, exchange).then_some(service)
            }
            Some(current) if !Arc::ptr_eq(current, service) => Some(self.versions.keep(current)),
            // A snapshot does not list built-in services, or the upstreams of middlewares.
            _ => Some(service),
        }
    }

    /// Returns `true` if a request may finish on its old route. Otherwise each edit of a busy route
    /// would fail the requests that are just passing a middleware such as `forwardAuth`.
    fn is_in_flight(
        &self,
        snapshot: &RoutingSnapshot,
        service: &Service,
        exchange: &Exchange,
    ) -> bool {
        self.origin.is_some_and(|origin| origin.original.is_lost())
            && self.hold.is_none()
            && exchange.started_at.elapsed() < IN_FLIGHT_TIME
            && service.load_balancers().into_iter().all(|(service, old)| {
                let current = snapshot.load_balancer(&service.name);
                current.is_some_and(|it| old.servers.iter().all(|old| it.pool.has_server(&old.url)))
            })
    }

    #[cold]
    fn leave_route(&mut self, exchange: &mut Exchange) {
        if let Some(origin) = self.origin {
            origin.is_rerouted.set(origin.original.can_restore(exchange));
        }
        let failure = ProxyError::before_sending(ReasonCode::NoHealthyServer).with_detail(
            "the route has changed while the request waited, and it cannot start over",
        );
        self.store_result(Err(failure), None, exchange);
    }
}

impl<'s> RouteOrigin<'s> {
    #[inline]
    pub(super) fn new(snapshot: &'s RoutingSnapshot, route: &'s Route) -> Self {
        Self {
            snapshot,
            route,
            original: OriginalRequest::default(),
            is_rerouted: Cell::new(false),
        }
    }
}

impl ServiceVersions {
    fn keep(&self, service: &Arc<Service>) -> &Arc<Service> {
        let mut versions = self;
        loop {
            let (kept, later) =
                &**versions.0.get_or_init(|| Box::new((Arc::clone(service), Self::default())));
            if Arc::ptr_eq(kept, service) {
                return kept;
            }
            versions = later;
        }
    }
}
