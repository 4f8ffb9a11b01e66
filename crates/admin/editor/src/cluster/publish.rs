//! Commits this node's edits to the chain of revisions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use config::static_config::Editor as Settings;
use edit_history::{Draft, Edit, EditRef, StorePolicy};
use replication::WriteError;

use super::{ClusterState, lock};
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};
use crate::error::{Durability, EditorError};
use crate::history::HistoryEntry;
use crate::{Author, Editor};

/// For each file that an owner has chosen, the hashes that it has on the other nodes.
pub(crate) type DiscardedContents = BTreeMap<String, Vec<String>>;

impl Editor {
    /// Runs a change on the latest files, under the editor's lock. It starts over if another node
    /// commits to the store first, so `If-Match`, permissions and validation hold for what it commits.
    pub(crate) fn change_latest<T>(
        &self,
        change: impl Fn() -> Result<T, EditorError>,
    ) -> Result<T, EditorError> {
        let _guard = self.lock_changes();
        let Some(cluster) = &self.cluster else { return change() };
        let started_at = Instant::now();
        loop {
            // The commit applies the policy.
            self.runtime.block_on(cluster.repository.fetch(StorePolicy::Accept))?;
            self.apply_remote_edits();
            match change() {
                Err(error) if error.is_conflict() && started_at.elapsed() < RETRY_TIMEOUT => {}
                result => return result,
            }
        }
    }

    /// Commits a change, and writes it to this node's files. Returns `true` if `cluster.store` has it.
    pub(crate) fn publish_change(
        &self,
        cluster: &ClusterState,
        entry: &mut HistoryEntry,
        replacements: &[FileReplacement],
        author: &Author<'_>,
        durability: &mut Durability,
    ) -> Result<bool, EditorError> {
        let policy = cluster.store_policy(author);
        let own: Vec<_> = replacements.iter().filter(|it| it.changes_content()).cloned().collect();
        if author.discarded_contents.is_none() {
            replacements.iter().try_for_each(|it| cluster.check_in_sync(&it.target.name))?;
        }
        own.iter().try_for_each(FileReplacement::check_writable)?;
        let draft = cluster.draft_edit(entry, replacements, author.discarded_contents);
        let is_in_store = self.commit_draft(cluster, entry, &draft, policy, durability)?;
        // After a crash or a failure here, this node applies the change as the others do.
        let _ = self.write_files(cluster, &cluster.repository.head().revision, &own);
        self.apply_remote_edits();
        Ok(is_in_store)
    }

    /// Commits a draft with its history entry. Returns `true` if `cluster.store` has it.
    pub(super) fn commit_draft(
        &self,
        cluster: &ClusterState,
        entry: &HistoryEntry,
        draft: &Draft,
        policy: StorePolicy,
        durability: &mut Durability,
    ) -> Result<bool, EditorError> {
        // The entry comes first, because it makes other nodes roll back an unconfirmed change. The
        // history lists it once the head has the edit.
        durability.defer_not_durable(self.history.add(entry, u32::MAX))?;
        let result = self.runtime.block_on(cluster.repository.commit(draft, policy));
        if let Err(WriteError::Declined(_)) = result {
            self.history.withdraw(entry);
            return Err(EditorError::conflict());
        }
        let is_in_store = result == Ok(true);
        durability.defer_not_durable(result.map(drop).map_err(Into::into))?;
        Ok(is_in_store)
    }

    /// Refuses an author's change if it needs `cluster.store`, and that is unavailable.
    pub(crate) fn check_store(&self, author: &Author<'_>) -> Result<(), EditorError> {
        match self.cluster.as_ref().filter(|it| it.store_policy(author) == StorePolicy::Refuse) {
            Some(it) => Ok(self.runtime.block_on(it.repository.fetch(StorePolicy::Refuse))?),
            None => Ok(()),
        }
    }

    /// Commits the files that users have edited before this node joined a cluster.
    pub(super) fn import_standalone_edits(
        &self,
        cluster: &ClusterState,
        settings: &Settings,
    ) -> Result<(), EditorError> {
        let mut entries = self.history.unshared_entries()?;
        entries.retain(|entry| entry.who.is_some());
        let Some(last) = entries.last() else { return Ok(()) };
        let mut earlier_texts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for file in entries.iter().flat_map(|entry| &entry.files) {
            earlier_texts.entry(&file.file).or_default().push(file.before.clone());
        }
        loop {
            let head = self.runtime.block_on(cluster.repository.sync());
            let (mut draft, mut edit) = (cluster.repository.draft(), Edit::default());
            earlier_texts.retain(|name, _| !head.revision.files.contains_key(*name));
            for (name, hashes) in &earlier_texts {
                let bytes = ConfigDir::new(&settings.folder)?.resolve_file(name)?.read()?;
                // The other nodes would save the text, so it must be the file's exact content.
                let Ok(text) = String::from_utf8(bytes) else { continue };
                let mut change = draft.change(name, "", &text);
                change.lineage.origin.clone_from(&hashes[0]);
                change.replaces = [&hashes[..], &[sha256_hex(b"")]].concat();
                edit.changes.insert((*name).clone(), change);
            }
            if edit.changes.is_empty() {
                return Ok(());
            }
            let id = format!("{}-{:016x}", last.number, fastrand::u64(..));
            edit.reference = cluster.repository.next_edit(&id, last.number);
            draft.edits.push(edit);
            match self.runtime.block_on(cluster.repository.commit(&draft, StorePolicy::Accept)) {
                Err(WriteError::Declined(_)) => {}
                result => return Ok(result.map(drop)?),
            }
        }
    }
}

impl ClusterState {
    /// An automatic rollback ends a lockout, so it never waits for the store.
    fn store_policy(&self, author: &Author<'_>) -> StorePolicy {
        author.name.map_or(StorePolicy::Accept, |_| *lock(&self.store_policy))
    }

    /// Rejects an edit of a file that lacks the cluster's latest change, which it would revert.
    fn check_in_sync(&self, file: &str) -> Result<(), EditorError> {
        let cause = self.status.borrow().describe_held(file, self.node_name());
        cause.map_or(Ok(()), |cause| Err(EditorError::out_of_sync(file, cause)))
    }

    /// Gives an entry the place after the head.
    pub(super) fn assign_edit(&self, entry: &mut HistoryEntry) -> EditRef {
        entry.number = entry.number.max(self.repository.head().revision.number.saturating_add(1));
        entry.assign_id(self.node_name());
        entry.edit.insert(self.repository.next_edit(&entry.id, entry.number)).clone()
    }

    fn draft_edit(
        &self,
        entry: &mut HistoryEntry,
        replacements: &[FileReplacement],
        discarded: Option<&DiscardedContents>,
    ) -> Draft {
        let (head, mut draft) = (self.repository.head().revision, self.repository.draft());
        let reference = self.assign_edit(entry);
        let mut edit = Edit { reference, changes: BTreeMap::new(), is_choice: discarded.is_some() };
        for FileReplacement { target, old_content, new_content } in replacements {
            // A choice replaces the head's version, whatever this node has.
            let replaced = head.files.get(&target.name).filter(|_| edit.is_choice);
            let before = replaced.and_then(|state| self.repository.text(&state.hash));
            let before =
                before.unwrap_or_else(|| String::from_utf8_lossy(old_content).into_owned());
            let mut change = draft.change(&target.name, &before, new_content);
            change
                .replaces
                .extend(discarded.and_then(|it| it.get(&target.name)).cloned().unwrap_or_default());
            edit.changes.insert(target.name.clone(), change);
        }
        draft.edits.push(edit);
        draft
    }
}

/// How long an edit starts over while other nodes keep committing first.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
