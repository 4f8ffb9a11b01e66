//! Replies to `ferrovia reload`, once the files and the address lists that it reads are loaded.

use std::sync::Arc;
use std::time::Duration;

use cluster::ReloadRequest;
use config::Diagnostic;
use control::ControlPlaneState;
use provider_api::MergedProviderConfig;
use providers::{FileProvider, FileTexts};
use serde_json::{Value, json};

use super::ProxyServer;

impl ProxyServer {
    /// Replies from a task, so that signals and further reloads do not wait for a download.
    pub(crate) fn reply_to_reload(&self, request: ReloadRequest, outcome: Result<(), String>) {
        let (lists, findings) = (self.check_added_lists(), self.find_dynamic_errors());
        tokio::spawn(async move {
            let reply = async {
                outcome?;
                lists.await?;
                Ok::<_, String>(json!({"findings": findings.await}).to_string())
            };
            let _ = request.send(reply.await);
        });
    }

    /// Returns the errors that have a location in the dynamic configuration. The file provider
    /// reads on its own task, so this waits until the state shows what the files contain now.
    fn find_dynamic_errors(&self) -> impl Future<Output = Vec<Value>> + use<> {
        let mut state = self.process.control_state.subscribe();
        async move {
            let before = Arc::clone(&state.borrow());
            if before.static_configuration.providers.file.is_some() {
                let files = tokio::task::spawn_blocking(move || read_files(&before)).await;
                let files = files.ok().flatten();
                let is_loaded = state.wait_for(|state| {
                    let both = file_update(state).zip(files.as_ref());
                    both.is_some_and(|(active, files)| shows_files(active, files))
                });
                let _ = tokio::time::timeout(FILES_TIMEOUT, is_loaded).await;
            }
            let state = Arc::clone(&state.borrow());
            let errors = located_errors(&state.diagnostics).take(FINDINGS_MAX);
            errors.map(|error| json!({"code": error.code, "text": error.to_string()})).collect()
        }
    }

    /// Waits for the sources that reloads have added to address lists. Fails if one closes a site.
    fn check_added_lists(&self) -> impl Future<Output = Result<(), String>> + use<> {
        let state = self.process.control_state.subscribe();
        async move {
            let lists = Arc::clone(&state.borrow().address_lists);
            let missing = lists.wait_for_added_sources().await;
            let state = Arc::clone(&state.borrow());
            if missing.is_empty() {
                return Ok(());
            }
            let http = state.runtime.routers.keys().map(|it| (it, state.missing_list(it)));
            let tcp = state.runtime.tcp_routers.keys().map(|it| (it, state.missing_tcp_list(it)));
            let mut closed =
                http.chain(tcp).filter_map(|(it, list)| Some((it, missing.get(&list?)?)));
            let Some((router, reason)) = closed.next() else { return Ok(()) };
            let message = format!("{reason}; router {router} denies all requests until it loads");
            Err(util::terminal::escape_line(&message).into_owned())
        }
    }
}

fn file_update(state: &ControlPlaneState) -> Option<&MergedProviderConfig> {
    state.updates.iter().find(|update| *update.provider == *"file").map(Arc::as_ref)
}

/// Decodes nothing: the memory that is reserved for a reload suffices only for the provider.
fn read_files(state: &ControlPlaneState) -> Option<FileTexts> {
    FileProvider::new(state.static_configuration.providers.file.as_ref()?)?.read_texts()
}

/// The texts cannot show whether an error is current, because an unusable file is no source.
fn shows_files(active: &MergedProviderConfig, files: &FileTexts) -> bool {
    located_errors(&active.diagnostics).next().is_none() && files.are_sources_of(active)
}

fn located_errors(all: &[Diagnostic]) -> impl Iterator<Item = &Diagnostic> {
    all.iter().filter(|it| it.is_error() && it.place.is_some())
}

/// Files with errors never match, nor does a template that gives another result each time.
const FILES_TIMEOUT: Duration = Duration::from_secs(1);
const FINDINGS_MAX: usize = 20;
