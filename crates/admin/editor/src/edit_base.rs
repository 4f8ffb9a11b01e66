//! Merges an edit that began with an earlier version of a file into the current one.

use serde_json::Value;

use crate::config_dir::sha256_hex;
use crate::edit_request::EditRequest;
use crate::error::EditorError;
use crate::merge::{
    MergeSide, MergedFile, Versions, describe_conflicts, loses_comment, merge_file,
};
use crate::{Editor, host_scope};

/// The versions that one edit is based on.
pub(crate) struct EditBases<'a> {
    pub(crate) editor: &'a Editor,
    pub(crate) edit: &'a EditRequest,
    /// Whether the author is limited by `hosts`.
    pub(crate) is_scoped: bool,
}

/// The version of a file that an edit began with, if the file has changed since.
pub(crate) struct OutdatedBase {
    /// `None` if this node cannot find it.
    pub(crate) text: Option<String>,
    /// The side that the author has chosen, after seeing the conflicts with the current version.
    winner: Option<MergeSide>,
    is_scoped: bool,
}

impl EditBases<'_> {
    pub(crate) fn find_outdated(&self, file: &str, current: &str) -> Option<OutdatedBase> {
        let hash = self.edit.base.get(file)?.to_ascii_lowercase();
        let current_hash = sha256_hex(current.as_bytes());
        let resolution = self.edit.resolve.as_ref().filter(|it| it.hashes.contains(&current_hash));
        (hash != current_hash).then(|| OutdatedBase {
            text: self.editor.find_version(file, &hash, current),
            winner: resolution.map(|it| it.keep),
            is_scoped: self.is_scoped,
        })
    }
}

impl OutdatedBase {
    /// Returns the text with the changes of both sides, or else their conflicts.
    pub(crate) fn merge(
        &self,
        file: &str,
        mine: &str,
        theirs: &str,
    ) -> Result<Result<String, Vec<Value>>, EditorError> {
        let texts = Versions { base: self.text.as_deref().unwrap_or_default(), mine, theirs };
        let preferred = self.winner.unwrap_or(MergeSide::Theirs);
        let merged = self.text.as_ref().map(|_| merge_file(file, texts, preferred));
        // A comment may go with a value that loses a conflict, but not unnoticed.
        let merged =
            merged.filter(|it| !it.conflicts.is_empty() || !loses_comment(texts, &it.text));
        let MergedFile { text, conflicts } =
            merged.unwrap_or_else(|| MergedFile::whole_text_conflict(texts, preferred));
        if conflicts.is_empty() {
            return Ok(Ok(text));
        }
        let conflicts = describe_conflicts(file, &conflicts, texts);
        // The earlier version may have had another user's object under the same name.
        let restores_secret = conflicts.iter().any(|it| it["mine"].to_string().contains("***"));
        match self.winner {
            None => Ok(Err(conflicts)),
            Some(MergeSide::Mine) if self.is_scoped && restores_secret => {
                Err(host_scope::scope_error("overwrite a secret that was changed elsewhere"))
            }
            Some(_) => Ok(Ok(text)),
        }
    }
}
