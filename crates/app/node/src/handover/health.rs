//! The section `health`. The health of parent services derives from that of their servers.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use balance::{CoarseInstant, HealthSnapshot, HealthStatus};
use routing::{Endpoint, LastFailure, PassiveHealthCheck, RequestTrend};
use serde::{Deserialize, Serialize};

use super::millis;
use super::pools::PoolView;

/// Servers by pool name, then by URL or address.
pub(super) type HealthSection = BTreeMap<String, BTreeMap<String, ServerHealth>>;

/// The health of one server. Times are in milliseconds.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ServerHealth {
    is_down: bool,
    /// The remaining time of an outage that ends without an active check.
    down_for: Option<u64>,
    /// The time since the server joined or recovered, for slow start.
    uptime: Option<u64>,
    /// The backoff after a failed connection, for new clients.
    backoff: u64,
    /// The same for sticky clients.
    sticky_backoff: u64,
    /// The remaining time of an ejection by error rate.
    ejected_for: u64,
    /// The time since the last active check.
    checked_ago: Option<u64>,
    /// The progress toward `rise` or `fall`.
    check_streak: u32,
    /// The ages of the failures that the passive check has counted, oldest first.
    failures: Vec<u64>,
    /// The reason and age of the outage.
    outage: Option<(String, u64)>,
    /// One bit for each recent request that failed, the latest lowest.
    failed_requests: u32,
    /// Whether the last failure was a failure to connect.
    is_connect_failure: bool,
    /// The reason and age of the last failure.
    last_failure: Option<(String, u64)>,
}

pub(super) fn export(pools: &[PoolView<'_>], now: CoarseInstant) -> HealthSection {
    let export_pool = |pool: &PoolView<'_>| {
        let servers = pool.servers.iter();
        let servers = servers.map(|(name, it)| ((*name).to_owned(), ServerHealth::new(it, now)));
        (pool.name.clone(), servers.collect())
    };
    pools.iter().map(export_pool).collect()
}

pub(super) fn import(section: &HealthSection, pools: &[PoolView<'_>], now: CoarseInstant) {
    for pool in pools {
        let Some(servers) = section.get(&pool.name) else { continue };
        for (name, endpoint) in &pool.servers {
            let Some(server) = servers.get(*name) else { continue };
            server.restore_failures(endpoint, now);
            if let Some(limit) = pool.balancer.ejection_time().filter(|_| server.ejected_for > 0) {
                let remaining = Duration::from_millis(server.ejected_for).min(limit);
                endpoint.health.eject_until(now.saturating_add(remaining));
            }
            let Some(snapshot) = server.snapshot(pool, endpoint) else { continue };
            endpoint.health.restore(&snapshot, now);
            if let Some(outage) = server.outage.as_ref().and_then(import_failure) {
                endpoint.last_failures.restore_outage(outage);
            } else if endpoint.health.is_up(now) {
                endpoint.last_failures.clear_outage();
            }
        }
    }
}

fn export_failure(failure: &LastFailure) -> (String, u64) {
    (failure.reason.to_string(), millis(failure.time.elapsed().unwrap_or_default()))
}

fn import_failure((cause, age): &(String, u64)) -> Option<LastFailure> {
    let time = SystemTime::now().checked_sub(Duration::from_millis(*age))?;
    Some(LastFailure { time, reason: cause.as_str().into() })
}

impl ServerHealth {
    fn new(endpoint: &Endpoint, now: CoarseInstant) -> Self {
        let snapshot = endpoint.health.snapshot(now);
        let (is_down, down_for, uptime) = match snapshot.status {
            HealthStatus::Up { uptime } => (false, None, uptime),
            HealthStatus::Down { remaining } => (true, remaining, None),
        };
        let outage = endpoint.last_failures.outage().filter(|_| is_down);
        let failures =
            endpoint.results.threshold_failure_ages(PassiveHealthCheck::THRESHOLD_MAX, now);
        Self {
            is_down,
            down_for: down_for.map(millis),
            uptime: uptime.map(millis),
            backoff: millis(snapshot.unreachable_remaining),
            sticky_backoff: millis(snapshot.silent_remaining),
            ejected_for: millis(endpoint.health.ejection_deadline().duration_since(now)),
            checked_ago: snapshot.last_check_age.map(millis),
            check_streak: snapshot.check_streak,
            failures: failures.into_iter().rev().map(millis).collect(),
            outage: outage.as_deref().map(export_failure),
            failed_requests: endpoint.results.failure_bits(),
            is_connect_failure: endpoint.results.trend() == RequestTrend::Unreachable,
            last_failure: endpoint.last_failures.failure().as_deref().map(export_failure),
        }
    }

    fn restore_failures(&self, endpoint: &Endpoint, now: CoarseInstant) {
        if let Some(failure) = self.last_failure.as_ref().and_then(import_failure) {
            endpoint.last_failures.set_failure(failure);
        }
        let ages = Vec::from_iter(self.failures.iter().rev().copied().map(Duration::from_millis));
        endpoint.results.restore(self.failed_requests, &ages, self.is_connect_failure, now);
    }

    /// Returns the state under the pool's current checks, or `None` for an outage that none of them
    /// would end.
    fn snapshot(&self, pool: &PoolView<'_>, endpoint: &Endpoint) -> Option<HealthSnapshot> {
        let remaining = self.down_for.map(Duration::from_millis);
        let status = match (self.is_down, pool.balancer.health_checks().get(endpoint).is_some()) {
            (false, _) => HealthStatus::Up { uptime: self.uptime.map(Duration::from_millis) },
            (true, true) => HealthStatus::Down { remaining },
            (true, false) => {
                HealthStatus::Down { remaining: Some(remaining?.min(pool.passive_check?.window)) }
            }
        };
        Some(HealthSnapshot {
            status,
            unreachable_remaining: Duration::from_millis(self.backoff),
            silent_remaining: Duration::from_millis(self.sticky_backoff),
            last_check_age: self.checked_ago.map(Duration::from_millis),
            check_streak: self.check_streak,
        })
    }
}
