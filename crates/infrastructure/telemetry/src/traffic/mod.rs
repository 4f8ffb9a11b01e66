//! Live traffic statistics for the last few minutes, by entry point, router, service and server.
//!
//! They serve the API and the dashboard, whether or not metrics are enabled. Each worker has a
//! [`TrafficObserver`] that counts in its own memory for one step of a few seconds and then sends a
//! batch. A request thus costs one lookup, and idle objects cost nothing. [`TrafficStats`] merges
//! the batches and retains them for a few minutes. Memory is bounded regardless of client behavior,
//! because all names come from the configuration.

mod archive;
mod archive_block;
mod history;
mod latency_buckets;
mod observer;
mod step_counters;
mod time_series;

#[cfg(test)]
mod tests;

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

pub use self::archive::{ArchivedSeries, HostnameLookup, SiteRouter, TrafficArchive};
pub use self::archive_block::{ArchiveBlock, BlockPeriod};
pub use self::history::TrafficScope;
use self::history::{STEPS_MAX, TrafficHistory};
pub use self::latency_buckets::LatencyBuckets;
use self::observer::Batch;
pub use self::observer::TrafficObserver;
pub use self::time_series::{Percentiles, TrafficDataPoint, TrafficRates};

/// Traffic statistics for the last few minutes.
pub struct TrafficStats {
    /// The step that workers are currently counting.
    current_step: AtomicU64,
    sender: Sender<Batch>,
    state: Mutex<State>,
    archive: TrafficArchive,
}

/// Time series of one object, oldest step first.
#[derive(Clone, Debug, PartialEq)]
pub struct TrafficSeries {
    /// When the last step ended.
    pub ended_at: SystemTime,
    pub data_points: Vec<TrafficDataPoint>,
    step_ends: Arc<VecDeque<SystemTime>>,
}

impl TrafficSeries {
    /// Returns the steps with their end times, newest first. Steps run late on a busy machine.
    pub fn latest_steps(&self) -> impl Iterator<Item = (SystemTime, &TrafficDataPoint)> {
        self.step_ends.iter().copied().zip(self.data_points.iter().rev())
    }
}

struct State {
    receiver: Receiver<Batch>,
    history: TrafficHistory,
    /// When the finished steps ended, newest first. Initially it has the start time.
    step_ends: Arc<VecDeque<SystemTime>>,
}

impl State {
    fn series(&self, data_points: Vec<TrafficDataPoint>) -> TrafficSeries {
        let step_ends = Arc::clone(&self.step_ends);
        TrafficSeries { ended_at: step_ends[0], data_points, step_ends }
    }
}

/// The length of a step.
pub const STEP: Duration = Duration::from_secs(2);

impl TrafficStats {
    /// Starts the first step.
    pub fn start(now: SystemTime) -> Arc<Self> {
        let (sender, receiver) = channel();
        let step_ends = Arc::new(VecDeque::from([now]));
        let state = State { receiver, history: TrafficHistory::default(), step_ends };
        let archive = TrafficArchive::default();
        Arc::new(Self {
            current_step: AtomicU64::new(0),
            sender,
            state: Mutex::new(state),
            archive,
        })
    }

    /// Returns the last 24 hours, in coarser steps.
    pub fn archive(&self) -> &TrafficArchive {
        &self.archive
    }

    /// Creates an observer for one worker. With `includes_internals`, internal services are counted
    /// too.
    pub fn observer(self: &Arc<Self>, includes_internals: bool) -> TrafficObserver {
        TrafficObserver::new(Arc::clone(self), self.sender.clone(), includes_internals)
    }

    /// Ends the current step. Call this once per [`STEP`]. Workers send their counts at their next
    /// flush, for [`Self::merge_batches`] to merge.
    pub fn end_step(&self) {
        self.current_step.fetch_add(1, Ordering::Relaxed);
    }

    /// Merges and publishes the workers' batches for the step that ended at `end`. Late batches are
    /// added to their own step.
    pub fn merge_batches(&self, end: SystemTime) {
        let mut state = self.lock();
        let State { receiver, history, step_ends } = &mut *state;
        for batch in receiver.try_iter() {
            history.add_batch(&batch);
            self.archive.add_batch(&batch, end);
        }
        let (step_count, step_ends) = (self.current_step(), Arc::make_mut(step_ends));
        for _ in history.published_step_count..step_count {
            step_ends.push_front(end);
        }
        step_ends.truncate(STEPS_MAX as usize);
        history.publish_steps(step_count);
    }

    /// Evicts objects for which `exists` returns `false`, given their kind and name. A service's
    /// servers are evicted with it.
    pub fn retain(&self, exists: impl Fn(TrafficScope, &str) -> bool) {
        self.lock().history.retain(exists);
    }

    /// Evicts the servers that have left their service, and had no traffic in the last minute.
    /// `current_urls` returns the servers of a service.
    pub fn retain_servers<'a>(&self, current_urls: impl Fn(&str) -> HashSet<&'a str>) {
        self.lock().history.retain_servers(current_urls);
    }

    /// Returns the total traffic for the last `steps` steps.
    pub fn total_series(&self, steps: usize) -> TrafficSeries {
        let state = self.lock();
        state.series(state.history.total_data_points(steps))
    }

    /// Returns one object's traffic for the last `steps` steps. Steps without traffic are empty.
    pub fn series(&self, kind: TrafficScope, name: &str, steps: usize) -> TrafficSeries {
        let state = self.lock();
        state.series(state.history.data_points(kind, name, steps))
    }

    /// Returns the last-minute rates of all objects that have had traffic since startup.
    pub fn rates(&self, kind: TrafficScope) -> Vec<(Arc<str>, TrafficRates)> {
        self.lock().history.rates(kind)
    }

    /// Returns the last-minute rates of a service's servers that had traffic, by URL.
    pub fn server_rates(&self, service: &str) -> Vec<(Arc<str>, TrafficRates)> {
        self.lock().history.server_rates(service)
    }

    fn current_step(&self) -> u64 {
        self.current_step.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
