//! Read-only views of a pool, for the API and `explain`.

use std::num::NonZeroU32;
use std::ops::Not;
use std::sync::atomic::Ordering;

use balance::CoarseInstant;
use config::keyword_enums::BalancerStrategy;
use serde::{Deserialize, Serialize};

use super::{Member, PickContext, ServerPool};
use crate::{Endpoint, UsageCounts};

/// A server's role and state in its pool. docs/reference/endpoints.md describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    #[serde(skip_serializing_if = "Not::not")]
    pub backup: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub standby: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub spillover: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub unreachable: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub ejected: bool,
    /// Why new clients go to other servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avoided: Option<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub unverified: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub use_client_port: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<NonZeroU32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<NonZeroU32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// This node's clients that still use a server that is out of rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining: Option<UsageCounts>,
    /// The name under which the server's machine is drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained_machine: Option<String>,
}

/// The servers that could get a request now.
#[derive(Default)]
pub struct PickPreview {
    /// Indexes in ascending order. Empty if all servers are down.
    pub candidates: Vec<usize>,
    /// `None` if the strategy balances over the candidates.
    pub reason: Option<PickReason>,
}

/// Why a request goes to one particular server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PickReason {
    Cookie,
    StickTable,
    HashKey,
    ClientIp,
    First,
}

impl ServerPool {
    /// Returns a server's role and state.
    pub fn member_status(&self, index: usize, now: CoarseInstant) -> MemberStatus {
        let Member { endpoint, tier, is_backup, zone, is_remote, .. } = &self.members[index];
        MemberStatus {
            backup: *is_backup,
            standby: self.is_standby(index, now),
            zone: zone.as_deref().map(str::to_owned),
            spillover: *is_remote,
            unreachable: endpoint.state(now).is_unreachable(),
            ejected: endpoint.health.is_ejected(now),
            avoided: endpoint.results.avoidance_cause(now).map(|it| it.as_str().to_owned()),
            unverified: endpoint.health.is_unverified() && endpoint.health.is_up(now),
            use_client_port: endpoint.uses_client_port,
            tier: NonZeroU32::new(*tier),
            max_connections: NonZeroU32::new(endpoint.in_flight_limit.load(Ordering::Relaxed)),
            in_flight: self.needs_load().then(|| endpoint.load.in_flight()),
            check: self.health_checks().get(endpoint).map(ToString::to_string),
            remaining: (!self.is_in_rotation(index)).then(|| endpoint.usage(now)),
            drained_machine: endpoint.drained_machine.load().as_deref().cloned(),
        }
    }

    /// Returns the servers that can take new clients now, including backups.
    pub fn available_endpoints(&self, now: CoarseInstant) -> impl Iterator<Item = &Endpoint> {
        let in_rotation = self.indexes().filter(|index| self.is_in_rotation(*index));
        in_rotation.map(|index| &**self.endpoint(index)).filter(move |it| it.is_available(now))
    }

    pub(super) fn is_in_rotation(&self, index: usize) -> bool {
        self.endpoint(index).is_admin_enabled() && self.has_share(index)
    }

    /// Returns the queue length, or `None` if no server has a limit.
    pub fn reported_queue_length(&self) -> Option<usize> {
        self.policy.has_limits.then(|| self.queue_length())
    }

    /// Returns how long an ejection lasts, if the pool has outlier detection.
    pub fn ejection_time(&self) -> Option<std::time::Duration> {
        self.policy.outlier_detection.as_ref().map(|it| it.ejection_time.as_std())
    }

    /// Returns what [`Self::pick`] and the limits would decide, without changing any state.
    pub fn preview(&self, context: PickContext<'_>) -> PickPreview {
        let (state, now) = (self.state(), context.now);
        let only = |index: Option<usize>, reason| PickPreview {
            candidates: Vec::from_iter(index),
            reason: Some(reason),
        };
        if let Some((_, found)) = self.affinity_by_cookie(&state, context, &[]) {
            return only(Some(found.index), PickReason::Cookie);
        }
        if let Some(index) = self.affinity_by_table(context, &[]) {
            return only(Some(index), PickReason::StickTable);
        }
        let key = context.hash_key.unwrap_or(context.client_ip);
        if state.strategy.hash_for(key).is_some() {
            let has_key = self.strategy() == BalancerStrategy::Hash;
            let reason = if has_key { PickReason::HashKey } else { PickReason::ClientIp };
            return only(self.pick_by_rank(&state, key, now, &[], false), reason);
        }
        let Some(best) = self.best_rank(now, &[]) else { return PickPreview::default() };
        let ranked =
            self.indexes().filter(|it| self.rank(*it, now, &[]).is_some_and(|it| it <= best));
        let (mut free, full): (Vec<_>, Vec<_>) =
            ranked.partition(|it| self.endpoint(*it).has_capacity());
        if free.iter().any(|index| !self.is_remote(*index)) {
            free.retain(|index| !self.is_remote(*index));
        }
        match free.first() {
            None => PickPreview { candidates: full, reason: None },
            Some(first) if self.is_ordered() => only(Some(*first), PickReason::First),
            Some(_) => PickPreview { candidates: free, reason: None },
        }
    }
}
