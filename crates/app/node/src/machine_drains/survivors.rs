//! Decides whether a service can do without a machine.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use routing::compile::RuntimeStatus;
use routing::{Condition, Endpoint, RequestTrend, ServerPool, Service, qualify};

use super::inventory::ListedServer;

/// The connection probes of servers without a health check. Such a server counts as available until
/// a request fails, however long it has been down.
#[derive(Default)]
pub(super) struct Survivors {
    /// By endpoint ID: when it was probed, and whether it accepted the connection.
    results: HashMap<u64, (Instant, bool)>,
    /// The IDs of the servers that the status of sites calls failing.
    pub(super) failing: HashSet<u64>,
}

impl Survivors {
    pub(super) fn needs_probe(&self, id: u64) -> bool {
        self.results.get(&id).is_none_or(|(time, _)| time.elapsed() >= PROBE_INTERVAL)
    }

    pub(super) fn record(&mut self, results: Vec<(u64, bool)>) {
        self.results.retain(|_, (time, _)| time.elapsed() < RESULT_TTL);
        self.results.extend(results.into_iter().map(|(id, is_up)| (id, (Instant::now(), is_up))));
    }

    /// Returns `true` if a server's clients would have no server without the `leaving` endpoints.
    pub(super) fn is_last(
        &self,
        runtime: &RuntimeStatus,
        server: &ListedServer<'_>,
        leaving: &HashSet<u64>,
    ) -> bool {
        server.pool.is_some_and(|pool| !self.has_survivor(pool, leaving))
            && !(server.protocol == "http" && self.has_fallback(runtime, server.service, leaving))
    }

    fn has_survivor(&self, pool: &ServerPool, leaving: &HashSet<u64>) -> bool {
        let is_down = |id| {
            self.results.get(id).is_some_and(|(time, is_up)| !is_up && time.elapsed() < RESULT_TTL)
        };
        let now = CoarseInstant::from_instant(Instant::now());
        // An avoided server gets too few requests for a long run of failures.
        let available =
            pool.available_endpoints(now).filter(|it| it.condition(now) == Condition::InUse);
        let (going, staying): (Vec<_>, Vec<_>) = available.partition(|it| leaving.contains(&it.id));
        // Nothing evaluates sites without the API or alerts. A URL that fails everywhere is no cause.
        let keeps_failing = |it: &&Endpoint| {
            let age = it.last_failures.failure().and_then(|failure| failure.time.elapsed().ok());
            matches!(it.results.trend(), RequestTrend::Failing(UNFIT_SURVIVOR_FAILURES_MIN..))
                && age.is_none_or(|age| age < FAILURE_TTL)
        };
        let is_worse = |it| {
            keeps_failing(it)
                && going.iter().any(|it| it.results.trend() == RequestTrend::NotFailing)
        };
        staying.iter().any(|it| !is_down(&it.id) && !self.failing.contains(&it.id) && !is_worse(it))
    }

    /// Returns `true` if a service is reached only through parents that switch to a working sibling.
    fn has_fallback(&self, runtime: &RuntimeStatus, name: &str, leaving: &HashSet<u64>) -> bool {
        let survives = |sibling: &Service| {
            let pool = runtime.services.get(&*sibling.name).and_then(|info| info.pool());
            pool.is_some_and(|pool| self.has_survivor(pool, leaving))
        };
        let mut has_parent = false;
        for info in runtime.services.values() {
            let Some(parent) = &info.compiled else { continue };
            let children = || parent.0.kind.responders();
            if children().any(|child| *child.name == *name) {
                let follows_health = info.service.failover.is_some()
                    || info.service.weighted.as_ref().is_some_and(|it| it.health_check.is_some());
                if !follows_health || !children().any(|child| survives(child)) {
                    return false;
                }
                has_parent = true;
            }
        }
        has_parent
            && runtime
                .routers
                .iter()
                .all(|(router, info)| *qualify(&info.router.service, router) != *name)
    }
}

/// Recent failed requests in a row that keep a server from taking over from a working one. Unlike
/// an alert, a drain cannot wait for `alerts.delay`.
const UNFIT_SURVIVOR_FAILURES_MIN: u32 = 6;
/// Without visitors, no request shows that a server has recovered.
const FAILURE_TTL: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const RESULT_TTL: Duration = Duration::from_secs(10);
