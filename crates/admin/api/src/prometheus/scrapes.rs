//! Bounds the memory of concurrent scrapes.
//!
//! Scrapes that arrive together share one collection, and only a few collections exist at once.
//! Further scrapes wait for one to end, and cut off the scrapers that have stopped reading.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tasks::spawn_blocking;
use telemetry::metrics::{MetricsCollector, PrometheusExposition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// The scrapes in flight. `W` is the state that a scrape needs to go on.
pub(super) struct Scrapes<W> {
    collector: MetricsCollector,
    /// The latest collection, and when it began. It stays locked during the next one.
    latest: tokio::sync::Mutex<Option<(Instant, Weak<Collection>)>>,
    permits: Arc<Semaphore>,
    parked: Mutex<Vec<Weak<ParkedScrape<W>>>>,
}

/// The metrics that some scrapes share.
pub(super) struct Collection {
    pub(super) exposition: PrometheusExposition,
    _permit: OwnedSemaphorePermit,
}

/// Holds the state of a scrape while its client reads a chunk, and since when.
pub(super) struct ParkedScrape<W>(Mutex<Option<(W, Instant)>>);

pub(super) const COLLECTIONS_MAX: usize = 4;
/// A scraper that takes no chunk for this long has stopped reading.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<W> Scrapes<W> {
    pub(super) fn new(collector: MetricsCollector) -> Self {
        let permits = Arc::new(Semaphore::new(COLLECTIONS_MAX));
        Self { collector, latest: Default::default(), permits, parked: Mutex::default() }
    }

    /// Returns a collection that began after this call. Returns `None` if the collector panicked.
    pub(super) async fn collect(&self) -> Option<Arc<Collection>> {
        let arrived_at = Instant::now();
        let mut latest = self.latest.lock().await;
        let current = latest.as_ref().filter(|(started_at, _)| *started_at > arrived_at);
        if let Some(collection) = current.and_then(|(_, collection)| collection.upgrade()) {
            return Some(collection);
        }
        let permit = loop {
            self.cut_off_stalled();
            let acquiring = Arc::clone(&self.permits).acquire_owned();
            if let Ok(permit) = timeout(STALL_CHECK_INTERVAL, acquiring).await {
                break permit.ok()?;
            }
        };
        let (started_at, collector) = (Instant::now(), Arc::clone(&self.collector));
        // The thread holds the permit, because a client disconnect does not stop it.
        let collect = move || Arc::new(Collection { exposition: collector(), _permit: permit });
        let collection = spawn_blocking(collect).await.ok()?;
        *latest = Some((started_at, Arc::downgrade(&collection)));
        Some(collection)
    }

    /// Registers a scrape that needs more than one chunk.
    pub(super) fn register(&self, state: W) -> Arc<ParkedScrape<W>> {
        let scrape = Arc::new(ParkedScrape(Mutex::new(Some((state, Instant::now())))));
        lock(&self.parked).push(Arc::downgrade(&scrape));
        scrape
    }

    /// Frees the state of stalled scrapes, if there are too many scrapes.
    fn cut_off_stalled(&self) {
        let mut parked = lock(&self.parked);
        parked.retain(|scrape| scrape.strong_count() > 0);
        if parked.len() < COLLECTIONS_MAX {
            return;
        }
        parked.retain(|scrape| {
            let is_stalled = |(_, since): &mut (W, Instant)| since.elapsed() >= STALL_TIMEOUT;
            scrape.upgrade().is_some_and(|scrape| lock(&scrape.0).take_if(is_stalled).is_none())
        });
    }
}

impl<W> ParkedScrape<W> {
    pub(super) fn park(&self, state: W) {
        *lock(&self.0) = Some((state, Instant::now()));
    }

    /// Returns `None` if the scrape was cut off.
    pub(super) fn resume(&self) -> Option<W> {
        lock(&self.0).take().map(|(state, _)| state)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
