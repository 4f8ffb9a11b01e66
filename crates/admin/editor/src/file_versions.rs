//! Finds the earlier version of a file that an edit or an undo is based on.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use crate::Editor;
use crate::config_dir::sha256_hex;
use crate::history::HistoryEntry;

/// The texts that editors have opened, by hash, newest first. The history can rebuild most
/// versions, but not across a change by hand that it has not recorded.
#[derive(Default)]
pub(crate) struct OpenedVersions(Mutex<VecDeque<(String, Arc<str>)>>);

impl OpenedVersions {
    pub(crate) fn insert(&self, hash: &str, text: &str) {
        let mut versions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        versions.retain(|(known, _)| known != hash);
        versions.push_front((hash.to_owned(), text.into()));
        versions.truncate(VERSIONS_MAX);
        while versions.iter().map(|(_, text)| text.len()).sum::<usize>() > BYTES_MAX {
            versions.pop_back();
        }
    }

    fn find(&self, hash: &str) -> Option<String> {
        let versions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        versions.iter().find(|(known, _)| known == hash).map(|(_, text)| text.to_string())
    }
}

impl Editor {
    /// Returns the text that a file had when its hash was `hash`.
    pub(crate) fn find_version(&self, file: &str, hash: &str, current: &str) -> Option<String> {
        if hash == sha256_hex(b"") {
            return Some(String::new());
        }
        self.opened_versions.find(&version_key(file, hash)).or_else(|| {
            let text = rewind(file, current, self.history.list().ok()?.iter(), hash);
            (sha256_hex(text.as_bytes()) == hash).then_some(text)
        })
    }

    /// Keeps a text, so that edits of it can be merged later.
    pub(crate) fn remember_version(&self, file: &str, hash: &str, text: &str) {
        self.opened_versions.insert(&version_key(file, hash), text);
    }
}

/// Reverts `entries`, which are newest first, until the text has this hash. If the history lacks
/// a change, the result still has that change.
pub(crate) fn rewind<'a>(
    file: &str,
    current: &str,
    entries: impl Iterator<Item = &'a HistoryEntry>,
    hash: &str,
) -> String {
    let mut text = current.to_owned();
    for entry in entries.filter(|entry| !entry.is_lost) {
        let Some(changed) = entry.files.iter().find(|it| it.file == file) else { continue };
        if sha256_hex(text.as_bytes()) == hash {
            break;
        }
        text = changed.revert(&text, &entry.lines).unwrap_or(text);
    }
    text
}

/// The hash of one file must not bring its secrets into another.
fn version_key(file: &str, hash: &str) -> String {
    format!("{hash} {file}")
}

const VERSIONS_MAX: usize = 64;
/// Holds the largest editable file.
const BYTES_MAX: usize = 16 << 20;
