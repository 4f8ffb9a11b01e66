//! The editor's files that a restore changes on a control node. The cluster may have newer ones, so
//! the node compares them with its peers' when it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use aws_lc_rs::digest::{SHA256, digest};
use serde::Serialize;
use serde_json::json;

use crate::archive::{self, FileContent};
use crate::files;

/// By name.
pub(crate) struct ChangedFiles(BTreeMap<String, FileHashes>);

/// A missing file is empty.
#[derive(Serialize)]
struct FileHashes {
    /// `None` if the machine has never had the file.
    before: Option<String>,
    after: String,
}

impl ChangedFiles {
    /// Compares the restored directory with the backup of the state that it has replaced.
    pub(crate) fn find(directory: &Path, backup: &[u8], replaced: &Path) -> Result<Self> {
        let old = files::read(replaced)?.and_then(|file| read_hashes(&file.bytes).ok());
        let (old, seen) = old.unwrap_or_default();
        let (new, _) = read_hashes(backup)?;
        let deleted = old.keys().filter(|name| !directory.join(name).exists());
        let mut changed = BTreeMap::new();
        for name in new.keys().chain(deleted).filter(|name| old.get(*name) != new.get(*name)) {
            let [before, after] =
                [&old, &new].map(|hashes| hashes.get(name).cloned().unwrap_or_else(|| hash(b"")));
            let was_deleted = !old.is_empty() && seen.contains(&hash(name.as_bytes()));
            let before = (old.contains_key(name) || was_deleted).then_some(before);
            changed.insert(name.clone(), FileHashes { before, after });
        }
        Ok(Self(changed))
    }

    /// Returns a sentence for each file that was overwritten, deleted or brought back.
    pub(crate) fn warnings(&self, directory: &Path) -> Vec<String> {
        let empty = hash(b"");
        let describe = |(name, hashes): (&String, &FileHashes)| {
            let path = files::escape(&directory.join(name));
            let action = match (*hashes.before.as_ref()? == empty, hashes.after == empty) {
                (true, _) => "brought back",
                (_, true) => "deleted",
                _ => "replaced",
            };
            Some(format!("{path} was {action}; the other control nodes may have a newer version"))
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// Returns the object that `crates/admin/editor/src/cluster/restored_files.rs` reads.
    pub(crate) fn to_object(&self) -> FileContent {
        FileContent::private(json!({"format": 1, "version": 1, "value": self.0}).to_string().into())
    }
}

/// Returns the hash of each file, and the hashes of all names that the editor has seen.
fn read_hashes(backup: &[u8]) -> Result<(BTreeMap<String, String>, BTreeSet<String>)> {
    let mut seen = BTreeSet::new();
    let mut hashes = BTreeMap::new();
    archive::read(backup, |name, content| {
        if let Some(name) = name.strip_prefix("files/") {
            hashes.insert(name.to_owned(), hash(&content.bytes));
        } else if let Some(snapshot) = name.strip_prefix("data/editor/seen/") {
            seen.insert(snapshot.trim_end_matches(".json").to_owned());
        }
        Ok(())
    })?;
    Ok((hashes, seen))
}

fn hash(bytes: &[u8]) -> String {
    util::hex::encode(digest(&SHA256, bytes).as_ref())
}
