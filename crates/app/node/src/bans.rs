//! Stores and replicates the bans of `fail2ban` and similar middlewares.
//!
//! No request waits for that. A ban that cannot be stored still holds on its own node.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime};

use cluster::content_version;
use exchange::{BanList, SharedBans};
use replication::kinds::BANS_PREFIX;
use replication::{Event, Record, ReplicatedStore, Update, WriteError};
use routing::compile::RuntimeStatus;
use tokio::sync::mpsc;

#[derive(Clone)]
pub(crate) struct Bans {
    store: ReplicatedStore,
    /// Each middleware's table, by the prefix of its keys.
    tables: Arc<Mutex<HashMap<String, Weak<dyn BanList>>>>,
    ban_sender: mpsc::Sender<NewBan>,
}

struct NewBan {
    prefix: Arc<str>,
    client: IpAddr,
    duration: Duration,
}

impl Bans {
    pub(crate) fn start(store: &ReplicatedStore) -> Self {
        let (ban_sender, queue) = mpsc::channel(QUEUE_MAX);
        let bans = Self { store: store.clone(), tables: Arc::default(), ban_sender };
        let listener = bans.clone();
        store.subscribe(BANS_PREFIX, move |event| {
            if let Event::Changed(record) = event {
                listener.apply_record(record);
            }
        });
        tasks::spawn(persist_bans(store.clone(), queue));
        bans
    }

    fn lock_tables(&self) -> MutexGuard<'_, HashMap<String, Weak<dyn BanList>>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects the tables that are new, and fills them.
    pub(crate) fn attach_runtime(&self, runtime: &RuntimeStatus) {
        self.lock_tables().retain(|_, table| table.strong_count() > 0);
        for (name, info) in &runtime.middlewares {
            let Some(SharedBans(table)) = info.exposed_state.find() else { continue };
            let prefix = format!("{BANS_PREFIX}{}/", content_version(name.as_bytes()));
            let (queue, shared) = (self.ban_sender.clone(), Arc::<str>::from(prefix.as_str()));
            let listener = move |client, duration| {
                let _ = queue.try_send(NewBan { prefix: Arc::clone(&shared), client, duration });
            };
            if table.set_listener(Box::new(listener)) {
                self.lock_tables().insert(prefix.clone(), Arc::downgrade(table));
                self.store.list(&prefix).iter().for_each(|record| self.apply_record(record));
            }
        }
    }

    fn apply_record(&self, record: &Record) {
        let (prefix, client) = record.key.split_at(record.key.rfind('/').map_or(0, |it| it + 1));
        let expires_at = Duration::from_secs(record.expires.unwrap_or_default());
        let table = self.lock_tables().get(prefix).and_then(Weak::upgrade);
        if let (Some(table), Ok(client), Some(remaining)) =
            (table, client.parse(), expires_at.checked_sub(unix_time()))
        {
            table.insert(client, Instant::now(), remaining);
        }
    }
}

async fn persist_bans(store: ReplicatedStore, mut queue: mpsc::Receiver<NewBan>) {
    let (mut batch, mut is_full) = (Vec::new(), false);
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let start = |NewBan { prefix, client, duration }| {
            let until = unix_time().saturating_add(duration).as_secs();
            let update = Update { value: until.into(), expires_at: Some(until) };
            store.put(&format!("{prefix}{client}"), update)
        };
        for write in batch.drain(..).map(start).collect::<Vec<_>>() {
            // The store reports and retries the other errors.
            let was_full = std::mem::replace(&mut is_full, false);
            if let Err(error @ WriteError::Full(_)) = write.await {
                is_full = true;
                if !was_full {
                    tracing::warn!("{error}; new bans hold on this node only");
                }
            }
        }
    }
}

fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

const QUEUE_MAX: usize = 10_000;
const BATCH_MAX: usize = 64;
