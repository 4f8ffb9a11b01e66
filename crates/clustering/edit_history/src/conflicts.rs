//! The lost edits that still need an operator.
//!
//! A later edit of the object resolves a loss. One that discards access control also gets a record,
//! which only a dismissal ends. It is outside the chain, because a node drops the fields
//! of a revision that it does not know.

use std::collections::{BTreeMap, BTreeSet};

use config::dynamic::Configuration;
use replication::PendingWrite;
use serde_json::{Value, json};

use crate::blobs::sha256_hex;
use crate::pending::LOG_LENGTH_MAX;
use crate::rebase::LOST_EDITS_MAX;
use crate::repository::Repository;
use crate::revision::LostEdit;

#[derive(Clone, Debug)]
pub struct OpenConflict {
    pub lost: LostEdit,
    pub discards_access_control: bool,
    /// Whether a change by hand has replaced the edit. It then has no `winner`.
    pub is_overwritten: bool,
}

impl Repository {
    pub fn open_conflicts(&self) -> Vec<OpenConflict> {
        let head = self.head().revision;
        let mut open = Vec::new();
        let mut recorded = BTreeSet::new();
        for record in self.store.list(CONFLICTS_PREFIX) {
            let is_dismissed = record.concurrent_values().any(|value| value == DISMISSED);
            let is_overwritten = record.value[OVERWRITTEN_FIELD] == true;
            let lost = serde_json::from_value::<LostEdit>(record.value).ok();
            // With three forks, a later merge can reverse a loss.
            let is_lost =
                |lost: &LostEdit| head.has_lost(&lost.edit.id) || head.lost.len() >= LOST_EDITS_MAX;
            if let Some(lost) =
                lost.filter(|lost| !is_dismissed && (is_overwritten || is_lost(lost)))
            {
                open.push(OpenConflict { lost, discards_access_control: true, is_overwritten });
            }
            recorded.insert(record.key);
        }
        for lost in head.lost.iter().filter(|lost| !lost.is_resolved) {
            if !recorded.contains(&conflict_key(&lost.edit.id)) {
                open.push(OpenConflict {
                    lost: lost.clone(),
                    discards_access_control: false,
                    is_overwritten: false,
                });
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
        found.into_iter().map(|lost| self.record_loss(&lost.edit.id, json!(lost))).collect()
    }

    /// Starts recording a result of [`Self::find_overwritten_access`], unless it has a record.
    pub fn record_overwritten(&self, lost: &LostEdit) -> Option<PendingWrite> {
        let mut value = json!(lost);
        value[OVERWRITTEN_FIELD] = true.into();
        let is_new = self.store.get(&conflict_key(&lost.edit.id)).is_none();
        is_new.then(|| self.record_loss(&lost.edit.id, value))
    }

    fn record_loss(&self, id: &str, value: Value) -> PendingWrite {
        let key = conflict_key(id);
        self.store.update(&key, move |current| current.is_none().then(|| value.clone().into()))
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
const OVERWRITTEN_FIELD: &str = "isOverwritten";
const DISMISSED: &str = "dismissed";
