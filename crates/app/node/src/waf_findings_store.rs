//! Stores the findings of WAF middlewares in the data directory.
//!
//! No request waits for that. Findings that cannot be stored stay in memory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use cluster::content_version;
use routing::compile::RuntimeStatus;
use storage::store::{DirectoryStore, Store, StoreError, WriteCondition};
use tokio::sync::Notify;
use waf_findings::{FindingsRecorder, FindingsTable, RETENTION_MILLIS, WafStatus, unix_millis};

/// Lives as long as the process. Clones share their state.
#[derive(Clone)]
pub(crate) struct WafFindingsStore(Arc<Shared>);

struct Shared {
    store: DirectoryStore,
    /// Recorders that are new since the last pass, by middleware name.
    new_recorders: Mutex<Vec<(String, Arc<FindingsRecorder>)>>,
    /// Held during a pass.
    state: tokio::sync::Mutex<PassState>,
    change_signal: Arc<Notify>,
}

#[derive(Default)]
struct PassState {
    recorders: Vec<(String, Arc<FindingsRecorder>)>,
    /// The last error was logged, and no write has succeeded since.
    is_failing: bool,
}

/// The recorders that a pass writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    WithNewFindings,
    All,
}

impl WafFindingsStore {
    /// Starts the task that writes changes.
    pub(crate) fn start(data_dir: &Path) -> Self {
        let this = Self(Arc::new(Shared {
            store: DirectoryStore::new(data_dir),
            new_recorders: Mutex::default(),
            state: tokio::sync::Mutex::default(),
            change_signal: Arc::default(),
        }));
        tasks::spawn(this.clone().run_writer());
        this
    }

    /// Connects the middlewares that are new.
    pub(crate) fn attach_runtime(&self, runtime: &RuntimeStatus) {
        for (name, recorder) in recorders(runtime) {
            let changed = Arc::clone(&self.0.change_signal);
            if recorder.set_listener(move || changed.notify_one()) {
                let mut added = self.0.new_recorders.lock().unwrap_or_else(PoisonError::into_inner);
                added.push((name.clone(), Arc::clone(recorder)));
                self.0.change_signal.notify_one();
            }
        }
    }

    /// Loads what is not loaded yet, and writes all that is not stored yet.
    pub(crate) async fn flush(&self) {
        self.persist_recorders(Pass::All).await;
    }

    async fn run_writer(self) {
        self.remove_expired().await;
        loop {
            self.0.change_signal.notified().await;
            if self.persist_recorders(Pass::WithNewFindings).await {
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
        }
    }

    /// Returns `true` if it had findings to write.
    async fn persist_recorders(&self, pass: Pass) -> bool {
        let mut state = self.0.state.lock().await;
        let loaded = state.recorders.len();
        state
            .recorders
            .append(&mut self.0.new_recorders.lock().unwrap_or_else(PoisonError::into_inner));
        let mut has_written = false;
        for (index, (name, recorder)) in state.recorders.clone().iter().enumerate() {
            let is_due = recorder.has_unsaved() || pass == Pass::All;
            if !is_due && index < loaded {
                continue;
            }
            let unsaved = if is_due { recorder.take_unsaved() } else { FindingsTable::default() };
            has_written |= unsaved.has_denials();
            match self.merge_table(name, &unsaved).await {
                Ok(stored) => {
                    state.is_failing &= !unsaved.has_denials();
                    stored.into_iter().for_each(|stored| recorder.replace_saved(stored));
                }
                Err(error) => {
                    recorder.restore_unsaved(unsaved);
                    if !std::mem::replace(&mut state.is_failing, true) {
                        tracing::warn!(%error, middleware = name, "failed to store WAF findings; a restart will lose them");
                    }
                }
            }
        }
        state.recorders.retain(|(_, recorder)| Arc::strong_count(recorder) > 1);
        has_written
    }

    /// Adds to a middleware's stored table, and returns the result if there is one.
    async fn merge_table(
        &self,
        name: &str,
        unsaved: &FindingsTable,
    ) -> Result<Option<FindingsTable>, StoreError> {
        let (store, key) =
            (&self.0.store, format!("{KEY_PREFIX}{}", content_version(name.as_bytes())));
        loop {
            let object = store.get(&key).await?;
            let version = object.as_ref().map(|it| it.version);
            let stored = object.map(|it| decode_table(it.value));
            if unsaved.requests == 0 && !unsaved.has_denials() {
                return Ok(stored);
            }
            let mut table = stored.unwrap_or_default();
            table.merge(unsaved.clone());
            let condition = version.map_or(WriteCondition::Absent, WriteCondition::Version);
            loop {
                let value = serde_json::to_value(&table).unwrap_or_default();
                match store.put(&key, value, condition).await {
                    Ok(_) => return Ok(Some(table)),
                    Err(StoreError::TooLarge { .. }) => table.shrink(now_millis()),
                    // The other process of a binary upgrade wrote first.
                    Err(StoreError::Conflict { .. }) => break,
                    Err(error) => return Err(error),
                }
            }
        }
    }

    /// Deletes the tables without a current finding, such as those of removed middlewares.
    async fn remove_expired(&self) {
        for object in self.0.store.list(KEY_PREFIX).await.unwrap_or_default() {
            let table = decode_table(object.value);
            let is_old =
                table.since.is_none_or(|it| now_millis().saturating_sub(it) > RETENTION_MILLIS);
            if is_old && table.findings().is_empty() {
                let condition = WriteCondition::Version(object.version);
                let _ = self.0.store.delete(&object.key, condition).await;
            }
        }
    }
}

/// Returns the recorders of a configuration, by middleware name.
pub(crate) fn recorders(runtime: &RuntimeStatus) -> BTreeMap<&String, &Arc<FindingsRecorder>> {
    let all = runtime.middlewares.iter();
    all.filter_map(|(name, info)| Some((name, &info.exposed_state.find::<WafStatus>()?.recorder)))
        .collect()
}

fn decode_table(value: serde_json::Value) -> FindingsTable {
    let mut table = serde_json::from_value(value).unwrap_or_else(|error| {
        tracing::warn!(%error, "discarding stored WAF findings that are invalid");
        FindingsTable::default()
    });
    table.remove_expired(now_millis());
    table
}

fn now_millis() -> u64 {
    unix_millis(SystemTime::now())
}

const KEY_PREFIX: &str = "waf-findings/";
/// Limits disk writes during an attack. A crash loses at most this much.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);
