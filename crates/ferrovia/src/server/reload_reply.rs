//! Replies to `ferrovia reload`, once the files and the address lists that it reads are loaded.

use std::sync::Arc;
use std::time::Duration;

use cluster::ReloadRequest;
use config::Diagnostic;
use config::static_config::Providers;
use control::ControlPlaneState;
use provider_api::MergedProviderConfig;
use providers::{FileProvider, FileTexts};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::ProxyServer;

impl ProxyServer {
    /// Replies from a task, so that signals and further reloads do not wait for a download.
    pub(crate) fn reply_to_reload(&self, request: ReloadRequest, outcome: Result<(), String>) {
        let (lists, findings) = (self.check_added_lists(), self.find_dynamic_errors());
        tasks::spawn(async move {
            let reply = async {
                outcome?;
                lists.await?;
                Ok::<_, String>(json!({"findings": findings.await}).to_string())
            };
            let _ = request.send(reply.await);
        });
    }

    /// Returns what the dynamic configuration has that is not in effect, the files first.
    fn find_dynamic_errors(&self) -> impl Future<Output = Vec<Value>> + use<> {
        let mut state = self.process.control_state.subscribe();
        async move {
            if state.borrow().static_configuration.providers.file.is_some() {
                wait_for_files(&mut state).await;
            }
            let state = Arc::clone(&state.borrow());
            let of_files = state.diagnostics.iter().filter(|it| rejects_file(&state, it));
            let others = located_errors(&state.diagnostics).filter(|it| !rejects_file(&state, it));
            let view = |error: &Diagnostic| {
                let is_file = rejects_file(&state, error);
                json!({"code": error.code, "text": error.to_string(), "isFile": is_file})
            };
            of_files.chain(others).take(FINDINGS_MAX).map(view).collect()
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

/// The file provider reads on its own task, so this waits until the state shows what the files
/// contain now.
async fn wait_for_files(state: &mut watch::Receiver<Arc<ControlPlaneState>>) {
    let before = Arc::clone(&state.borrow());
    let files = read_files(&before).await;
    let is_loaded = |state: &Arc<ControlPlaneState>| {
        let both = file_update(state).zip(files.as_ref());
        both.is_some_and(|(active, files)| shows_files(active, files))
    };
    // A configured throttle holds back even the repair of an error.
    let throttle = before.static_configuration.providers.providers_throttle_duration;
    let is_configured = throttle != Providers::default().providers_throttle_duration;
    let delay =
        if is_configured { throttle.as_std().min(LARGE_FILES_TIMEOUT) } else { Duration::ZERO };
    if tokio::time::timeout(FILES_TIMEOUT + delay, state.wait_for(is_loaded)).await.is_ok() {
        return;
    }
    // A large file may still be loading. No error so far does not mean that it has none.
    if files.is_none() || files == read_files(&before).await {
        let is_decided = |state: &Arc<ControlPlaneState>| {
            is_loaded(state) || state.diagnostics.iter().any(|it| rejects_file(state, it))
        };
        let _ = tokio::time::timeout(LARGE_FILES_TIMEOUT, state.wait_for(is_decided)).await;
    }
}

/// Returns `true` if a finding means that a dynamic file, or a part of it, is not in effect.
fn rejects_file(state: &ControlPlaneState, finding: &Diagnostic) -> bool {
    let Some(settings) = &state.static_configuration.providers.file else { return false };
    let root = if settings.directory.is_empty() { &settings.filename } else { &settings.directory };
    match (finding.code, &finding.place) {
        // Only a warning, but the file's previous content stays active.
        ("empty-file", _) => true,
        ("unreadable-file" | "unreadable-directory", None) => finding.is_error(),
        (_, place) => {
            finding.is_error() && place.as_ref().is_some_and(|it| it.file.starts_with(root))
        }
    }
}

fn file_update(state: &ControlPlaneState) -> Option<&MergedProviderConfig> {
    state.updates.iter().find(|update| *update.provider == *"file").map(Arc::as_ref)
}

/// Decodes nothing: the memory that is reserved for a reload suffices only for the provider.
async fn read_files(state: &ControlPlaneState) -> Option<FileTexts> {
    let provider = FileProvider::new(state.static_configuration.providers.file.as_ref()?)?;
    tasks::spawn_blocking(move || provider.read_texts()).await.ok()?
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
const LARGE_FILES_TIMEOUT: Duration = Duration::from_secs(20);
const FINDINGS_MAX: usize = 20;
