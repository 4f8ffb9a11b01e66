//! The last known version of each file, with which an external edit is compared.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;
use storage::store::Store;
use util::CompactSort;

use super::{ENTRY_BYTES_MAX, EditHistory, storage_error};
use crate::config_dir::{FileReplacement, sha256_hex};
use crate::error::EditorError;
use crate::unix_now;

/// Last known version of a file, used to detect external edits.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FileSnapshot {
    hash: String,
    /// `None` if the file is too large to store, or was deleted long ago.
    text: Option<String>,
    /// Unix time at which the file was found deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deleted_at: Option<u64>,
}

impl EditHistory {
    /// Returns `false` if this node has never had a file.
    pub(crate) fn has_snapshots(&self) -> bool {
        !self.runtime.block_on(self.store.list(SNAPSHOTS_PREFIX)).is_ok_and(|seen| seen.is_empty())
    }

    /// Returns the last known hash of a file, and its contents if they were stored.
    pub(crate) fn load_snapshot(
        &self,
        file: &str,
    ) -> Result<Option<(String, Option<String>)>, EditorError> {
        let object =
            self.runtime.block_on(self.store.get(&snapshot_key(file))).map_err(storage_error)?;
        let seen =
            object.and_then(|object| serde_json::from_value::<FileSnapshot>(object.value).ok());
        Ok(seen.map(|seen| (seen.hash, seen.text)))
    }

    /// Returns `true` if a file was found deleted, and the editor has not written it since.
    pub(crate) fn was_deleted(&self, file: &str) -> bool {
        let object = self.runtime.block_on(self.store.get(&snapshot_key(file))).ok().flatten();
        let seen = object.and_then(|it| serde_json::from_value::<FileSnapshot>(it.value).ok());
        seen.is_some_and(|seen| seen.deleted_at.is_some())
    }

    pub(crate) fn save_snapshot(
        &self,
        file: &str,
        hash: &str,
        text: &str,
    ) -> Result<(), EditorError> {
        let text = is_storable(text).then(|| text.to_owned());
        self.put(&snapshot_key(file), json!({"hash": hash, "text": text}))
    }

    /// Records only the hash of a file whose text the editor cannot decode.
    pub(crate) fn save_snapshot_without_text(
        &self,
        file: &str,
        hash: &str,
    ) -> Result<(), EditorError> {
        self.put(&snapshot_key(file), json!({"hash": hash, "text": null}))
    }

    /// Records new contents, so that they do not count as an external edit.
    pub(crate) fn save_snapshots(
        &self,
        replacements: &[FileReplacement],
    ) -> Result<(), EditorError> {
        let see = |it: &FileReplacement| {
            self.save_snapshot(
                &it.target.name,
                &sha256_hex(it.new_content.as_bytes()),
                &it.new_content,
            )
        };
        replacements.iter().try_for_each(see)
    }

    /// Keeps the texts of only `count_max` deleted files, which a deployment may be about to write
    /// again. All keys stay, because a restore needs the names.
    pub(crate) fn drop_deleted_texts(
        &self,
        existing: &BTreeSet<String>,
        count_max: u32,
    ) -> Result<(), EditorError> {
        let existing: BTreeSet<String> = existing.iter().map(|file| snapshot_key(file)).collect();
        let stored =
            self.runtime.block_on(self.store.list(SNAPSHOTS_PREFIX)).map_err(storage_error)?;
        let mut deleted = Vec::new();
        for object in stored {
            let Ok(snapshot) = serde_json::from_value::<FileSnapshot>(object.value) else {
                continue;
            };
            if snapshot.text.is_some() && !existing.contains(&object.key) {
                deleted.push((object.key, snapshot));
            } else if snapshot.deleted_at.is_some() && existing.contains(&object.key) {
                self.put(&object.key, json!(FileSnapshot { deleted_at: None, ..snapshot }))?;
            }
        }
        let now = unix_now();
        deleted.compact_sort_by_key(|(_, snapshot)| Reverse(snapshot.deleted_at.unwrap_or(now)));
        let mut dropped = BTreeSet::new();
        for (position, (key, snapshot)) in (0..).zip(deleted) {
            if position >= count_max {
                self.put(&key, json!(FileSnapshot { text: None, deleted_at: None, ..snapshot }))?;
                dropped.insert(key);
            } else if snapshot.deleted_at.is_none() {
                self.put(&key, json!(FileSnapshot { deleted_at: Some(now), ..snapshot }))?;
            }
        }
        if dropped.is_empty() { Ok(()) } else { self.drop_texts_from_entries(&dropped) }
    }

    /// An entry for a deployment may have hundreds of files, and would keep all their texts.
    fn drop_texts_from_entries(&self, snapshot_keys: &BTreeSet<String>) -> Result<(), EditorError> {
        for mut entry in self.list()?.into_iter().filter(|it| it.has_whole_files) {
            if entry.files.iter().any(|it| snapshot_keys.contains(&snapshot_key(&it.file))) {
                entry.drop_diff();
                self.replace(&entry)?;
            }
        }
        Ok(())
    }
}

/// Returns `true` if a snapshot has room for this text.
pub(crate) fn is_storable(text: &str) -> bool {
    text.len() <= ENTRY_BYTES_MAX / 2
}

/// Hashes the filename, which may be too long for a store key or contain invalid characters.
fn snapshot_key(file: &str) -> String {
    format!("{SNAPSHOTS_PREFIX}{}", sha256_hex(file.as_bytes()))
}

const SNAPSHOTS_PREFIX: &str = "editor/seen/";
