//! Writes the head's files to this node's directory, unless that would overwrite a change by hand.
//!
//! All of this runs under the editor's lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use config::static_config::Editor as Settings;
use config_edit::check_editable;
use edit_history::{EditRevision, FileState, Head, LOG_LENGTH_MAX, PendingEdits};
use serde_json::json;
use storage::staged_file::StagedFile;
use storage::store::{Store, WriteCondition};

use super::manual_changes::{current_hash, is_replicated};
use super::status::HoldReason;
use super::{ClusterState, lock};
use crate::Editor;
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};
use crate::drafts::precondition_error;
use crate::error::{Durability, EditorError};

/// What happens to a file that existed before its first edit, but not on this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingFiles {
    /// This node starts for the first time.
    Create,
    /// This node differs on purpose, for all that the editor knows.
    Keep,
}

struct IncomingFile {
    replacement: FileReplacement,
    /// The files that must change with it.
    siblings: BTreeSet<String>,
    /// Whether the head does not build on the local text, so that the history must keep it.
    discards_local: bool,
}

impl Editor {
    /// Returns the files that this node has not written, each with the reason.
    pub(super) fn check_out(
        &self,
        cluster: &ClusterState,
        head: &Head,
        missing: MissingFiles,
        settings: &Settings,
    ) -> BTreeMap<String, HoldReason> {
        let files = &head.revision.files;
        let outdated: Vec<_> = files.iter().filter(|file| !cluster.is_checked_out(*file)).collect();
        let log = cluster.log_since_checkout(head, &outdated);
        let (mut ready, mut held) = (BTreeMap::new(), BTreeMap::new());
        for file in outdated {
            match cluster.prepare_incoming(head, &log, file, missing, settings) {
                Ok(None) => self.mark_checked_out(cluster, file),
                Ok(Some(incoming)) => drop(ready.insert(file.0, incoming)),
                Err(reason) => drop(held.insert(file.0.clone(), reason)),
            }
        }
        let incoming = ready.values().map(|incoming| &incoming.replacement);
        for name in self.find_replaced_edits(cluster, &head.revision, incoming) {
            ready.remove(&name);
            held.insert(name, HoldReason::Replaced);
        }
        // An edit applies to all of its files or to none.
        while let Some((name, sibling)) = ready.iter().find_map(|(name, incoming)| {
            Some((*name, incoming.siblings.iter().find(|it| held.contains_key(*it))?.clone()))
        }) {
            ready.remove(name);
            held.insert(name.clone(), HoldReason::Sibling(sibling));
        }
        let written = self.write_incoming(cluster, head, &ready, settings);
        for name in ready.into_keys() {
            match &written {
                Ok(()) => {
                    let edit = &files[name].edit;
                    let (number, node) = (edit.number, &edit.node);
                    tracing::info!(number, node, file = name, "applied a change of the cluster");
                }
                Err(it) => drop(held.insert(name.clone(), HoldReason::Failed(it.message.clone()))),
            }
        }
        held
    }

    pub(super) fn load_checkout(&self, cluster: &ClusterState, settings: &Settings) {
        let objects = self.runtime.block_on(self.store.list(CHECKOUT_PREFIX)).unwrap_or_default();
        let files = objects.into_iter().map(|it| serde_json::from_value::<(_, _)>(it.value));
        *lock(&cluster.checkout) = files.flatten().collect();
        let Ok(Some(intent)) = self.runtime.block_on(self.store.get(INTENT_KEY)) else { return };
        let files: Vec<(String, FileState)> =
            serde_json::from_value(intent.value).unwrap_or_default();
        for (name, state) in &files {
            if current_hash(name, settings).as_ref() == Some(&state.hash) {
                self.mark_checked_out(cluster, (name, state));
            }
        }
        let _ = self.runtime.block_on(self.store.delete(INTENT_KEY, WriteCondition::Any));
    }

    pub(super) fn mark_checked_out(&self, cluster: &ClusterState, file: (&String, &FileState)) {
        let key = format!("{CHECKOUT_PREFIX}{}", sha256_hex(file.0.as_bytes()));
        let put = self.store.put(&key, json!(file), WriteCondition::Any);
        if let Err(error) = self.runtime.block_on(put) {
            // The next start finds that the file has this version.
            tracing::debug!(%error, file = file.0, "failed to store the applied version");
        }
        lock(&cluster.checkout).insert(file.0.clone(), file.1.clone());
    }

    /// Writes a revision's files. The checkout records them even after a crash, because a merge may
    /// drop that revision, and its texts must not look like changes by hand.
    pub(super) fn write_files(
        &self,
        cluster: &ClusterState,
        revision: &EditRevision,
        replacements: &[FileReplacement],
    ) -> Result<(), EditorError> {
        if replacements.is_empty() {
            return Ok(());
        }
        let file = |it: &FileReplacement| {
            let (name, state) = revision.files.get_key_value(&it.target.name)?;
            Some((name, FileState { hash: sha256_hex(it.new_content.as_bytes()), ..state.clone() }))
        };
        let files: Vec<_> = replacements.iter().filter_map(file).collect();
        // A full `dataDir` must not keep an edit from taking effect.
        let _ =
            self.runtime.block_on(self.store.put(INTENT_KEY, json!(files), WriteCondition::Any));
        self.replace_files(replacements)?;
        lock(&cluster.seen_files).extend(files.iter().map(|(name, _)| (*name).clone()));
        files.iter().for_each(|(name, state)| self.mark_checked_out(cluster, (name, state)));
        let _ = self.runtime.block_on(self.store.delete(INTENT_KEY, WriteCondition::Any));
        // If this fails, the history also lists the change as an external edit.
        let _ = self.history.save_snapshots(replacements);
        Ok(())
    }

    /// Writes the files, after recording in the history what they discard.
    fn write_incoming(
        &self,
        cluster: &ClusterState,
        head: &Head,
        files: &BTreeMap<&String, IncomingFile>,
        settings: &Settings,
    ) -> Result<(), EditorError> {
        let discarded = files.values().filter(|it| it.discards_local);
        let discarded: Vec<_> = discarded.map(|it| it.replacement.clone()).collect();
        if let Some(file) = discarded.first().map(|it| &it.target.name) {
            let edit = &head.revision.files[file].edit;
            let lost = head.revision.lost.iter().find(|lost| lost.edit == *edit);
            let winner = lost.map_or(edit, |lost| &lost.winner);
            let summary = format!("{winner} replaced the version of {}", cluster.node_name());
            tracing::warn!(file, "{summary}; the history has that version");
            let entry = self.history.new_entry(summary, &discarded, &self.current_state())?;
            Durability::default().defer_not_durable(self.history.add(&entry, settings.history))?;
        }
        self.write_files(
            cluster,
            &head.revision,
            &Vec::from_iter(files.values().map(|it| it.replacement.clone())),
        )
    }
}

impl ClusterState {
    pub(super) fn is_checked_out(&self, (name, state): (&String, &FileState)) -> bool {
        lock(&self.checkout).get(name) == Some(state)
    }

    /// Returns the revisions back to one in which these files are as this node has last written them.
    fn log_since_checkout(
        &self,
        head: &Head,
        files: &[(&String, &FileState)],
    ) -> Vec<Arc<EditRevision>> {
        let mut log = Vec::new();
        for revision in self.repository.log(&head.revision).take(LOG_LENGTH_MAX) {
            let checkout = lock(&self.checkout);
            let is_reached = files.iter().all(|it| revision.files.get(it.0) == checkout.get(it.0));
            log.push(revision);
            if is_reached {
                break;
            }
        }
        log
    }

    /// Prepares writing the head's version. Returns `None` if the file needs no change.
    fn prepare_incoming(
        &self,
        head: &Head,
        log: &[Arc<EditRevision>],
        (name, state): (&String, &FileState),
        missing: MissingFiles,
        settings: &Settings,
    ) -> Result<Option<IncomingFile>, HoldReason> {
        let target = ConfigDir::new(&settings.folder)?.resolve_file(name)?;
        let old_content = target.read()?;
        let hash = sha256_hex(&old_content);
        if hash == state.hash {
            lock(&self.seen_files).insert(name.clone());
            return Ok(None);
        }
        let checked_out = lock(&self.checkout).get(name).cloned();
        let last_edit = checked_out.as_ref().map(|it| &it.edit);
        let is_ahead = last_edit.is_some_and(|edit| !head.revision.seen.contains(edit));
        if is_ahead && !head.incomplete.is_empty() {
            return Err(HoldReason::Incomplete);
        }
        let predates_lineage = checked_out
            .as_ref()
            .is_none_or(|own| own.lineage.generation < state.lineage.generation);
        let agreement = self.agreement((name, state)).filter(|_| predates_lineage);
        // All members have left behind an earlier edit's text, and a backup's.
        let is_stale = agreement.is_some()
            && (checked_out.as_ref().is_some_and(|own| own.hash == hash && !own.is_deployed())
                || lock(&self.restored_files).get(name).is_some_and(|file| file.after == hash));
        let is_created = old_content.is_empty()
            && missing == MissingFiles::Create
            && is_replicated((name, state), settings);
        if state.is_deployed() && predates_lineage && !is_stale && !is_created {
            // No edit is left to replay, so this node's own deployment applies.
            self.has_local_changes.store(true, Ordering::SeqCst);
            return Ok(None);
        }
        let mut pending = PendingEdits::new(log, (name, state), checked_out.as_ref());
        pending.ancestors.extend(agreement.map(|agreement| agreement.hash));
        let is_outdated = is_stale
            || pending.ancestors.contains(&hash)
            || is_created
            || self.repository.is_intermediate_text(
                &head.revision,
                (name, &hash),
                checked_out.as_ref(),
            );
        if !is_outdated && !pending.discarded.contains(&hash) {
            return Err(HoldReason::Differs);
        }
        let new_content = self.repository.text(&state.hash).ok_or(HoldReason::Incomplete)?;
        check_editable(&new_content, name)
            .map_err(|declined| EditorError::from_edit_error(declined, name))?;
        if checked_out.is_none() && hash == state.lineage.origin && !old_content.is_empty() {
            self.has_deployed_file.store(true, Ordering::SeqCst);
        }
        let replacement = FileReplacement { target, old_content, new_content };
        replacement.check_writable()?;
        let has_lost = last_edit.is_some_and(|edit| head.revision.has_lost(&edit.id))
            && hash != state.lineage.origin;
        let discards_local = is_ahead || has_lost || is_stale || pending.discarded.contains(&hash);
        Ok(Some(IncomingFile { replacement, siblings: pending.files, discards_local }))
    }
}

impl FileReplacement {
    /// Checks that the file is unchanged, and that the disk takes its new contents.
    pub(super) fn check_writable(&self) -> Result<(), EditorError> {
        self.target.check_editable("")?;
        StagedFile::discard_all(&[self.stage()?]);
        let now = self.target.read()?;
        match now == self.old_content {
            true => Ok(()),
            false => Err(precondition_error([(&self.target, now.as_slice())].into_iter())),
        }
    }
}

/// The versions that are being written.
const INTENT_KEY: &str = "editor/checkout-intent";
const CHECKOUT_PREFIX: &str = "editor/checkout/";
