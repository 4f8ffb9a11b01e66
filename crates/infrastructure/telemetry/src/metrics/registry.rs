//! Metrics registry: aggregates the workers' series and evicts those of removed objects.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::HeaderName;

use crate::metrics::aggregation::{MetricSelection, RecordedSeries, compare_series};
use crate::metrics::buckets::BucketBounds;
use crate::metrics::family::MetricFamilySnapshot;
use crate::metrics::recorder::MetricsRecorder;
use crate::metrics::series::{Series, SeriesOwner};

/// Tracks all series of all workers.
pub struct MetricsRegistry {
    settings: MetricsSettings,
    state: Mutex<State>,
    new_series_sender: Mutex<Sender<Arc<Series>>>,
    /// Incremented whenever workers must invalidate their caches.
    epoch: AtomicU64,
    dropped_series_count: AtomicU64,
}

/// The metrics to record, combined for all readers.
#[derive(Debug)]
pub struct MetricsSettings {
    pub includes_entry_points: bool,
    pub includes_routers: bool,
    pub includes_services: bool,
    /// Whether to record per-server metrics.
    pub includes_servers: bool,
    pub bucket_bounds: Arc<BucketBounds>,
    /// Labels taken from request headers.
    pub header_labels: Vec<HeaderLabel>,
    /// Maximum series per worker. Further series are dropped and counted.
    pub series_max: u64,
}

/// A label whose value comes from a request header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderLabel {
    pub label: Arc<str>,
    pub header: HeaderName,
}

/// Handle of a metrics consumer. Each reader sees the series of a removed object one last time.
#[derive(Debug)]
pub struct MetricsReader(usize);

struct State {
    new_series_receiver: Receiver<Arc<Series>>,
    series: Vec<Arc<Series>>,
    /// Objects in the active configuration. `None` until first set.
    live_owners: Option<HashSet<SeriesOwner>>,
    /// Removed objects that not all readers have seen yet, with their removal generation.
    removed_owners: HashMap<SeriesOwner, u64>,
    /// The removal generation at each reader's last read.
    reader_generations: Vec<u64>,
    /// Current removal generation.
    removal_generation: u64,
}

impl MetricsRegistry {
    /// Creates an empty registry.
    pub fn new(settings: MetricsSettings) -> Arc<Self> {
        let (made, new_series_receiver) = channel();
        let state = State {
            new_series_receiver,
            series: Vec::new(),
            live_owners: None,
            removed_owners: HashMap::new(),
            reader_generations: Vec::new(),
            removal_generation: 0,
        };
        Arc::new(Self {
            settings,
            state: Mutex::new(state),
            new_series_sender: Mutex::new(made),
            epoch: AtomicU64::new(0),
            dropped_series_count: AtomicU64::new(0),
        })
    }

    /// Returns the metrics settings.
    pub fn settings(&self) -> &MetricsSettings {
        &self.settings
    }

    /// Creates a recorder for one worker.
    pub fn new_recorder(self: &Arc<Self>) -> MetricsRecorder {
        let made = self.new_series_sender.lock().unwrap_or_else(PoisonError::into_inner).clone();
        MetricsRecorder::new(Arc::clone(self), made)
    }

    /// Registers a reader.
    pub fn register_reader(&self) -> MetricsReader {
        let mut state = self.lock();
        let departures = state.removal_generation;
        state.reader_generations.push(departures);
        MetricsReader(state.reader_generations.len() - 1)
    }

    /// Sets the objects of the active configuration. Series of removed objects are evicted after
    /// every reader has read them once more.
    pub fn set_live_owners(&self, live: HashSet<SeriesOwner>) {
        let mut state = self.lock();
        state.set_live_owners(live);
        if state.removed_owners.len() > REMOVED_OWNERS_MAX {
            // A reader has stalled: Prometheus is off, or an agent is not responding.
            state.evict_removed(u64::MAX);
        }
        self.epoch.fetch_add(1, Ordering::Release);
    }

    /// Collects the selected metrics. Do not call this on a worker: it takes milliseconds with
    /// thousands of series.
    pub fn collect(
        &self,
        reader: &MetricsReader,
        selection: &MetricSelection,
    ) -> Vec<MetricFamilySnapshot> {
        self.select(reader, selection).read_all()
    }

    /// Returns the selected series, for a reader that takes one sample at a time. Do not call this
    /// on a worker either.
    pub fn select(&self, reader: &MetricsReader, selection: &MetricSelection) -> RecordedSeries {
        let mut state = self.lock();
        // Objects whose removal is only detected now are read once more.
        let departures = state.removal_generation;
        state.receive_new_series();
        // All but the new series are in order, so a stable sort takes linear time.
        state.series.sort_by(|one, other| compare_series(one, other));
        let selected = state.series.iter().filter(|it| selection.includes(it)).cloned().collect();
        if let Some(read) = state.reader_generations.get_mut(reader.0) {
            *read = departures;
        }
        let seen_by_all = state.reader_generations.iter().copied().min().unwrap_or(departures);
        if state.evict_removed(seen_by_all) {
            self.epoch.fetch_add(1, Ordering::Release);
        }
        RecordedSeries::new(selected, &self.settings)
    }

    /// Returns how often a series was dropped at the limit.
    pub fn dropped_series_count(&self) -> u64 {
        self.dropped_series_count.load(Ordering::Relaxed)
    }

    /// Returns the number of series across all workers.
    pub fn series_count(&self) -> usize {
        let mut state = self.lock();
        state.receive_new_series();
        state.series.len()
    }

    pub(super) fn record_dropped_series(&self) {
        self.dropped_series_count.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn receive_new_series(&mut self) {
        let previous_count = self.series.len();
        self.series.extend(self.new_series_receiver.try_iter());
        // New series may belong to a removed object: it came and went since the last read, or a
        // request outlived it.
        self.mark_removed_owners(previous_count);
    }

    fn set_live_owners(&mut self, live: HashSet<SeriesOwner>) {
        self.series.extend(self.new_series_receiver.try_iter());
        self.removed_owners.retain(|object, _| !live.contains(object));
        self.live_owners = Some(live);
        self.mark_removed_owners(0);
    }

    /// Records the removed objects among the series from index `start_index` on.
    fn mark_removed_owners(&mut self, start_index: usize) {
        let Self { series, live_owners: Some(live), removed_owners, removal_generation, .. } = self
        else {
            return;
        };
        *removal_generation += 1;
        for object in series[start_index..].iter().flat_map(|series| series.identity.owners()) {
            if !live.contains(&object) {
                removed_owners.entry(object).or_insert(*removal_generation);
            }
        }
    }

    /// Evicts the series of objects removed no later than `generation`. Returns `true` if there
    /// were any.
    fn evict_removed(&mut self, generation: u64) -> bool {
        let lost: HashSet<SeriesOwner> = self
            .removed_owners
            .extract_if(|_, went| *went <= generation)
            .map(|(object, _)| object)
            .collect();
        if lost.is_empty() {
            return false;
        }
        self.series.retain(|series| {
            let is_lost = series.identity.owners().iter().any(|object| lost.contains(object));
            if is_lost {
                series.identity.retire();
            }
            !is_lost
        });
        true
    }
}

/// Maximum number of removed objects awaiting a final read.
const REMOVED_OWNERS_MAX: usize = 20_000;
