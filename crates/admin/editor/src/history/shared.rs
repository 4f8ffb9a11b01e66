//! The edit history in the replicated store.
//!
//! Each node adds entries to its own numbered slots, and reuses the empty ones. Tombstones never
//! expire, so a new key for each entry would grow the store without bound.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use edit_history::Repository;
use replication::items::{decode_items, replace_items};
use replication::{PendingWrite, ReplicatedStore};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{ENTRIES_PREFIX, HistoryEntry};
use crate::config_dir::sha256_hex;

pub(super) struct SharedHistory {
    store: ReplicatedStore,
    repository: Arc<Repository>,
}

/// An entry, with the fields that a standalone node does not store.
#[derive(Serialize, Deserialize)]
struct SharedEntry {
    id: String,
    number: u64,
    node: String,
    entry: HistoryEntry,
}

/// How much of each entry a reader needs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Detail {
    Full,
    /// Omits `files` and `lines`, which are most of the history. Never store such an entry.
    Metadata,
}

impl SharedHistory {
    pub(super) fn new((store, repository): (ReplicatedStore, Arc<Repository>)) -> Self {
        Self { store, repository }
    }

    pub(super) fn node_name(&self) -> &str {
        self.store.node_name()
    }

    /// Returns the entries, without those whose edit is not committed.
    pub(super) fn list(&self, detail: Detail) -> Vec<HistoryEntry> {
        let (mut entries, head) = (self.list_all(detail), self.repository.head().revision);
        entries.retain(|entry| entry.edit.as_ref().is_none_or(|edit| head.seen.contains(edit)));
        for entry in entries.iter_mut().filter(|entry| head.has_lost(&entry.id)) {
            (entry.is_lost, entry.keep_before) = (true, None);
        }
        entries
    }

    fn list_all(&self, detail: Detail) -> Vec<HistoryEntry> {
        let mut entries: BTreeMap<String, HistoryEntry> = BTreeMap::new();
        for record in self.store.scan(ENTRIES_PREFIX) {
            for SharedEntry { id, number, node, mut entry } in decode_items(&record) {
                if detail == Detail::Metadata {
                    (entry.files, entry.lines) = Default::default();
                }
                // Of two copies, the one that is no longer awaiting confirmation is the later.
                if entries.get(&id).is_none_or(|known| known.keep_before.is_some()) {
                    let key = record.key.clone();
                    entries.insert(id.clone(), HistoryEntry { id, number, node, key, ..entry });
                }
            }
        }
        entries.into_values().collect()
    }

    /// Starts adding entries.
    pub(super) fn add(&self, new: &[HistoryEntry]) -> Vec<PendingWrite> {
        let existing = self.list_all(Detail::Metadata);
        let used: BTreeSet<&str> = existing.iter().map(|entry| entry.key.as_str()).collect();
        let node = sha256_hex(self.node_name().as_bytes());
        let keys = (0_u64..).map(|slot| format!("{ENTRIES_PREFIX}{}/{slot}", &node[..16]));
        let free = keys.filter(|key| !used.contains(key.as_str()));
        new.iter().zip(free).map(|(entry, key)| self.put(&key, entry)).collect()
    }

    /// Starts storing an entry, in place of its earlier copies.
    pub(super) fn put(&self, key: &str, entry: &HistoryEntry) -> PendingWrite {
        let (id, node) = (entry.id.clone(), entry.node.clone());
        let item = json!(SharedEntry { id, number: entry.number, node, entry: entry.clone() });
        replace_items(&self.store, key, vec![entry.id.clone()], Some(item))
    }

    /// Starts removing old entries, and this node's older ones that were never committed. A lost
    /// edit stays as long as its finding.
    pub(super) fn evict(&self, old: Vec<&HistoryEntry>) -> Vec<PendingWrite> {
        let Some(newest) = old.first() else { return Vec::new() };
        let head = self.repository.head().revision;
        let conflicts = self.repository.open_conflicts();
        self.remove_where(|entry| match &entry.edit {
            Some(edit) if !head.seen.contains(edit) => {
                entry.number < newest.number && entry.node == self.node_name()
            }
            _ => {
                old.iter().any(|it| it.id == entry.id)
                    && conflicts.iter().all(|conflict| conflict.lost.edit.id != entry.id)
            }
        })
    }

    pub(super) fn remove_where(&self, filter: impl Fn(&HistoryEntry) -> bool) -> Vec<PendingWrite> {
        let entries = self.list_all(Detail::Metadata).into_iter().filter(filter);
        entries.map(|entry| replace_items(&self.store, &entry.key, vec![entry.id], None)).collect()
    }
}
