//! Compatibility with build `5b1dc4e0`, which replicates whole files instead of revisions.
//!
//! Its versions are imported as edits, which also migrates its stored data. While a control node may
//! run that build, the head's files are exported in its format. Afterwards, an edit of a file deletes
//! its old records, so that a rollback finds nothing stale.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use replication::ReplicatedStore;
use replication::items::{decode_items, replace_items};
use revisions::{
    Change, Draft, Edit, EditRef, EditRevision, FileState, LOG_LENGTH_MAX, PendingEdits,
    Repository, StorePolicy, VersionVector, sha256_hex,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Cluster;

/// Exchanges edits with the editors of that build. Imports and exports must not overlap a commit.
pub struct LegacyEditors {
    cluster: Cluster,
    repository: Arc<Repository>,
    /// The topic of the editors' announcements.
    topic: &'static str,
    /// The peers that are known to need no export.
    nodes_with_revisions: Mutex<BTreeSet<String>>,
}

/// The result of one change to one file. The highest number, node and ID win.
#[derive(Clone, Serialize, Deserialize)]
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
    /// Set for an export: the edits that it has.
    seen: Option<VersionVector>,
}

#[derive(Clone, Serialize, Deserialize)]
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
        reference(&self.id, self.number, &self.node, &self.file)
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

fn reference(id: &str, number: u64, node: &str, file: &str) -> EditRef {
    let writer = format!("{node}/{file}");
    EditRef { id: id.to_owned(), number, node: node.to_owned(), writer, sequence: number }
}

/// Returns the concurrent versions of each file, the winner last.
fn list_versions(store: &ReplicatedStore) -> BTreeMap<String, Vec<FileVersion>> {
    let files = store.list(FILES_PREFIX).into_iter().filter_map(|record| {
        let mut versions: Vec<FileVersion> = decode_items(&record);
        versions.retain(|it| file_key(&it.file) == record.key);
        versions.sort_by(|one, other| one.sort_key().cmp(&other.sort_key()));
        Some((versions.first()?.file.clone(), versions))
    });
    files.collect()
}

/// Returns the winning version of the older nodes, unless the head has it.
fn find_unimported<'a>(
    versions: &'a [FileVersion],
    head: &EditRevision,
) -> Option<&'a FileVersion> {
    versions.iter().rfind(|it| it.seen.is_none()).filter(|it| !head.seen.contains(&it.reference()))
}

/// Returns `true` if an export of the head may replace these versions.
fn is_superseded(versions: &[FileVersion], head: &EditRevision) -> bool {
    let mut exports = versions.iter().filter_map(|it| it.seen.as_ref());
    find_unimported(versions, head).is_none() && exports.all(|seen| head.seen.includes(seen))
}

impl LegacyEditors {
    pub fn new(cluster: Cluster, repository: Arc<Repository>, topic: &'static str) -> Self {
        Self { cluster, repository, topic, nodes_with_revisions: Mutex::default() }
    }

    /// Returns `true` if a revision has an older node's change to a file.
    pub fn is_imported(revision: &EditRevision, number: u64, node: &str, file: &str) -> bool {
        revision.seen.contains(&reference("", number, node, file))
    }

    /// Calls `notify` whenever an older node may need an export. It never returns.
    pub async fn watch(&self, notify: impl Fn()) {
        let mut changes = self.cluster.membership.announcement_changes.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            if self.detect_legacy_nodes() {
                notify();
            }
        }
    }

    /// Exports the head if an older node runs.
    pub async fn export_for_live_nodes(&self) {
        if self.detect_legacy_nodes() {
            self.export(true).await;
        }
    }

    /// A node that is down may run the older build, and must find an edit when it starts.
    pub async fn export_for_unknown_nodes(&self, peers: &[String]) {
        self.lock_known().retain(|node| peers.contains(node));
        let is_needed = peers.iter().any(|it| !self.lock_known().contains(it));
        self.export(is_needed).await;
    }

    fn lock_known(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.nodes_with_revisions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `true` if a live node has an editor without revisions. Also records the other nodes.
    fn detect_legacy_nodes(&self) -> bool {
        let mut known = self.lock_known();
        let editors = self.cluster.announcements(self.topic).into_iter();
        let editors = editors.filter_map(|(node, it)| Some((node, it.filter(Value::is_object)?)));
        let (current, legacy): (Vec<_>, Vec<_>) =
            editors.partition(|it| it.1["revision"].is_string());
        known.extend(current.into_iter().map(|(node, _)| node));
        known.retain(|node| legacy.iter().all(|it| it.0 != *node));
        !legacy.is_empty()
    }

    /// Commits the older nodes' versions that the head lacks.
    pub async fn import(&self) {
        let (store, head) = (self.cluster.replicated_store(), self.repository.head());
        let (files, mut draft) = (list_versions(store), self.repository.draft());
        let new = files.values().filter_map(|versions| find_unimported(versions, &head.revision));
        let new: BTreeMap<_, _> = new.map(|it| (&it.file, (it, it.text(store)))).collect();
        for (version, text) in new.values() {
            let has_arrived = |name: &String| {
                files.get(name).into_iter().flatten().any(|it| it.sort_key() >= version.sort_key())
                    && new.get(name).is_none_or(|(_, text)| text.is_some())
            };
            if let Some(text) = text.as_ref().filter(|_| version.siblings.iter().all(has_arrived)) {
                let change = self.convert(version, text, &files[&version.file], &mut draft);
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
            let _ = self.repository.commit(&draft, StorePolicy::Accept).await;
        }
    }

    fn convert(
        &self,
        version: &FileVersion,
        text: &str,
        concurrent: &[FileVersion],
        draft: &mut Draft,
    ) -> Change {
        let origin = |it: &FileVersion| it.ancestors.first().map(|it| it.hash.clone());
        let current = self.repository.head().revision.files.get(&version.file).cloned();
        let bases = version.ancestors.iter().rev().filter(|it| !it.is_discarded);
        let base =
            bases.filter(|_| current.is_some()).find_map(|it| self.repository.text(&it.hash));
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
        let imported =
            self.repository.head().revision.files.get(&version.file).map(|it| it.edit.number);
        let ancestors = version.ancestors.iter().filter(|it| Some(it.until) > imported);
        change.replaces = ancestors.map(|it| &it.hash).chain(losers).cloned().collect();
        change
    }

    /// Replaces the outdated versions: by the head's if `is_needed`, and otherwise by nothing.
    async fn export(&self, is_needed: bool) {
        let (store, head) = (self.cluster.replicated_store(), self.repository.head().revision);
        let files = list_versions(store);
        let versions_of = |name: &str| files.get(name).map_or(&[][..], Vec::as_slice);
        let outdated = head.files.iter().filter(|(name, state)| {
            let winner = versions_of(name).last();
            winner.map_or(is_needed, |it| it.hash != state.hash || it.number < state.edit.number)
                && is_superseded(versions_of(name), &head)
        });
        let outdated: Vec<_> = outdated.collect();
        let numbers = files.values().flatten().map(|it| it.number.saturating_add(1));
        let number = numbers.fold(head.number, u64::max);
        let mut exports = BTreeMap::new();
        for (name, state) in outdated.iter().copied().filter(|_| is_needed) {
            let (Some(text), old) = (self.repository.text(&state.hash), versions_of(name)) else {
                return;
            };
            let chunks = split_into_chunks(&text);
            let version = FileVersion {
                number,
                node: head.edits.last().map(|it| it.reference.node.clone()).unwrap_or_default(),
                // It sorts after the ID of the edit, which older nodes compare it with.
                id: format!("revision-{}-{number}", head.id),
                file: name.clone(),
                hash: state.hash.clone(),
                slot: EXPORT_SLOT + u32::from(old.iter().any(|it| it.slot == EXPORT_SLOT)),
                chunks: u32::try_from(chunks.len()).unwrap_or(u32::MAX),
                ancestors: self.list_ancestors((name, state), old, number),
                siblings: outdated.iter().map(|it| it.0.clone()).filter(|it| it != name).collect(),
                seen: Some(head.seen.clone()),
            };
            for (key, text) in version.chunk_keys().zip(chunks) {
                let chunk = json!({"id": version.id, "text": text});
                let _ = replace_items(store, &key, Vec::new(), Some(chunk)).await;
            }
            exports.insert(name, json!(version));
        }
        let mut writes = Vec::new();
        for (name, _) in outdated {
            let ids: Vec<_> = versions_of(name).iter().map(|it| it.id.clone()).collect();
            writes.push(replace_items(store, &file_key(name), ids.clone(), exports.remove(name)));
            let chunks = versions_of(name).iter().flat_map(FileVersion::chunk_keys);
            writes.extend(chunks.map(|key| replace_items(store, &key, ids.clone(), None)));
        }
        // The store reports and retries a failure.
        join_all(writes).await;
    }

    fn list_ancestors(
        &self,
        file: (&String, &FileState),
        replaced: &[FileVersion],
        until: u64,
    ) -> Vec<Ancestor> {
        let log = self.repository.log(&self.repository.head().revision).take(LOG_LENGTH_MAX);
        let known = PendingEdits::new(&Vec::from_iter(log), file, None);
        let new = |hash: &String| Ancestor {
            hash: hash.clone(),
            until,
            is_discarded: known.discarded.contains(hash),
        };
        let origin = &file.1.lineage.origin;
        let mut ancestors = match replaced.last() {
            Some(winner) if winner.ancestors.first().is_some_and(|it| it.hash == *origin) => {
                let hashes = replaced.iter().map(|it| &it.hash);
                winner.ancestors.iter().cloned().chain(hashes.map(new)).collect()
            }
            _ => vec![new(origin)],
        };
        for hash in known.ancestors.iter().chain(&known.discarded) {
            if *hash != file.1.hash && ancestors.iter().all(|it| it.hash != *hash) {
                ancestors.insert(1, new(hash));
            }
        }
        ancestors.drain(1..=ancestors.len().saturating_sub(ANCESTORS_MAX));
        ancestors
    }
}

fn file_key(file: &str) -> String {
    format!("{FILES_PREFIX}{}", sha256_hex(file.as_bytes()))
}

fn split_into_chunks(mut text: &str) -> Vec<&str> {
    let mut chunks = Vec::new();
    while !text.is_empty() {
        let (chunk, rest) = text.split_at(text.floor_char_boundary(CHUNK_BYTES));
        chunks.push(chunk);
        text = rest;
    }
    chunks
}

const FILES_PREFIX: &str = "editor/files/";
const CHUNK_BYTES: usize = 64 << 10;
/// Enough for the largest file that can be edited.
const CHUNKS_MAX: u32 = 200;
const ANCESTORS_MAX: usize = 100;
/// Exports alternate between this slot and the next. Older nodes use the lowest free one.
const EXPORT_SLOT: u32 = 1000;
