//! hot path
//!
//! Per-worker recorder: looks up the series of an exchange and increments them.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use foldhash::{HashMap, HashMapExt};
use header_list::HeaderList;
use util::table_budget::list_capacity;

use crate::metrics::labels::{MethodLabel, ProtocolLabel};
use crate::metrics::registry::{MetricsRegistry, MetricsSettings};
use crate::metrics::series::{
    BucketedDuration, Counts, ExchangeCounters, PackedLabels, Scope, Series, SeriesIdentity,
};
pub use crate::metrics::series_cache::RouteLabels;
use crate::metrics::series_cache::SeriesCache;

/// Records one worker's metrics. Known names are looked up by pointer, so a request costs a lookup
/// of a few machine words and no string comparison.
pub struct MetricsRecorder {
    pub(super) registry: Arc<MetricsRegistry>,
    new_series_sender: Sender<Arc<Series>>,
    pub(super) objects: Vec<ObjectSeries>,
    by_pointer: HashMap<Address, PointerEntry>,
    /// The last hit in each scope. Most requests take the same route as a recent one.
    last_hits: [Option<(Address, usize)>; Scope::COUNT],
    /// Series of recently seen routes.
    pub(super) series_cache: SeriesCache,
    by_name: HashMap<Name, usize>,
    /// Unused slots in `objects`.
    free_slots: Vec<usize>,
    /// Number of series in this recorder.
    series_count: u64,
    /// Number of series created for header labels.
    header_series_count: u64,
    /// The registry's epoch at the last check.
    pub(super) epoch: u64,
    /// Reusable buffer for the key built from header values.
    pub(super) key_buffer: Vec<u8>,
}

/// Measurements of one exchange or one service call.
#[derive(Clone, Copy, Debug)]
pub struct RequestMeasurement<'a> {
    /// The HTTP or gRPC status.
    pub code: u16,
    pub method: MethodLabel,
    pub protocol: ProtocolLabel,
    pub tls: Option<TlsLabels>,
    pub duration: Duration,
    pub request_bytes: u64,
    pub response_bytes: u64,
    /// Request headers, for header labels.
    pub headers: &'a HeaderList,
}

/// Negotiated parameters of the client's TLS session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TlsLabels {
    /// Such as `1.3`.
    pub version: &'static str,
    /// The cipher suite's name.
    pub cipher: &'static str,
}

/// Identifies an object by the pointers of its names. Equal pointers imply equal names.
#[derive(PartialEq, Eq, Hash)]
struct Address(Scope, usize, usize);

/// An entry of the pointer index. It holds the names, so that their addresses cannot be reused.
struct PointerEntry {
    index: usize,
    _names: (Arc<str>, Option<Arc<str>>),
}

#[derive(PartialEq, Eq, Hash)]
struct Name(Scope, Arc<str>, Arc<str>);

/// An object and its series.
pub(super) struct ObjectSeries {
    identity: Arc<SeriesIdentity>,
    /// Labels of `exchanges`, in the same order. Scanned on every request.
    pub(super) labels: Vec<PackedLabels>,
    pub(super) exchanges: Vec<Arc<Series>>,
    pub(super) tls: Vec<(TlsLabels, Arc<Series>)>,
    by_header_values: HashMap<Box<[u8]>, Arc<Series>>,
    pub(super) unlabeled_exchanges: Option<Arc<Series>>,
    retries: Option<Arc<Series>>,
    reasons: Vec<(Arc<str>, Arc<Series>)>,
}

impl MetricsRecorder {
    pub(super) fn new(
        registry: Arc<MetricsRegistry>,
        new_series_sender: Sender<Arc<Series>>,
    ) -> Self {
        Self {
            epoch: registry.epoch(),
            registry,
            new_series_sender,
            objects: Vec::new(),
            by_pointer: HashMap::new(),
            last_hits: Default::default(),
            series_cache: SeriesCache::default(),
            by_name: HashMap::new(),
            free_slots: Vec::new(),
            series_count: 0,
            header_series_count: 0,
            key_buffer: Vec::new(),
        }
    }

    /// Returns the metrics settings.
    pub fn settings(&self) -> &MetricsSettings {
        self.registry.settings()
    }

    /// Counts an exchange of an entry point.
    pub fn record_entry_point(&mut self, name: &Arc<str>, measurement: &RequestMeasurement<'_>) {
        if self.registry.settings().includes_entry_points {
            self.record_exchange(Scope::EntryPoint, name, None, measurement);
        }
    }

    /// Counts an exchange of a router. `service` is the router's configured service.
    pub fn record_router(
        &mut self,
        name: &Arc<str>,
        service: &Arc<str>,
        measurement: &RequestMeasurement<'_>,
    ) {
        if self.registry.settings().includes_routers {
            self.record_exchange(Scope::Router, name, Some(service), measurement);
        }
    }

    /// Counts a service call. An exchange may make several.
    pub fn record_service(&mut self, name: &Arc<str>, measurement: &RequestMeasurement<'_>) {
        if self.registry.settings().includes_services {
            self.record_exchange(Scope::Service, name, None, measurement);
        }
    }

    /// Counts a call of one of a service's servers.
    pub fn record_server(
        &mut self,
        service: &Arc<str>,
        url: &Arc<str>,
        measurement: &RequestMeasurement<'_>,
    ) {
        if !self.registry.settings().includes_servers {
            return;
        }
        let time = self.bucketed_duration(measurement.duration);
        let index = self.find_or_insert(Scope::Server, service, Some(url));
        if self.objects[index].unlabeled_exchanges.is_none() {
            let exchanges = ExchangeCounters::new(&self.registry.settings().bucket_bounds);
            self.objects[index].unlabeled_exchanges =
                self.create_series(index, Counts::Plain(exchanges));
        }
        let plain = self.objects[index].unlabeled_exchanges.as_ref();
        if let Some(Counts::Plain(exchanges)) = plain.map(|series| &series.counts) {
            exchanges.record(time, (measurement.request_bytes, measurement.response_bytes));
        }
    }

    /// Counts the retries of a service.
    pub fn record_retries(&mut self, service: &Arc<str>, count: u64) {
        if count == 0 || !self.registry.settings().includes_services {
            return;
        }
        let index = self.find_or_insert(Scope::Service, service, None);
        if self.objects[index].retries.is_none() {
            self.objects[index].retries =
                self.create_series(index, Counts::Retries(Default::default()));
        }
        let retries = self.objects[index].retries.as_ref();
        if let Some(Counts::Retries(retries)) = retries.map(|series| &series.counts) {
            retries.add(count);
        }
    }

    /// Counts a locally generated response of an entry point. If a middleware made it, the series
    /// ends with that middleware.
    pub fn record_reason(
        &mut self,
        entry_point: &Arc<str>,
        reason: &'static str,
        middleware: Option<&Arc<str>>,
    ) {
        let scope = if middleware.is_some() { Scope::Middleware } else { Scope::EntryPoint };
        let index = self.find_or_insert(scope, entry_point, middleware);
        let reasons = &self.objects[index].reasons;
        let mut found = reasons.iter().position(|(known, _)| &**known == reason);
        if found.is_none() {
            let word: Arc<str> = reason.into();
            let counts = Counts::Reason { reason: Arc::clone(&word), count: Default::default() };
            if let Some(made) = self.create_series(index, counts) {
                found = Some(self.objects[index].reasons.len());
                self.objects[index].reasons.push((word, made));
            }
        }
        let found = found.map(|at| &self.objects[index].reasons[at].1.counts);
        if let Some(Counts::Reason { count, .. }) = found {
            count.add(1);
        }
    }

    pub(super) fn record_exchange(
        &mut self,
        scope: Scope,
        primary_name: &Arc<str>,
        secondary_name: Option<&Arc<str>>,
        measurement: &RequestMeasurement<'_>,
    ) {
        let time = self.bucketed_duration(measurement.duration);
        let index = self.find_or_insert(scope, primary_name, secondary_name);
        let labels = measurement.labels();
        let known = self.objects[index].labels.iter().position(|known| *known == labels);
        let at = known.or_else(|| self.create_exchange_series(index, labels));
        let exchanges = at.map(|at| &self.objects[index].exchanges[at].counts);
        if let Some(Counts::Exchanges { exchanges, .. }) = exchanges {
            exchanges.record(time, (measurement.request_bytes, measurement.response_bytes));
        }
        if let Some(session) = measurement.tls {
            self.record_tls(index, session);
        }
        if !self.registry.settings().header_labels.is_empty() {
            self.record_header_labels(index, labels, measurement.headers);
        }
    }

    fn create_exchange_series(&mut self, index: usize, labels: PackedLabels) -> Option<usize> {
        if self.objects[index].labels.len() >= SERIES_PER_OBJECT_MAX {
            self.registry.record_dropped_series();
            return None;
        }
        let exchanges = ExchangeCounters::new(&self.registry.settings().bucket_bounds);
        let made = self.create_series(index, Counts::Exchanges { labels, exchanges })?;
        let base = &mut self.objects[index];
        base.labels.push(labels);
        base.exchanges.push(made);
        Some(base.labels.len() - 1)
    }

    fn record_tls(&mut self, index: usize, session: TlsLabels) {
        let mut found = self.objects[index].tls.iter().position(|(known, _)| *known == session);
        if found.is_none() {
            let TlsLabels { version, cipher } = session;
            let counts = Counts::Tls { version, cipher, count: Default::default() };
            if let Some(made) = self.create_series(index, counts) {
                found = Some(self.objects[index].tls.len());
                self.objects[index].tls.push((session, made));
            }
        }
        let found = found.map(|at| &self.objects[index].tls[at].1.counts);
        if let Some(Counts::Tls { count, .. }) = found {
            count.add(1);
        }
    }

    /// Also counts an exchange under its header labels.
    fn record_header_labels(&mut self, index: usize, labels: PackedLabels, headers: &HeaderList) {
        let registry = Arc::clone(&self.registry);
        let fields = || {
            let labels = registry.settings().header_labels.iter();
            labels.map(|label| {
                let value = headers.get(&label.header).map_or(&b""[..], |value| value.as_bytes());
                &value[..value.len().min(HEADER_VALUE_BYTES_MAX)]
            })
        };
        self.key_buffer.clear();
        for part in [labels.code().to_be_bytes(), [labels.method(), labels.protocol()]] {
            self.key_buffer.extend_from_slice(&part);
        }
        for field in fields() {
            self.key_buffer.extend_from_slice(&[field.len() as u8]);
            self.key_buffer.extend_from_slice(field);
        }
        let is_known = self.objects[index].by_header_values.contains_key(&*self.key_buffer);
        let is_other = !is_known && {
            let capacity = list_capacity(usize::MAX, HEADER_SERIES_BYTES) as u64;
            self.header_series_count >= capacity.min(registry.settings().series_max / 2)
        };
        if is_other {
            // Clients control the values, so they must not exhaust the series budget of other
            // metrics.
            self.registry.record_dropped_series();
            self.key_buffer.truncate(size_of::<PackedLabels>());
        }
        if !self.objects[index].by_header_values.contains_key(&*self.key_buffer) {
            let value = |field| match is_other {
                true => OVERFLOW_LABEL.into(),
                false => String::from_utf8_lossy(field).as_ref().into(),
            };
            let values = fields().map(value).collect();
            let counts = Counts::Headers { labels, values, count: Default::default() };
            let Some(made) = self.create_series(index, counts) else { return };
            self.objects[index].by_header_values.insert(self.key_buffer.as_slice().into(), made);
            self.header_series_count += 1;
        }
        let series = self.objects[index].by_header_values.get(&*self.key_buffer);
        if let Some(Counts::Headers { count, .. }) = series.map(|series| &series.counts) {
            count.add(1);
        }
    }

    pub(super) fn bucketed_duration(&self, duration: Duration) -> BucketedDuration {
        BucketedDuration::new(duration, &self.registry.settings().bucket_bounds)
    }

    /// Looks up an object, inserting it if it is new.
    pub(super) fn find_or_insert(
        &mut self,
        scope: Scope,
        primary_name: &Arc<str>,
        secondary_name: Option<&Arc<str>>,
    ) -> usize {
        if self.registry.epoch() != self.epoch {
            self.evict_stale();
        }
        let address = Address::new(scope, primary_name, secondary_name);
        if let Some((last, index)) = &self.last_hits[scope as usize]
            && *last == address
        {
            return *index;
        }
        let index = match self.by_pointer.get(&address) {
            Some(found) => found.index,
            None => self.find_or_insert_by_name(scope, primary_name, secondary_name),
        };
        self.last_hits[scope as usize] = Some((address, index));
        index
    }

    /// Clears the pointer caches, whose addresses may be reused from now on.
    fn clear_pointer_caches(&mut self) {
        self.by_pointer.clear();
        self.last_hits = Default::default();
        self.series_cache.clear();
    }

    /// Looks up an object whose name has a new address, such as after a reload.
    #[cold]
    fn find_or_insert_by_name(
        &mut self,
        scope: Scope,
        first: &Arc<str>,
        second: Option<&Arc<str>>,
    ) -> usize {
        let second_name = second.map_or_else(|| Arc::from(""), Arc::clone);
        let name = Name(scope, Arc::clone(first), second_name);
        let index = match self.by_name.get(&name) {
            Some(index) => *index,
            None => {
                let known = ObjectSeries::new(SeriesIdentity::new(
                    scope,
                    Arc::clone(&name.1),
                    Arc::clone(&name.2),
                ));
                let index = match self.free_slots.pop() {
                    Some(index) => {
                        self.objects[index] = known;
                        index
                    }
                    None => {
                        self.objects.push(known);
                        self.objects.len() - 1
                    }
                };
                self.by_name.insert(name, index);
                index
            }
        };
        let address = Address::new(scope, first, second);
        // Every reload leaves stale addresses, and without a reader the epoch may never advance.
        if self.by_pointer.len() > POINTERS_PER_NAME * self.by_name.len() + EXTRA_POINTERS_MAX {
            self.clear_pointer_caches();
        }
        let _names = (Arc::clone(first), second.cloned());
        self.by_pointer.insert(address, PointerEntry { index, _names });
        index
    }

    /// Evicts addresses invalidated by a reload, and removed objects.
    #[cold]
    pub(super) fn evict_stale(&mut self) {
        self.epoch = self.registry.epoch();
        self.clear_pointer_caches();
        let Self { by_name, objects, free_slots, series_count, header_series_count, .. } = self;
        by_name.retain(|_, index| {
            let known = &objects[*index];
            // The registry never learns of an object whose series were all dropped at the limit.
            if !known.identity.is_retired() && known.series_count() > 0 {
                return true;
            }
            *series_count = series_count.saturating_sub(known.series_count());
            *header_series_count =
                header_series_count.saturating_sub(known.by_header_values.len() as u64);
            free_slots.push(*index);
            false
        });
        for index in &self.free_slots {
            let base = Arc::clone(&self.objects[*index].identity);
            self.objects[*index] = ObjectSeries::from_shared_identity(base);
        }
    }

    /// Creates a series, unless the limit is reached.
    #[cold]
    fn create_series(&mut self, index: usize, counts: Counts) -> Option<Arc<Series>> {
        if self.series_count >= self.registry.settings().series_max {
            self.registry.record_dropped_series();
            return None;
        }
        self.series_count += 1;
        let series =
            Arc::new(Series { identity: Arc::clone(&self.objects[index].identity), counts });
        // The receiver is gone only during shutdown.
        let _ = self.new_series_sender.send(Arc::clone(&series));
        Some(series)
    }
}

impl RequestMeasurement<'_> {
    pub(super) fn labels(&self) -> PackedLabels {
        PackedLabels::new(self.code, self.method.index(), self.protocol.index())
    }
}

impl Address {
    fn new(scope: Scope, primary_name: &Arc<str>, secondary_name: Option<&Arc<str>>) -> Self {
        Self(
            scope,
            primary_name.as_ptr().addr(),
            secondary_name.unwrap_or(primary_name).as_ptr().addr(),
        )
    }
}

impl ObjectSeries {
    fn new(identity: SeriesIdentity) -> Self {
        Self::from_shared_identity(Arc::new(identity))
    }

    fn from_shared_identity(identity: Arc<SeriesIdentity>) -> Self {
        Self {
            identity,
            labels: Vec::new(),
            exchanges: Vec::new(),
            tls: Vec::new(),
            by_header_values: HashMap::new(),
            unlabeled_exchanges: None,
            retries: None,
            reasons: Vec::new(),
        }
    }

    fn series_count(&self) -> u64 {
        let single =
            usize::from(self.unlabeled_exchanges.is_some()) + usize::from(self.retries.is_some());
        let several =
            [self.exchanges.len(), self.tls.len(), self.by_header_values.len(), self.reasons.len()];
        (single + several.iter().sum::<usize>()) as u64
    }
}

/// Maximum series by status, method and protocol per object. Otherwise a server that returns every
/// possible status would make each request scan thousands.
const SERIES_PER_OBJECT_MAX: usize = 500;
/// Cached addresses allowed per name, plus a fixed allowance.
const POINTERS_PER_NAME: usize = 4;
const EXTRA_POINTERS_MAX: usize = 64;
/// Maximum bytes of a header value used as a label. The length fits in one byte.
const HEADER_VALUE_BYTES_MAX: usize = 200;
/// The memory of a typical series with header labels.
const HEADER_SERIES_BYTES: usize = 512;
/// Label value for header values beyond the series limit.
const OVERFLOW_LABEL: &str = "other";
