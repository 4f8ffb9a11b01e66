//! The writes of a run, and the results that they allow.
//!
//! A slow peer counts as unreachable, so an acknowledged write is only known to be on its own node's
//! disk, unless it was acknowledged quickly and before any fault.

use std::collections::BTreeMap;

use super::site::{Counter, Denial};

#[derive(Default)]
pub(super) struct Ledger {
    /// The number of convergences so far.
    pub(super) round: usize,
    pub(super) writes: Vec<Write>,
}

#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) change: Change,
    pub(super) node: usize,
    pub(super) round: usize,
    pub(super) durability: Durability,
    /// Its node may have lacked the earlier state.
    pub(super) may_lack_prior_state: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Change {
    Deny(Denial),
    Count(Counter, u64),
    /// A higher value is more restrictive. The initial value is 0.
    Set(Register, usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Register {
    /// The state of a server, by its index.
    Server(usize),
    /// The drain of a node, by its index.
    Drain(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Durability {
    /// It returned an error, and may or may not take effect.
    Unacknowledged,
    /// A fault has destroyed the only copy that it had to have.
    Wiped,
    /// It is stored in the background.
    InMemory,
    /// Its node's disk was full, so it is there or in etcd.
    OnDiskOrInStore,
    OnDisk,
    OnAllControlNodes,
}

impl Write {
    pub(super) fn must_survive(&self) -> bool {
        self.durability > Durability::Wiped
    }

    /// Returns `true` if this write has certainly replaced an earlier one to the same register.
    fn replaces(&self, earlier: &Self) -> bool {
        // Equal states at a convergence do not show that every node has every concurrent write.
        let has_seen = earlier.round + 2 <= self.round
            || earlier.durability == Durability::OnAllControlNodes
            || earlier.durability == Durability::OnDisk && earlier.node == self.node;
        self.must_survive() && !self.may_lack_prior_state && has_seen
    }
}

impl Ledger {
    pub(super) fn record_kill(&mut self, node: usize) {
        self.allow_lost_writes(|it| it.node == node && it.durability == Durability::InMemory);
    }

    pub(super) fn record_wipe(&mut self, node: usize) {
        self.allow_lost_writes(|it| {
            it.node == node && it.durability != Durability::OnAllControlNodes
        });
    }

    pub(super) fn record_store_wipe(&mut self) {
        self.allow_lost_writes(|it| it.durability == Durability::OnDiskOrInStore);
    }

    /// Excuses the loss of writes since the last convergence.
    fn allow_lost_writes(&mut self, is_lost: impl Fn(&Write) -> bool) {
        let recent = self.writes.iter_mut().filter(|it| it.round == self.round);
        for write in recent.filter(|it| it.must_survive() && is_lost(it)) {
            write.durability = Durability::Wiped;
        }
    }

    /// Returns the highest value of a counter among the writes that pass a filter.
    pub(super) fn max_counter(&self, counter: Counter, filter: impl Fn(&Write) -> bool) -> u64 {
        let value = |write: &Write| match write.change {
            Change::Count(it, value) if it == counter && filter(write) => Some(value),
            _ => None,
        };
        self.writes.iter().filter_map(value).max().unwrap_or_default()
    }

    /// Returns `true` if a register may have this value: a write has set it, no later write has
    /// replaced that one, and it is restrictive enough to win a conflict with the later ones.
    pub(super) fn allows_value(&self, register: Register, value: usize) -> bool {
        let initial = Write {
            change: Change::Set(register, 0),
            node: 0,
            round: 0,
            durability: Durability::OnAllControlNodes,
            may_lack_prior_state: false,
        };
        let writes = [&initial].into_iter().chain(&self.writes).filter_map(|it| match it.change {
            Change::Set(target, value) if target == register => Some((it, value)),
            _ => None,
        });
        let writes: Vec<(&Write, usize)> = writes.collect();
        let last = writes.iter().rposition(|(it, _)| it.must_survive()).unwrap_or_default();
        let is_restrictive_enough = writes[last..].iter().any(|(_, later)| value >= *later);
        let is_in_effect = |(index, (write, written)): (usize, &(&Write, usize))| {
            *written == value && !writes[index + 1..].iter().any(|(it, _)| it.replaces(write))
        };
        is_restrictive_enough && writes.iter().enumerate().any(is_in_effect)
    }

    pub(super) fn summary(&self) -> String {
        let mut counts = BTreeMap::<Durability, usize>::new();
        self.writes.iter().for_each(|write| *counts.entry(write.durability).or_default() += 1);
        format!("{} {counts:?}", self.writes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::Durability::*;
    use super::*;

    /// Each write is a node, a value and its durability.
    #[track_caller]
    fn check(writes: &[(usize, usize, Durability)], wiped: Option<usize>, expected: &[usize]) {
        let register = Register::Server(0);
        let write = |&(node, value, durability): &(usize, usize, Durability)| {
            let change = Change::Set(register, value);
            Write { change, node, round: 0, durability, may_lack_prior_state: false }
        };
        let mut ledger = Ledger { round: 0, writes: writes.iter().map(write).collect() };
        wiped.into_iter().for_each(|node| ledger.record_wipe(node));
        assert_eq!(
            Vec::from_iter((0..3).filter(|it| ledger.allows_value(register, *it))),
            expected
        );
    }

    #[test]
    fn checker_allows_losing_an_acknowledged_write_only_by_conflict_or_disk_wipe() {
        check(&[], None, &[0]);
        check(&[(0, 2, OnDisk)], None, &[2]);
        check(&[(0, 2, Unacknowledged)], None, &[0, 2]);
        check(&[(0, 2, OnDisk), (0, 1, OnDisk)], None, &[1]);
        check(&[(0, 2, OnDisk), (1, 1, OnDisk)], None, &[1, 2]);
        check(&[(0, 1, OnDisk), (1, 2, OnDisk)], None, &[2]);
        check(&[(0, 2, OnAllControlNodes), (1, 1, OnDisk)], None, &[1]);
        check(&[(0, 2, OnDisk)], Some(0), &[0, 2]);
        check(&[(0, 2, OnDisk)], Some(1), &[2]);
        check(&[(0, 2, OnAllControlNodes)], Some(0), &[2]);
    }
}
