//! Handlers of the calls that read and change files.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::static_config::Editor as Settings;
use config_edit::EditBudget;
use serde_json::{Value, json};

use crate::api_request::EditorRequest;
use crate::authorization::{Principal, Role};
use crate::config_dir::{ConfigDir, sha256_hex};
use crate::drafts::{FileDrafts, Folder, IfMatchHashes};
use crate::edit_base::EditBases;
use crate::edit_request::EditRequest;
use crate::error::EditorError;
use crate::file_content::{
    content_to_json, redact_content, redact_for_repair, try_content_to_json,
};
use crate::object_graph::ObjectGraph;
use crate::{Author, Editor, active_files, site_form};

impl Editor {
    /// Lists the files, or returns one.
    pub(super) fn get_files(
        &self,
        request: &EditorRequest,
        principal: &Principal,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let config_dir = ConfigDir::new(&settings.folder)?.only_provider_files(&self.validator);
        let state = Arc::clone(&self.state.borrow());
        let failed =
            active_files::failed_files(&state).filter_map(|it| config_dir.relative_name(it));
        let failed = BTreeSet::from_iter(failed);
        let view = |name: &str, has_text: bool| {
            let place = config_dir.resolve_file(name)?;
            let bytes = place.read()?;
            let text = String::from_utf8_lossy(&bytes);
            let reason = place.check_editable(&text).err().map(|rejection| rejection.reason);
            let is_broken = || failed.contains(name) && try_content_to_json(name, &text).is_none();
            let reason = reason.or_else(|| is_broken().then_some("syntax"));
            // With the redacted text, a hash lets its reader test guesses of a secret.
            let hash = (principal.role > Role::Viewer).then(|| sha256_hex(&bytes));
            let mut view = json!({"file": name, "hash": hash, "reason": reason});
            if has_text {
                if let (Some(hash), Ok(text)) = (&hash, str::from_utf8(&bytes)) {
                    self.remember_version(name, hash, text);
                }
                if let Some(router) = request.query_param("site") {
                    view["site"] = json!(site_form::read_site(&state, name, &text, &router));
                }
                let text = match principal.role >= Role::Editor && principal.hosts.is_none() {
                    true => self.redactions.redact(name, &text, redact_for_repair),
                    false => self.redactions.redact(name, &text, redact_content),
                };
                view["value"] = content_to_json(name, &text);
                view["text"] = text.into();
            }
            Ok::<_, EditorError>(view)
        };
        if let Some(file) = request.query_param("file") {
            return view(&file, true);
        }
        let names = active_files::loaded_files(&state)
            .filter_map(|source| config_dir.relative_name(source.path));
        let mut names = Vec::from_iter(names);
        // A file that has never parsed is not loaded.
        names.extend(Vec::from_iter(failed.iter().filter(|it| !names.contains(it)).cloned()));
        let views = names.into_iter().map(|name| {
            view(&name, false).unwrap_or_else(
                |rejection| json!({"file": name, "hash": null, "reason": rejection.reason}),
            )
        });
        Ok(views.collect())
    }

    pub(super) fn apply(
        self: &Arc<Self>,
        request: &EditorRequest,
        principal: &Principal,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let hashes = IfMatchHashes::parse(&request.if_match)?;
        let edit = EditRequest::parse(request, principal)?;
        let committed = self.change_latest(|| {
            let (drafts, draft_result) = self.build_drafts(&edit, request, principal, settings)?;
            // Check the hashes first: an edit may fail only because its file has changed.
            drafts.check_hashes(&hashes)?;
            draft_result?;
            let mut author = Author::new(principal, request, None);
            author.allows_api_exposure = principal.has_confirmed(edit.confirm_open_api);
            self.commit(drafts.into_replacements(), &author, settings)
        })?;
        self.finish_commit(committed, settings)
    }

    /// Computes the new file contents for an edit. Returns the drafts even if a change is rejected.
    #[allow(clippy::type_complexity)]
    pub(crate) fn build_drafts(
        &self,
        edit: &EditRequest,
        request: &EditorRequest,
        principal: &Principal,
        settings: &Settings,
    ) -> Result<(FileDrafts, Result<(), EditorError>), EditorError> {
        let state = Arc::clone(&self.state.borrow());
        let mut budget = EditBudget::default();
        if principal.hosts.is_some() {
            let catalog = ObjectGraph::new(state.updates.iter().map(|it| &**it));
            let scope =
                self.host_scope(&Author::new(principal, request, None), &state, &catalog)?;
            let mut paths = edit.changes.iter().map(|it| it.path.as_deref().unwrap_or_default());
            paths.try_for_each(|path| scope.check_path(path))?;
            budget = EditBudget::new(SCOPED_PARSE_BYTES_MAX);
        }
        let config_dir = ConfigDir::new(&settings.folder)?.only_provider_files(&self.validator);
        let bases = EditBases { editor: self, edit, is_scoped: principal.hosts.is_some() };
        let mut build = |fold: Folder<'_>| {
            let mut drafts = FileDrafts::default();
            let result = drafts.apply_changes(
                &bases,
                &config_dir,
                &state,
                &settings.file,
                &mut budget,
                fold,
            );
            (drafts, result)
        };
        Ok(match build(&|file, text| self.fold(file, text, &edit.changes)) {
            // An error needs the line numbers of the whole file.
            (drafts, Err(_)) if drafts.has_folds() => build(&|_, _| None),
            built => built,
        })
    }
}

/// Bytes parsed per request of an editor limited by `hosts`.
const SCOPED_PARSE_BYTES_MAX: usize = 64 << 20;
