//! Finds the edited files that operators have since changed by hand.
//!
//! A file that was reverted on all nodes looks like one that has missed the edit. Only a node that
//! has applied the edit can tell the difference.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use config::static_config::Editor as Settings;
use control::ControlPlaneState;
use revisions::Revision;
use serde::{Deserialize, Serialize};

use super::{ClusterState, lock};
use crate::Editor;
use crate::active_files::loaded_files;
use crate::config_dir::{ConfigDir, sha256_hex};

/// The last change that a node has applied to a file, and the hash that the file has now.
#[derive(Serialize, Deserialize)]
pub(super) struct AppliedFile {
    id: String,
    hash: Option<String>,
}

type AppliedFiles = BTreeMap<String, AppliedFile>;

/// The request for another node's [`AppliedFile`]s.
pub(super) const APPLIED_FILES_PATH: &str = "applied/";

impl ClusterState {
    /// Returns the files that had the head's text, and no longer have it.
    pub(super) fn modified_files(&self, head: &Revision, settings: &Settings) -> Vec<String> {
        let checks_all = self.has_local_changes.swap(false, Ordering::SeqCst);
        let known = self.status.borrow().modified_files.clone();
        let files = head.files.iter().filter(|(name, state)| {
            (checks_all || known.contains(name))
                && self.is_checked_out((name, state))
                && current_hash(name, settings).as_ref() != Some(&state.hash)
        });
        files.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn applied_files(&self, settings: &Settings) -> AppliedFiles {
        let applied = lock(&self.checkout).clone().into_iter();
        let with_hash = |name: String, id| {
            let hash = current_hash(&name, settings);
            (name, AppliedFile { id, hash })
        };
        applied.map(|(name, version)| with_hash(name, version.edit.id)).collect()
    }
}

impl Editor {
    /// Returns `true` if all active files are the cluster's copies, so that none was deployed here.
    pub fn has_only_replicated_files(&self, state: &ControlPlaneState) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let directory = cluster.settings().and_then(|it| ConfigDir::new(&it.folder).ok());
        let (Some(directory), head) = (directory, cluster.repository.head().revision) else {
            return false;
        };
        loaded_files(state).all(|source| {
            directory.relative_name(source.path).is_some_and(|name| {
                head.files.contains_key(&name)
                    && !cluster.status.borrow().held_files.contains_key(&name)
            })
        })
    }

    /// Counts a missed change as applied if the file is the same as on all nodes that applied it.
    pub(super) fn skip_superseded_changes(&self, cluster: &ClusterState, settings: &Settings) {
        let mut missed = cluster.repository.head().revision.files.clone();
        missed.retain(|name, state| !cluster.is_checked_out((name, state)));
        if missed.is_empty() {
            return;
        }
        let responses =
            self.runtime.block_on(cluster.nodes.query_all(APPLIED_FILES_PATH)).into_iter();
        let others: Vec<AppliedFiles> =
            responses.filter_map(|(_, body)| serde_json::from_slice(&body.ok()?).ok()).collect();
        for (name, state) in &missed {
            let Some(own) = current_hash(name, settings) else { continue };
            let theirs = others.iter().filter_map(|files| files.get(name));
            let mut theirs = theirs.filter(|file| file.id == state.edit.id).peekable();
            if theirs.peek().is_some() && theirs.all(|file| file.hash.as_ref() == Some(&own)) {
                self.mark_checked_out(cluster, (name, state));
            }
        }
    }
}

/// Returns `None` if the file is unreadable. A missing file is empty.
pub(super) fn current_hash(name: &str, settings: &Settings) -> Option<String> {
    Some(sha256_hex(&ConfigDir::new(&settings.folder).ok()?.resolve_file(name).ok()?.read().ok()?))
}
