//! Builds a revision by applying edits to its parent. An edit applies whole, or is listed as lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::blobs::{Blobs, Missing};
use crate::merge::{Objects, changed_objects, merge};
use crate::reference_check::{Conflict, ReferenceCheck};
use crate::revision::{Edit, EditRef, EditRevision, FileState, LostEdit};

pub(crate) struct RevisionBuilder<'a> {
    blobs: &'a mut Blobs,
    revision: EditRevision,
    /// The names of the objects in each file that has concurrent edits.
    concurrent_files: BTreeMap<String, BTreeSet<String>>,
    /// Set while a fork is merged.
    references: Option<ReferenceCheck>,
}

/// Returns the revision that has the edits of both. Every node computes the same one.
pub(crate) fn merge_forks(
    blobs: &mut Blobs,
    trunk: &EditRevision,
    fork: &EditRevision,
) -> Result<EditRevision, Missing> {
    let (mut edits, mut ancestor) = (Vec::new(), fork.clone());
    while !trunk.seen.includes(&ancestor.seen) {
        edits.extend(ancestor.edits.into_iter().rev());
        ancestor = blobs.revision(&ancestor.parent)?;
    }
    let mut builder = RevisionBuilder::new(blobs, trunk);
    builder.references = Some(ReferenceCheck::new(trunk, fork, &edits));
    for (file, state) in &trunk.files {
        if fork.files.get(file).is_none_or(|it| it.hash != state.hash) {
            builder.index_objects(file, &state.hash)?;
        }
    }
    for edit in edits.into_iter().rev().filter(|edit| !trunk.seen.contains(&edit.reference)) {
        match fork.lost.iter().find(|lost| lost.edit == edit.reference) {
            Some(lost) => builder.add_lost(edit, lost.clone()),
            None => builder.apply(edit)?,
        }
    }
    builder.revision.seen.extend(&fork.seen);
    Ok(builder.finish(false))
}

impl<'a> RevisionBuilder<'a> {
    pub(crate) fn new(blobs: &'a mut Blobs, parent: &EditRevision) -> Self {
        let revision =
            EditRevision { parent: parent.id.clone(), edits: Vec::new(), ..parent.clone() };
        Self { blobs, revision, concurrent_files: BTreeMap::new(), references: None }
    }

    pub(crate) fn apply(&mut self, edit: Edit) -> Result<(), Missing> {
        let objects = self.objects_to_check(&edit)?;
        let mut files = match self.find_in_other_files(&edit, &objects) {
            Some(conflict) => Err(conflict),
            None => self.merge_files(&edit)?,
        };
        if let Some(references) = &mut self.references
            && references.observe(self.blobs, &edit)?
            && let Ok(merged) = &files
            && let Some(conflict) = references.find_broken(self.blobs, &self.revision.files, merged)
        {
            files = Err(conflict);
        }
        match files {
            Ok(files) => {
                for (file, state) in files {
                    if self.concurrent_files.contains_key(&file) {
                        self.index_objects(&file, &state.hash)?;
                    }
                    self.revision.files.insert(file, state);
                }
                for lost in &mut self.revision.lost {
                    lost.is_resolved |= edit.changes.contains_key(&lost.file)
                        && (edit.is_choice || !lost.objects.is_disjoint(&objects));
                }
                self.add(edit);
            }
            Err(conflict) => {
                let lost = self.describe_loss(&edit.reference, conflict);
                self.add_lost(edit, lost);
            }
        }
        Ok(())
    }

    /// Gives up a fork whose edits are no longer stored, and lists the last one of each file as lost.
    pub(crate) fn abandon(&mut self, fork: &EditRevision) {
        for (file, state) in &fork.files {
            if !self.revision.seen.contains(&state.edit) {
                let lost = self.describe_loss(&state.edit, (file.clone(), BTreeSet::new()));
                self.revision.lost.push(lost);
            }
        }
        self.revision.seen.extend(&fork.seen);
    }

    pub(crate) fn finish(self, is_ordered_by_store: bool) -> EditRevision {
        let mut revision = self.revision;
        revision.lost.drain(..revision.lost.len().saturating_sub(LOST_EDITS_MAX));
        if is_ordered_by_store {
            revision.stored_number = revision.number;
        }
        revision.id = self.blobs.add(&serde_json::to_string(&revision).unwrap_or_default());
        revision
    }

    /// Returns the objects that an edit changes, unless nothing depends on them.
    fn objects_to_check(&self, edit: &Edit) -> Result<BTreeSet<String>, Missing> {
        let mut objects = BTreeSet::new();
        if !self.concurrent_files.is_empty() || self.revision.lost.iter().any(|it| !it.is_resolved)
        {
            for (file, change) in &edit.changes {
                let [before, after] = [&change.before, &change.after].map(|it| self.blobs.text(it));
                objects.extend(changed_objects(file, &before?, &after?));
            }
        }
        Ok(objects)
    }

    fn index_objects(&mut self, file: &str, hash: &str) -> Result<(), Missing> {
        let objects = Objects::parse(file, &self.blobs.text(hash)?).unwrap_or_default();
        self.concurrent_files.insert(file.to_owned(), objects.into_exclusive_names());
        Ok(())
    }

    /// The other side may have created an object of the same name elsewhere, or moved it.
    fn find_in_other_files(&self, edit: &Edit, objects: &BTreeSet<String>) -> Option<Conflict> {
        let others = self.concurrent_files.iter().filter(|it| !edit.changes.contains_key(it.0));
        others.map(|(file, names)| (file.clone(), names & objects)).find(|it| !it.1.is_empty())
    }

    fn merge_files(
        &mut self,
        edit: &Edit,
    ) -> Result<Result<BTreeMap<String, FileState>, Conflict>, Missing> {
        let mut files = BTreeMap::new();
        for (file, change) in &edit.changes {
            let (mut text, mut lineage) = (self.blobs.text(&change.after)?, &change.lineage);
            let current = self.revision.files.get(file);
            if let Some(current) = current.filter(|it| Some(&it.hash) != change.base.as_ref()) {
                // A committed change by hand yields to the edit that was made on top of it.
                if change.before == change.after && !edit.is_choice {
                    continue;
                }
                lineage = &current.lineage;
                if current.hash != change.before && current.hash != change.after {
                    let [before, now] =
                        [&change.before, &current.hash].map(|it| self.blobs.text(it));
                    match merge(file, [&before?, &text, &now?]) {
                        Ok(merged) => text = merged,
                        Err(objects) => return Ok(Err((file.clone(), objects))),
                    }
                }
            }
            let (hash, lineage) = (self.blobs.add(&text), lineage.clone());
            files.insert(file.clone(), FileState { hash, lineage, edit: edit.reference.clone() });
        }
        Ok(Ok(files))
    }

    fn describe_loss(&self, edit: &EditRef, (file, objects): Conflict) -> LostEdit {
        LostEdit {
            edit: edit.clone(),
            winner: self.revision.files.get(&file).map(|it| it.edit.clone()).unwrap_or_default(),
            objects: objects.into_iter().take(LISTED_OBJECTS_MAX).collect(),
            file,
            is_resolved: false,
        }
    }

    fn add_lost(&mut self, edit: Edit, lost: LostEdit) {
        // Its author must also restore the files that the other side has never edited.
        for (file, change) in &edit.changes {
            self.revision.files.entry(file.clone()).or_insert_with(|| FileState {
                hash: change.before.clone(),
                lineage: change.lineage.clone(),
                edit: edit.reference.clone(),
            });
        }
        self.revision.lost.push(lost);
        self.add(edit);
    }

    fn add(&mut self, edit: Edit) {
        self.revision.seen.insert(&edit.reference.writer, edit.reference.sequence);
        self.revision.number = self.revision.number.max(edit.reference.number);
        self.revision.edits.push(edit);
    }
}

pub(crate) const LOST_EDITS_MAX: usize = 1000;
pub(crate) const LISTED_OBJECTS_MAX: usize = 10;
