//! Reads and moves the head. Its record lists revision IDs: one, or several until forks are merged.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::{StreamExt, stream};
use replication::{PendingWrite, Record, ReplicatedStore, Update, WriteError};
use serde_json::json;
use util::CompactSort;

use crate::blobs::{Blobs, Missing, blob_key};
use crate::rebase::{RevisionBuilder, merge_forks};
use crate::revision::{Change, Edit, EditRef, EditRevision, FileLineage};

/// One node's access to the chain. The caller runs one [`Self::sync`] or [`Self::commit`] at a time.
pub struct Repository {
    pub(crate) store: ReplicatedStore,
    head: Mutex<Head>,
    /// This process's last edit that may be in the chain.
    last_edit: Mutex<Option<EditRef>>,
}

/// The latest revision whose files this node has.
#[derive(Clone, Default)]
pub struct Head {
    pub revision: Arc<EditRevision>,
    /// The IDs of the revisions that cannot be merged yet, because a part has not arrived.
    pub incomplete: BTreeSet<String>,
    /// The IDs that `revision` supersedes, and its own.
    superseded: BTreeSet<String>,
}

/// What an edit does while `cluster.store` is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StorePolicy {
    #[default]
    Accept,
    Refuse,
}

/// Edits that are not committed yet, with their texts.
pub struct Draft {
    pub edits: Vec<Edit>,
    parent: Head,
    blobs: Blobs,
}

impl Draft {
    /// Adds the texts of a change to a file, for one of the edits.
    pub fn change(&mut self, file: &str, before: &str, after: &str) -> Change {
        let [before, after] = [before, after].map(|text| self.blobs.add(text));
        let base = self.parent.revision.files.get(file);
        let lineage = match base {
            Some(base) if base.hash == before => base.lineage.clone(),
            _ => FileLineage {
                generation: base.map_or(0, |base| base.lineage.generation.saturating_add(1)),
                origin: before.clone(),
            },
        };
        Change {
            base: base.map(|it| it.hash.clone()),
            before,
            after,
            lineage,
            replaces: Vec::new(),
        }
    }
}

impl Repository {
    pub fn new(store: ReplicatedStore) -> Self {
        Self { store, head: Mutex::default(), last_edit: Mutex::default() }
    }

    /// Returns the result of the last [`Self::sync`] or [`Self::commit`].
    pub fn head(&self) -> Head {
        lock(&self.head).clone()
    }

    pub fn text(&self, hash: &str) -> Option<String> {
        Blobs::new(&self.store).text(hash).ok()
    }

    /// Returns a revision and its ancestors, as far as they are stored.
    pub fn log(
        &self,
        latest: &Arc<EditRevision>,
    ) -> impl Iterator<Item = Arc<EditRevision>> + use<> {
        let blobs = Blobs::new(&self.store);
        let parent =
            move |child: &Arc<EditRevision>| blobs.revision(&child.parent).ok().map(Arc::new);
        std::iter::successors(Some(Arc::clone(latest)), parent).take_while(|it| !it.id.is_empty())
    }

    /// Reads the latest revision from `cluster.store`, ahead of an edit.
    ///
    /// # Errors
    /// Fails if the policy requires the store, and it is unavailable.
    pub async fn fetch(&self, policy: StorePolicy) -> Result<(), WriteError> {
        let fetch = async {
            self.store.refresh(HEAD_KEY).await?;
            let mut requested = BTreeSet::new();
            for id in listed_ids(self.store.get(HEAD_KEY).as_ref()) {
                while let Err(Missing(mut hashes)) = self.load(&id) {
                    hashes.retain(|hash| requested.insert(hash.clone()));
                    if hashes.is_empty() {
                        break;
                    }
                    for hash in hashes {
                        self.store.refresh(&blob_key(&hash)).await?;
                    }
                }
            }
            Ok(())
        };
        fetch.await.or_else(|error| if policy == StorePolicy::Refuse { Err(error) } else { Ok(()) })
    }

    /// Advances to the revisions that have arrived, and merges forks.
    pub async fn sync(&self) -> Head {
        let (known, listed) = (self.head(), listed_ids(self.store.get(HEAD_KEY).as_ref()));
        let mut forks = vec![Arc::clone(&known.revision)];
        let mut incomplete = BTreeSet::new();
        for id in listed.iter().filter(|id| **id != known.revision.id) {
            match self.load(id) {
                Ok(revision) => forks.push(Arc::new(revision)),
                Err(_) => drop(incomplete.insert(id.clone())),
            }
        }
        forks.compact_sort_by_key(|fork| Reverse(fork.rank()));
        let mut revision = forks.remove(0);
        for fork in forks {
            match self.join(&revision, &fork).await {
                Some(joined) => revision = joined,
                None => drop(incomplete.insert(fork.id.clone())),
            }
        }
        if !incomplete.is_empty() {
            self.store.readmit_evicted();
        }
        let mut superseded = &listed - &incomplete;
        let is_merged = superseded.iter().any(|id| *id != revision.id);
        superseded.insert(revision.id.clone());
        let head = Head { revision, incomplete, superseded };
        if is_merged {
            let (removed, added) = (head.superseded.clone(), head.revision.id.clone());
            let replace = move |current: Option<&Record>| {
                let listed = listed_ids(current);
                let is_needed = listed.iter().any(|id| *id != added && removed.contains(id));
                is_needed.then(|| with_id(&listed - &removed, &added))
            };
            // The store retries, and any node can repeat the merge.
            let _ = self.write(HEAD_KEY, replace, false).await;
        }
        lock(&self.head).clone_from(&head);
        head
    }

    /// Starts the successor of [`Self::head`].
    pub fn draft(&self) -> Draft {
        Draft { edits: Vec::new(), parent: self.head(), blobs: Blobs::new(&self.store) }
    }

    /// Returns the reference for this node's next edit. `id` must be unique.
    pub fn next_edit(&self, id: &str, number: u64) -> EditRef {
        let mut last = lock(&self.last_edit);
        let known = last.take().filter(|last| self.head().revision.seen.contains(last));
        let (writer, sequence) =
            known.map_or((id.to_owned(), 1), |it| (it.writer, it.sequence + 1));
        let node = self.store.node_name().to_owned();
        last.insert(EditRef { id: id.to_owned(), number, node, writer, sequence }).clone()
    }

    /// Makes a draft the head. Returns `true` if `cluster.store` has it.
    ///
    /// # Errors
    /// [`WriteError::Declined`] if the head in the store has moved: the caller starts over. After
    /// [`WriteError::EngineUnavailable`], the store may still have received the draft.
    pub async fn commit(&self, draft: &Draft, policy: StorePolicy) -> Result<bool, WriteError> {
        self.check_parent(draft, policy).await?;
        let result = match self.store.has_engine() {
            false => self.swap_head(draft, false).await,
            true => match self.swap_head(draft, true).await {
                Err(WriteError::EngineUnavailable(_)) if policy == StorePolicy::Accept => {
                    self.swap_head(draft, false).await
                }
                result => result,
            },
        };
        if let Err(WriteError::Declined(_)) = result {
            // A client that retries on another server may have lost the race against itself.
            if let Err(error) = self.fetch(StorePolicy::Refuse).await {
                return if policy == StorePolicy::Refuse { Err(error) } else { result };
            }
            let head = self.sync().await;
            if draft.edits.iter().all(|edit| head.revision.seen.contains(&edit.reference)) {
                return Ok(true);
            }
            // No revision has this sequence number, so the writer can use it again.
            if let Some(last) = &mut *lock(&self.last_edit)
                && head.incomplete.is_empty()
                && draft.edits.iter().any(|edit| edit.reference == *last)
            {
                last.sequence -= 1;
            }
        }
        result
    }

    /// Keeps a draft from forking the chain in the store because a part of the head was missing.
    async fn check_parent(&self, draft: &Draft, policy: StorePolicy) -> Result<(), WriteError> {
        let is_choice = draft.edits.iter().any(|edit| edit.is_choice);
        if !self.store.has_engine() || draft.parent.incomplete.is_empty() || is_choice {
            return Ok(());
        }
        self.fetch(policy).await?;
        if self.sync().await.incomplete != draft.parent.incomplete {
            return Err(WriteError::Declined(HEAD_KEY.to_owned()));
        }
        match policy {
            StorePolicy::Accept => Ok(()),
            StorePolicy::Refuse => {
                Err(WriteError::EngineUnavailable("it lacks a part of the latest edit".to_owned()))
            }
        }
    }

    async fn swap_head(&self, draft: &Draft, in_engine: bool) -> Result<bool, WriteError> {
        let (mut blobs, parent) = (draft.blobs.clone(), &draft.parent);
        let mut builder = RevisionBuilder::new(&mut blobs, &parent.revision);
        let (mut removed, mut incomplete) = (parent.superseded.clone(), parent.incomplete.clone());
        if draft.edits.iter().any(|edit| edit.is_choice) {
            let forks = incomplete.iter().filter_map(|id| draft.blobs.revision(id).ok());
            forks.for_each(|fork| builder.abandon(&fork));
            removed.append(&mut incomplete);
        }
        for edit in &draft.edits {
            builder.apply(edit.clone()).map_err(|_| WriteError::Declined(HEAD_KEY.to_owned()))?;
        }
        let revision = Arc::new(builder.finish(in_engine));
        let stored = self.write_blobs(&blobs, &parent.revision, &revision, in_engine).await;
        if !is_in_effect(&stored) {
            return stored.map(|()| false);
        }
        // Only the engine can tell that there is no other head. Without it, forks are merged.
        let (tolerated, id) = (incomplete.clone(), revision.id.clone());
        let swap = move |current: Option<&Record>| {
            let others = &listed_ids(current) - &removed;
            (others.is_subset(&tolerated) || !in_engine).then(|| with_id(others, &id))
        };
        let swapped = self.write(HEAD_KEY, swap, in_engine).await.map(drop);
        if is_in_effect(&swapped) {
            let superseded = [revision.id.clone()].into();
            *lock(&self.head) = Head { revision, incomplete, superseded };
        }
        swapped.and(stored).map(|()| in_engine)
    }

    /// Reads a revision, if the texts of its files are here too.
    fn load(&self, id: &str) -> Result<EditRevision, Missing> {
        let blobs = Blobs::new(&self.store);
        let revision = blobs.revision(id)?;
        let known = self.head().revision;
        revision.texts_not_in(&known).try_for_each(|hash| blobs.text(hash).map(drop))?;
        Ok(revision)
    }

    /// Returns a stored revision that has the edits of both.
    async fn join(
        &self,
        trunk: &Arc<EditRevision>,
        fork: &Arc<EditRevision>,
    ) -> Option<Arc<EditRevision>> {
        for (one, other) in [(trunk, fork), (fork, trunk)] {
            if one.seen.includes(&other.seen) {
                return Some(Arc::clone(one));
            }
        }
        let mut blobs = Blobs::new(&self.store);
        let merged = merge_forks(&mut blobs, trunk, fork).ok()?;
        is_in_effect(&self.write_blobs(&blobs, trunk, &merged, false).await).then(|| merged.into())
    }

    /// Writes the blobs that a revision does not share with its parent. One that exists is written
    /// again, because a node may be about to evict it.
    async fn write_blobs(
        &self,
        blobs: &Blobs,
        parent: &EditRevision,
        revision: &EditRevision,
        in_engine: bool,
    ) -> Result<(), WriteError> {
        let texts = revision.texts_not_in(parent).chain(revision.edit_texts());
        let needed = &blobs.closure(texts.chain([&revision.id]))
            - &blobs.closure(parent.texts_not_in(revision).chain([&parent.id]));
        let writes = blobs.unwritten.iter().filter(|(hash, _)| needed.contains(*hash));
        let writes = writes.map(|(hash, blob)| {
            let value = json!({"blob": blob, "revision": revision.id});
            self.write(&blob_key(hash), move |_| Some(value.clone().into()), in_engine)
        });
        let results: Vec<_> = stream::iter(writes).buffered(CONCURRENT_WRITES_MAX).collect().await;
        let failures = results.into_iter().map(|result| result.map(drop)).filter(Result::is_err);
        failures.min_by_key(is_in_effect).unwrap_or(Ok(()))
    }

    fn write(
        &self,
        key: &str,
        change: impl Fn(Option<&Record>) -> Option<Update> + Send + Sync + 'static,
        in_engine: bool,
    ) -> PendingWrite {
        match in_engine {
            true => self.store.update_in_engine(key, change),
            false => self.store.update(key, change),
        }
    }
}

/// Returns the IDs in all concurrent writes to the head record.
pub(crate) fn listed_ids(record: Option<&Record>) -> BTreeSet<String> {
    let values = record.into_iter().flat_map(Record::concurrent_values);
    values.filter_map(|value| serde_json::from_value::<Vec<String>>(value).ok()).flatten().collect()
}

fn with_id(mut ids: BTreeSet<String>, id: &str) -> Update {
    ids.insert(id.to_owned());
    json!(ids).into()
}

fn is_in_effect(result: &Result<(), WriteError>) -> bool {
    matches!(result, Ok(()) | Err(WriteError::NotDurable(_)))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) const HEAD_KEY: &str = "editor/head";
/// Each write to `cluster.store` has a timeout of its own.
const CONCURRENT_WRITES_MAX: usize = 16;
