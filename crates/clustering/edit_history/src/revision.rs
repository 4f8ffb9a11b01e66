//! The stored form of revisions and edits. Texts and revisions are named by their SHA-256.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// The state of all edited files. The default is the state before the first edit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EditRevision {
    #[serde(skip)]
    pub id: String,
    pub parent: String,
    /// The highest number among all edits.
    pub number: u64,
    /// The same among those that `cluster.store` has ordered.
    pub stored_number: u64,
    /// The edits since the parent, oldest first: one, or those of a merged fork.
    pub edits: Vec<Edit>,
    /// All edits so far, including the lost ones.
    pub seen: VersionVector,
    /// By path, relative to each node's own directory.
    pub files: BTreeMap<String, FileState>,
    /// The latest edits that have lost a conflict, oldest first.
    pub lost: Vec<LostEdit>,
}

/// The last sequence number of each writer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct VersionVector(BTreeMap<String, u64>);

/// Identifies an edit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EditRef {
    /// The ID, number and node of its history entry.
    pub id: String,
    pub number: u64,
    pub node: String,
    /// A writer's edit builds on all its earlier ones.
    pub writer: String,
    pub sequence: u64,
}

/// An edit as its author made it. A merge does not rewrite it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Edit {
    pub reference: EditRef,
    pub changes: BTreeMap<String, Change>,
    /// Whether an owner has chosen these versions for all nodes.
    pub is_choice: bool,
}

/// What an edit does to one file. A file that does not exist has the empty text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The text in the author's head. It differs from `before` after a change by hand.
    pub base: Option<String>,
    pub before: String,
    pub after: String,
    pub lineage: FileLineage,
    /// Further texts that nodes may overwrite. They are not stored.
    pub replaces: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FileState {
    pub hash: String,
    pub lineage: FileLineage,
    /// The last edit of the file.
    pub edit: EditRef,
}

/// An unbroken series of edits to a file. An edit on top of a change by hand starts a new one, so
/// that one node's stale file does not overwrite the others'.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FileLineage {
    pub generation: u64,
    /// The text before the first edit.
    pub origin: String,
}

/// An edit of which no part is in effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LostEdit {
    pub edit: EditRef,
    /// The file of the conflict, and its objects that both sides have changed. Without objects, the
    /// texts could not be merged.
    pub file: String,
    pub objects: BTreeSet<String>,
    /// The file's last edit on the other side.
    pub winner: EditRef,
    /// Whether a later edit has changed one of the objects, or an owner has chosen a version.
    pub is_resolved: bool,
}

impl EditRevision {
    pub fn has_lost(&self, id: &str) -> bool {
        self.lost.iter().any(|lost| lost.edit.id == id)
    }

    /// Of two forks, the higher one keeps all its edits.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let node = self.edits.last().map(|edit| edit.reference.node.clone());
        (self.stored_number, self.number, node, self.id.clone())
    }

    /// Returns the texts that replaying its edits needs.
    pub(crate) fn edit_texts(&self) -> impl Iterator<Item = &String> {
        let changes = self.edits.iter().flat_map(|edit| edit.changes.values());
        changes.flat_map(|change| [&change.before, &change.after])
    }

    /// Returns the texts of the files that differ in another revision.
    pub(crate) fn texts_not_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a String> {
        let files = self.files.iter();
        files
            .filter(|(name, state)| other.files.get(*name).is_none_or(|it| it.hash != state.hash))
            .map(|(_, state)| &state.hash)
    }
}

impl EditRef {
    /// Returns the reference for those files of a change by hand in which no edit remains. The mark
    /// is in the ID, because a node drops the fields that it does not know.
    #[must_use]
    pub fn to_deployment(&self) -> Self {
        Self { id: format!("{}{DEPLOYMENT_SUFFIX}", self.id), ..self.clone() }
    }
}

impl FileState {
    /// Returns `true` if a change by hand has replaced all edits, so that none is left to replay.
    pub fn is_deployed(&self) -> bool {
        self.edit.id.ends_with(DEPLOYMENT_SUFFIX) && self.hash == self.lineage.origin
    }
}

impl VersionVector {
    pub fn contains(&self, edit: &EditRef) -> bool {
        self.0.get(&edit.writer) >= Some(&edit.sequence)
    }

    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|(writer, sequence)| self.0.get(writer) >= Some(sequence))
    }

    pub(crate) fn insert(&mut self, writer: &str, sequence: u64) {
        let last = self.0.entry(writer.to_owned()).or_default();
        *last = sequence.max(*last);
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        other.0.iter().for_each(|(writer, sequence)| self.insert(writer, *sequence));
    }
}

impl fmt::Display for EditRef {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "change {} of {}", self.number, self.node)
    }
}

const DEPLOYMENT_SUFFIX: &str = "-deployed";
