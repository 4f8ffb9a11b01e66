//! Replies to `ferrovia reload`, once the files and the address lists that it reads are loaded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::ReloadRequest;
use config::Diagnostic;
use control::ControlPlaneState;
use provider_api::MergedProviderConfig;
use providers::FileProvider;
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
            if let Ok(Some(files)) = tokio::task::spawn_blocking(move || read_files(&before)).await
            {
                let is_loaded = state.wait_for(|state| {
                    file_update(state).is_some_and(|active| shows_files(active, &files))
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

fn read_files(state: &ControlPlaneState) -> Option<MergedProviderConfig> {
    let provider = FileProvider::new(state.static_configuration.providers.file.as_ref()?)?;
    let known = file_update(state).map(|it| it.locations.sources.as_slice()).unwrap_or_default();
    Some(provider.load_with_overrides(&BTreeMap::new(), known))
}

/// With errors, the objects cannot be compared: the active update has their last good versions.
fn shows_files(active: &MergedProviderConfig, files: &MergedProviderConfig) -> bool {
    let [shown, expected] = [active, files]
        .map(|update| Vec::from_iter(located_errors(&update.diagnostics).map(|it| &it.place)));
    shown == expected && (!expected.is_empty() || active.configuration == files.configuration)
}

fn located_errors(all: &[Diagnostic]) -> impl Iterator<Item = &Diagnostic> {
    all.iter().filter(|it| it.is_error() && it.place.is_some())
}

/// A template can give another result each time, and then never matches.
const FILES_TIMEOUT: Duration = Duration::from_secs(1);
const FINDINGS_MAX: usize = 20;
