//! Detection of concurrent writes without clocks: a multi-value register with a version vector.
//!
//! Each process writes under a random ID. A node that restarts with an empty or old data directory
//! therefore never reuses the ID of a write that other nodes know.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use util::CompactSort;

/// Identifies a write by its process and its version. An odd process ID marks a write of an earlier
/// release, which any higher version replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct WriteId(pub(crate) u64, pub(crate) u64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Write {
    pub(crate) id: WriteId,
    pub(crate) node: String,
    pub(crate) value: Value,
}

/// The writes to one key that no other write has replaced.
#[derive(Default)]
pub(crate) struct Register {
    pub(crate) writes: Vec<Write>,
    /// The highest version seen from each process.
    pub(crate) version_vector: BTreeMap<u64, u64>,
}

impl Write {
    /// The order of records without causality, which also breaks ties between equal ranks.
    pub(crate) fn version_sort_key(&self) -> (u64, &str, String) {
        (self.id.1, &self.node, self.value.to_string())
    }
}

impl Register {
    /// Replaces all writes with a new one.
    pub(crate) fn overwrite(mut self, write: Write) -> Self {
        self.mark_seen(write.id);
        self.writes = vec![write];
        self.prune()
    }

    /// Keeps each write that the other side holds too or has not seen.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        let survives = |write: &Write, side: &Self| {
            side.writes.iter().any(|held| held.id == write.id) || !side.has_seen(write.id)
        };
        let ours = self.writes.iter().filter(|write| survives(write, &other));
        let theirs = other.writes.iter().filter(|write| survives(write, &self));
        let mut writes: Vec<Write> = ours.chain(theirs).cloned().collect();
        if writes.is_empty() {
            // Only malformed records replace each other.
            writes = self.writes.iter().chain(&other.writes).cloned().collect();
        }
        writes.compact_sort_by_key(|write| (write.id, write.node.clone(), write.value.to_string()));
        writes.dedup_by_key(|write| write.id);
        self.writes = writes;
        other
            .version_vector
            .into_iter()
            .for_each(|(process, version)| self.mark_seen(WriteId(process, version)));
        self.prune()
    }

    pub(crate) fn mark_seen(&mut self, WriteId(process, version): WriteId) {
        let seen = self.version_vector.entry(process).or_default();
        *seen = version.max(*seen);
    }

    fn has_seen(&self, WriteId(process, version): WriteId) -> bool {
        // Odd IDs stand for records that had no causality, which any higher version replaces.
        let lacks_causality = process % 2 == 1;
        self.version_vector.get(&process).is_some_and(|seen| *seen >= version)
            || lacks_causality && self.version_vector.values().any(|seen| *seen > version)
    }

    /// Forgets the oldest processes. A write of theirs that reappears counts as concurrent.
    fn prune(mut self) -> Self {
        let excess = self.version_vector.len().saturating_sub(VERSION_VECTOR_MAX);
        if excess > 0 {
            let is_replaced = |process: &u64| self.writes.iter().all(|it| it.id.0 != *process);
            let old = self.version_vector.iter().filter(|(process, _)| is_replaced(process));
            let mut old: Vec<_> = old.map(|(process, version)| (*version, *process)).collect();
            old.sort_unstable();
            for (_, process) in old.into_iter().take(excess) {
                self.version_vector.remove(&process);
            }
        }
        self
    }
}

const VERSION_VECTOR_MAX: usize = 256;
