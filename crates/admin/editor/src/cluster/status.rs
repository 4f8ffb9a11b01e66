//! What this node lacks, and the findings about all nodes.

use std::collections::BTreeMap;

use config::{Cause, Diagnostic, DiagnosticObjectKind};
use edit_history::{Head, LostEdit, OpenConflict};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ClusterState;
use crate::Editor;
use crate::accounts::UserDisagreements;
use crate::error::EditorError;

/// The result of the last attempt to apply the cluster's records.
#[derive(Default)]
pub(super) struct SyncStatus {
    pub(super) head: Head,
    /// The files that lack the head's version.
    pub(super) held_files: BTreeMap<String, HoldReason>,
    /// The files that had it, and were then changed by hand.
    pub(super) modified_files: Vec<String>,
    pub(super) conflicts: Vec<OpenConflict>,
    pub(super) user_disagreements: UserDisagreements,
}

/// A file that needs an operator, on any node.
pub(super) struct FileProblem {
    code: &'static str,
    pub(super) file: String,
    pub(super) message: String,
    /// The ID of a lost edit that had access control.
    dismissal_id: Option<String>,
}

pub(super) enum HoldReason {
    Differs,
    /// The nodes that had applied the change have replaced it by hand.
    Replaced,
    /// Not all records of the change have arrived.
    Incomplete,
    /// This other file of the change is held.
    Sibling(String),
    /// The file cannot be written.
    Failed(String),
}

/// What a node with an editor sends with its heartbeats.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Announcement {
    revision: String,
    /// Filenames and descriptions.
    held: Vec<(String, String)>,
    modified: Vec<(String, String)>,
}

impl SyncStatus {
    pub(super) fn has_write_errors(&self) -> bool {
        self.held_files.values().any(|reason| matches!(reason, HoldReason::Failed(_)))
    }

    /// Returns the files that do not have the head's text.
    pub(super) fn differing_files(&self) -> impl Iterator<Item = &String> {
        self.held_files.keys().chain(&self.modified_files)
    }

    /// Returns `true` if this node lacks a file's edit because it has other files, not by a failure.
    pub(super) fn keeps_own_text(&self, file: &str) -> bool {
        match self.held_files.get(file) {
            Some(HoldReason::Differs | HoldReason::Replaced) => true,
            Some(HoldReason::Sibling(other)) => self.keeps_own_text(other),
            _ => false,
        }
    }

    /// Says why this node lacks the head's version of a file, if it does.
    pub(super) fn describe_held(&self, file: &str, node: &str) -> Option<String> {
        let cause = match self.held_files.get(file)? {
            HoldReason::Differs => format!("its {file:?} was changed by hand or differed before"),
            HoldReason::Replaced => format!("another node has since changed {file:?} by hand"),
            HoldReason::Incomplete => "a part of the change has not arrived".to_owned(),
            HoldReason::Sibling(other) => format!("the change also needs {other:?}"),
            HoldReason::Failed(error) => error.clone(),
        };
        let number = self.head.revision.files.get(file)?.edit.number;
        Some(format!("{node} lacks change {number}: {cause}"))
    }

    fn to_announcement(&self, node: &str, files_max: usize) -> Announcement {
        let held = |file: &String| Some((file.clone(), self.describe_held(file, node)?));
        let modified = |file: &String| {
            let edit =
                &self.head.revision.files.get(file).filter(|state| !state.is_deployed())?.edit;
            Some((file.clone(), format!("on {node}, it was changed or deleted after {edit}")))
        };
        Announcement {
            revision: self.head.revision.id.clone(),
            held: self.held_files.keys().take(files_max).filter_map(held).collect(),
            modified: self.modified_files.iter().filter_map(modified).take(files_max).collect(),
        }
    }
}

impl From<EditorError> for HoldReason {
    fn from(error: EditorError) -> Self {
        Self::Failed(error.message)
    }
}

impl ClusterState {
    pub(super) fn publish_status(&self, status: SyncStatus) {
        self.nodes.announce(json!(status.to_announcement(self.node_name(), ANNOUNCED_FILES_MAX)));
        self.status.send_replace(status);
    }

    /// Returns the lost edits, and the files that differ from the head on any live node.
    pub(super) fn file_problems(&self) -> Vec<FileProblem> {
        let others = self.nodes.announcements().into_iter();
        let others = others.filter_map(|(_, value)| serde_json::from_value(value?).ok());
        let (status, mut problems) = (self.status.borrow(), Vec::new());
        for node in
            std::iter::once(status.to_announcement(self.node_name(), usize::MAX)).chain(others)
        {
            for (code, files) in [(OUT_OF_SYNC_CODE, node.held), (MODIFIED_CODE, node.modified)] {
                problems.extend(files.into_iter().map(|(file, message)| FileProblem {
                    code,
                    file,
                    message,
                    dismissal_id: None,
                }));
            }
        }
        for conflict in &status.conflicts {
            let file = conflict.lost.file.clone();
            problems.push(FileProblem {
                code: CONFLICT_CODE,
                file,
                message: describe_conflict(conflict),
                dismissal_id: conflict
                    .discards_access_control
                    .then(|| conflict.lost.edit.id.clone()),
            });
        }
        problems
    }
}

impl Editor {
    /// Returns the findings about edits and users that differ between control nodes. It is cheap.
    pub fn cluster_findings(&self) -> Vec<Diagnostic> {
        let Some(cluster) = self.cluster.as_ref().filter(|it| it.settings().is_some()) else {
            return Vec::new();
        };
        let finding = |FileProblem { code, file, message, dismissal_id }| {
            let finding = match (code, dismissal_id) {
                (_, Some(id)) => Diagnostic::warning(code, message)
                    .with_hint(dismissal_hint(&id))
                    .caused_by(Cause::LostAccessControl),
                (OUT_OF_SYNC_CODE, _) => Diagnostic::error(code, message).with_hint(RESOLVE_HINT),
                (CONFLICT_CODE, _) => Diagnostic::warning(code, message).with_hint(CONFLICT_HINT),
                _ => Diagnostic::warning(code, message).with_hint(RESOLVE_HINT),
            };
            finding.with_object((DiagnosticObjectKind::File, &file))
        };
        let mut found: Vec<_> = cluster.file_problems().into_iter().map(finding).collect();
        let others = cluster.nodes.announcements();
        let status = cluster.status.borrow();
        if !status.head.incomplete.is_empty() {
            let message = format!("a part of an edit has not reached {}", cluster.node_name());
            let finding = Diagnostic::warning(OUT_OF_SYNC_CODE, message).with_object("api.editor");
            found.push(finding.with_hint("if its node is lost, choose a version of any file"));
        }
        for (node, announcement) in others.iter().filter(|_| !status.head.revision.files.is_empty())
        {
            if announcement.as_ref().is_none_or(serde_json::Value::is_null) {
                let finding = Diagnostic::warning(
                    OUT_OF_SYNC_CODE,
                    format!("gets no edits: {NO_EDITOR_MESSAGE}"),
                );
                found.push(finding.with_object((DiagnosticObjectKind::Node, &node)));
            }
        }
        // Every client of the API sees the findings, but only owners see usernames.
        let UserDisagreements { differing_users, conflicting_users } = &status.user_disagreements;
        for (code, names, what) in [
            (OUT_OF_SYNC_CODE, differing_users, "users that differ between control nodes"),
            (
                CONFLICT_CODE,
                conflicting_users,
                "users that were changed concurrently, and keep the lower access",
            ),
        ] {
            if !names.is_empty() {
                let finding = Diagnostic::warning(code, format!("{what}: {}", names.len()));
                found.push(finding.with_object("api.editor").with_hint(RESOLVE_HINT));
            }
        }
        found
    }
}

pub(super) fn describe_conflict(conflict: &OpenConflict) -> String {
    let LostEdit { edit, objects, winner, .. } = &conflict.lost;
    if conflict.is_overwritten {
        let objects = Vec::from_iter(objects.iter().map(String::as_str)).join(", ");
        return format!(
            "a deployment has replaced the access control that {edit} added to {objects}; \
             this finding stays until an owner dismisses it"
        );
    }
    let subject = match Vec::from_iter(objects)[..] {
        [] => "its text was".to_owned(),
        [only] => format!("{only} was"),
        [first, second, ..] => format!("{first} and {second} were"),
    };
    let note = match conflict.discards_access_control {
        true => ", which had access control; this finding stays until an owner dismisses it",
        false => "",
    };
    format!("{subject} edited concurrently: {winner} wins over {edit}{note}")
}

fn dismissal_hint(id: &str) -> String {
    format!(
        "make the edit again if the site needs it; then dismiss this under Editor, Cluster, \
         or with `POST /api/edit/sync {}`",
        json!({"dismiss": [id]})
    )
}

pub(super) const NO_EDITOR_MESSAGE: &str = "it is starting, or has no api.editor";
const OUT_OF_SYNC_CODE: &str = "editor-out-of-sync";
const CONFLICT_CODE: &str = "replication-conflict";
const MODIFIED_CODE: &str = "editor-file-modified";
const CONFLICT_HINT: &str =
    "the history has the lost edit; make it again, or dismiss it under Editor, Cluster";
const RESOLVE_HINT: &str = "an owner can choose a version in the dashboard, under Editor, Cluster";
const ANNOUNCED_FILES_MAX: usize = 20;
