//! Validates and commits changes atomically across files, records them in the history, and reverts
//! them.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_http::response::ApiResponse;
use config::static_config::Editor as Settings;
use config::{Diagnostic, Severity};
use control::ControlPlaneState;
use serde_json::Value;
use storage::staged_file::StagedFile;
use storage::store::{Store, WriteCondition};

use crate::config_dir::{FileReplacement, not_read_error, sha256_hex};
use crate::drafts::{IfMatchHashes, decode_content, precondition_error};
use crate::edit_response::{build_response, findings_to_json};
use crate::error::{Durability, EditorError};
use crate::file_content::redact_content;
use crate::history::HistoryEntry;
use crate::host_scope::{ChangeOrigin, HostScope};
use crate::object_graph::ObjectGraph;
use crate::validate::{CallerRoute, ValidationReport};
use crate::{
    Author, Editor, PENDING_COMMIT_KEY, active_files, cost_limits, editor_settings, format_rfc3339,
    host_scope, new_upstreams, related_objects, unix_now,
};

/// A change that is written on this node.
pub(crate) struct Committed {
    /// The response of `apply`.
    response: Value,
    durability: Durability,
}

/// A change without errors.
pub(crate) struct ValidChange {
    pub(crate) report: ValidationReport,
    /// The fingerprints for [`HistoryEntry::authored`].
    authored: BTreeSet<String>,
    pub(crate) new_upstreams: BTreeSet<String>,
}

/// How much of the configuration is validated.
#[derive(Clone, Copy)]
pub(crate) enum ValidationExtent<'a> {
    All,
    /// What the change can interact with. Holds the changed files without their folded objects.
    Related(&'a [FileReplacement]),
}

impl Editor {
    /// Validates the new file contents and computes their effect. Returns `None` if nothing
    /// changes.
    pub(crate) fn validate(
        &self,
        replacements: &[FileReplacement],
        author: &Author<'_>,
        extent: ValidationExtent<'_>,
    ) -> Result<Option<ValidChange>, EditorError> {
        if replacements.is_empty() {
            return Ok(None);
        }
        for FileReplacement { target, .. } in replacements {
            if !self.validator.is_provider_file(&target.path) {
                return Err(not_read_error(&target.name));
            }
        }
        let texts: BTreeMap<PathBuf, Arc<str>> = replacements
            .iter()
            .map(|it| (it.target.path.clone(), it.new_content.as_str().into()))
            .collect();
        let excerpts = match extent {
            ValidationExtent::All => replacements,
            ValidationExtent::Related(excerpts) => excerpts,
        };
        let touched = author.hosts.map(|_| host_scope::check_changed_keys(excerpts)).transpose()?;
        cost_limits::check_regexes(excerpts)?;
        let updates = self.validator.decode_with_files(&texts);
        let [mut old, mut new] = updates.each_ref().map(ObjectGraph::new);
        let mut authored = BTreeSet::new();
        if let Some(touched) = &touched {
            updates
                .iter()
                .try_for_each(|updates| host_scope::check_single_definition(updates, touched))?;
            // The objects of a file that no longer parses remain active.
            let state = Arc::clone(&self.state.borrow());
            for (id, object) in ObjectGraph::new(state.updates.iter().map(|it| &**it)).0 {
                if let btree_map::Entry::Vacant(entry) = old.0.entry(id.clone()) {
                    new.0.entry(id).or_insert_with(|| object.clone());
                    entry.insert(object);
                }
            }
            let origin = if author.reverted_entry.is_some() {
                ChangeOrigin::History
            } else {
                ChangeOrigin::Request
            };
            authored =
                self.host_scope(author, &state, &old)?.authorize_change(&new, touched, origin)?;
        } else {
            cost_limits::reject_special_files(excerpts)?;
        }
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let related = match extent {
            ValidationExtent::All => None,
            ValidationExtent::Related(_) => {
                related_objects::select(&updates, [&old, &new], &configuration)
            }
        };
        let [old, new] =
            related.as_ref().map_or([old, new], |it| it.each_ref().map(ObjectGraph::new));
        cost_limits::check_middleware_expansion(&old, &new)?;
        let new_upstreams = new_upstreams::find(&old, &new);
        let mut report = related
            .map(|[old, new]| self.validator.validate(&old, &new, author.route))
            .filter(|report| !report.findings.iter().any(related_objects::needs_all_objects))
            .unwrap_or_else(|| self.validator.validate(&updates[0], &updates[1], author.route));
        if author.hosts.is_some() && !report.api_exposing_routers.is_empty() {
            return Err(host_scope::scope_error("publish the API"));
        }
        // A rollback and a choice between versions restore what was active, with any gaps.
        if author.name.is_some() && author.discarded_contents.is_none() {
            let gaps = report.findings.iter_mut().filter(|it| it.code == "unprotected-path");
            gaps.for_each(|it| it.severity = Severity::Error);
        }
        let adds_errors = report.findings.iter().any(Diagnostic::is_error);
        match adds_errors && !self.may_restore_errors(replacements, author) {
            true => Err(EditorError::validation_failed(findings_to_json(&report.findings))),
            false => Ok(Some(ValidChange { report, authored, new_upstreams })),
        }
    }

    /// Returns `true` for the automatic rollback of the latest change. Its errors are those that
    /// the change has fixed, and they must not keep the author locked out.
    fn may_restore_errors(&self, replacements: &[FileReplacement], author: &Author<'_>) -> bool {
        let Some(entry) = author.reverted_entry.filter(|_| author.name.is_none()) else {
            return false;
        };
        let entries = self.history.list().unwrap_or_default();
        let is_latest = entries.first().is_some_and(|it| it.lookup_id() == entry.lookup_id());
        // A text that does not parse would leave the change active.
        let parses =
            |it: &FileReplacement| decode_content(&it.target.name, &it.new_content, None).is_some();
        is_latest && replacements.iter().all(parses)
    }

    /// Returns the scope of an author who is limited by `hosts`.
    pub(crate) fn host_scope<'a>(
        &'a self,
        author: &Author<'a>,
        state: &'a ControlPlaneState,
        graph: &'a ObjectGraph,
    ) -> Result<HostScope<'a>, EditorError> {
        let entries = self.history.list()?.into_iter();
        let own = entries.filter(|entry| entry.who.as_deref() == author.name);
        let authored = own.flat_map(|entry| entry.authored).collect();
        Ok(HostScope::new(
            author.hosts.unwrap_or_default(),
            &state.static_configuration,
            &*self.validator,
            authored,
            graph,
        ))
    }

    /// Writes the new contents, records the change, and on a standalone node waits until it is active.
    pub(crate) fn commit(
        self: &Arc<Self>,
        replacements: Vec<FileReplacement>,
        author: &Author<'_>,
        settings: &Settings,
    ) -> Result<Committed, EditorError> {
        self.check_store(author)?;
        let (mut durability, mut is_in_store) = (Durability::default(), None);
        let Some(ValidChange { report, authored, .. }) =
            self.validate(&replacements, author, ValidationExtent::All)?
        else {
            return Ok(Committed {
                response: build_response(std::iter::empty(), None),
                durability,
            });
        };
        // A version that an owner chooses for all nodes is already active on one of them.
        if !report.api_exposing_routers.is_empty()
            && !author.allows_api_exposure
            && author.discarded_contents.is_none()
        {
            return Err(EditorError::exposes_api(Vec::from_iter(report.api_exposing_routers)));
        }
        let summary = match author.discarded_contents {
            Some(_) => format!("chose a version for all nodes: {}", report.summary),
            None => report.summary.clone(),
        };
        let mut entry = HistoryEntry {
            who: author.name.map(str::to_owned),
            from: author.client_ip.clone(),
            undoes: author.reverted_entry.map(|undone| undone.number),
            undoes_id: author.reverted_entry.map(|undone| undone.id.clone()).unwrap_or_default(),
            keep_before: report
                .locks_out_caller
                .then(|| unix_now() + settings.confirm.as_std().as_secs()),
            authored,
            ..self.history.new_entry(summary, &replacements, &self.current_state())?
        };
        if let Some(cluster) = &self.cluster {
            // Every node schedules the rollback when it sees the entry.
            let is_stored =
                self.publish_change(cluster, &mut entry, &replacements, author, &mut durability)?;
            is_in_store = cluster.has_store().then_some(is_stored);
            durability.defer_not_durable(self.history.truncate(settings.history))?;
        } else {
            self.record_and_replace(&entry, &replacements, author)?;
            self.schedule_rollback(&entry);
            // The change is in effect whether these succeed or not. They log their errors.
            let _ = self.history.save_snapshots(&replacements);
            let _ = self.history.truncate(settings.history);
            self.wait_until_applied(&replacements);
        }
        tracing::info!(
            number = entry.number,
            who = author.name,
            summary = entry.summary,
            "configuration changed through the API"
        );
        let files = replacements.iter().map(|it| {
            let text = self.redactions.redact(&it.target.name, &it.new_content, redact_content);
            (it, sha256_hex(it.new_content.as_bytes()), text)
        });
        let mut response = build_response(files, Some(&report));
        response["number"] = entry.number.into();
        response["headline"] = entry.headline.into();
        if let Some(is_in_store) = is_in_store {
            response["inStore"] = is_in_store.into();
        }
        if !entry.id.is_empty() {
            response["id"] = entry.id.into();
        }
        if let Some(until) = entry.keep_before {
            response["keepBefore"] = format_rfc3339(until).into();
        }
        Ok(Committed { response, durability })
    }

    /// Records a change before it writes the files, because an undo or a rollback needs the entry.
    fn record_and_replace(
        &self,
        entry: &HistoryEntry,
        replacements: &[FileReplacement],
        author: &Author<'_>,
    ) -> Result<(), EditorError> {
        let recorded = self.history.append(entry);
        // An automatic rollback must not wait for free space.
        let is_rollback = author.name.is_none();
        if !is_rollback {
            recorded?;
        }
        self.replace_files(replacements).inspect_err(|_| self.history.withdraw(entry))
    }

    /// Waits for all control nodes, and returns the response. The caller must not hold the lock.
    pub(crate) fn finish_commit(
        &self,
        Committed { mut response, durability }: Committed,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        if let (Some(cluster), Some(id)) = (&self.cluster, response["id"].as_str()) {
            response["missingOn"] = self.await_cluster_activation(cluster, id, settings).into();
        }
        let mut missing = response["missingOn"].as_array().into_iter().flatten();
        let result = match missing.any(|node| node["reason"] == "conflict") {
            true => Err(EditorError::conflict()),
            false => durability.into_result(),
        };
        result.map_err(|error| {
            let fields = ["number", "id", "keepBefore", "missingOn"].into_iter();
            fields.fold(error, |error, name| error.with_field(name, response[name].clone()))
        })?;
        Ok(response)
    }

    /// Replaces all files, or none.
    pub(crate) fn replace_files(
        &self,
        replacements: &[FileReplacement],
    ) -> Result<(), EditorError> {
        let mut prepared = Vec::with_capacity(replacements.len());
        for replacement in replacements {
            match replacement.stage() {
                Ok(one) => prepared.push(one),
                Err(refused) => {
                    StagedFile::discard_all(&prepared);
                    return Err(refused);
                }
            }
        }
        if !replacements.iter().all(FileReplacement::is_unchanged_on_disk) {
            StagedFile::discard_all(&prepared);
            let now: Vec<_> =
                replacements.iter().map(|it| it.target.read()).collect::<Result<_, _>>()?;
            return Err(precondition_error(
                replacements.iter().map(|it| &it.target).zip(now.iter().map(Vec::as_slice)),
            ));
        }
        // If a crash interrupts a multi-file change, the next startup completes it.
        let is_several = prepared.len() > 1;
        let failed = |error: &dyn std::fmt::Display| {
            tracing::error!(%error, "failed to write a configuration change");
            EditorError::internal(format!("failed to write the change: {error}"))
        };
        if is_several {
            let pending = serde_json::to_value(&prepared).unwrap_or_default();
            let put = self.runtime.block_on(self.store.put(
                PENDING_COMMIT_KEY,
                pending,
                WriteCondition::Any,
            ));
            if let Err(error) = put {
                StagedFile::discard_all(&prepared);
                return Err(failed(&error));
            }
        }
        let finished = StagedFile::commit_all(&prepared);
        if finished.is_err() {
            StagedFile::discard_all(&prepared);
            restore_files(replacements);
        }
        if is_several {
            self.runtime
                .block_on(self.store.delete(PENDING_COMMIT_KEY, WriteCondition::Any))
                .map_err(|error| failed(&error))?;
        }
        finished.map_err(|error| failed(&error))
    }

    /// Waits, with a timeout, until the new contents are active.
    fn wait_until_applied(&self, replacements: &[FileReplacement]) {
        let mut state = self.state.clone();
        let is_applied = |state: &Arc<ControlPlaneState>| {
            replacements
                .iter()
                .all(|it| active_files::is_applied(state, &it.target.path, &it.new_content))
        };
        let waited = self.runtime.block_on(async {
            tokio::time::timeout(ACTIVATION_TIMEOUT, state.wait_for(is_applied)).await.is_ok()
        });
        if !waited {
            tracing::warn!("a configuration change was written but is not active yet");
        }
    }

    /// Reverts a change in the current file contents.
    pub(crate) fn revert(
        self: &Arc<Self>,
        entry: &HistoryEntry,
        author: &Author<'_>,
        hashes: &IfMatchHashes,
        settings: &Settings,
    ) -> Result<Committed, EditorError> {
        let files = self.draft_undo(entry, author, hashes, settings, &|_, _| None)?;
        let replacements = files.into_iter().map(|file| file.replacement).collect();
        let mut taken_back = self.commit(replacements, author, settings)?;
        if entry.keep_before.is_some() {
            taken_back.durability.defer_not_durable(self.history.mark_resolved(entry))?;
        }
        Ok(taken_back)
    }

    /// Schedules an automatic rollback of a change unless it is confirmed in time.
    pub(crate) fn schedule_rollback(self: &Arc<Self>, entry: &HistoryEntry) {
        let Some(deadline) = entry.keep_before else { return };
        let left = match self.is_local_change(entry) {
            true => Duration::from_secs(deadline.saturating_sub(unix_now())),
            // The deadline is on another node's clock, so the whole period starts now.
            false => Duration::from_secs(deadline.saturating_sub(entry.time))
                .saturating_add(PEER_ROLLBACK_DELAY),
        };
        let (editor, reference) = (Arc::clone(self), entry.lookup_id());
        self.runtime.spawn(tasks::boxed(async move {
            tokio::time::sleep(left).await;
            // After a restart, the deadline may have passed before any configuration is active.
            let mut state = editor.state.clone();
            if state.wait_for(|state| state.generation > 0).await.is_err() {
                return;
            }
            let _ = tasks::spawn_blocking(move || editor.roll_back_unconfirmed(&reference)).await;
        }));
    }

    fn roll_back_unconfirmed(self: &Arc<Self>, reference: &str) {
        let Ok(entry) = self.history.find(reference) else { return };
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let Some((_, settings)) =
            editor_settings(&configuration).filter(|_| entry.keep_before.is_some())
        else {
            return;
        };
        let (way, number, reverted_entry) = (CallerRoute::default(), entry.number, Some(&entry));
        let author = Author {
            name: None,
            hosts: None,
            client_ip: None,
            route: &way,
            reverted_entry,
            discarded_contents: None,
            allows_api_exposure: true,
        };
        // It may have been confirmed while this waited for the lock.
        let is_unconfirmed =
            || self.history.find(reference).is_ok_and(|it| it.keep_before.is_some());
        let result = self.change_latest(|| match is_unconfirmed() {
            true => self.revert(&entry, &author, &IfMatchHashes::Any, settings),
            false => Err(EditorError::change_not_found(reference)),
        });
        match result {
            Err(_) if !is_unconfirmed() => {}
            Ok(_) => tracing::warn!(number, "rolled back an unconfirmed change"),
            Err(refused) => {
                let why: ApiResponse = refused.into();
                let why = String::from_utf8_lossy(&why.body).into_owned();
                tracing::error!(number, why, "failed to roll back an unconfirmed change");
                if self.is_local_change(&entry) {
                    let _ = self.history.mark_resolved(&entry);
                }
            }
        }
    }

    fn is_local_change(&self, entry: &HistoryEntry) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| cluster.node_name() == entry.node)
    }
}

/// Restores the files after a partial replacement.
fn restore_files(replacements: &[FileReplacement]) {
    for FileReplacement { target, old_content, .. } in replacements {
        if target.read().is_ok_and(|bytes| bytes != *old_content)
            && let Err(error) = std::fs::write(&target.path, old_content)
        {
            tracing::error!(file = target.name, %error, "failed to restore the file");
        }
    }
}

/// Longer than the control plane waits for name resolution and similar delays.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How much longer the other nodes wait before they roll back a change in place of its own node.
const PEER_ROLLBACK_DELAY: Duration = Duration::from_secs(5);
