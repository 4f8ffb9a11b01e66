//! Commits a change by hand once all control members have it, so that the edits that it has
//! replaced never return.
//!
//! Such a commit has the same text before and after, so a merge never repeats it over a later edit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::static_config::Editor as Settings;
use config_edit::check_editable;
use edit_history::{Edit, FileLineage, FileState};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::manual_changes::current_hash;
use super::{ClusterState, lock};
use crate::Editor;
use crate::active_files::{has_failed_file, is_applied};
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};
use crate::drafts::changed_paths;
use crate::error::{Durability, EditorError};
use crate::records::await_writes;

/// The last text of a file that all members have had. Its record outlives the revision.
#[derive(Serialize, Deserialize)]
pub(super) struct Agreement {
    /// The lineage that it starts.
    lineage: FileLineage,
    pub(super) hash: String,
}

/// A file whose text on this node is not the head's.
struct ManualChange {
    replaced: FileState,
    hash: String,
    /// From the head's text to the one that the chain gets.
    replacement: FileReplacement,
}

impl Editor {
    /// Compares this node's files with the others' while one of them differs from the head.
    pub(super) async fn follow_manual_changes(self: &Arc<Self>, cluster: &ClusterState) {
        let mut status = cluster.status.subscribe();
        let mut backoff_seconds = 1;
        loop {
            if lock(&cluster.restored_files).is_empty() {
                let _ = status.wait_for(|status| status.differing_files().next().is_some()).await;
            }
            // Nodes take turns, so that usually only one of them commits.
            let peers = cluster.nodes.peer_names();
            let turns = peers.iter().filter(|peer| peer.as_str() < cluster.node_name()).take(3);
            tokio::time::sleep(turns.fold(TURN, |delay, _| delay + TURN)).await;
            status.mark_unchanged();
            let view = || (cluster.nodes.peer_names(), cluster.nodes.announcements());
            let last_view = view();
            let editor = Arc::clone(self);
            let _ = tasks::spawn_blocking(move || editor.compare_with_peers()).await;
            let peers_change = async {
                while view() == last_view {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            };
            backoff_seconds = tokio::select! {
                _ = status.changed() => 1,
                () = peers_change => 1,
                () = tokio::time::sleep(Duration::from_secs(backoff_seconds)) => {
                    BACKOFF_SECONDS_MAX.min(backoff_seconds * 2)
                }
            };
        }
    }

    fn compare_with_peers(&self) {
        let Some(cluster) = &self.cluster else { return };
        let Some(settings) = cluster.settings() else { return };
        if !lock(&cluster.restored_files).is_empty() {
            let _guard = self.lock_changes();
            self.update_restored_files(cluster, &settings);
        }
        let agreed = self.find_agreed_changes(cluster, &settings);
        if !agreed.is_empty()
            && let Err(error) =
                self.change_latest(|| self.commit_agreed(cluster, &agreed, &settings))
        {
            tracing::warn!("failed to commit a change by hand: {}", error.message);
        }
    }

    /// Returns the changes that all members have, and that have replaced the head's version.
    fn find_agreed_changes(
        &self,
        cluster: &ClusterState,
        settings: &Settings,
    ) -> Vec<ManualChange> {
        let (head, names) = {
            let status = cluster.status.borrow();
            (Arc::clone(&status.head.revision), Vec::from_iter(status.differing_files().cloned()))
        };
        let read =
            |name| self.read_manual_change(cluster, head.files.get_key_value(name)?, settings);
        let mut changes: Vec<_> = names.iter().filter_map(read).collect();
        if changes.is_empty() {
            return changes;
        }
        let peers = self.query_applied_files(cluster).into_iter().collect::<Option<Vec<_>>>();
        let Some(peers) = peers else { return Vec::new() };
        changes.retain(|ManualChange { replaced, hash, replacement }| {
            let name = &replacement.target.name;
            let applied: Vec<_> = peers.iter().filter_map(|files| files.get(name)).collect();
            // A file that is missing at a start may be lost with its disk. Only its node knows that.
            let is_witnessed = cluster.is_checked_out((name, replaced))
                && !cluster.is_missing_since_start(name, hash)
                || *hash != sha256_hex(b"")
                    && applied.iter().any(|file| file.has_applied(replaced));
            let all_have_it = || {
                let mut texts = self.query_file(cluster, name).into_values();
                texts.all(|text| text.is_ok_and(|text| sha256_hex(&text) == *hash))
            };
            // A rollout that replaces the nodes leaves no witness.
            let is_rolled_out =
                *hash != sha256_hex(b"") && cluster.status.borrow().keeps_own_text(name);
            (is_witnessed || is_rolled_out)
                && applied.iter().all(|file| file.has_hash(hash) && !file.is_ahead_of(&head))
                && (applied.len() == peers.len() || all_have_it())
        });
        changes
    }

    /// Returns `None` for a text that has not loaded, because the last good one is still in effect.
    fn read_manual_change(
        &self,
        cluster: &ClusterState,
        (name, replaced): (&String, &FileState),
        settings: &Settings,
    ) -> Option<ManualChange> {
        let target = ConfigDir::new(&settings.folder).ok()?.resolve_file(name).ok()?;
        let bytes = target.read().ok()?;
        let hash = sha256_hex(&bytes);
        let state = Arc::clone(&self.state.borrow());
        // The chain cannot hold a template, for example. It then only drops its own text.
        let text = String::from_utf8(bytes).ok().filter(|text| check_editable(text, name).is_ok());
        let is_loaded = match &text {
            Some(text) => is_applied(&state, &target.path, text),
            None => !has_failed_file(&state),
        };
        let old_content = cluster.repository.text(&replaced.hash)?.into_bytes();
        let replacement =
            FileReplacement { target, old_content, new_content: text.unwrap_or_default() };
        (state.generation > 0 && is_loaded && replacement.changes_content()).then(|| ManualChange {
            replaced: replaced.clone(),
            hash,
            replacement,
        })
    }

    /// Commits all files in one revision. Otherwise a node could apply the rest of a replaced edit.
    fn commit_agreed(
        &self,
        cluster: &ClusterState,
        changes: &[ManualChange],
        settings: &Settings,
    ) -> Result<(), EditorError> {
        let head = cluster.repository.head();
        let is_current = changes.iter().all(|ManualChange { replaced, hash, replacement }| {
            let name = &replacement.target.name;
            head.revision.files.get(name) == Some(replaced)
                && current_hash(name, settings).as_ref() == Some(hash)
        });
        if !is_current || !head.incomplete.is_empty() {
            return Ok(());
        }
        let policy = *lock(&cluster.store_policy);
        self.runtime.block_on(cluster.repository.fetch(policy))?;
        let mut durability = Durability::default();
        durability.defer_not_durable(self.record_lost_access_control(cluster, changes))?;
        let replacements: Vec<_> =
            changes.iter().map(|change| change.replacement.clone()).collect();
        let mut entry =
            self.history.new_entry(SUMMARY.to_owned(), &replacements, &self.current_state())?;
        let mut draft = cluster.repository.draft();
        let mut edits: BTreeMap<bool, Edit> = BTreeMap::new();
        let mut records = Vec::new();
        for manual in changes {
            let FileReplacement { target, new_content, .. } = &manual.replacement;
            let mut change = draft.change(&target.name, new_content, new_content);
            let keeps_edits = manual.keeps_edits(cluster);
            if keeps_edits {
                change.lineage.origin.clone_from(&manual.replaced.lineage.origin);
            }
            let agreement =
                Agreement { lineage: change.lineage.clone(), hash: change.after.clone() };
            records.push((agreement_key(&target.name), json!(agreement)));
            edits.entry(keeps_edits).or_default().changes.insert(target.name.clone(), change);
        }
        let reference = cluster.assign_edit(&mut entry);
        for (keeps_edits, mut edit) in edits {
            edit.reference =
                if keeps_edits { reference.clone() } else { reference.to_deployment() };
            draft.edits.push(edit);
        }
        if let Err(error) = self.commit_draft(cluster, &entry, &draft, policy, &mut durability) {
            self.history.withdraw(&entry);
            return Err(error);
        }
        let committed = cluster.repository.head().revision;
        for FileReplacement { target, .. } in &replacements {
            tracing::info!(number = entry.number, file = target.name, "{SUMMARY}");
            let file = committed.files.get_key_value(&target.name);
            // This node has had the version, even if its file has changed again meanwhile.
            if let Some(file) = file.filter(|(_, state)| state.edit.id.starts_with(&entry.id)) {
                self.mark_checked_out(cluster, file);
            }
        }
        let store = cluster.nodes.store();
        let writes = records.into_iter().map(|(key, value)| store.put(&key, value)).collect();
        cluster.on_local_change();
        self.apply_remote_edits();
        durability.defer_not_durable(self.runtime.block_on(await_writes(writes)))?;
        durability.defer_not_durable(self.history.truncate(settings.history))
    }

    /// Runs before the commit, which ends the other findings about these files.
    fn record_lost_access_control(
        &self,
        cluster: &ClusterState,
        changes: &[ManualChange],
    ) -> Result<(), EditorError> {
        let state = Arc::clone(&self.state.borrow());
        let active =
            state.updates.iter().map(|update| (&*update.provider, &update.configuration)).collect();
        let files: Vec<_> = changes.iter().map(|change| &*change.replacement.target.name).collect();
        let repository = &cluster.repository;
        let losses = files
            .iter()
            .filter_map(|file| repository.find_overwritten_access(file, &files, &active));
        let writes = losses.filter_map(|lost| repository.record_overwritten(&lost)).collect();
        self.runtime.block_on(await_writes(writes))
    }
}

impl ManualChange {
    /// Returns `true` if new nodes must get this text: the editor has created the file, or an
    /// option still has its edited value.
    fn keeps_edits(&self, cluster: &ClusterState) -> bool {
        let FileReplacement { target, old_content, new_content } = &self.replacement;
        let origin = &self.replaced.lineage.origin;
        if self.replaced.is_deployed() || new_content.is_empty() || self.hash == *origin {
            return false;
        }
        let edited = String::from_utf8_lossy(old_content);
        cluster.repository.text(origin).is_none_or(|original| {
            let by_edits = changed_paths(&target.name, &original, &edited);
            let by_hand = changed_paths(&target.name, &edited, new_content);
            original.is_empty() || !by_edits.is_subset(&by_hand)
        })
    }
}

impl ClusterState {
    /// Returns the agreement that a version of a file builds on.
    pub(super) fn agreement(&self, (name, state): (&String, &FileState)) -> Option<Agreement> {
        if state.is_deployed() {
            return Some(Agreement { lineage: state.lineage.clone(), hash: state.hash.clone() });
        }
        let values = self.nodes.store().get(&agreement_key(name))?.concurrent_values();
        let mut all = values.filter_map(|value| serde_json::from_value::<Agreement>(value).ok());
        all.find(|agreement| agreement.lineage == state.lineage)
    }

    fn is_missing_since_start(&self, name: &str, hash: &str) -> bool {
        hash == sha256_hex(b"") && !lock(&self.seen_files).contains(name)
    }
}

fn agreement_key(file: &str) -> String {
    format!("editor/agreements/{}", sha256_hex(file.as_bytes()))
}

const SUMMARY: &str = "changed outside of the editor on all control nodes";
const TURN: Duration = Duration::from_millis(250);
const BACKOFF_SECONDS_MAX: u64 = 64;
