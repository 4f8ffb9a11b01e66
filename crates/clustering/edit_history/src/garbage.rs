//! Removes the blobs of old revisions and of declined edits.

use std::collections::BTreeMap;

use replication::Record;

use crate::blobs::{BLOBS_PREFIX, Blobs};
use crate::repository::{HEAD_KEY, Repository, listed_ids};

/// Evicts what two consecutive passes find unreferenced. An edit's blobs arrive before its head, so
/// the passes must be further apart than an edit takes.
#[derive(Default)]
pub struct GarbageCollector {
    candidates: BTreeMap<String, Record>,
}

impl GarbageCollector {
    /// Returns `true` if another pass is needed.
    pub async fn run_pass(&mut self, repository: &Repository) -> bool {
        let (store, head) = (&repository.store, repository.head().revision);
        let earlier = std::mem::take(&mut self.candidates);
        let (blobs, listed) = (Blobs::new(store), listed_ids(store.get(HEAD_KEY).as_ref()));
        // A merge needs all revisions since the fork.
        if !store.is_connected() || listed.iter().any(|id| *id != head.id) {
            return true;
        }
        let mut referenced = blobs.closure(head.files.values().map(|file| &file.hash));
        for revision in repository.log(&head).take(KEPT_REVISIONS) {
            let texts = revision.edit_texts().chain(revision.texts_not_in(&head));
            referenced.extend(blobs.closure(texts.chain([&revision.id])));
        }
        let is_garbage = |key: &str| !referenced.contains(&key[BLOBS_PREFIX.len()..]);
        let garbage = store.list_where(BLOBS_PREFIX, is_garbage).into_iter();
        let (old, new): (Vec<_>, Vec<_>) = garbage.partition(|it| earlier.get(&it.key) == Some(it));
        self.candidates = new.into_iter().map(|record| (record.key.clone(), record)).collect();
        store.evict(old).await;
        !self.candidates.is_empty()
    }
}

const KEPT_REVISIONS: usize = 100;
