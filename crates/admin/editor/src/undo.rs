//! Drafts the undo of a change, and handles the calls that preview and make it.

use std::sync::Arc;

use config::static_config::Editor as Settings;
use config_edit::FoldedText;
use serde::Deserialize;
use serde_json::Value;

use crate::api_request::EditorRequest;
use crate::authorization::Principal;
use crate::config_dir::{ConfigDir, sha256_hex};
use crate::drafts::{DraftedFile, FileDrafts, Folder, IfMatchHashes, changed_paths};
use crate::error::EditorError;
use crate::history::{ChangedFile, HistoryEntry};
use crate::{Author, Editor, accounts, host_scope};

impl Editor {
    pub(crate) fn preview_undo(
        &self,
        number: &str,
        request: &EditorRequest,
        principal: &Principal,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let entry = self.history.find(number)?;
        self.preview_revert(&entry, &Author::new(principal, request, Some(&entry)), settings)
    }

    pub(crate) fn preview_revert(
        &self,
        entry: &HistoryEntry,
        author: &Author<'_>,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let fold = |file: &str, text: &str| self.fold_for_undo(entry, file, text);
        let files = draft_undo(entry, author, &IfMatchHashes::Any, settings, &fold)?;
        self.preview_files(&files, author)
    }

    /// Folds a large file, unless the undo needs folded lines to find its place.
    fn fold_for_undo(&self, entry: &HistoryEntry, file: &str, text: &str) -> Option<FoldedText> {
        let changed = entry.files.iter().find(|it| it.file == file)?;
        // Such a path is `.http.routers.NAME.rule`.
        let names = changed.paths.iter().filter_map(|path| path.split('.').nth(3));
        let folded = self.fold_around(file, text, &names.map(str::to_ascii_lowercase).collect())?;
        let reverted = folded.unfold(&changed.revert(folded.text(), &entry.lines)?)?;
        (reverted == changed.revert(text, &entry.lines)?).then_some(folded)
    }

    pub(crate) fn undo_change(
        self: &Arc<Self>,
        number: &str,
        request: &EditorRequest,
        principal: &Principal,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let body: Value = accounts::parse_body(request).unwrap_or_default();
        let hashes = Option::<Vec<String>>::deserialize(&body["hashes"])
            .map_err(|error| EditorError::bad_request(format!("invalid hashes: {error}")))?
            .map_or(IfMatchHashes::Any, IfMatchHashes::These);
        let committed = self.change_latest(|| {
            let entry = self.history.find(number)?;
            let mut author = Author::new(principal, request, Some(&entry));
            author.allows_api_exposure = principal.has_confirmed(body["confirmOpenApi"].as_bool());
            self.revert(&entry, &author, &hashes, settings)
        })?;
        self.finish_commit(committed, settings)
    }
}

/// Returns the current files without a change.
pub(crate) fn draft_undo(
    entry: &HistoryEntry,
    author: &Author<'_>,
    hashes: &IfMatchHashes,
    settings: &Settings,
    fold: Folder<'_>,
) -> Result<Vec<DraftedFile>, EditorError> {
    if author.hosts.is_some() && entry.who.as_deref() != author.name {
        return Err(host_scope::scope_error("undo other users' changes"));
    }
    if entry.is_lost {
        return Err(EditorError::undo_conflict(
            "this change lost a conflict, and is not in effect",
        ));
    }
    let config_dir = ConfigDir::new(&settings.folder)?;
    let mut drafts = FileDrafts::default();
    let mut created = Vec::new();
    // An owner's choice also lists the files that only other nodes had to change.
    for changed in entry.files.iter().filter(|it| it.before != it.after) {
        let ChangedFile { file, before, paths, hunks, .. } = changed;
        let since = || {
            EditorError::undo_conflict(format!(
                "the same lines of {file:?} were modified after change {}",
                entry.number
            ))
        };
        if hunks.is_empty() {
            return Err(EditorError::undo_conflict("this change is too large to undo"));
        }
        drafts.replace_content(file, &config_dir, fold, |text| {
            let today = text;
            let text = changed.revert(today, &entry.lines).ok_or_else(since)?;
            // The same lines may now appear elsewhere in the file.
            if !changed_paths(file, today, &text).is_subset(paths) {
                return Err(since());
            }
            if text.is_empty() && *before == sha256_hex(b"") {
                created.push(file.clone());
            }
            Ok(text)
        })?;
    }
    drafts.check_hashes(hashes)?;
    let mut files = drafts.into_files();
    for file in files.iter_mut().filter(|it| created.contains(&it.replacement.target.name)) {
        file.replacement.new_content.clear();
    }
    Ok(files)
}
