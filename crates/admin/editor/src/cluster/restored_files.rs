//! Gives a restored node the deployed files that are newer than its backup.
//!
//! `ferrovia restore` cannot know whether the other nodes go back too. It lists the files that it has
//! changed, and the node compares them with the first peers that it reaches.

use std::collections::BTreeMap;

use config::static_config::Editor as Settings;
use serde::Deserialize;
use storage::store::{Store, WriteCondition};

use super::{ClusterState, lock};
use crate::Editor;
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};
use crate::error::EditorError;

/// The hashes of a file before and after a restore. A missing file is empty.
#[derive(Clone, Deserialize)]
pub(super) struct RestoredFile {
    /// `None` if the machine has never had the file.
    before: Option<String>,
    pub(super) after: String,
}

impl Editor {
    pub(super) fn load_restored_files(&self, cluster: &ClusterState) {
        let Ok(Some(list)) = self.runtime.block_on(self.store.get(RESTORED_KEY)) else { return };
        *lock(&cluster.restored_files) = serde_json::from_value(list.value).unwrap_or_default();
    }

    /// Runs after the edits are replayed. The caller holds the editor's lock.
    pub(super) fn update_restored_files(&self, cluster: &ClusterState, settings: &Settings) {
        let files = lock(&cluster.restored_files).clone();
        if files.is_empty() {
            return;
        }
        let responses = self.runtime.block_on(cluster.nodes.query_all("files/"));
        let bodies = responses.iter().filter_map(|(_, body)| body.as_ref().ok());
        let mut peers: Vec<BTreeMap<String, String>> =
            bodies.filter_map(|body| serde_json::from_slice(body).ok()).collect();
        peers.retain(|hashes| !hashes.is_empty());
        if peers.is_empty() && !responses.is_empty() {
            return;
        }
        match self.write_newer_files(cluster, &files, &peers, settings) {
            Ok(()) => {
                lock(&cluster.restored_files).clear();
                let _ = self.runtime.block_on(self.store.delete(RESTORED_KEY, WriteCondition::Any));
                cluster.on_local_change();
            }
            Err(error) => tracing::error!("failed to update the restored files: {}", error.message),
        }
    }

    fn write_newer_files(
        &self,
        cluster: &ClusterState,
        files: &BTreeMap<String, RestoredFile>,
        peers: &[BTreeMap<String, String>],
        settings: &Settings,
    ) -> Result<(), EditorError> {
        let directory = ConfigDir::new(&settings.folder)?;
        let head = cluster.repository.head().revision;
        let history = self.history.list()?;
        let empty = sha256_hex(b"");
        let mut replacements = Vec::new();
        for (name, RestoredFile { before, after }) in files {
            let mut hashes = peers.iter().map(|hashes| hashes.get(name).unwrap_or(&empty));
            let Some(theirs) = hashes.next() else { continue };
            let Ok(target) = directory.resolve_file(name) else { continue };
            let old_content = target.read()?;
            let own = sha256_hex(&old_content);
            if own == *theirs || hashes.any(|other| other != theirs) {
                continue;
            }
            let was_replaced = before.as_ref() == Some(theirs);
            let is_newer = match head.files.get(name).filter(|state| !state.is_deployed()) {
                Some(edited) if edited.hash == own => {
                    let applied = || self.query_applied_files(cluster).into_iter().flatten();
                    was_replaced
                        && applied().any(|files| {
                            files.get(name).is_some_and(|file| file.has_applied(edited))
                        })
                }
                // Nodes may differ on purpose, so the peers must have had one of this node's texts.
                _ => {
                    let entries = history.iter().filter(|entry| entry.node != cluster.node_name());
                    let mut changes = entries.flat_map(|entry| &entry.files);
                    let had_own_text = changes.any(|change| {
                        change.file == *name
                            && (change.before == own || Some(&change.before) == before.as_ref())
                    });
                    let is_untouched = own == *after
                        || head.files.get(name).is_some_and(|state| state.hash == own);
                    is_untouched && (was_replaced || had_own_text && *theirs != empty)
                }
            };
            if !is_newer {
                continue;
            }
            let mut texts = self.query_file(cluster, name).into_values().flatten();
            let text = texts.find(|text| sha256_hex(text) == *theirs);
            let text =
                text.ok_or_else(|| EditorError::internal(format!("no peer has sent {name:?}")))?;
            let Ok(new_content) = String::from_utf8(text.to_vec()) else { continue };
            tracing::warn!(
                file = name,
                "the other nodes have a newer version than the backup; using it"
            );
            replacements.push(FileReplacement { target, old_content, new_content });
        }
        self.replace_files(&replacements)
    }
}

/// `crates/app/backup/src/changed_files.rs` writes it.
const RESTORED_KEY: &str = "restore/changed-files";
