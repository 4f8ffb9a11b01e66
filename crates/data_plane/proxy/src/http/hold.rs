//! Holds a client's request while its service restarts. `crates/data_plane/proxy/src/holding/` has
//! the outages.
//!
//! A held request never outlives its route: it moves to the service's new servers only behind the
//! middlewares that it has passed, and is otherwise routed afresh.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::exchange::{Exchange, ProxyError, Response};
use balance::CoarseInstant;
use routing::{LoadBalancer, Reachability, RoutingSnapshot, ServerPool, Service, Ticket};
use telemetry::ReasonCode;
use tokio::time::timeout;

use crate::holding::{Outage, Release, watch};
use crate::http::chain::RouteHop;
use crate::http::client_connection_state::ClientContext;
use crate::http::current_service::RouteChange;
use crate::http::exchange_client::ClientSide;
use crate::http::exchange_loop::ExchangeDriver;
use crate::http::original_request::OriginalRequest;
use crate::http::request_origin::Downstream;
use crate::http::route_request;
use crate::overload::admission::may_be_short;
use crate::worker::Worker;

/// How often a held request looks at its route and its client, which send no notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a request keeps from its first hold, whatever routes and outages follow.
#[derive(Clone, Copy)]
pub(crate) struct HoldTerms {
    deadline: Instant,
    ticket: Ticket,
}

/// The state of a request that is or was held.
pub(super) struct Hold {
    pub(super) terms: HoldTerms,
    /// Set from its turn until the end of its attempt.
    pub(super) release: Option<Release>,
    /// The exchange must start over with the current routes.
    pub(super) is_rerouted: bool,
}

/// What follows a hold, or the decision against one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterHold {
    /// The request goes on as if holding did not exist.
    NotHeld,
    TryServers,
    /// The exchange has a failure, or must be routed afresh.
    Stop,
}

/// Runs an exchange again after its route has changed during a hold.
pub(crate) async fn route_afresh(
    context: &ClientContext<'_>,
    client: ClientSide<'_>,
    exchange: &mut Exchange,
    terms: Box<HoldTerms>,
) {
    let mut next = Some(terms);
    while next.is_some() {
        client.deadlines().clear();
        client.bandwidth().clear();
        exchange.response = Response::default();
        exchange.failure = None;
        exchange.retry_budget = None;
        exchange.guard_count = 0;
        exchange.cache_notes = Default::default();
        exchange.subrequest_client = context.worker.subrequest_client();
        exchange.record.reason = None;
        exchange.record.route = Default::default();
        let snapshot = context.worker.snapshot();
        next = route_request::run(context, client, exchange, &snapshot, next).await;
    }
}

/// Holds a request that no open router takes, if its router has just left with its container.
/// Returns the terms once the routes have changed, and `None` if the request must get its error.
pub(super) async fn await_route(
    worker: &Rc<Worker>,
    downstream: Downstream<'_>,
    snapshot: &RoutingSnapshot,
    exchange: &mut Exchange,
    terms: Option<HoldTerms>,
) -> Option<Box<HoldTerms>> {
    let Exchange { request, connection, record, .. } = exchange;
    let outage = worker.workers.outages.find_absent_container(snapshot, request, connection)?;
    let terms = terms.unwrap_or_else(|| HoldTerms::new(&outage));
    let _waiter = outage.join(terms.ticket)?;
    watch::start(worker, &outage);
    while Instant::now() < terms.deadline && !may_be_short(worker) {
        let started_at = Instant::now();
        downstream.wait_before_retry(POLL_INTERVAL).await.ok()?;
        *record.queue_duration.get_or_insert_default() += started_at.elapsed();
        if worker.snapshot_after(snapshot).is_some() {
            return Some(Box::new(terms));
        }
    }
    None
}

impl HoldTerms {
    fn new(outage: &Outage) -> Self {
        Self { deadline: outage.deadline, ticket: Ticket::draw() }
    }
}

impl Hold {
    pub(super) fn new(terms: HoldTerms) -> Box<Self> {
        Box::new(Self { terms, release: None, is_rerouted: false })
    }
}

impl ExchangeDriver<'_> {
    /// Makes sure that the new servers of a service in an outage are probed before they get a
    /// connection. Returns that outage if the request was held on another route: it keeps its place
    /// in the backlog.
    #[inline(never)]
    pub(super) fn enter_outage(
        &self,
        service: &Service,
        balancer: &LoadBalancer,
    ) -> Option<Arc<Outage>> {
        let outages = &self.worker.workers.outages;
        if !outages.is_active(self.worker.clock.coarse_now()) {
            return None;
        }
        let outage = outages.find(&service.name)?;
        watch::probe_servers(self.worker, &outage, balancer);
        self.hold.as_ref().is_some_and(|hold| hold.release.is_none()).then_some(outage)
    }

    /// Holds a request whose load balancer has failed it, if that has no working server left.
    pub(super) async fn hold_after_failure(
        &mut self,
        service: &Service,
        balancer: &LoadBalancer,
        exchange: &mut Exchange,
    ) -> AfterHold {
        let failure = exchange.failure.as_ref();
        let Some(failure) = failure.filter(|it| self.shows_outage(&balancer.pool, it)) else {
            return AfterHold::NotHeld;
        };
        // A connect that times out has seen the outage begin.
        let seen_at =
            if failure.is_upstream_timeout() { exchange.started_at } else { Instant::now() };
        match self.record_outage(service, &balancer.pool, seen_at) {
            Some(outage) => self.hold(&outage, service, exchange).await,
            None => AfterHold::NotHeld,
        }
    }

    /// Holds a request for which a service has found all its children down.
    pub(super) async fn hold_for_children(&mut self, exchange: &mut Exchange) -> AfterHold {
        let RouteHop::Service(service) = self.hop else { return AfterHold::NotHeld };
        let outages = service.load_balancers().into_iter().filter_map(|(child, balancer)| {
            self.record_outage(child, &balancer.pool, Instant::now())
        });
        let outages = Vec::from_iter(outages);
        let Some(outage) = outages.first() else { return AfterHold::NotHeld };
        // Any child may return first.
        outages.iter().for_each(|outage| watch::start(self.worker, outage));
        self.hold(outage, service, exchange).await
    }

    /// Waits until the request may try the servers of `service`, or must be routed afresh.
    pub(super) async fn hold(
        &mut self,
        outage: &Arc<Outage>,
        service: &Service,
        exchange: &mut Exchange,
    ) -> AfterHold {
        let terms = self.hold.as_ref().map_or_else(|| HoldTerms::new(outage), |hold| hold.terms);
        let may_wait = |driver: &Self, exchange: &Exchange| {
            Instant::now() < terms.deadline && driver.may_wait(outage, service, exchange)
        };
        let Some(waiter) = may_wait(self, exchange).then(|| outage.join(terms.ticket)).flatten()
        else {
            return AfterHold::NotHeld;
        };
        watch::start(self.worker, outage);
        self.hold = Some(Hold::new(terms));
        self.has_waited = true;
        let (started_at, mut release) = (Instant::now(), None);
        let change = loop {
            let turn = timeout(POLL_INTERVAL, waiter.take_turn());
            match self.downstream.cancel_on_disconnect(turn).await {
                Ok(Ok(())) => release = Some(outage.release()),
                Ok(Err(_)) => {}
                Err(failure) => break Err(failure),
            }
            if self.downstream.client.is_some_and(ClientSide::has_closed) {
                break Err(ProxyError::before_sending(ReasonCode::ClientGone));
            }
            let change = self.route_change(service, (&exchange.request, &exchange.connection));
            let has_child_again =
                service.load_balancer().is_none() && service.is_up(self.worker.clock.coarse_now());
            let is_over = release.is_some() || has_child_again || !may_wait(self, exchange);
            if is_over || change == RouteChange::Incompatible {
                break Ok(change);
            }
        };
        let waited = started_at.elapsed();
        *exchange.record.queue_duration.get_or_insert_default() += waited;
        self.chain.exclude_held_time(waited);
        // Each second takes the place of one round, so that the two waits do not add up.
        self.connect_retry_count += waited.as_secs() as u32;
        let failure = match change {
            Ok(RouteChange::Compatible) => {
                self.hold = Some(Box::new(Hold { terms, release, is_rerouted: false }));
                return AfterHold::TryServers;
            }
            Ok(RouteChange::Incompatible) => {
                self.discard_failure(exchange);
                if std::mem::take(&mut self.original).restore(exchange) {
                    self.hold = Some(Box::new(Hold { terms, release: None, is_rerouted: true }));
                    return AfterHold::Stop;
                }
                self.original = OriginalRequest::Lost;
                ProxyError::before_sending(ReasonCode::NoHealthyServer).with_detail(
                    "the route has changed during a hold, after a middleware consumed the request",
                )
            }
            Err(failure) => failure,
        };
        self.discard_failure(exchange);
        self.store_result(Err(failure), None, exchange);
        AfterHold::Stop
    }

    /// Returns `true` if a failure shows that a pool has no working server left.
    fn shows_outage(&self, pool: &ServerPool, failure: &ProxyError) -> bool {
        let now = self.worker.clock.coarse_now();
        (failure.is_unreachable() || failure.reason == ReasonCode::NoHealthyServer)
            && (pool.reachability(now) >= Reachability::Unreachable
                || !pool.has_untried_server(&self.attempts.failed, false, now)
                || pool.available_endpoints(now).all(|it| Some(it.id) == self.last_server_id))
    }

    fn record_outage(
        &self,
        service: &Service,
        pool: &ServerPool,
        seen_at: Instant,
    ) -> Option<Arc<Outage>> {
        let held_until = self.hold.as_ref().map(|hold| hold.terms.deadline);
        let began_at = marked_down_at(pool).unwrap_or(seen_at);
        self.worker.workers.outages.record_failure((&service.name, pool), began_at, held_until)
    }

    /// Returns `false` if waiting is unsafe or pointless, or if something else can respond now.
    fn may_wait(&self, outage: &Outage, service: &Service, exchange: &Exchange) -> bool {
        let now = self.worker.clock.coarse_now();
        // An `nginx` block has its own fallbacks, and Ferrovia's own requests have no client.
        let is_routed_by_client = self.origin.is_some() && self.downstream.settings.is_some();
        let may_send = !exchange.request.body.is_spent() && !exchange.delivery.may_be_processed();
        let has_fallback = self.has_alternative(service, exchange);
        let snapshot = self.worker.snapshot();
        let is_wanted = snapshot.load_balancer(&outage.service).is_none_or(|current| {
            !current.pool.hold_timeout().is_zero() && current.pool.expects_server(now)
        });
        is_routed_by_client && may_send && !has_fallback && is_wanted && !may_be_short(self.worker)
    }
}

/// Returns when health checks marked the last server down, if all are.
fn marked_down_at(pool: &ServerPool) -> Option<Instant> {
    let now = Instant::now();
    let coarse_now = CoarseInstant::from_instant(now);
    let ages = pool.expected_servers(coarse_now).map(|index| {
        let endpoint = pool.endpoint(index);
        let outage = endpoint.last_failures.outage().filter(|_| !endpoint.health.is_up(coarse_now));
        outage?.time.elapsed().ok()
    });
    // `None` is the minimum, and stands for a server that is up.
    now.checked_sub(ages.min()??)
}
