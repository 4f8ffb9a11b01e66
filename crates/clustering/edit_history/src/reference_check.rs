//! Finds the references that a merge would break.
//!
//! The chain has only the edited files, so an undefined object may exist elsewhere. A reference
//! counts as broken only if the fork's author had its target in one of these files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::blobs::{Blobs, Missing};
use crate::references::{ObjectId, decode, list_objects, object_path, references};
use crate::revision::{Edit, EditRevision, FileState};

/// A file, and the objects that both sides depend on.
pub(crate) type Conflict = (String, BTreeSet<String>);

pub(crate) struct ReferenceCheck {
    /// The names and hashes of the files as the fork's author has them.
    fork_files: Vec<(String, String)>,
    /// The deployed texts that the fork's edits start from, by file and by its hash in the chain.
    deployed: BTreeMap<(String, Option<String>), String>,
    /// The file of each object that the fork has had.
    known: BTreeMap<ObjectId, String>,
    /// By name and hash.
    cache: BTreeMap<(String, String), Arc<FileIndex>>,
}

struct FileIndex {
    file: String,
    objects: BTreeSet<ObjectId>,
    references: BTreeSet<Reference>,
}

/// The referring object, and its target.
type Reference = (ObjectId, ObjectId);

impl ReferenceCheck {
    pub(crate) fn new(trunk: &EditRevision, fork: &EditRevision, edits: &[Edit]) -> Self {
        let mut files: BTreeMap<_, _> = fork.files.iter().map(name_and_hash).collect();
        // The author also has the deployed texts that only the trunk has edited.
        for (file, FileState { lineage, .. }) in &trunk.files {
            if fork.files.get(file).is_none_or(|own| own.lineage.generation < lineage.generation) {
                files.insert(file.clone(), lineage.origin.clone());
            }
        }
        let deployed = edits
            .iter()
            .flat_map(|edit| &edit.changes)
            .filter(|(_, change)| change.base.as_ref() != Some(&change.before))
            .map(|(file, change)| ((file.clone(), change.base.clone()), change.before.clone()))
            .collect();
        Self {
            fork_files: Vec::from_iter(files),
            deployed,
            known: BTreeMap::new(),
            cache: BTreeMap::new(),
        }
    }

    /// Records the objects of a fork's edit, which may lose. Returns `true` if the edit removes an
    /// object or adds a reference.
    pub(crate) fn observe(&mut self, blobs: &Blobs, edit: &Edit) -> Result<bool, Missing> {
        let mut may_break = false;
        for (file, change) in &edit.changes {
            let before = FileIndex::new(file, &blobs.text(&change.before)?);
            let after = FileIndex::new(file, &blobs.text(&change.after)?);
            may_break |= !before.objects.is_subset(&after.objects)
                || !after.references.is_subset(&before.references);
            let objects = before.objects.into_iter().chain(after.objects);
            self.known.extend(objects.map(|object| (object, file.clone())));
        }
        Ok(may_break)
    }

    /// Returns a reference that breaks if the `merged` files replace the `current` ones.
    pub(crate) fn find_broken(
        &mut self,
        blobs: &Blobs,
        current: &BTreeMap<String, FileState>,
        merged: &BTreeMap<String, FileState>,
    ) -> Option<Conflict> {
        let mut before: BTreeMap<_, _> = current.iter().map(name_and_hash).collect();
        for ((file, base), hash) in &self.deployed {
            if current.get(file).map(|state| &state.hash) == base.as_ref() {
                before.insert(file.clone(), hash.clone());
            }
        }
        let mut after = before.clone();
        after.extend(merged.iter().map(name_and_hash));
        // The indexes of earlier steps would add up over a long fork.
        self.cache
            .retain(|key, _| before.get(&key.0) == Some(&key.1) || self.fork_files.contains(key));
        let before = self.index(blobs, before);
        let after = self.index(blobs, after);
        let fork = self.index(blobs, self.fork_files.clone());
        let [was_dangling, fork_dangling] = [&before, &fork].map(|files| find_dangling(files));
        find_dangling(&after).into_iter().find_map(|(reference, source_file)| {
            if was_dangling.contains_key(reference) || fork_dangling.contains_key(reference) {
                return None;
            }
            let (source, target) = reference;
            let target_file = find_file(&fork, target).or_else(|| self.known.get(target))?;
            // A conflict names the file of the other side's change.
            let file = if find_file(&before, target).is_some() { source_file } else { target_file };
            Some((
                file.clone(),
                [source, target].map(|(kind, name)| object_path(*kind, name)).into(),
            ))
        })
    }

    /// Skips the texts that are no longer stored.
    fn index(
        &mut self,
        blobs: &Blobs,
        files: impl IntoIterator<Item = (String, String)>,
    ) -> Vec<Arc<FileIndex>> {
        let build = |(file, hash): &(String, String)| {
            Arc::new(FileIndex::new(file, &blobs.text(hash).unwrap_or_default()))
        };
        let cached = |key| Arc::clone(self.cache.entry(key).or_insert_with_key(build));
        files.into_iter().map(cached).collect()
    }
}

impl FileIndex {
    fn new(file: &str, text: &str) -> Self {
        let decoded = decode(file, text);
        let mut objects = list_objects(&decoded.configuration);
        let mut all = BTreeSet::new();
        for source in &objects {
            let targets = references(&decoded.configuration, source.0, &source.1);
            all.extend(targets.into_iter().map(|target| (source.clone(), target)));
        }
        objects.extend(decoded.rejected.iter().map(|object| (object.kind, object.name.clone())));
        Self { file: file.to_owned(), objects, references: all }
    }
}

/// Returns the references whose target none of the files has, each with its own file.
fn find_dangling(files: &[Arc<FileIndex>]) -> BTreeMap<&Reference, &String> {
    let defined: BTreeSet<_> = files.iter().flat_map(|index| &index.objects).collect();
    let mut dangling = BTreeMap::new();
    for index in files {
        let own = index.references.iter().filter(|(_, target)| !defined.contains(target));
        dangling.extend(own.map(|reference| (reference, &index.file)));
    }
    dangling
}

fn find_file<'a>(files: &'a [Arc<FileIndex>], object: &ObjectId) -> Option<&'a String> {
    files.iter().find(|index| index.objects.contains(object)).map(|index| &index.file)
}

fn name_and_hash((name, state): (&String, &FileState)) -> (String, String) {
    (name.clone(), state.hash.clone())
}
