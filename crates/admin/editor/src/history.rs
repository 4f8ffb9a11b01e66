//! The edit history: an audit log of changes, with the data to undo them.

mod description;
mod migrations;
mod shared;
mod site_edits;
mod snapshots;
#[cfg(test)]
mod undo_tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use control::ControlPlaneState;
use edit_history::diff::{self, Hunk};
use edit_history::{EditRef, Repository};
use replication::ReplicatedStore;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::store::{DirectoryStore, Store, StoredObject, WriteCondition};
use tokio::runtime::Handle;
use util::CompactSort;

pub(crate) use self::description::Description;
use self::migrations::RebuiltDiffs;
use self::shared::{Detail, SharedHistory};
pub(crate) use self::snapshots::is_storable;
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};
use crate::drafts::changed_paths;
use crate::error::EditorError;
use crate::file_content::redact_lines;
use crate::records::await_writes;
use crate::{format_rfc3339, unix_now};

/// The history, stored in `dataDir` or shared by the control nodes of a cluster.
pub(crate) struct EditHistory {
    store: DirectoryStore,
    shared: Option<SharedHistory>,
    rebuilt_diffs: RebuiltDiffs,
    runtime: Handle,
}

/// A stored change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HistoryEntry {
    #[serde(skip)]
    pub(crate) number: u64,
    /// In a cluster, where concurrent changes can have the same number: a unique ID, the node that
    /// made the change, and the key of its record.
    #[serde(skip)]
    pub(crate) id: String,
    #[serde(skip)]
    pub(crate) node: String,
    #[serde(skip)]
    pub(crate) key: String,
    /// Its place in the cluster's chain of revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) edit: Option<EditRef>,
    /// Whether it has lost a conflict.
    #[serde(skip)]
    pub(crate) is_lost: bool,
    /// Unix time in seconds.
    pub(crate) time: u64,
    /// `None` if no editor user made the change.
    pub(crate) who: Option<String>,
    pub(crate) from: Option<String>,
    pub(crate) summary: String,
    /// The changed objects. A stored entry may lack it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) description: String,
    /// What it did to sites. A stored entry may lack it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) headline: String,
    pub(crate) files: Vec<ChangedFile>,
    /// A unified diff without secrets.
    pub(crate) lines: String,
    pub(crate) undoes: Option<u64>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) undoes_id: String,
    /// Unix time at which the change is rolled back unless confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keep_before: Option<u64>,
    /// `lines` was redacted by option type. Without this mark, it may contain secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_redacted: bool,
    /// Whether its node has found the file changed by hand. A stored entry may lack the mark.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_external: bool,
    /// Whether the diff has the texts of files that were created or deleted on disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_whole_files: bool,
    /// If `who` is limited by `hosts`: fingerprints of the services and middlewares that are this
    /// editor's afterwards.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) authored: BTreeSet<String>,
}

/// A file before and after a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ChangedFile {
    pub(crate) file: String,
    pub(crate) before: String,
    pub(crate) after: String,
    /// Paths of the changed options.
    #[serde(default)]
    pub(crate) paths: BTreeSet<String>,
    /// The diff, including secrets. Empty if the change is too large to undo.
    pub(crate) hunks: Vec<Hunk>,
}

impl ChangedFile {
    /// Returns `text` without this change. `lines` is the diff of its entry.
    pub(crate) fn revert(&self, text: &str, lines: &str) -> Option<String> {
        // Context alone cannot tell similar objects apart, so it is the second choice.
        self.revert_unmodified(text, lines).or_else(|| diff::revert_hunks(text, &self.hunks))
    }

    /// Returns the version before this change, if `text` is the version after it.
    fn revert_unmodified(&self, text: &str, lines: &str) -> Option<String> {
        let file = &self.file;
        let (_, lines) = lines.split_once(&format!("--- {file}\n+++ {file}\n"))?;
        let reverted = diff::revert_at_recorded_positions(text, &self.hunks, lines)?;
        let has_hash = |text: &str, hash: &str| sha256_hex(text.as_bytes()) == hash;
        (has_hash(text, &self.after) && has_hash(&reverted, &self.before)).then_some(reverted)
    }
}

impl EditHistory {
    pub(crate) fn new(
        store: DirectoryStore,
        shared: Option<(ReplicatedStore, Arc<Repository>)>,
        runtime: Handle,
    ) -> Self {
        Self {
            store,
            shared: shared.map(SharedHistory::new),
            rebuilt_diffs: RebuiltDiffs::default(),
            runtime,
        }
    }

    /// Returns all changes, newest first.
    pub(crate) fn list(&self) -> Result<Vec<HistoryEntry>, EditorError> {
        self.read_entries(Detail::Full)
    }

    fn read_entries(&self, detail: Detail) -> Result<Vec<HistoryEntry>, EditorError> {
        let mut entries = match &self.shared {
            Some(shared) => shared.list(detail),
            None => self.local_entries()?,
        };
        entries.compact_sort_by(|one, other| {
            (other.number, &other.node).cmp(&(one.number, &one.node))
        });
        Ok(entries)
    }

    /// Like [`Self::list`], and rebuilds the unredacted diffs from the files in `dir`.
    pub(crate) fn list_with_diffs(&self, dir: &str) -> Result<Vec<HistoryEntry>, EditorError> {
        let mut entries = self.list()?;
        self.rebuilt_diffs.rebuild(&mut entries, |file| {
            let current = ConfigDir::new(dir).and_then(|it| it.resolve_file(file)?.read());
            let current = current.ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let seen = self.load_snapshot(file).ok().flatten().and_then(|(_, text)| text);
            current.into_iter().chain(seen).collect()
        });
        Ok(entries)
    }

    /// Returns the changes that await confirmation. They may lack their files and diffs.
    pub(crate) fn unconfirmed_entries(&self) -> Vec<HistoryEntry> {
        let entries = self.read_entries(Detail::Metadata).unwrap_or_default().into_iter();
        entries.filter(|entry| entry.keep_before.is_some()).collect()
    }

    /// Finds a change by number or ID. Of several with the same number, this node's comes first.
    pub(crate) fn find(&self, reference: &str) -> Result<HistoryEntry, EditorError> {
        let number: Option<u64> = reference.parse().ok();
        let found = match (&self.shared, number) {
            (Some(shared), _) => {
                let entries = shared.list(Detail::Full).into_iter();
                let found = entries.filter(|it| Some(it.number) == number || it.id == reference);
                found.min_by_key(|entry| entry.node != shared.node_name())
            }
            (None, Some(number)) => self
                .runtime
                .block_on(self.store.get(&entry_key(number)))
                .map_err(storage_error)?
                .and_then(decode_entry),
            (None, None) => None,
        };
        found.ok_or_else(|| EditorError::change_not_found(reference))
    }

    /// Returns the next entry, without an author.
    pub(crate) fn new_entry(
        &self,
        summary: String,
        replacements: &[FileReplacement],
        state: &ControlPlaneState,
    ) -> Result<HistoryEntry, EditorError> {
        let Description { headline, objects } = Description::new(state, replacements);
        let last_number = self.read_entries(Detail::Metadata)?.first().map_or(0, |it| it.number);
        let mut entry = HistoryEntry {
            number: last_number.saturating_add(1),
            time: unix_now(),
            summary,
            description: objects,
            headline,
            files: replacements.iter().map(build_changed_file).collect(),
            lines: replacements
                .iter()
                .filter(|it| it.changes_content())
                .map(replacement_diff)
                .collect(),
            is_redacted: true,
            ..HistoryEntry::default()
        };
        if let Some(shared) = &self.shared {
            entry.assign_id(shared.node_name());
        }
        if json!(entry).to_string().len() > ENTRY_BYTES_MAX {
            entry.drop_diff();
        }
        Ok(entry)
    }

    /// Appends a change, and evicts the oldest ones beyond `count_max`.
    pub(crate) fn add(&self, entry: &HistoryEntry, count_max: u32) -> Result<(), EditorError> {
        self.append(entry).and_then(|()| self.truncate(count_max))
    }

    pub(crate) fn append(&self, entry: &HistoryEntry) -> Result<(), EditorError> {
        match &self.shared {
            Some(shared) => {
                self.runtime.block_on(await_writes(shared.add(std::slice::from_ref(entry))))
            }
            None => self.put(&entry_key(entry.number), json!(entry)),
        }
    }

    /// Removes the entry of an edit that was declined.
    pub(crate) fn withdraw(&self, entry: &HistoryEntry) {
        match &self.shared {
            // The write continues in the background.
            Some(shared) => drop(shared.remove_where(|it| it.id == entry.id)),
            None => drop(
                self.runtime
                    .block_on(self.store.delete(&entry_key(entry.number), WriteCondition::Any)),
            ),
        }
    }

    /// Evicts the oldest changes beyond `count_max`, except those that await an operator.
    pub(crate) fn truncate(&self, count_max: u32) -> Result<(), EditorError> {
        let known = self.read_entries(Detail::Metadata)?;
        let kept = usize::try_from(count_max.max(1)).unwrap_or(usize::MAX);
        let evicted = known.iter().skip(kept).filter(|entry| entry.keep_before.is_none());
        if let Some(shared) = &self.shared {
            return self.runtime.block_on(await_writes(shared.evict(evicted.collect())));
        }
        for old in evicted {
            self.runtime
                .block_on(self.store.delete(&entry_key(old.number), WriteCondition::Any))
                .map_err(storage_error)?;
        }
        Ok(())
    }

    /// Marks a change as confirmed or rolled back.
    pub(crate) fn mark_resolved(&self, entry: &HistoryEntry) -> Result<(), EditorError> {
        self.replace(&HistoryEntry { keep_before: None, ..entry.clone() })
    }

    /// Stores a new version of an existing entry.
    fn replace(&self, entry: &HistoryEntry) -> Result<(), EditorError> {
        match &self.shared {
            Some(shared) => {
                self.runtime.block_on(await_writes(vec![shared.put(&entry.key, entry)]))
            }
            None => self.put(&entry_key(entry.number), json!(entry)),
        }
    }

    /// Returns the local entries that are not in the shared history, oldest first.
    pub(crate) fn unshared_entries(&self) -> Result<Vec<HistoryEntry>, EditorError> {
        let imported =
            self.runtime.block_on(self.store.get(LAST_IMPORTED_KEY)).map_err(storage_error)?;
        let imported = imported.and_then(|it| it.value.as_u64()).unwrap_or_default();
        let mut entries = self.local_entries()?;
        entries.retain(|entry| entry.number > imported);
        entries.compact_sort_by_key(|entry| entry.number);
        Ok(entries)
    }

    /// Shares the entries that this node has recorded on its own. They stay in `dataDir` too.
    pub(crate) fn import_local_entries(&self) -> Result<(), EditorError> {
        let Some(shared) = &self.shared else { return Ok(()) };
        let mut entries = self.unshared_entries()?;
        let Some(last) = entries.iter().map(|entry| entry.number).max() else { return Ok(()) };
        for entry in &mut entries {
            // The same ID results if the import is repeated.
            let digest = sha256_hex(format!("{} {}", shared.node_name(), entry.time).as_bytes());
            entry.id = format!("{}-{}", entry.number, &digest[..16]);
            shared.node_name().clone_into(&mut entry.node);
        }
        let ids: Vec<_> = entries.iter().map(|it| (it.number, it.id.clone())).collect();
        for entry in &mut entries {
            let undone = ids.iter().find(|(number, _)| Some(*number) == entry.undoes);
            entry.undoes_id = undone.map(|(_, id)| id.clone()).unwrap_or_default();
        }
        let known = shared.list(Detail::Metadata);
        entries.retain(|entry| known.iter().all(|it| it.id != entry.id));
        self.runtime.block_on(await_writes(shared.add(&entries)))?;
        self.put(LAST_IMPORTED_KEY, last.into())
    }

    fn local_entries(&self) -> Result<Vec<HistoryEntry>, EditorError> {
        let objects =
            self.runtime.block_on(self.store.list(ENTRIES_PREFIX)).map_err(storage_error)?;
        Ok(objects.into_iter().filter_map(decode_entry).collect())
    }

    fn put(&self, key: &str, value: Value) -> Result<(), EditorError> {
        self.runtime
            .block_on(self.store.put(key, value, WriteCondition::Any))
            .map(drop)
            .map_err(storage_error)
    }
}

impl HistoryEntry {
    /// Identifies the entry in a cluster.
    pub(crate) fn assign_id(&mut self, node: &str) {
        self.id = format!("{}-{:016x}", self.number, fastrand::u64(..));
        node.clone_into(&mut self.node);
    }

    /// Removes the files' texts. The entry is still listed, but cannot be undone.
    fn drop_diff(&mut self) {
        self.has_whole_files = false;
        self.lines.clear();
        self.files.iter_mut().for_each(|it| (it.hunks, it.paths) = Default::default());
    }

    /// Returns the text by which [`EditHistory::find`] finds exactly this entry.
    pub(crate) fn lookup_id(&self) -> String {
        if self.id.is_empty() { self.number.to_string() } else { self.id.clone() }
    }

    /// Returns the entry as the API shows it. A viewer gets no address, and no hash against which
    /// to test guesses of a secret.
    pub(crate) fn to_json(&self, may_edit: bool) -> Value {
        let file = |file: &ChangedFile| {
            let [before, after] = [&file.before, &file.after].map(|it| may_edit.then_some(it));
            json!({"file": file.file, "before": before, "after": after})
        };
        let mut view = json!({
            "number": self.number,
            "time": format_rfc3339(self.time),
            "who": self.who,
            "from": self.from.as_ref().filter(|_| may_edit),
            "summary": self.summary,
            "files": self.files.iter().map(file).collect::<Value>(),
            "lines": if self.is_redacted { self.lines.clone() } else { migrations::redact(self) },
            "undoes": self.undoes,
        });
        view["description"] = match self.description.as_str() {
            "" => description::from_paths(&self.files).into(),
            stored => stored.into(),
        };
        view["headline"] = match self.headline.as_str() {
            "" => view["description"].clone(),
            stored => stored.into(),
        };
        if self.is_lost {
            view["lost"] = true.into();
        }
        if let Some(until) = self.keep_before {
            view["keepBefore"] = format_rfc3339(until).into();
        }
        for (name, text) in [("id", &self.id), ("node", &self.node), ("undoesId", &self.undoes_id)]
        {
            if !text.is_empty() {
                view[name] = text.as_str().into();
            }
        }
        view
    }
}

fn decode_entry(object: StoredObject) -> Option<HistoryEntry> {
    let number = object.key.strip_prefix(ENTRIES_PREFIX)?.parse().ok()?;
    let entry: HistoryEntry = serde_json::from_value(object.value).ok()?;
    Some(HistoryEntry { number, ..entry })
}

fn entry_key(number: u64) -> String {
    format!("{ENTRIES_PREFIX}{number}")
}

fn storage_error(error: impl std::fmt::Display) -> EditorError {
    tracing::error!(%error, "failed to read or write the edit history");
    EditorError::internal("failed to read or write the edit history: see the log")
}

const ENTRIES_PREFIX: &str = "editor/history/";
/// The highest number among the local entries that are in the shared history.
const LAST_IMPORTED_KEY: &str = "editor/imported-history";
/// Below the value size limit of every store.
const ENTRY_BYTES_MAX: usize = 400 * 1024;

pub(crate) fn build_changed_file(
    FileReplacement { target, old_content, new_content }: &FileReplacement,
) -> ChangedFile {
    ChangedFile {
        file: target.name.clone(),
        before: sha256_hex(old_content),
        after: sha256_hex(new_content.as_bytes()),
        paths: changed_paths(&target.name, &String::from_utf8_lossy(old_content), new_content),
        hunks: diff::compute_hunks(&String::from_utf8_lossy(old_content), new_content),
    }
}

pub(crate) fn replacement_diff(
    FileReplacement { target, old_content, new_content }: &FileReplacement,
) -> String {
    redacted_diff(&target.name, &String::from_utf8_lossy(old_content), new_content)
}

fn redacted_diff(file: &str, before: &str, after: &str) -> String {
    let redacted = [before, after].map(|text| redact_lines(file, text));
    diff::format_unified(file, (before, after), (&redacted[0], &redacted[1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_stored_by_the_first_release_round_trips() {
        let stored = json!({
            "time": 1_700_000_000, "who": "ann", "from": "10.0.0.1", "summary": "`a` → new", "lines": "", "undoes": null,
            "files": [{"file": "a.yml", "before": "00", "after": "01", "paths": [".http"], "hunks": [
                {"old": [], "new": ["a: 1\n"], "before": [], "after": ["b: 2\n"]},
            ]}],
        });
        let object =
            StoredObject { key: "editor/history/7".to_owned(), version: 1, value: stored.clone() };
        let read = decode_entry(object).expect("an entry");
        assert_eq!((read.number, read.files[0].hunks.len()), (7, 1));
        assert_eq!(serde_json::to_value(&read).expect("JSON"), stored);
        let view = read.to_json(false);
        assert_eq!((&view["time"], &view["from"]), (&json!("2023-11-14T22:13:20Z"), &Value::Null));
        assert_eq!(view["files"], json!([{"file": "a.yml", "before": null, "after": null}]));
    }
}
