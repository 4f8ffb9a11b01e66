//! Keeps the traffic history across restarts, in the data directory, and across binary upgrades.
//!
//! No request waits for that. History that cannot be stored stays in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use config::static_config::StaticConfiguration;
use proxy::DataPlane;
use storage::store::{DirectoryStore, Store, WriteCondition};
use telemetry::traffic::{BlockPeriod, TrafficArchive, TrafficStats};
use tokio::sync::{Mutex, Notify};

use crate::exclusive_data_dir;

/// Lives as long as the process. Clones share their state.
#[derive(Clone)]
pub struct TrafficStore {
    traffic: Arc<TrafficStats>,
    /// `None` unless the node has a data directory to itself.
    directory: Option<Arc<Mutex<BlockDirectory>>>,
}

struct BlockDirectory {
    store: DirectoryStore,
    keys: BTreeSet<String>,
    /// The last error was logged, and no write has succeeded since.
    is_failing: bool,
}

impl TrafficStore {
    /// Starts the task that loads the stored history, and then writes changes.
    pub async fn start(traffic: Arc<TrafficStats>, configuration: &StaticConfiguration) -> Self {
        let Some(data_dir) = exclusive_data_dir(configuration) else {
            return Self { traffic, directory: None };
        };
        // A store of its own, so that writes do not wake the watchers of other objects.
        let store = DirectoryStore::new(data_dir.join("traffic"));
        let directory = BlockDirectory { store, keys: BTreeSet::new(), is_failing: false };
        let directory = Arc::new(Mutex::new(directory));
        let this = Self { traffic: Arc::clone(&traffic), directory: Some(Arc::clone(&directory)) };
        let changed = Arc::new(Notify::new());
        let listener = Arc::clone(&changed);
        traffic.archive().set_change_listener(move || listener.notify_one());
        // Nothing is written before the load, which would otherwise import this process's blocks.
        let mut loading = Arc::clone(&directory).lock_owned().await;
        tasks::spawn(async move {
            loading.load(traffic.archive()).await;
            drop(loading);
            loop {
                changed.notified().await;
                tokio::time::sleep(WRITE_DELAY).await;
                directory.lock().await.write_unsaved(traffic.archive()).await;
            }
        });
        this
    }

    /// Adds the requests that workers have not reported yet to the archive, and returns it.
    pub async fn refresh_archive(&self, data_plane: &DataPlane) -> &TrafficArchive {
        self.traffic.end_step();
        let _ = tokio::time::timeout(WORKER_TIMEOUT, data_plane.flush_observers()).await;
        self.traffic.merge_batches(SystemTime::now());
        self.traffic.archive()
    }

    /// Stores all requests so far, before the process ends.
    pub async fn flush(&self, data_plane: &DataPlane) {
        if let Some(directory) = &self.directory {
            let archive = self.refresh_archive(data_plane).await;
            directory.lock().await.write_unsaved(archive).await;
        }
    }
}

impl BlockDirectory {
    async fn load(&mut self, archive: &TrafficArchive) {
        let keys = self.store.keys().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the traffic history");
            Vec::new()
        });
        self.keys.extend(keys);
        self.remove_expired().await;
        let mut blocks = Vec::new();
        // One by one, because a JSON tree is many times larger than its block.
        for key in &self.keys {
            let object = self.store.get(key).await.ok().flatten();
            blocks.extend(object.and_then(|it| serde_json::from_value(it.value).ok()));
        }
        if let files @ 1.. = self.keys.len() - blocks.len() {
            tracing::warn!(files, "skipping unreadable parts of the traffic history");
        }
        archive.import(blocks, SystemTime::now());
    }

    async fn write_unsaved(&mut self, archive: &TrafficArchive) {
        self.remove_expired().await;
        let mut blocks = archive.take_unsaved();
        while let Some(block) = blocks.last() {
            let prefix = if block.period() == Some(BlockPeriod::Day) { DAY_PREFIX } else { "" };
            let key = format!("{prefix}{}-{:08x}", block.start, block.writer);
            let value = serde_json::to_value(block).unwrap_or_default();
            if let Err(error) = self.store.put(&key, value, WriteCondition::Any).await {
                if !std::mem::replace(&mut self.is_failing, true) {
                    tracing::warn!(%error, "failed to store the traffic history; a restart will lose it");
                }
                return blocks.iter().for_each(|block| archive.mark_unsaved(block));
            }
            self.is_failing = false;
            self.keys.insert(key);
            blocks.pop();
        }
    }

    async fn remove_expired(&mut self) {
        let is_expired = |key: &String| {
            let (period, key) = match key.strip_prefix(DAY_PREFIX) {
                Some(rest) => (BlockPeriod::Day, rest),
                None => (BlockPeriod::FiveMinutes, key.as_str()),
            };
            let start = key.split_once('-').and_then(|(start, _)| start.parse().ok());
            start.is_some_and(|start| period.is_expired(start, SystemTime::now()))
        };
        let expired: Vec<_> = self.keys.extract_if(.., is_expired).collect();
        for key in expired {
            let _ = self.store.delete(&key, WriteCondition::Any).await;
        }
    }
}

const DAY_PREFIX: &str = "day-";
/// A crash loses at most this much.
const WRITE_DELAY: Duration = Duration::from_secs(30);
/// A stalled worker must not hold up a binary upgrade.
const WORKER_TIMEOUT: Duration = Duration::from_secs(1);
