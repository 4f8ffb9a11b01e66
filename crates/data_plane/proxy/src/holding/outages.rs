//! The services that are in an outage, and the routes that have left with their containers.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use exchange::{ClientConnectionInfo, Request};
use foldhash::HashMap;
use routing::compile::{ServiceInfo, provider_kind};
use routing::{Reachability, RouteTarget, RoutingSnapshot, ServerPool};

use super::{Outage, OutageSign};

/// Bounds the memory of replaced configurations while many containers stop one after another.
const FORMER_SNAPSHOTS_MAX: usize = 32;
/// A longer `holdTimeout` counts as this, so that no deadline overflows.
const HOLD_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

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
    /// The snapshots that had the routers of absent containers, oldest first, with their deadlines.
    former_snapshots: VecDeque<(Arc<RoutingSnapshot>, Instant)>,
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

    /// Records a sign of an outage, and returns that outage unless its time is over. Only a service
    /// that has been answering begins one, or one to which a held request has moved.
    pub(crate) fn record_sign(
        &self,
        (service, pool): (&Arc<str>, &ServerPool),
        sign: OutageSign,
        began_at: Instant,
        held_until: Option<Instant>,
    ) -> Option<Arc<Outage>> {
        if pool.hold_timeout().is_zero() {
            return None;
        }
        let mut state = self.lock();
        let was_answering = pool.replace_is_answering(false);
        let outage = state.find(service).or_else(|| {
            let own_deadline = began_at + pool.hold_timeout().min(HOLD_TIMEOUT_MAX);
            let deadline = was_answering.then_some(own_deadline).or(held_until);
            let outage = Outage::new(service, deadline.filter(|it| *it > Instant::now())?);
            let deadline_ms = CoarseInstant::from_instant(outage.deadline).millis_since_origin();
            self.active_until.fetch_max(deadline_ms, Ordering::Relaxed);
            state.by_service.insert(Arc::clone(service), Arc::clone(&outage));
            Some(outage)
        })?;
        outage.record(sign);
        Some(outage)
    }

    /// Records that a service works, which ends its outage. `is_from_before` is set for a request
    /// that was sent before the outage began.
    #[cold]
    pub(crate) fn record_answer(&self, service: &str, pool: &ServerPool, is_from_before: bool) {
        let mut state = self.lock();
        // An application that shuts down finishes its requests while its port drops new ones.
        if is_from_before && state.find(service).is_some_and(|it| it.drops_connections()) {
            return;
        }
        pool.replace_is_answering(true);
        if let Some(outage) = state.by_service.remove(service) {
            outage.end();
        }
    }

    /// Begins the outages of the services that a new configuration leaves without a server. Otherwise
    /// they would begin with the next request, perhaps hours later.
    pub(crate) fn record_reload(&self, old: &Arc<RoutingSnapshot>, new: &RoutingSnapshot) {
        let compiled = |info: &ServiceInfo| info.compiled.as_ref().map(|it| Arc::as_ptr(&it.0));
        let now = Instant::now();
        let mut keep_routers_until = None;
        for change in old.services.diff(&new.services, |old, new| compiled(old) == compiled(new)) {
            let Some(service) = change.old.and_then(|info| info.compiled.as_ref()) else {
                continue;
            };
            let Some(balancer) = service.0.load_balancer() else { continue };
            // A container that restarts looks like one that is gone. Elsewhere, a service that
            // disappears has been removed on purpose.
            let is_absent = change.new.is_none() && provider_kind(change.name) == "docker";
            let emptied = new.load_balancer(change.name).filter(|balancer| {
                balancer.pool.reachability(CoarseInstant::from_instant(now)) == Reachability::Down
            });
            if is_absent || emptied.is_some() {
                let pool = &*emptied.unwrap_or(balancer).pool;
                let outage =
                    self.record_sign((&service.0.name, pool), OutageSign::NoServer, now, None);
                let deadline = outage.filter(|_| is_absent).map(|outage| outage.deadline);
                keep_routers_until = keep_routers_until.max(deadline);
            }
        }
        if let Some(deadline) = keep_routers_until {
            let snapshots = &mut self.lock().former_snapshots;
            if snapshots.len() == FORMER_SNAPSHOTS_MAX {
                snapshots.pop_front();
            }
            snapshots.push_back((Arc::clone(old), deadline));
        }
    }

    /// Returns the outage of the absent container that would have got a request.
    pub(crate) fn find_absent_container(
        &self,
        current: &RoutingSnapshot,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<Arc<Outage>> {
        // Rules can be slow to match, so this does not keep the lock.
        let snapshots = self.lock().former_snapshots.clone();
        snapshots.iter().rev().find_map(|(snapshot, _)| {
            let route = snapshot.find_route(request, connection)?;
            let RouteTarget::Service(service) = &route.target else { return None };
            let names = service.load_balancers().into_iter().map(|(service, _)| &service.name);
            names.filter(|name| !current.services.contains_key(name)).find_map(|it| self.find(it))
        })
    }

    /// Forgets the outages and snapshots whose time is over.
    pub(crate) fn remove_expired(&self, now: Instant) {
        if self.active_until.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut state = self.lock();
        state.by_service.retain(|_, outage| outage.deadline > now);
        if state.by_service.is_empty() {
            state.former_snapshots.clear();
            self.active_until.store(0, Ordering::Relaxed);
        }
        state.former_snapshots.retain(|(_, deadline)| *deadline > now);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn find(&self, service: &str) -> Option<Arc<Outage>> {
        self.by_service.get(service).filter(|outage| outage.deadline > Instant::now()).cloned()
    }
}
