//! The earlier texts of a file that a node may overwrite with the head's.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::revision::{FileState, Revision};

/// The edits that lead from this node's version of a file to the head's.
#[derive(Default)]
pub struct PendingEdits {
    /// The hashes of the texts that they build on.
    pub ancestors: BTreeSet<String>,
    /// The hashes of the texts that an owner has decided against.
    pub discarded: BTreeSet<String>,
    /// All their files.
    pub files: BTreeSet<String>,
}

impl PendingEdits {
    pub fn new(
        log: &[Arc<Revision>],
        (name, state): (&String, &FileState),
        checked_out: Option<&FileState>,
    ) -> Self {
        let (mut pending, mut merged) = (Self::default(), Vec::new());
        // A node that has left the origin behind can only have it again by hand.
        let same_lineage = checked_out.filter(|it| it.lineage == state.lineage);
        pending.ancestors.insert(same_lineage.map_or(&state.lineage.origin, |it| &it.hash).clone());
        for revision in log {
            let earlier = revision.files.get(name).filter(|it| it.lineage == state.lineage);
            let Some(earlier) = earlier else { break };
            pending.ancestors.insert(earlier.hash.clone());
            for edit in revision.edits.iter().rev() {
                let Some(change) = edit.changes.get(name) else { continue };
                pending.files.extend(edit.changes.keys().cloned());
                if change.lineage == state.lineage {
                    pending.ancestors.insert(change.after.clone());
                } else {
                    merged.push(change);
                }
                let list =
                    if edit.is_choice { &mut pending.discarded } else { &mut pending.ancestors };
                list.extend(change.replaces.iter().cloned());
            }
            let parent = log.iter().find(|it| it.id == revision.parent);
            if checked_out.is_some() && parent.and_then(|it| it.files.get(name)) == checked_out {
                break;
            }
        }
        // A node whose `dataDir` was older than its files has taken them for changes by hand.
        for change in merged.into_iter().rev() {
            if pending.ancestors.contains(&change.before) {
                pending.ancestors.insert(change.after.clone());
            }
        }
        pending
    }
}

/// A node without a record of its checkout recognizes the texts of this many revisions.
pub const LOG_LENGTH_MAX: usize = 100;
