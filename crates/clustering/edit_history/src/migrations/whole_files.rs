//! Imports the records `editor/files/` and `editor/texts/`, which hold whole files, as edits.
//!
//! The records of a file are deleted once the head has a later text, so that they keep no removed
//! password.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use replication::ReplicatedStore;
use replication::items::{decode_items, replace_items};
use serde::Deserialize;
use serde_json::Value;
use util::CompactSort;

use crate::{
    Change, Draft, Edit, EditRef, EditRevision, FileState, Repository, StorePolicy, VersionVector,
    sha256_hex,
};

/// The result of one change to one file. The highest number, node and ID win.
#[derive(Deserialize)]
struct FileVersion {
    number: u64,
    node: String,
    id: String,
    file: String,
    hash: String,
    /// Locates the text. A deleted file has no chunks.
    slot: u32,
    chunks: u32,
    /// The texts that it may overwrite, oldest first.
    ancestors: Vec<Ancestor>,
    /// The other files of the change.
    #[serde(default)]
    siblings: Vec<String>,
    /// Set if it was copied from a revision: the edits that this has.
    seen: Option<VersionVector>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Ancestor {
    hash: String,
    /// The number of the change that has replaced it.
    until: u64,
    #[serde(default)]
    is_discarded: bool,
}

impl FileVersion {
    fn sort_key(&self) -> (u64, &str, &str) {
        (self.number, &self.node, &self.id)
    }

    fn reference(&self) -> EditRef {
        let Self { id, number, node, file, .. } = self;
        let writer = format!("{node}/{file}");
        EditRef { id: id.clone(), number: *number, node: node.clone(), writer, sequence: *number }
    }

    fn chunk_keys(&self) -> impl Iterator<Item = String> + use<> {
        let Self { file, node, slot, chunks, .. } = self;
        let slot = sha256_hex(format!("{file}\n{node}\n{slot}").as_bytes());
        (0..CHUNKS_MAX.min(*chunks)).map(move |index| format!("editor/texts/{slot}/{index}"))
    }

    fn text(&self, store: &ReplicatedStore) -> Option<String> {
        let chunk = |key: String| {
            let chunks: Vec<Value> = decode_items(&store.get(&key)?);
            Some(chunks.iter().find(|chunk| chunk["id"] == self.id)?["text"].as_str()?.to_owned())
        };
        let text: String = self.chunk_keys().map(chunk).collect::<Option<_>>()?;
        (sha256_hex(text.as_bytes()) == self.hash).then_some(text)
    }
}

/// The concurrent versions of each file, the winner last.
type VersionsByFile = BTreeMap<String, Vec<FileVersion>>;

fn list_versions(store: &ReplicatedStore) -> VersionsByFile {
    let files = store.list(FILES_PREFIX).into_iter().filter_map(|record| {
        let mut versions: Vec<FileVersion> = decode_items(&record);
        versions.retain(|it| file_key(&it.file) == record.key);
        versions.compact_sort_by(|one, other| one.sort_key().cmp(&other.sort_key()));
        Some((versions.first()?.file.clone(), versions))
    });
    files.collect()
}

/// Returns the winning version that is no copy of a revision, unless the head has it.
fn find_unimported<'a>(
    versions: &'a [FileVersion],
    head: &EditRevision,
) -> Option<&'a FileVersion> {
    versions.iter().rfind(|it| it.seen.is_none()).filter(|it| !head.seen.contains(&it.reference()))
}

/// Returns `true` if the head has all that these versions have.
fn is_superseded(versions: &[FileVersion], head: &EditRevision) -> bool {
    let mut copies = versions.iter().filter_map(|it| it.seen.as_ref());
    find_unimported(versions, head).is_none() && copies.all(|seen| head.seen.includes(seen))
}

impl Repository {
    /// Commits the whole files that the head lacks, and deletes the outdated ones. It must not
    /// overlap a commit.
    pub async fn migrate_whole_files(&self, store: &ReplicatedStore) {
        let files = list_versions(store);
        if !files.is_empty() {
            self.import_versions(store, &files).await;
            self.delete_outdated_versions(store, &files).await;
        }
    }

    async fn import_versions(&self, store: &ReplicatedStore, files: &VersionsByFile) {
        let (head, mut draft) = (self.head(), self.draft());
        let new = files.values().filter_map(|versions| find_unimported(versions, &head.revision));
        let new: BTreeMap<_, _> = new.map(|it| (&it.file, (it, it.text(store)))).collect();
        for (version, text) in new.values() {
            let has_arrived = |name: &String| {
                files.get(name).into_iter().flatten().any(|it| it.sort_key() >= version.sort_key())
                    && new.get(name).is_none_or(|(_, text)| text.is_some())
            };
            if let Some(text) = text.as_ref().filter(|_| version.siblings.iter().all(has_arrived)) {
                let change = self.convert_version(version, text, &files[&version.file], &mut draft);
                let changes = [(version.file.clone(), change)].into();
                draft.edits.push(Edit {
                    reference: version.reference(),
                    changes,
                    is_choice: false,
                });
            }
        }
        if !draft.edits.is_empty() {
            // The change that declines it also causes the next attempt.
            let _ = self.commit(&draft, StorePolicy::Accept).await;
        }
    }

    fn convert_version(
        &self,
        version: &FileVersion,
        text: &str,
        concurrent: &[FileVersion],
        draft: &mut Draft,
    ) -> Change {
        let origin = |it: &FileVersion| it.ancestors.first().map(|it| it.hash.clone());
        let current = self.head().revision.files.get(&version.file).cloned();
        let bases = version.ancestors.iter().rev().filter(|it| !it.is_discarded);
        let base = bases.filter(|_| current.is_some()).find_map(|it| self.text(&it.hash));
        let mut change = draft.change(&version.file, base.as_deref().unwrap_or_default(), text);
        let is_chosen_over = |state: &FileState| {
            version.ancestors.iter().any(|it| it.is_discarded && it.hash == state.hash)
        };
        match current {
            Some(current) if is_chosen_over(&current) => change.lineage = current.lineage,
            // It is merged if the head has moved on since that text.
            Some(current) if base.is_some() => {
                (change.base, change.lineage) = (Some(change.before.clone()), current.lineage);
            }
            _ => change.lineage.origin = origin(version).unwrap_or_default(),
        }
        let losers =
            concurrent.iter().filter(|it| origin(it) == origin(version)).map(|it| &it.hash);
        let imported = self.head().revision.files.get(&version.file).map(|it| it.edit.number);
        let ancestors = version.ancestors.iter().filter(|it| Some(it.until) > imported);
        change.replaces = ancestors.map(|it| &it.hash).chain(losers).cloned().collect();
        change
    }

    async fn delete_outdated_versions(&self, store: &ReplicatedStore, files: &VersionsByFile) {
        let head = self.head().revision;
        let mut deletions = Vec::new();
        for (name, versions) in files {
            let (Some(state), Some(winner)) = (head.files.get(name), versions.last()) else {
                continue;
            };
            let has_later_text = winner.hash != state.hash || winner.number < state.edit.number;
            if has_later_text && is_superseded(versions, &head) {
                let ids: Vec<_> = versions.iter().map(|it| it.id.clone()).collect();
                let chunk_keys = versions.iter().flat_map(FileVersion::chunk_keys);
                let keys = std::iter::once(file_key(name)).chain(chunk_keys);
                deletions.extend(keys.map(|key| replace_items(store, &key, ids.clone(), None)));
            }
        }
        // The store reports and retries a failure.
        join_all(deletions).await;
    }
}

fn file_key(file: &str) -> String {
    format!("{FILES_PREFIX}{}", sha256_hex(file.as_bytes()))
}

const FILES_PREFIX: &str = "editor/files/";
/// Enough for the largest file that can be edited.
const CHUNKS_MAX: u32 = 200;
