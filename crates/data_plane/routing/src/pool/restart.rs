//! Whether requests may wait for a pool that has lost its servers. The waiting itself is in
//! `crates/data_plane/proxy/src/holding/`.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use balance::{CoarseInstant, HealthStatus};

use super::ServerPool;
use crate::Endpoint;

/// What a service's past says about holding its requests. All versions of a pool share it.
#[derive(Default)]
pub struct TrackRecord {
    /// In milliseconds: 0 before the service has worked, and the maximum until it fails a request.
    holds_until: AtomicU64,
    is_answering: AtomicBool,
}

impl TrackRecord {
    /// Returns `true` if the service has served a request, and no request has met an outage since.
    pub fn has_worked(&self) -> bool {
        self.holds_until.load(Relaxed) == u64::MAX
    }

    pub fn set_has_worked(&self) {
        self.holds_until.store(u64::MAX, Relaxed);
    }

    /// Records that a request has met an outage. `deadline` is `None` if its time is over.
    pub fn record_outage(&self, deadline: Option<CoarseInstant>) {
        self.set_is_answering(false);
        self.holds_until.store(deadline.map_or(0, CoarseInstant::millis_since_origin), Relaxed);
    }

    /// Returns `true` if the service has served a request since its last outage began. Its requests
    /// then need not look for one.
    #[inline]
    pub fn is_answering(&self) -> bool {
        self.is_answering.load(Relaxed)
    }

    pub fn set_is_answering(&self, is_answering: bool) {
        self.is_answering.store(is_answering, Relaxed);
    }
}

impl ServerPool {
    /// Returns `holdTimeout`. Zero holds no request.
    pub fn hold_timeout(&self) -> Duration {
        self.policy.hold_timeout
    }

    #[inline]
    pub fn track_record(&self) -> &TrackRecord {
        &self.policy.track_record
    }

    /// Returns `true` if another process that takes over now should hold this service's requests.
    pub fn hands_over_holding(&self, now: CoarseInstant) -> bool {
        match self.track_record().holds_until.load(Relaxed) {
            // It may have been vacant for hours.
            u64::MAX => !self.is_vacant(),
            deadline => deadline > now.millis_since_origin(),
        }
    }

    /// Returns `true` if the provider lists no server, or only terminating pods.
    pub fn is_vacant(&self) -> bool {
        self.members.iter().all(|member| member.is_terminating)
    }

    /// Returns `false` if waiting is pointless, because an operator or a passive health check has
    /// taken all servers out of service.
    pub fn expects_server(&self, now: CoarseInstant) -> bool {
        self.is_vacant() || self.expected_servers(now).next().is_some()
    }

    /// Returns the indexes of the servers that get requests as soon as they work.
    pub fn expected_servers(&self, now: CoarseInstant) -> impl Iterator<Item = usize> {
        self.indexes().filter(move |index| {
            let endpoint = self.endpoint(*index);
            let reachability = &endpoint.health.reachability;
            // A restart trips a passive check too. The first probe tells it from bad responses.
            let may_be_restarting = || {
                reachability.worst_state().is_unreachable()
                    || reachability.machine().is_watched(now) && !reachability.awaits_probe(now)
            };
            // Most ports of a range are closed, so no probe can tell that such a server is back.
            self.is_in_rotation(*index)
                && !endpoint.uses_client_port
                && (!is_passively_down(endpoint, now) || may_be_restarting())
        })
    }

    /// Returns `true` if a server can take a held request, over a new connection or a pooled one.
    pub fn has_working_server(&self, now: CoarseInstant) -> bool {
        self.expected_servers(now).map(|index| self.endpoint(index)).any(|endpoint| {
            let health = &endpoint.health;
            health.is_up(now)
                && !health.is_unverified()
                && !endpoint.state(now).is_unreachable()
                && (!health.reachability.awaits_probe(now) || endpoint.has_idle_connection(now))
        })
    }

    /// Returns `true` if only its `healthCheck` can show that a server has returned.
    pub fn awaits_health_check(&self, endpoint: &Endpoint, now: CoarseInstant) -> bool {
        let health = &endpoint.health;
        let has_yet_to_pass = match is_passively_down(endpoint, now) {
            true => health.reachability.worst_state().is_unreachable(),
            false => !health.is_up(now) || health.is_unverified(),
        };
        has_yet_to_pass && self.health_checks().get(endpoint).is_some()
    }
}

/// An active check marks a server down without an end.
fn is_passively_down(endpoint: &Endpoint, now: CoarseInstant) -> bool {
    matches!(endpoint.health.snapshot(now).status, HealthStatus::Down { remaining: Some(_) })
}
