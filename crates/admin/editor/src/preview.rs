//! `POST /api/edit/preview`. A form sends one after each input, so it parses only the edited
//! objects of a large file, and builds only the related sites. `apply` validates everything.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::static_config::Editor as Settings;
use config_edit::{FoldedText, KeyPathSegment};
use edit_history::diff;
use serde_json::{Value, json};

use crate::api_request::EditorRequest;
use crate::authorization::Principal;
use crate::commit::ValidationExtent;
use crate::config_dir::{FileReplacement, sha256_hex};
use crate::drafts::DraftedFile;
use crate::edit_request::{EditRequest, RequestedChange};
use crate::edit_response::build_response;
use crate::error::EditorError;
use crate::file_content::{redact_content, redact_lines};
use crate::history::Description;
use crate::{Author, Editor, active_files, history, new_upstreams};

/// What a preview does with the health checks that servers would newly get.
#[derive(Clone, Copy)]
pub(crate) enum HealthChecks {
    /// Sends no request: a form previews addresses that are only half typed.
    Count,
    Run,
}

impl HealthChecks {
    pub(crate) fn requested(is_requested: bool) -> Self {
        if is_requested { Self::Run } else { Self::Count }
    }
}

impl Editor {
    pub(super) fn preview(
        &self,
        request: &EditorRequest,
        principal: &Principal,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let edit = EditRequest::parse(request, principal)?;
        let (drafts, draft_result) = self.build_drafts(&edit, request, principal, settings)?;
        draft_result?;
        let author = Author::new(principal, request, None);
        let checks = HealthChecks::requested(edit.run_health_checks);
        let mut outcome = self.preview_files(&drafts.into_files(), &author, checks)?;
        if !edit.certificates.is_empty() {
            outcome["certificates"] = edit.certificates.into();
        }
        Ok(outcome)
    }

    pub(super) fn preview_files(
        &self,
        files: &[DraftedFile],
        author: &Author<'_>,
        checks: HealthChecks,
    ) -> Result<Value, EditorError> {
        let replacements: Vec<_> = files.iter().map(|it| it.replacement.clone()).collect();
        let excerpts: Vec<_> = files.iter().map(excerpt).collect();
        let change = self.validate(&replacements, author, ValidationExtent::Related(&excerpts))?;
        let (report, upstreams) = change.map(|it| (it.report, it.new_upstreams)).unzip();
        let views = files.iter().map(|it| {
            (&it.replacement, sha256_hex(&it.replacement.old_content), redacted_text(it))
        });
        let mut outcome = build_response(views, report.as_ref());
        outcome["lines"] = files.iter().map(redacted_diff).collect::<String>().into();
        if report.is_some() {
            outcome["headline"] =
                Description::new(&self.current_state(), &excerpts).headline.into();
        }
        // As with the certificate test, an editor limited by `hosts` may not probe the network.
        let upstreams = upstreams.filter(|_| author.hosts.is_none()).unwrap_or_default();
        let refusing = self.runtime.block_on(new_upstreams::refusing(&upstreams));
        if !refusing.is_empty() {
            outcome["refusingUpstreams"] = refusing.into();
        }
        let trials = report.iter().flat_map(|it| &it.new_health_checks);
        let trials =
            Vec::from_iter(trials.filter(|it| it.is_known_server || author.hosts.is_none()));
        match checks {
            _ if trials.is_empty() => {}
            HealthChecks::Count => outcome["untriedHealthChecks"] = trials.len().into(),
            HealthChecks::Run => {
                let failures = self.runtime.block_on(new_upstreams::failing_health_checks(&trials));
                outcome["failingHealthChecks"] = failures.into();
            }
        }
        if let Some(report) = report.as_ref().filter(|it| !it.broken_redirects.is_empty()) {
            outcome["brokenRedirects"] = json!(report.broken_redirects);
        }
        if let Some(report) = report.as_ref().filter(|it| !it.api_exposing_routers.is_empty()) {
            outcome["opensApi"] = json!(report.api_exposing_routers);
        }
        if report.is_some_and(|report| report.locks_out_caller) {
            outcome["closesWay"] = true.into();
        }
        if self.cluster.as_ref().is_some_and(|cluster| cluster.may_have_peers()) {
            outcome["hasOtherNodes"] = true.into();
        }
        Ok(outcome)
    }

    /// Folds a large file whose content is active, if each change is within one object.
    pub(crate) fn fold(
        &self,
        file: &str,
        text: &str,
        changes: &[RequestedChange],
    ) -> Option<FoldedText> {
        let names =
            changes.iter().map(|change| match (&change.text, change.path.as_ref()?.get(2)?) {
                (None, KeyPathSegment::Name(name)) => Some(name.to_ascii_lowercase()),
                _ => None,
            });
        self.fold_around(file, text, &names.collect::<Option<_>>()?)
    }

    /// Folds all objects but those with these names, which are in lowercase.
    pub(crate) fn fold_around(
        &self,
        file: &str,
        text: &str,
        names: &BTreeSet<String>,
    ) -> Option<FoldedText> {
        let (redactions, state) =
            (self.redactions.find(file, text)?, Arc::clone(&self.state.borrow()));
        let source = active_files::loaded_files(&state)
            .find(|it| it.content.text().is_some_and(|active| **active == *text))?;
        FoldedText::new(source.content, redactions, &|it| names.contains(&it.to_ascii_lowercase()))
    }
}

/// Returns both versions of a file without its folded objects.
fn excerpt(DraftedFile { replacement, folded }: &DraftedFile) -> FileReplacement {
    let Some((old, new)) = folded else { return replacement.clone() };
    let target = replacement.target.clone();
    FileReplacement { target, old_content: old.text().into(), new_content: new.clone() }
}

fn redacted_text(DraftedFile { replacement, folded }: &DraftedFile) -> String {
    let name = &replacement.target.name;
    let text =
        folded.as_ref().and_then(|(old, new)| old.unfold_redacted(&redact_content(name, new)));
    text.unwrap_or_else(|| redact_content(name, &replacement.new_content))
}

fn redacted_diff(DraftedFile { replacement, folded }: &DraftedFile) -> String {
    let name = &replacement.target.name;
    let lines = folded.as_ref().and_then(|(old, new)| {
        old.pad_lines(redact_lines(name, old.text())).zip(old.pad_lines(redact_lines(name, new)))
    });
    let Some((before, after)) = lines else { return history::replacement_diff(replacement) };
    let old = String::from_utf8_lossy(&replacement.old_content);
    diff::format_unified(name, (&old, &replacement.new_content), (&before, &after))
}
