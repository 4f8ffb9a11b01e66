//! Finds the edited files that operators have since changed by hand.
//!
//! A file that was reverted on all nodes looks like one that has missed the edit. Only a node that
//! has applied the edit can tell the difference.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use config::static_config::Editor as Settings;
use control::ControlPlaneState;
use edit_history::{EditRevision, FileState};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::status::HoldReason;
use super::{ClusterState, PeerError, lock};
use crate::Editor;
use crate::active_files::loaded_files;
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};

/// The last change that a node has applied to a file, and the hash that the file has now.
#[derive(Serialize, Deserialize)]
pub(super) struct AppliedFile {
    id: String,
    hash: Option<String>,
    version: FileState,
}

impl AppliedFile {
    pub(super) fn has_applied(&self, state: &FileState) -> bool {
        self.id == state.edit.id && self.version == *state
    }

    pub(super) fn has_hash(&self, hash: &str) -> bool {
        self.hash.as_deref() == Some(hash)
    }

    pub(super) fn is_ahead_of(&self, head: &EditRevision) -> bool {
        !head.seen.contains(&self.version.edit)
    }
}

type AppliedFiles = BTreeMap<String, AppliedFile>;

/// The request for another node's [`AppliedFile`]s.
pub(super) const APPLIED_FILES_PATH: &str = "applied/";

impl ClusterState {
    /// Returns the files that had the head's text, and no longer have it.
    pub(super) fn modified_files(&self, head: &EditRevision, settings: &Settings) -> Vec<String> {
        let checks_all = self.has_local_changes.swap(false, Ordering::SeqCst);
        let known = self.status.borrow().modified_files.clone();
        let files = head.files.iter().filter(|(name, state)| {
            if !(checks_all || known.contains(name)) || !self.is_checked_out((name, state)) {
                return false;
            }
            let hash = current_hash(name, settings);
            if hash.as_ref().is_some_and(|hash| *hash != sha256_hex(b"")) {
                lock(&self.seen_files).insert((*name).clone());
            }
            let is_not_deployed_here =
                state.is_deployed() && !lock(&self.seen_files).contains(*name);
            hash.as_ref() != Some(&state.hash) && !is_not_deployed_here
        });
        files.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn applied_files(&self, settings: &Settings) -> AppliedFiles {
        let applied = lock(&self.checkout).clone().into_iter();
        let with_hash = |(name, version): (String, FileState)| {
            let hash = current_hash(&name, settings);
            (name, AppliedFile { id: version.edit.id.clone(), hash, version })
        };
        applied.map(with_hash).collect()
    }
}

impl Editor {
    /// Returns `true` if all active files are the cluster's copies, so that none was deployed here.
    pub fn has_only_replicated_files(&self, state: &ControlPlaneState) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let Some(settings) = cluster.settings() else { return false };
        let Ok(directory) = ConfigDir::new(&settings.folder) else { return false };
        let head = cluster.repository.head().revision;
        if cluster.has_deployed_file.load(Ordering::SeqCst) {
            return false;
        }
        loaded_files(state).all(|source| {
            directory.relative_name(source.path).is_some_and(|name| {
                head.files.get_key_value(&name).is_some_and(|file| is_replicated(file, &settings))
                    && !cluster.status.borrow().differing_files().any(|file| *file == name)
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
        let others = self.query_applied_files(cluster);
        for (name, state) in &missed {
            let Some(own) = current_hash(name, settings) else { continue };
            let theirs = others.iter().flatten().filter_map(|files| files.get(name));
            let mut theirs = theirs.filter(|file| file.has_applied(state)).peekable();
            if theirs.peek().is_some() && theirs.all(|file| file.has_hash(&own)) {
                self.mark_checked_out(cluster, (name, state));
            }
        }
    }

    /// Returns the files whose edit this running node would apply late: the nodes that had applied
    /// it have since replaced it by hand.
    pub(super) fn find_replaced_edits<'a>(
        &self,
        cluster: &ClusterState,
        head: &EditRevision,
        incoming: impl Iterator<Item = &'a FileReplacement>,
    ) -> Vec<String> {
        // A starting node replays the edits first.
        if self.state.borrow().generation == 0 {
            return Vec::new();
        }
        let history = LazyCell::new(|| self.history.list().unwrap_or_default());
        let peers = LazyCell::new(|| self.query_applied_files(cluster));
        let is_replaced = |FileReplacement { target, old_content, .. }: &&FileReplacement| {
            let state = &head.files[&target.name];
            let was_held = {
                let status = cluster.status.borrow();
                let reason = status.held_files.get(&target.name);
                status.head.revision.files.get(&target.name) == Some(state)
                    && reason.is_some_and(|reason| !matches!(reason, HoldReason::Incomplete))
            };
            let is_recorded = history
                .iter()
                .filter(|entry| entry.is_external)
                .filter(|entry| entry.number > state.edit.number)
                .flat_map(|entry| &entry.files)
                .filter(|change| change.file == target.name && change.before == state.hash)
                .any(|change| was_held || change.after == sha256_hex(old_content));
            if !was_held && !is_recorded {
                return false;
            }
            let files = peers.iter().flatten().filter_map(|files| files.get(&target.name));
            let witnesses: Vec<_> = files.filter(|file| file.has_applied(state)).collect();
            (is_recorded || !witnesses.is_empty())
                && !witnesses.iter().any(|file| file.has_hash(&state.hash))
        };
        incoming.filter(is_replaced).map(|replacement| replacement.target.name.clone()).collect()
    }

    /// Returns the files of each other control member, or `None` if it does not respond.
    pub(super) fn query_applied_files(&self, cluster: &ClusterState) -> Vec<Option<AppliedFiles>> {
        let responses = self.runtime.block_on(cluster.nodes.query_all(APPLIED_FILES_PATH));
        responses.into_iter().map(|(_, body)| serde_json::from_slice(&body.ok()?).ok()).collect()
    }

    /// Returns the contents of a file on each other control member.
    pub(super) fn query_file(
        &self,
        cluster: &ClusterState,
        name: &str,
    ) -> BTreeMap<String, Result<Bytes, PeerError>> {
        let path = format!("files/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
        self.runtime.block_on(cluster.nodes.query_all(&path)).into_iter().collect()
    }
}

/// Returns `true` if a new node that lacks this file gets it.
pub(super) fn is_replicated((name, state): (&String, &FileState), settings: &Settings) -> bool {
    !state.is_deployed() || *name == settings.file
}

/// Returns `None` if the file is unreadable. A missing file is empty.
pub(super) fn current_hash(name: &str, settings: &Settings) -> Option<String> {
    Some(sha256_hex(&ConfigDir::new(&settings.folder).ok()?.resolve_file(name).ok()?.read().ok()?))
}
