//! Holds a client's request while its service restarts. `crates/data_plane/proxy/src/holding/` has
//! the outages.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::exchange::{Exchange, ProxyError};
use balance::CoarseInstant;
use routing::{LoadBalancer, Reachability, RoutingSnapshot, ServerPool, Service, Ticket};
use telemetry::ReasonCode;
use tokio::time::{sleep, timeout};

use crate::holding::{Outage, Release, watch};
use crate::http::chain::RouteHop;
use crate::http::exchange_loop::ExchangeDriver;
use crate::http::request_origin::Downstream;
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
}

/// What follows a hold, or the decision against one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterHold {
    /// The request goes on as if holding did not exist.
    NotHeld,
    TryServers,
    /// The exchange has a failure.
    Stop,
}

/// Holds a request whose router has just left with its container. Returns the terms once the routes
/// have changed, and `None` if the request takes the route that it has now.
pub(super) async fn await_route(
    worker: &Rc<Worker>,
    downstream: Downstream<'_>,
    snapshot: &RoutingSnapshot,
    exchange: &mut Exchange,
    terms: Option<HoldTerms>,
) -> Result<Option<HoldTerms>, ProxyError> {
    let Exchange { request, connection, record, .. } = exchange;
    let services = snapshot.find_absent_services(request, connection).unwrap_or_default();
    let Some(outage) = services.iter().find_map(|it| worker.workers.outages.find(it)) else {
        return Ok(None);
    };
    let terms = terms.unwrap_or_else(|| HoldTerms::new(&outage));
    let waiter = outage.join(terms.ticket);
    watch::start(worker, &outage);
    while Instant::now() < terms.deadline {
        if waiter.is_none() || may_be_short(worker) {
            return Err(ProxyError::before_sending(ReasonCode::NoHealthyServer));
        }
        let started_at = Instant::now();
        downstream.wait_unsent(&mut request.body, sleep(POLL_INTERVAL)).await?;
        *record.queue_duration.get_or_insert_default() += started_at.elapsed();
        if worker.snapshot_after(snapshot).is_some() {
            return Ok(Some(terms));
        }
    }
    Ok(None)
}

impl HoldTerms {
    fn new(outage: &Outage) -> Self {
        Self { deadline: outage.deadline, ticket: Ticket::draw() }
    }
}

impl Hold {
    pub(super) fn new(terms: HoldTerms) -> Box<Self> {
        Box::new(Self { terms, release: None })
    }
}

impl<'s> ExchangeDriver<'s> {
    /// Makes sure that the new servers of a service in an outage are probed before they get a
    /// connection, and returns that outage.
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
        Some(outage)
    }

    /// Precedes the first attempt in an outage. A request that was held on another route keeps its
    /// place in the backlog. A new one only lets the provider tell whose address has returned.
    pub(super) async fn await_first_attempt(
        &mut self,
        outage: &Arc<Outage>,
        (service, balancer): (&'s Arc<Service>, &LoadBalancer),
        exchange: &mut Exchange,
    ) -> AfterHold {
        match &self.hold {
            Some(hold) if hold.release.is_none() => {
                return self.hold(outage, service, exchange).await;
            }
            None if balancer.pool.has_working_server(self.worker.clock.coarse_now()) => {
                self.has_waited = true;
                // Outside an outage, it would not need the provider either.
                let confirmed = self.confirm_addresses(service, Instant::now(), exchange).await;
                if let Some(failure) =
                    confirmed.err().filter(|it| it.reason == ReasonCode::ClientGone)
                {
                    self.store_result(Err(failure), None, exchange);
                    return AfterHold::Stop;
                }
            }
            _ => {}
        }
        AfterHold::NotHeld
    }

    /// Holds a request whose load balancer has failed it, if that has no working server left.
    pub(super) async fn hold_after_failure(
        &mut self,
        service: &'s Arc<Service>,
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
        service: &'s Arc<Service>,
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
        let outcome = loop {
            let turn = timeout(POLL_INTERVAL, waiter.take_turn());
            match self.downstream.wait_unsent(&mut exchange.request.body, turn).await {
                Ok(Ok(())) => release = Some(outage.release()),
                Ok(Err(_)) => {}
                Err(failure) => break Err(failure),
            }
            let Some(current) = self.current_version(service, exchange) else { break Ok(()) };
            let has_child_again =
                current.load_balancer().is_none() && current.is_up(self.worker.clock.coarse_now());
            if release.is_some() || has_child_again || !may_wait(self, exchange) {
                drop(waiter);
                break self.confirm_addresses(current, terms.deadline, exchange).await;
            }
        };
        let waited = started_at.elapsed();
        *exchange.record.queue_duration.get_or_insert_default() += waited;
        self.chain.exclude_held_time(waited);
        // Each second takes the place of one round, so that the two waits do not add up.
        self.connect_retry_count += waited.as_secs() as u32;
        let Err(failure) = outcome else {
            self.hold = Some(Box::new(Hold { terms, release }));
            return AfterHold::TryServers;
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
