//! Keeps the last known good configuration of local files in the data directory.
//!
//! A background task follows the published state, so the control loop never waits for a write. At
//! startup, the stored versions take the place of the previous configuration, and the usual rules
//! decide whether they are needed. Remote providers are not stored: their addresses may have been
//! reassigned by then.

mod directory;
mod record_file;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use config::static_config::StaticConfiguration;
use provider_api::{LastGoodSource, LocalSources, MergedProviderConfig, Provider, SourceSet};
use tokio::sync::watch;

use self::directory::StoreDirectory;
use self::record_file::{is_deleted, is_read_only};
use crate::ControlPlaneState;
use crate::evaluate::{ObjectsRecord, RestoredObjects};

/// The stored last known good configuration of a process.
#[derive(Default)]
pub struct LastGoodStore {
    /// `None` before the first write.
    directory: Mutex<Option<StoreDirectory>>,
    /// Set once another process has taken over.
    is_closed: AtomicBool,
    restored_from: OnceLock<PathBuf>,
}

/// What an earlier process stored for a provider.
#[derive(Default)]
pub(crate) struct RestoredConfig {
    pub(crate) sources: Vec<LastGoodSource>,
    pub(crate) objects: Option<RestoredObjects>,
}

/// Why the new process of an upgrade would lack a last known good version.
#[derive(Debug, thiserror::Error)]
pub enum LastGoodError {
    #[error("only that of the file provider is stored")]
    OtherProvider,
    #[error("file {0:?} was deleted")]
    FileDeleted(String),
    #[error("failed to store it in dataDir: {0}")]
    Io(io::Error),
    #[error("storing it in dataDir did not finish")]
    Timeout,
    #[error("the new binary cannot read it")]
    UnknownFormat,
}

impl LastGoodStore {
    /// Returns the directory that was read at startup, unless that failed in whole or in part.
    pub fn restored_from(&self) -> Option<&Path> {
        self.restored_from.get().map(PathBuf::as_path)
    }

    /// Verifies and completes the stored configuration for a new process. Returns its directory.
    ///
    /// # Errors
    /// If the new process could not restore every active last known good version.
    pub async fn prepare_upgrade(
        self: Arc<Self>,
        state: Arc<ControlPlaneState>,
    ) -> Result<PathBuf, LastGoodError> {
        let prepare = move || {
            let (update, local) = local_update(&state).ok_or(LastGoodError::OtherProvider)?;
            let mut updates = state.updates.iter();
            if updates.any(|it| it.uses_last_good && it.local_sources.is_none())
                || state.evaluated.0.as_ref().is_none_or(|it| !it.is_restorable_from(update))
            {
                return Err(LastGoodError::OtherProvider);
            }
            let mut stale = local.sources.iter().filter(|source| source.is_stale);
            if let Some(source) = stale.find(|source| is_deleted(Path::new(&*source.name))) {
                return Err(LastGoodError::FileDeleted(source.name.to_string()));
            }
            // Compare every record with the disk, which anything may have changed.
            *self.directory.lock().unwrap_or_else(PoisonError::into_inner) = None;
            self.save_blocking(&state)
                .map_err(LastGoodError::Io)?
                .ok_or(LastGoodError::OtherProvider)
        };
        match tokio::time::timeout(UPGRADE_TIMEOUT, tasks::spawn_blocking(prepare)).await {
            Ok(Ok(outcome)) => outcome,
            _ => Err(LastGoodError::Timeout),
        }
    }

    /// Reads what is stored for a provider. Blocks.
    pub(crate) fn load(
        &self,
        configuration: &StaticConfiguration,
        provider: &dyn Provider,
    ) -> Option<RestoredConfig> {
        let name = provider.name();
        let directory = StoreDirectory::new(configuration, &name, provider.local_root()?).ok()?;
        let loaded = directory.load().inspect_err(|error| log_failure("read", error)).ok()?;
        let files = SourceSet::from_last_good(&loaded.sources).merge_last_good(&name);
        let objects = loaded.objects.and_then(|it| RestoredObjects::new(name, files, it));
        if objects.is_some() && !loaded.has_errors {
            let _ = self.restored_from.set(directory.path);
        }
        Some(RestoredConfig { sources: loaded.sources, objects })
    }

    /// Stores each published state. A full disk is retried; other failures wait for a change.
    pub(crate) async fn persist_changes(
        self: Arc<Self>,
        mut states: watch::Receiver<Arc<ControlPlaneState>>,
    ) {
        let mut last_error = None;
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let error = Arc::clone(&self).store(state).await.err();
            if let Some(error) = error.as_ref().filter(|error| Some(error.kind()) != last_error) {
                log_failure("store", error);
            }
            last_error = error.map(|error| error.kind());
            let is_full =
                matches!(last_error, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded));
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY_INTERVAL), if is_full => {}
            }
        }
    }

    /// Stores the final state at shutdown, with a short timeout.
    pub(crate) async fn flush(self: Arc<Self>, state: Arc<ControlPlaneState>) {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.store(state)).await;
    }

    /// Stops writing, because another process has taken over.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    async fn store(self: Arc<Self>, state: Arc<ControlPlaneState>) -> io::Result<()> {
        if local_update(&state).is_none() {
            return Ok(());
        }
        tasks::spawn_blocking(move || self.save_blocking(&state).map(drop)).await?
    }

    /// Returns the directory, or `None` if there is nothing to store. Blocks.
    fn save_blocking(&self, state: &ControlPlaneState) -> io::Result<Option<PathBuf>> {
        let mut current = self.directory.lock().unwrap_or_else(PoisonError::into_inner);
        let (Some((update, local)), Some(evaluated), false) =
            (local_update(state), &state.evaluated.0, self.is_closed.load(Ordering::Relaxed))
        else {
            return Ok(None);
        };
        let wanted =
            StoreDirectory::new(&state.static_configuration, &update.provider, &local.root)?;
        current.take_if(|directory| !directory.has_same_paths(&wanted));
        let directory = current.get_or_insert_with(|| {
            wanted.remove_orphans();
            wanted
        });
        directory.save(&local.sources, &ObjectsRecord::new(evaluated, update))?;
        Ok(Some(directory.path.clone()))
    }
}

fn local_update(state: &ControlPlaneState) -> Option<(&MergedProviderConfig, &LocalSources)> {
    state.updates.iter().find_map(|update| Some((&**update, update.local_sources.as_deref()?)))
}

/// Logs a failure. Running without a usable data directory is normal.
fn log_failure(action: &str, error: &io::Error) {
    let message = format!("failed to {action} the last known good configuration in dataDir");
    if is_read_only(error) || matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
    {
        tracing::debug!(%error, "{message}");
    } else {
        tracing::warn!(%error, "{message}");
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);
