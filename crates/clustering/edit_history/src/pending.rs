//! The earlier texts of a file that a node may overwrite with the head's.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::blobs::{Blobs, blob_key};
use crate::repository::Repository;
use crate::revision::{EditRevision, FileState};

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
        log: &[Arc<EditRevision>],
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

impl Repository {
    /// Returns `true` if a revision between the checkout and the head wrote this text to the file.
    /// That includes a merge that a later one has replaced, which the head's log lacks.
    pub fn is_intermediate_text(
        &self,
        head: &EditRevision,
        (name, hash): (&str, &str),
        checked_out: Option<&FileState>,
    ) -> bool {
        let record = self.store.value(&blob_key(hash));
        let writer =
            record.and_then(|it| Blobs::new(&self.store).revision(it["revision"].as_str()?).ok());
        writer.is_some_and(|writer| {
            let states = writer.files.get(name).zip(head.files.get(name));
            states.is_some_and(|(then, now)| then.hash == hash && then.lineage == now.lineage)
                && head.seen.includes(&writer.seen)
                && checked_out.is_none_or(|it| writer.seen.contains(&it.edit))
        })
    }
}

/// A node without a record of its checkout recognizes the texts of this many revisions.
pub const LOG_LENGTH_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use replication::{ReplicatedStore, StoreSettings};

    use super::*;
    use crate::repository::StorePolicy;
    use crate::revision::Edit;

    const FILE: &str = "sites.yml";

    async fn add_router(node: &Repository, name: &str) -> FileState {
        let (head, mut draft) = (node.head().revision, node.draft());
        let before = head.files.get(FILE).and_then(|it| node.text(&it.hash));
        let before = before.unwrap_or_else(|| "http:\n  routers:\n".to_owned());
        let change =
            draft.change(FILE, &before, &format!("{before}    {name}:\n      service: s\n"));
        let reference = node.next_edit(name, head.number + 1);
        draft.edits.push(Edit {
            reference,
            changes: [(FILE.to_owned(), change)].into(),
            is_choice: false,
        });
        node.commit(&draft, StorePolicy::Accept).await.expect("a commit");
        node.head().revision.files[FILE].clone()
    }

    #[test]
    fn file_content_from_an_earlier_automatic_merge_is_not_mistaken_for_a_manual_edit() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(async {
            let store = ReplicatedStore::open(StoreSettings::new("edge")).await.expect("a store");
            let [a, b, c] = [(); 3].map(|()| Repository::new(store.clone()));
            let (first, base) = (add_router(&a, "first").await, add_router(&a, "base").await);
            b.sync().await;
            c.sync().await;
            add_router(&a, "a").await;
            add_router(&b, "b").await;
            let merged = b.sync().await.revision.files[FILE].hash.clone();
            add_router(&c, "c").await;
            let later = add_router(&c, "d").await;
            let head = c.sync().await.revision;
            assert!(c.log(&head).all(|it| it.files[FILE].hash != merged));

            let check = |hash: &str, last| c.is_intermediate_text(&head, (FILE, hash), last);
            assert!(check(&merged, Some(&base)) && check(&merged, None));
            // Going back to an earlier text is a change by hand.
            assert!(!check(&first.hash, Some(&base)) && !check(&merged, Some(&later)));
            assert!(!check("unknown", None));
        });
    }
}
