//! The services that are in an outage.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use foldhash::HashMap;
use routing::compile::{ServiceInfo, provider_kind};
use routing::{Endpoint, RoutingSnapshot, ServerPool};

use super::Outage;

/// A longer `holdTimeout` counts as this, so that no deadline overflows.
const HOLD_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a service that has left the configuration is known to have worked.
const ABSENCE_MAX: Duration = HOLD_TIMEOUT_MAX;
/// A server that takes no new connection may respond on its old ones. That ends an outage at most
/// this often, because the next request without a connection begins another.
const PARTIAL_OUTAGE_MIN: Duration = Duration::from_secs(1);

/// The outages of all services. Workers lock it only while there is one.
#[derive(Default)]
pub(crate) struct Outages {
    /// The last deadline in milliseconds, or 0 once everything has been removed.
    active_until: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_service: HashMap<Arc<str>, Arc<Outage>>,
    /// The services that have worked, and since when the configuration has had no server for them.
    vacant_since: HashMap<Arc<str>, Instant>,
}

impl Outages {
    /// Returns `false` if no service is in an outage.
    #[inline]
    pub(crate) fn is_active(&self, now: CoarseInstant) -> bool {
        self.active_until.load(Ordering::Relaxed) > now.millis_since_origin()
    }

    /// Returns the outage of a service.
    pub(crate) fn find(&self, service: &str) -> Option<Arc<Outage>> {
        self.lock().find(service)
    }

    /// Returns until when a service's requests would be held if it lost its servers now.
    pub(crate) fn deadline(&self, pool: &ServerPool) -> Option<Instant> {
        let own_deadline = || {
            let may_hold = pool.track_record().has_worked() && !pool.hold_timeout().is_zero();
            may_hold.then(|| deadline_after(Instant::now(), pool))
        };
        self.find(pool.service_name()).map(|outage| outage.deadline).or_else(own_deadline)
    }

    /// Records that a request has found no server, and returns the outage unless its time is over.
    /// Only a service that has worked begins one, or one to which a held request has moved.
    pub(crate) fn record_failure(
        &self,
        (service, pool): (&Arc<str>, &ServerPool),
        began_at: Instant,
        held_until: Option<Instant>,
    ) -> Option<Arc<Outage>> {
        if pool.hold_timeout().is_zero() {
            return None;
        }
        let mut state = self.lock();
        let has_worked = pool.track_record().has_worked();
        let began_at = state.vacant_since.remove(service).unwrap_or(began_at);
        let outage = state.find(service).or_else(|| {
            let deadline = has_worked.then(|| deadline_after(began_at, pool)).or(held_until)?;
            self.begin(&mut state, service, deadline)
        });
        let deadline = outage.as_ref().map(|it| CoarseInstant::from_instant(it.deadline));
        pool.track_record().record_outage(deadline);
        outage.inspect(|outage| outage.set_has_server(false, Instant::now()))
    }

    /// Records that a server has served a request, which ends the outage of its service.
    #[cold]
    pub(crate) fn record_answer(&self, service: &str, pool: &ServerPool, server: &Endpoint) {
        let (mut state, now) = (self.lock(), Instant::now());
        if server.health.reachability.awaits_probe(CoarseInstant::from_instant(now))
            && state.find(service).is_some_and(|it| now < it.noticed_at + PARTIAL_OUTAGE_MIN)
        {
            return;
        }
        pool.track_record().set_has_worked();
        pool.track_record().set_is_answering(true);
        if let Some(outage) = state.by_service.remove(service) {
            outage.end();
        }
    }

    /// Records that requests have waited for a service in vain.
    pub(super) fn record_timeout(&self, service: &str) {
        self.lock().vacant_since.remove(service);
    }

    /// Begins the outages of the services that a new configuration leaves without a server. Otherwise
    /// they would begin with the next request, perhaps hours later. Also tells a service that
    /// returns whether it has worked.
    pub(crate) fn record_reload(&self, old: &RoutingSnapshot, new: &RoutingSnapshot) {
        let compiled = |info: &ServiceInfo| info.compiled.as_ref().map(|it| Arc::as_ptr(&it.0));
        let (mut state, now) = (self.lock(), Instant::now());
        for change in old.services.diff(&new.services, |old, new| compiled(old) == compiled(new)) {
            let new_pool = new.load_balancer(change.name).map(|it| &*it.pool);
            if let Some(pool) = new_pool {
                state.pass_on_record(change.name, pool);
            }
            let Some(service) = change.old.and_then(|info| info.compiled.as_ref()) else {
                continue;
            };
            let (name, Some(balancer)) = (&service.0.name, service.0.load_balancer()) else {
                continue;
            };
            // A container that restarts looks like one that is gone. Elsewhere, a service that
            // disappears has been removed on purpose.
            let is_absent = change.new.is_none() && provider_kind(name) == "docker";
            let record = balancer.pool.track_record();
            if !balancer.pool.is_vacant()
                && new_pool.is_none_or(ServerPool::is_vacant)
                && record.has_worked()
            {
                state.vacant_since.insert(Arc::clone(name), now);
                if is_absent || new_pool.is_some() {
                    record.set_is_answering(false);
                    let pool = new_pool.unwrap_or(&balancer.pool);
                    self.begin(&mut state, name, deadline_after(now, pool));
                }
            }
        }
        state
            .vacant_since
            .retain(|name, since| since.elapsed() < ABSENCE_MAX || new.services.contains_key(name));
        if self.is_active(CoarseInstant::from_instant(now)) {
            new.inherit_absent_routers(old, |service| {
                provider_kind(service) == "docker"
                    && !new.services.contains_key(service)
                    && state.find(service).is_some()
            });
        }
    }

    /// Forgets the outages whose time is over.
    pub(crate) fn remove_expired(&self, now: Instant) {
        if self.active_until.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut state = self.lock();
        state.by_service.retain(|_, outage| outage.deadline > now);
        if state.by_service.is_empty() {
            self.active_until.store(0, Ordering::Relaxed);
        }
    }

    /// Begins an outage, unless its time is over. It replaces one that no request has met.
    fn begin(&self, state: &mut State, service: &Arc<str>, until: Instant) -> Option<Arc<Outage>> {
        let outage = (until > Instant::now()).then(|| Outage::new(service, until))?;
        let deadline_ms = CoarseInstant::from_instant(until).millis_since_origin();
        self.active_until.fetch_max(deadline_ms, Ordering::Relaxed);
        if let Some(earlier) = state.by_service.insert(Arc::clone(service), Arc::clone(&outage)) {
            earlier.end();
        }
        Some(outage)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn find(&self, service: &str) -> Option<Arc<Outage>> {
        self.by_service.get(service).filter(|outage| outage.deadline > Instant::now()).cloned()
    }

    /// Tells a service's new pool if the service has worked before it lost its servers.
    fn pass_on_record(&mut self, service: &str, pool: &ServerPool) {
        if self.vacant_since.contains_key(service) {
            pool.track_record().set_has_worked();
            if !pool.is_vacant() {
                self.vacant_since.remove(service);
            }
        }
    }
}

fn deadline_after(began_at: Instant, pool: &ServerPool) -> Instant {
    began_at + pool.hold_timeout().min(HOLD_TIMEOUT_MAX)
}
