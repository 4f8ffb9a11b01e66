//! What a listener does when file descriptors or memory run low.
//!
//! It stops accepting, so that accepted clients can still reach their upstreams, and has the
//! workers close idle client connections, as nginx does. If that frees nothing, it reports that it
//! is stalled, and `/ping` fails.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use crate::listener::EntryPoint;
use crate::net::DescriptorUse;
use crate::worker_pool::{WorkerCommand, WorkerPool};

/// One listener's handling of shortages. Its ports pause together.
pub(crate) struct AcceptPause {
    workers: Arc<WorkerPool>,
    pub(crate) entry_point: Arc<EntryPoint>,
    is_paused: Cell<bool>,
    /// Locked by the port that evicts.
    warned_at: Mutex<Option<Instant>>,
}

impl AcceptPause {
    pub(crate) fn new(workers: Arc<WorkerPool>, entry_point: Arc<EntryPoint>) -> Self {
        Self { workers, entry_point, is_paused: Cell::new(false), warned_at: Mutex::new(None) }
    }

    /// Completes if it is polled during a pause. It wakes no task, because only a port with a new
    /// client needs to know.
    pub(crate) async fn notice_pause(&self) {
        poll_fn(|_| if self.is_paused.get() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Evicts idle clients until the listener may accept again.
    pub(crate) async fn evict_until_available(&self) {
        self.is_paused.set(true);
        let mut warned_at = self.warned_at.lock().await;
        let settings = self.entry_point.settings.load_full();
        let entry_point = &*settings.name;
        let (resource, limit, fix) = match self.workers.overload.status.load_full() {
            Some(memory) if self.is_short_of_memory() => {
                ("memory", memory.limit_bytes, "raise the memory limit")
            }
            _ => (
                "file descriptors",
                system::open_file_limit() as u64,
                "raise LimitNOFILE or ulimit -n",
            ),
        };
        let started_at = Instant::now();
        if warned_at.is_none_or(|warned| started_at - warned >= WARNING_INTERVAL) {
            *warned_at = Some(started_at);
            tracing::warn!(
                entry_point,
                limit,
                "short of {resource}: closing idle client connections; {fix}"
            );
        }
        let mut backoff = BACKOFF_MIN;
        let mut stalled = None;
        while self.must_pause_accepting() {
            // The previous port may have ended the pause.
            self.is_paused.set(true);
            if stalled.is_none() && started_at.elapsed() >= STALL_THRESHOLD {
                stalled = Some(self.workers.stalled_listeners.increment_scoped());
                tracing::error!(
                    entry_point,
                    limit,
                    "out of {resource}: not accepting connections, and /ping fails; {fix}"
                );
            }
            self.workers.broadcast(|_| WorkerCommand::EvictIdle);
            tokio::time::sleep(backoff).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
        self.is_paused.set(false);
        if stalled.is_some() {
            tracing::info!(entry_point, "accepting connections again");
        }
    }

    /// Returns `true` if the listener must not accept now.
    pub(crate) fn must_pause_accepting(&self) -> bool {
        match self.entry_point.connections.value() < CONNECTIONS_GUARANTEED {
            true => DescriptorUse::measure() == DescriptorUse::Exhausted,
            false => {
                self.is_short_of_memory()
                    || DescriptorUse::measure() >= DescriptorUse::PauseAccepting
            }
        }
    }

    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.workers.overload.limits_connections_at(|| self.workers.connection_count())
    }
}

/// Each entry point may take this many connections from the reserves, so that ping,
/// metrics and the API stay reachable.
const CONNECTIONS_GUARANTEED: usize = 8;
/// The backoff between evictions.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(100);
/// A listener that has not accepted for this long is stalled. Connections become evictable sooner.
const STALL_THRESHOLD: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
