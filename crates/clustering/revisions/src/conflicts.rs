//! The lost edits that still need an operator.
//!
//! A later edit of the object resolves a loss. One that discards access control also gets a record,
//! which only a dismissal ends. It is outside the chain, because earlier releases would drop a new
//! field of a revision.

use std::collections::{BTreeMap, BTreeSet};

use config::dynamic::Configuration;
use replication::PendingWrite;
use serde_json::json;

use crate::blobs::sha256_hex;
use crate::pending::LOG_LENGTH_MAX;
use crate::rebase::LOST_EDITS_MAX;
use crate::repository::Repository;
use crate::revision::LostEdit;

#[derive(Clone, Debug)]
pub struct OpenConflict {
    pub lost: LostEdit,
    pub discards_access_control: bool,
}

impl Repository {
    pub fn open_conflicts(&self) -> Vec<OpenConflict> {
        let head = self.head().revision;
        let mut open = Vec::new();
        let mut recorded = BTreeSet::new();
        for record in self.store.list(CONFLICTS_PREFIX) {
            let is_dismissed = record.concurrent_values().any(|value| value == DISMISSED);
            let lost = serde_json::from_value::<LostEdit>(record.value).ok();
            // With three forks, a later merge can reverse a loss.
            let is_lost =
                |lost: &LostEdit| head.has_lost(&lost.edit.id) || head.lost.len() >= LOST_EDITS_MAX;
            if let Some(lost) = lost.filter(|lost| !is_dismissed && is_lost(lost)) {
                open.push(OpenConflict { lost, discards_access_control: true });
            }
            recorded.insert(record.key);
        }
        for lost in head.lost.iter().filter(|lost| !lost.is_resolved) {
            if !recorded.contains(&conflict_key(&lost.edit.id)) {
                open.push(OpenConflict { lost: lost.clone(), discards_access_control: false });
            }
        }
        open
    }

    /// Starts recording the losses that discard access control. `reviewed` has the IDs that earlier
    /// calls have checked, and `active` the configuration of each provider.
    pub fn review_losses(
        &self,
        reviewed: &mut BTreeSet<String>,
        active: &BTreeMap<&str, &Configuration>,
    ) -> Vec<PendingWrite> {
        let head = self.head().revision;
        let mut new: BTreeMap<_, _> = head.lost.iter().map(|lost| (&lost.edit.id, lost)).collect();
        reviewed.retain(|id| new.contains_key(id));
        new.retain(|id, _| reviewed.insert((*id).clone()));
        let mut found = Vec::new();
        let mut log = self.log(&head).take(LOG_LENGTH_MAX);
        while !new.is_empty()
            && let Some(revision) = log.next()
        {
            for edit in &revision.edits {
                let lost = new.remove(&edit.reference.id);
                found.extend(lost.filter(|_| self.writes_access_control(edit, active)));
            }
        }
        let record = |lost: &LostEdit| {
            let value = json!(lost);
            let key = conflict_key(&lost.edit.id);
            self.store.update(&key, move |current| current.is_none().then(|| value.clone().into()))
        };
        found.into_iter().map(record).collect()
    }

    /// Starts removing a lost edit from [`Self::open_conflicts`].
    pub fn dismiss_conflict(&self, id: &str) -> PendingWrite {
        self.store.put(&conflict_key(id), json!(DISMISSED))
    }
}

fn conflict_key(id: &str) -> String {
    format!("{CONFLICTS_PREFIX}{}", sha256_hex(id.as_bytes()))
}

const CONFLICTS_PREFIX: &str = "editor/conflicts/";
const DISMISSED: &str = "dismissed";
