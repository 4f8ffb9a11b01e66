//! Issues, renews and deletes server certificates.
//!
//! Every node issues what it lacks at once, and then adopts the record that wins. So all control
//! nodes offer data nodes the same certificates.

use std::collections::BTreeMap;
use std::mem;

use config::dynamic::CertificateAndStores;
use replication::{PendingWrite, ReplicatedStore};
use serde::Deserialize;
use serde_json::{Value, json};

use super::x509::{Leaf, Root, sha256_hex};

/// Works in rounds: [`Self::require`] for each certificate, then [`Self::finish_round`].
pub(super) struct LeafIssuer {
    store: ReplicatedStore,
    /// The certificates of the previous round, by record key.
    served: BTreeMap<String, Leaf>,
    required: BTreeMap<String, Leaf>,
    writes: Vec<PendingWrite>,
}

impl LeafIssuer {
    pub(super) fn new(store: ReplicatedStore) -> Self {
        Self { store, served: BTreeMap::new(), required: BTreeMap::new(), writes: Vec::new() }
    }

    /// Adds a fresh certificate for these names to the round.
    pub(super) fn require(
        &mut self,
        root: &Root,
        names: &[String],
        now: u64,
    ) -> Result<(), rcgen::Error> {
        let key = leaf_key(root, names);
        let stored = self.store.value(&key).and_then(|value| Leaf::deserialize(value).ok());
        // Falling back to the served one keeps nodes with different clocks from overwriting each
        // other forever.
        let fresh = stored.iter().chain(self.served.get(&key)).find(|leaf| leaf.is_fresh(now));
        let leaf = match fresh {
            Some(leaf) => leaf.clone(),
            None => root.issue(names, now)?,
        };
        if fresh.is_none() {
            tracing::info!("the local CA issued a certificate for {}", names.join(", "));
        }
        if fresh.is_none() || stored.is_none() {
            self.writes.push(self.store.put(&key, json!(leaf)));
        }
        self.required.insert(key, leaf);
        Ok(())
    }

    /// Adds a stored certificate to the round, without renewing it.
    pub(super) fn retain(&mut self, root: &Root, leaf: Leaf) {
        self.required.entry(leaf_key(root, &leaf.names)).or_insert(leaf);
    }

    /// Returns the certificates to serve, and the writes to await before the next round. It deletes
    /// those that this node stops serving; a node that still needs one stores it again.
    pub(super) fn finish_round(&mut self) -> (Vec<CertificateAndStores>, Vec<PendingWrite>) {
        for key in self.served.keys() {
            if !self.required.contains_key(key) && self.store.value(key).is_some() {
                self.writes.push(self.store.put(key, Value::Null));
            }
        }
        self.served = mem::take(&mut self.required);
        (self.served.values().map(Leaf::to_config).collect(), mem::take(&mut self.writes))
    }
}

/// Returns the stored certificates of a root that have not expired.
pub(super) fn stored_leaves(store: &ReplicatedStore, root: &Root, now: u64) -> Vec<Leaf> {
    let records = store.list(&leaves_prefix(root));
    let leaves = records.iter().filter_map(|record| Leaf::deserialize(&record.value).ok());
    leaves.filter(|leaf| now < leaf.not_after).collect()
}

fn leaves_prefix(root: &Root) -> String {
    format!("local-ca/leaves/{:.16}/", root.fingerprint)
}

fn leaf_key(root: &Root, names: &[String]) -> String {
    format!("{}{}", leaves_prefix(root), sha256_hex(names.join(",").as_bytes()))
}
