//! Whether requests may wait for a pool that has lost its servers. The waiting itself is in
//! `crates/data_plane/proxy/src/holding/`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use balance::{CoarseInstant, HealthStatus};

use super::{Member, ServerPool};
use crate::Endpoint;

impl ServerPool {
    /// Returns `holdTimeout`. Zero holds no request.
    pub fn hold_timeout(&self) -> Duration {
        self.policy.hold_timeout
    }

    /// Returns `true` if the service has served a request since its last outage began.
    #[inline]
    pub fn is_answering(&self) -> bool {
        self.policy.is_answering.load(Relaxed)
    }

    /// Sets [`Self::is_answering`] for all versions of the pool, and returns its previous value.
    pub fn replace_is_answering(&self, is_answering: bool) -> bool {
        self.policy.is_answering.swap(is_answering, Relaxed)
    }

    /// Returns `false` if waiting is pointless, because an operator or a passive health check has
    /// taken all servers out of service.
    pub fn expects_server(&self, now: CoarseInstant) -> bool {
        // A terminating pod has a successor.
        self.members.iter().all(|member| member.is_terminating)
            || self.expected_endpoints(now).next().is_some()
    }

    /// Returns the servers that get requests as soon as they work.
    pub fn expected_endpoints(&self, now: CoarseInstant) -> impl Iterator<Item = &Arc<Endpoint>> {
        let is_expected = move |index: &usize| {
            let Member { endpoint, .. } = &self.members[*index];
            let status = endpoint.health.snapshot(now).status;
            let is_passively_down = matches!(status, HealthStatus::Down { remaining: Some(_) });
            // Most ports of a range are closed, so no probe can tell that such a server is back.
            self.is_in_rotation(*index) && !is_passively_down && !endpoint.uses_client_port
        };
        self.indexes().filter(is_expected).map(|index| self.endpoint(index))
    }

    /// Returns `true` if a server is out of rotation, but may still serve its sticky clients.
    pub fn has_draining_server(&self, now: CoarseInstant) -> bool {
        let state = self.state();
        (state.sticky.is_some() || self.stick_table().is_some())
            && self.indexes().any(|index| {
                !self.is_in_rotation(index) && self.endpoint(index).keeps_sticky_client(now, &[])
            })
    }
}
