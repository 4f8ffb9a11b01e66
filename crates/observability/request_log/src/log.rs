//! Keeps the workers' batches within the limits of their tiers.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, SystemTime};
use std::{io, thread};

use telemetry::saturation::InFlightRequest;

use crate::batch::{Batch, Entry, LoggedRequest};
use crate::recorder::{BatchQueue, RequestRecorder};
use crate::tier::Tier;

/// The recent requests of this process.
pub struct RequestLog {
    started_at: SystemTime,
    queue: Arc<BatchQueue>,
    state: Mutex<State>,
    pub(crate) in_flight_source: OnceLock<InFlightSource>,
}

type InFlightSource = Box<dyn Fn() -> Vec<InFlightRequest> + Send + Sync>;

/// The content of the log at one moment. Searching it blocks no worker.
pub struct LogSnapshot {
    /// When recording began.
    pub started_at: SystemTime,
    /// Requests that were not recorded, because the log's thread fell behind.
    pub dropped_count: u64,
    pub(crate) rings: [Ring; Tier::COUNT],
}

struct State {
    receiver: Receiver<(Tier, Batch)>,
    rings: [Ring; Tier::COUNT],
    next_sequence_number: u64,
}

/// The batches of one tier, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ring {
    batches: VecDeque<NumberedBatch>,
    pub(crate) allocated_bytes: usize,
    /// When the latest evicted request ended.
    pub(crate) last_evicted_ended_at: Option<SystemTime>,
}

/// A batch with the number of its first request.
type NumberedBatch = (u64, Arc<Batch>);

impl RequestLog {
    /// Creates an empty log. Its thread ends when the log is dropped.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start() -> io::Result<Arc<Self>> {
        let ((sender, receiver), (announce, created)) = (channel(), channel());
        let builder = thread::Builder::new().name("request-log".to_owned());
        let collector = builder.spawn(move || created.recv().map(run_collector))?.thread().clone();
        let queue = BatchQueue {
            sender,
            queued_bytes: Default::default(),
            dropped_count: 0.into(),
            collector,
        };
        let state =
            Mutex::new(State { receiver, rings: Default::default(), next_sequence_number: 0 });
        let log = Arc::new(Self {
            started_at: SystemTime::now(),
            queue: Arc::new(queue),
            state,
            in_flight_source: OnceLock::new(),
        });
        let _ = announce.send(Arc::downgrade(&log));
        Ok(log)
    }

    /// Creates the observer for one worker.
    pub fn new_recorder(&self) -> RequestRecorder {
        RequestRecorder::new(Arc::clone(&self.queue))
    }

    /// Sets the function that asks the workers for their oldest requests. Only the first counts.
    pub fn set_in_flight_source(&self, source: InFlightSource) {
        let _ = self.in_flight_source.set(source);
    }

    pub fn snapshot(&self) -> LogSnapshot {
        let rings = self.drain_queue().rings.clone();
        LogSnapshot {
            started_at: self.started_at,
            dropped_count: self.queue.dropped_count.load(Relaxed),
            rings,
        }
    }

    fn drain_queue(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let State { receiver, rings, next_sequence_number } = &mut *state;
        for (tier, batch) in receiver.try_iter() {
            let number = *next_sequence_number;
            self.queue.queued_bytes[tier.index()].fetch_sub(batch.allocated_bytes(), Relaxed);
            *next_sequence_number += batch.entries.len() as u64;
            insert_batch(rings, tier, (number, Arc::new(batch)));
        }
        let expired = SystemTime::now() - RETENTION;
        for ring in rings {
            while ring.oldest_ended_at().is_some_and(|it| it < expired) {
                ring.evict_oldest();
            }
        }
        state
    }
}

impl Drop for RequestLog {
    fn drop(&mut self) {
        self.queue.collector.unpark();
    }
}

impl LogSnapshot {
    pub(crate) fn requests(&self) -> impl Iterator<Item = LoggedRequest<'_>> {
        Tier::all().into_iter().zip(&self.rings).flat_map(|(tier, ring)| {
            ring.batches.iter().flat_map(move |(first, batch)| {
                let entries = (*first..).zip(&batch.entries);
                entries.map(move |(sequence_number, entry)| LoggedRequest {
                    entry,
                    sequence_number,
                    batch,
                    tier,
                })
            })
        })
    }
}

impl Ring {
    /// Returns when the oldest batch ended.
    fn oldest_ended_at(&self) -> Option<SystemTime> {
        self.batches.front()?.1.entries.last().map(Entry::ended_at)
    }

    fn evict_oldest(&mut self) -> Option<NumberedBatch> {
        self.last_evicted_ended_at = self.last_evicted_ended_at.max(self.oldest_ended_at());
        self.batches
            .pop_front()
            .inspect(|(_, batch)| self.allocated_bytes -= batch.allocated_bytes())
    }
}

fn insert_batch(rings: &mut [Ring; Tier::COUNT], tier: Tier, (number, batch): NumberedBatch) {
    let Ring { batches, allocated_bytes, .. } = &mut rings[tier.index()];
    *allocated_bytes += batch.allocated_bytes();
    batches.insert(batches.partition_point(|it| it.0 < number), (number, batch));
    while rings[tier.index()].allocated_bytes > tier.bytes_max() {
        if let Some((evicted, next)) = rings[tier.index()].evict_oldest().zip(tier.overflow_tier())
        {
            insert_batch(rings, next, evicted);
        }
    }
}

/// Collects batches whenever a worker has sent one. A thread, because waking a task takes a lock.
/// `cargo xtask bench instructions` finds the thread by this function.
#[inline(never)]
fn run_collector(log: Weak<RequestLog>) {
    let has_requests =
        |log: Arc<RequestLog>| log.drain_queue().rings.iter().any(|it| it.allocated_bytes > 0);
    loop {
        match log.upgrade().map(has_requests) {
            Some(true) => thread::park_timeout(EXPIRY_INTERVAL),
            Some(false) => thread::park(),
            None => return,
        }
    }
}

const RETENTION: Duration = Duration::from_hours(24);
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);
