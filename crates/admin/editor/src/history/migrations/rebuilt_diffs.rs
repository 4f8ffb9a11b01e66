//! Rebuilds the diffs that were stored unredacted, and so may contain secrets.
//!
//! Redaction by option type needs whole files. Reverting the history from the current files yields
//! them, and the stored hashes prove them right.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, PoisonError};

use crate::config_dir::sha256_hex;
use crate::history::{ChangedFile, HistoryEntry, redacted_diff};

/// The rebuilt diffs by entry reference; `None` if the entry's files are lost.
#[derive(Default)]
pub(crate) struct RebuiltDiffs(Mutex<HashMap<String, Option<String>>>);

/// File contents by hash.
#[derive(Default)]
struct FileVersions {
    contents_by_hash: HashMap<String, String>,
    total_bytes: usize,
}

impl RebuiltDiffs {
    /// `entries` is the whole history, newest first. `latest` returns the known contents of a file.
    pub(crate) fn rebuild(
        &self,
        entries: &mut [HistoryEntry],
        latest: impl Fn(&str) -> Vec<String>,
    ) {
        let mut diffs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let unredacted = || entries.iter().filter(|it| !it.is_redacted);
        if unredacted().any(|it| !diffs.contains_key(&it.lookup_id())) {
            let names: HashSet<&str> =
                unredacted().flat_map(|it| &it.files).map(|it| &*it.file).collect();
            let mut versions = FileVersions::default();
            names.into_iter().flat_map(latest).for_each(|text| versions.add(text));
            for entry in &*entries {
                entry
                    .files
                    .iter()
                    .for_each(|file| versions.add_previous_version(file, &entry.lines));
            }
            *diffs = unredacted().map(|it| (it.lookup_id(), versions.diff(it))).collect();
        }
        for entry in entries.iter_mut().filter(|it| !it.is_redacted) {
            if let Some(Some(lines)) = diffs.get(&entry.lookup_id()) {
                (entry.lines, entry.is_redacted) = (lines.clone(), true);
            }
        }
    }
}

impl FileVersions {
    fn add(&mut self, text: String) {
        self.total_bytes += text.len();
        if self.total_bytes <= BYTES_MAX {
            self.contents_by_hash.insert(sha256_hex(text.as_bytes()), text);
        }
    }

    /// Adds the version before a change.
    fn add_previous_version(&mut self, file: &ChangedFile, lines: &str) {
        if let Some(text) = self.contents_by_hash.get(&file.after)
            && let Some(before) = file.revert_unmodified(text, lines)
        {
            self.add(before);
        }
    }

    fn diff(&self, entry: &HistoryEntry) -> Option<String> {
        let diff = |it: &ChangedFile| {
            Some(redacted_diff(
                &it.file,
                self.contents_by_hash.get(&it.before)?,
                self.contents_by_hash.get(&it.after)?,
            ))
        };
        entry.files.iter().filter(|it| it.before != it.after).map(diff).collect()
    }
}

/// Allows the default of 200 changes to a file of 160 KiB.
const BYTES_MAX: usize = 32 << 20;

#[cfg(test)]
mod tests {
    use edit_history::diff;

    use super::*;
    use crate::drafts::changed_paths;

    fn version(number: u64) -> String {
        format!(
            "http:
  middlewares:
    lan:
      ipAllowList:
        sourceRange:
          - 10.{number}.0.0/16
    prefix: {{addPrefix: {{prefix: /v{number}}}}}
    login:
      basicAuth:
        realm: realm{number}
        users:
          - hunter{number}
    api:
      headers:
        customRequestHeaders:
          Authorization: hunter{number}
tls:
  certificates:
    - keyFile: |
        hunter{number}
        hunter
"
        )
    }

    /// Shows the first of two changes that were stored without any redaction.
    fn shown(current: &str) -> String {
        let mut entries = [2, 1].map(|number| {
            let (old, new) = (version(number - 1), version(number));
            let lines = [&old, &new].map(|it| it.lines().map(str::to_owned).collect::<Vec<_>>());
            let file = ChangedFile {
                file: "a.yml".to_owned(),
                before: sha256_hex(old.as_bytes()),
                after: sha256_hex(new.as_bytes()),
                paths: changed_paths("a.yml", &old, &new),
                hunks: diff::compute_hunks(&old, &new),
            };
            let lines = diff::format_unified("a.yml", (&old, &new), (&lines[0], &lines[1]));
            HistoryEntry { number, files: vec![file], lines, ..HistoryEntry::default() }
        });
        RebuiltDiffs::default().rebuild(&mut entries, |_| vec![current.to_owned()]);
        let lines = entries[1].to_json(true)["lines"].as_str().expect("a diff").to_owned();
        assert!(!lines.contains("hunter"), "{lines}");
        lines
    }

    #[test]
    fn unredacted_diff_is_redacted_like_a_current_one() {
        assert_eq!(shown(&version(2)), redacted_diff("a.yml", &version(0), &version(1)));
    }

    #[test]
    fn unredacted_diff_shows_non_secret_values_without_the_source_file() {
        let lines = shown("");
        for text in ["10.0.0.0/16", "10.1.0.0/16", "realm: realm1"] {
            assert!(lines.contains(text), "{lines}");
        }
    }
}
