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
use crate::file_versions::rewind;
use crate::history::{ChangedFile, HistoryEntry};
use crate::merge::{MergeSide, Versions, describe_conflicts, merge_file, restore_shared_redirects};
use crate::preview::HealthChecks;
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
        let body: Value = accounts::parse_body(request).unwrap_or_default();
        let checks = HealthChecks::requested(body["runHealthChecks"] == true);
        self.preview_revert(
            &entry,
            &Author::new(principal, request, Some(&entry)),
            checks,
            settings,
        )
    }

    pub(crate) fn preview_revert(
        &self,
        entry: &HistoryEntry,
        author: &Author<'_>,
        checks: HealthChecks,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let fold = |file: &str, text: &str| self.fold_for_undo(entry, file, text);
        let files = self.draft_undo(entry, author, &IfMatchHashes::Any, settings, &fold)?;
        self.preview_files(&files, author, checks)
    }

    /// Folds a large file, unless the undo must be merged, or needs folded lines to find its place.
    fn fold_for_undo(&self, entry: &HistoryEntry, file: &str, text: &str) -> Option<FoldedText> {
        let changed = entry.files.iter().find(|it| it.file == file)?;
        if sha256_hex(text.as_bytes()) != changed.after {
            return None;
        }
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

    /// Returns the current files without a change.
    pub(crate) fn draft_undo(
        &self,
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
        let changed_files = Vec::from_iter(entry.files.iter().filter(|it| it.before != it.after));
        for changed in &changed_files {
            if changed.hunks.is_empty() {
                return Err(EditorError::undo_conflict("this change is too large to undo"));
            }
            drafts.replace_content(&changed.file, &config_dir, fold, |text, whole| {
                let is_latest = sha256_hex(whole) == changed.after;
                let text = match is_latest.then(|| revert_lines(changed, entry, text)).flatten() {
                    Some(reverted) => reverted,
                    None => self.revert_objects(changed, entry, text)?,
                };
                if text.is_empty() && changed.before == sha256_hex(b"") {
                    created.push(&changed.file);
                }
                Ok(text)
            })?;
        }
        drafts.check_hashes(hashes)?;
        let mut files = drafts.into_files();
        if files.is_empty() && !changed_files.is_empty() {
            return Err(EditorError::undo_conflict("the files no longer have this change"));
        }
        for file in files.iter_mut().filter(|it| created.contains(&&it.replacement.target.name)) {
            file.replacement.new_content.clear();
        }
        Ok(files)
    }

    /// Merges the reverse of a change with everything that has followed it.
    fn revert_objects(
        &self,
        changed: &ChangedFile,
        entry: &HistoryEntry,
        current: &str,
    ) -> Result<String, EditorError> {
        let (file, entries) = (&changed.file, self.history.list()?);
        let later = entries.iter().filter(|it| it.number > entry.number);
        let rewound = rewind(file, current, later, &changed.after);
        // If the history has a gap, any version that still has the changed lines will do.
        let mut candidates = [&*rewound, current].into_iter();
        let versions = candidates.find_map(|it| Some((it, revert_lines(changed, entry, it)?)));
        let since = format!("change {}", entry.number);
        let (after, before) = versions.ok_or_else(|| {
            EditorError::undo_conflict(format!(
                "the same lines of {file:?} were modified after {since}"
            ))
        })?;
        let texts = Versions { base: after, mine: &*before, theirs: current };
        let merged = merge_file(file, texts, MergeSide::Theirs);
        if merged.conflicts.is_empty() {
            let state = self.current_state();
            let is_active =
                |name: &str| state.runtime.middlewares.contains_key(&format!("{name}@file"));
            let completed = restore_shared_redirects(file, &merged.text, texts, is_active);
            return Ok(completed.unwrap_or(merged.text));
        }
        Err(EditorError::merge_conflict(describe_conflicts(file, &merged.conflicts, texts), &since))
    }
}

/// Returns `None` if `text` lacks the changed lines, or has them at other options.
fn revert_lines(changed: &ChangedFile, entry: &HistoryEntry, text: &str) -> Option<String> {
    let reverted = changed.revert(text, &entry.lines)?;
    changed_paths(&changed.file, text, &reverted).is_subset(&changed.paths).then_some(reverted)
}
