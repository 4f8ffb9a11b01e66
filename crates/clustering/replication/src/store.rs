//! The store's handle: reads, merges, listeners and background tasks.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};

use crate::engine::EngineLink;
use crate::journal::{Disk, JournalStatus};
use crate::kinds::Scope;
use crate::link::Sources;
use crate::lock;
use crate::observed::Observed;
use crate::record::{Conflict, Record};
use crate::replica::{Entry, Replica};

/// Returns the Unix time in seconds. Only expiry depends on it.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

pub struct StoreSettings {
    /// The name of this node.
    pub node_name: String,
    /// A random ID, new for each process.
    pub process_id: u64,
    pub clock: Clock,
    /// `None` keeps all records in memory only.
    pub disk: Option<Arc<dyn Disk>>,
    /// Selects the keys that go to the disk.
    pub is_persistent: fn(&str) -> bool,
}

impl StoreSettings {
    /// Returns the settings for a store in memory, with the system clock.
    pub fn new(node: &str) -> Self {
        Self {
            node_name: node.to_owned(),
            process_id: fastrand::u64(1..),
            clock: Arc::new(|| SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()),
            disk: None,
            is_persistent: |_| true,
        }
    }
}

/// A change to a record, from any node.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    Changed(&'a Record),
    /// The record with this key was dropped, a grace period after its expiry.
    Expired(&'a str),
}

/// The current errors of the places that hold records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Problems {
    pub disk_error: Option<String>,
    pub engine_error: Option<String>,
}

/// A handle to this node's replica. Clones share their state.
#[derive(Clone)]
pub struct ReplicatedStore(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) settings: StoreSettings,
    pub(crate) state: Observed<State>,
    pub(crate) journal_status: Observed<JournalStatus>,
    pub(crate) sync_sources: Observed<Sources>,
    pub(crate) engine: OnceLock<EngineLink>,
    /// Whether this node has caught up after its start.
    pub(crate) is_ready: AtomicBool,
    /// Counts the writes that the engine may have, and this node has not.
    pub(crate) abandoned_writes: AtomicU64,
    /// Serialize the local writes to a key, selected by its hash.
    pub(crate) key_locks: [tokio::sync::Mutex<()>; 64],
    runtime: Handle,
    /// `None` once the store is stopped.
    tasks: Mutex<Option<JoinSet<()>>>,
}

pub(crate) struct State {
    pub(crate) replica: Replica,
    listeners: Vec<Listener>,
}

/// A filter for keys, and the function to call.
type Listener = (Box<dyn Fn(&str) -> bool + Send>, Box<dyn FnMut(Event<'_>) + Send>);

impl State {
    fn notify(&mut self, key: &str, event: Event<'_>) {
        let matching = self.listeners.iter_mut().filter(|(filter, _)| filter(key));
        matching.for_each(|(_, listener)| listener(event));
    }
}

impl ReplicatedStore {
    /// Loads the records from the disk. The store's tasks and writes run on the current runtime.
    ///
    /// # Errors
    /// Fails if the disk has data that cannot be read.
    pub async fn open(settings: StoreSettings) -> io::Result<Self> {
        let state = State { replica: Replica::new(settings.process_id), listeners: Vec::new() };
        let store = Self(Arc::new(Shared {
            settings,
            state: Observed::new(state),
            journal_status: Observed::default(),
            sync_sources: Observed::default(),
            engine: OnceLock::new(),
            is_ready: AtomicBool::new(false),
            abandoned_writes: AtomicU64::new(0),
            key_locks: std::array::from_fn(|_| tokio::sync::Mutex::default()),
            runtime: Handle::current(),
            tasks: Mutex::new(Some(JoinSet::new())),
        }));
        store.load_journal().await?;
        store.start_journal();
        store.spawn(store.clone().expire_periodically());
        Ok(store)
    }

    /// Returns the name of this node.
    pub fn node_name(&self) -> &str {
        &self.0.settings.node_name
    }

    /// Returns `true` if records survive a restart.
    pub fn has_disk(&self) -> bool {
        self.0.settings.disk.is_some()
    }

    /// Returns a record, which may be a tombstone.
    pub fn get(&self, key: &str) -> Option<Record> {
        self.with_replica(|replica| replica.entry(key).map(Entry::decode))
    }

    /// Returns a record's value, unless it is absent or deleted.
    pub fn value(&self, key: &str) -> Option<Value> {
        self.get(key).map(|record| record.value).filter(|value| !value.is_null())
    }

    /// Returns the records below a prefix, sorted by key and including tombstones.
    pub fn list(&self, prefix: &str) -> Vec<Record> {
        self.list_where(prefix, |_| true)
    }

    /// Like [`Self::list`], for the keys that pass a filter.
    pub fn list_where(&self, prefix: &str, filter: impl Fn(&str) -> bool) -> Vec<Record> {
        self.with_replica(|replica| {
            let entries = replica.entries_with_prefix(prefix).filter(|entry| filter(entry.key()));
            entries.map(Entry::decode).collect()
        })
    }

    /// Like [`Self::list`], but decodes one record at a time. A JSON tree is several times larger
    /// than its stored record.
    pub fn scan(&self, prefix: &str) -> impl Iterator<Item = Record> + use<> {
        let entries: Vec<Entry> =
            self.with_replica(|replica| replica.entries_with_prefix(prefix).cloned().collect());
        entries.into_iter().map(|entry| entry.decode())
    }

    pub fn conflicts(&self) -> Vec<Conflict> {
        self.with_replica(|replica| {
            replica.conflicts().filter_map(|it| it.decode().conflict()).collect()
        })
    }

    pub fn storage_errors(&self) -> Problems {
        Problems {
            disk_error: self.0.journal_status.read(JournalStatus::error),
            engine_error: self
                .0
                .sync_sources
                .read(|sources| sources.engine.as_ref()?.error.clone()),
        }
    }

    /// Returns a digest that is equal on nodes with equal records.
    pub fn digest(&self, scope: Scope) -> u64 {
        self.with_replica(|replica| replica.digest(scope))
    }

    /// Calls `listener` with each record below a prefix, and then with each change, in order.
    ///
    /// It runs before a write is acknowledged, and under the store's lock: it must be quick, and
    /// must not use the store.
    pub fn subscribe(
        &self,
        prefix: &'static str,
        listener: impl FnMut(Event<'_>) + Send + 'static,
    ) {
        self.subscribe_where(move |key| key.starts_with(prefix), listener);
    }

    /// Like [`Self::subscribe`], for the keys that pass a filter.
    pub fn subscribe_where(
        &self,
        filter: impl Fn(&str) -> bool + Send + 'static,
        mut listener: impl FnMut(Event<'_>) + Send + 'static,
    ) {
        self.0.state.modify(|State { replica, listeners }| {
            let existing = replica.entries_with_prefix("").filter(|entry| filter(entry.key()));
            existing.for_each(|entry| listener(Event::Changed(&entry.decode())));
            listeners.push((Box::new(filter), Box::new(listener)));
        });
    }

    /// Merges records that were written elsewhere. They are stored and relayed in the background.
    pub fn merge(&self, records: impl IntoIterator<Item = Record>) {
        let now = self.now();
        records.into_iter().for_each(|record| self.merge_at(record, now));
    }

    /// Merges a record, unless it is obsolete at that time.
    pub(crate) fn merge_at(&self, record: Record, now: u64) {
        self.0.state.modify(|state| {
            if let Some(merged) = state.replica.merge(record, now) {
                state.notify(&merged.key, Event::Changed(&merged));
            }
        });
    }

    /// Stops all tasks at once. Later writes fail.
    pub fn stop(&self) {
        let tasks = lock(&self.0.tasks).take();
        drop(tasks);
        self.0.journal_status.modify(JournalStatus::stop);
    }

    pub(crate) fn with_replica<R>(&self, read: impl FnOnce(&Replica) -> R) -> R {
        self.0.state.read(|state| read(&state.replica))
    }

    /// Waits until the replica has changed after a position in its feed.
    pub(crate) async fn wait_for_change(&self, sequence: u64) {
        let has_changed =
            |state: &State| (state.replica.head_cursor().sequence > sequence).then_some(());
        self.0.state.wait_for(has_changed).await;
    }

    pub(crate) fn now(&self) -> u64 {
        (self.0.settings.clock)()
    }

    pub(crate) fn spawn(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Option<AbortHandle> {
        let mut tasks = lock(&self.0.tasks);
        let tasks = tasks.as_mut()?;
        while tasks.try_join_next().is_some() {}
        Some(tasks.spawn_on(tasks::boxed(task), &self.0.runtime))
    }

    async fn expire_periodically(self) {
        loop {
            // An empty store has no timer.
            self.wait_for_change(0).await;
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let now = self.now();
            let keys = self.0.state.modify(|state| {
                let keys = state.replica.remove_expired(now);
                keys.iter().for_each(|key| state.notify(key, Event::Expired(key)));
                keys
            });
            self.delete_from_engine(keys).await;
        }
    }
}

const EXPIRY_INTERVAL: Duration = Duration::from_secs(10 * 60);
