//! Removal of unreferenced records without tombstones, which would stay forever.
//!
//! Each node evicts on its own, and ignores the same record from nodes that have not done so yet. A
//! new write to the key is another record, and is accepted.

use std::collections::BTreeSet;

use crate::record::Record;
use crate::store::ReplicatedStore;

impl ReplicatedStore {
    /// Drops the records that are unchanged, here and in the engine.
    pub async fn evict(&self, mut records: Vec<Record>) {
        self.0.state.modify(|state| records.retain(|record| state.replica.evict(record)));
        self.delete_from_engine(records.into_iter().map(|record| record.key).collect()).await;
    }

    /// Accepts the evicted records again, because one of them may be needed.
    pub fn readmit_evicted(&self) {
        self.0.state.modify(|state| state.replica.readmit_evicted());
    }

    /// Names the peers that [`Self::is_connected`] ignores, such as a removed node's address.
    pub fn set_non_members(&self, names: BTreeSet<String>) {
        self.0.sync_sources.modify(|sources| sources.non_members = names);
    }

    /// Returns `true` if this node reaches the engine, or has none and reaches all its peers.
    pub fn is_connected(&self) -> bool {
        self.0.sync_sources.read(|sources| sources.is_connected())
    }
}
