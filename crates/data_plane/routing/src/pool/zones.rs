//! Zone-aware balancing. hot path
//!
//! The zone is no part of a server's rank. It only breaks ties among the servers of the best rank
//! that have a free slot, so it changes nothing about affinity, backups or failover.

#[cfg(test)]
mod tests;

use balance::CoarseInstant;

use super::ServerPool;
use super::selection::Candidates;

impl ServerPool {
    /// Returns `false` if a change of `core.zone` requires a new version of the pool.
    pub(crate) fn is_valid_in_zone(&self, node_zone: &str) -> bool {
        self.policy.node_zone.as_deref().is_none_or(|built_for| built_for == node_zone)
    }

    pub(super) fn is_remote(&self, index: usize) -> bool {
        self.members[index].is_remote
    }

    /// Returns `true` if a request's last attempt failed in the node's zone. The servers of a zone
    /// tend to fail together, and could use up all of its attempts.
    pub(super) fn has_failed_locally(&self, failed: &[u64]) -> bool {
        failed.last().is_some_and(|id| {
            self.members.iter().any(|member| member.endpoint.id == *id && !member.is_remote)
        })
    }

    /// Balances the overflow of a full zone over the eligible servers that have a free slot.
    pub(super) fn pick_spillover(
        &self,
        now: CoarseInstant,
        is_eligible: impl Fn(&usize) -> bool,
    ) -> Option<usize> {
        let is_usable = |index: usize| is_eligible(&index) && self.endpoint(index).has_capacity();
        let first = self.indexes().find(|index| is_usable(*index))?;
        let candidates = Candidates { pool: self, now, is_usable };
        self.state().strategy_for(&self.members[first]).pick(&[], &candidates)
    }
}
