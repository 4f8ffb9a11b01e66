//! hot path
//!
//! Cache that resolves all series of an exchange in one lookup. Most exchanges repeat the route and
//! outcome of a recent one.

use std::sync::Arc;

use crate::metrics::recorder::{MetricsRecorder, RequestMeasurement};
use crate::metrics::series::{BucketedDuration, PackedLabels, Scope, Series};

/// The names along an exchange's route.
#[derive(Clone, Copy, Debug)]
pub struct RouteLabels<'a> {
    pub entry_point: &'a Arc<str>,
    /// The router and its configured service.
    pub router: Option<(&'a Arc<str>, &'a Arc<str>)>,
    /// The service that responded and the URL of its server.
    pub service_and_server: Option<(&'a Arc<str>, &'a Arc<str>)>,
}

/// Direct-mapped cache, indexed by [`Key::slot_index`].
pub(super) struct SeriesCache(Box<[CachedSeries]>);

#[derive(Default)]
struct CachedSeries {
    /// `None` if the slot is empty.
    key: Option<Key>,
    /// Series for the exchange as the client saw it.
    exchange_series: Vec<Arc<Series>>,
    /// Series for the service call.
    call_series: Vec<Arc<Series>>,
}

/// Cache key: the pointers of a route's names, plus status, method, protocol and TLS session. The
/// recorder holds the names while the entry exists.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    name_pointers: [usize; 5],
    tls_pointers: [usize; 2],
    labels: [PackedLabels; 2],
}

impl MetricsRecorder {
    /// Counts an exchange and its final service call for every object on its route.
    pub fn record_route(
        &mut self,
        route: &RouteLabels<'_>,
        measurement: &RequestMeasurement<'_>,
        call: &RequestMeasurement<'_>,
    ) {
        if self.registry.epoch() != self.epoch {
            self.evict_stale();
        }
        let (turn_time, call_time) =
            (self.bucketed_duration(measurement.duration), self.bucketed_duration(call.duration));
        let key = Key::new(route, measurement, call);
        let kept = &self.series_cache.0[key.slot_index()];
        if kept.key == Some(key) {
            record_all(&kept.exchange_series, measurement, turn_time);
            return record_all(&kept.call_series, call, call_time);
        }
        self.record_entry_point(route.entry_point, measurement);
        if let Some((router, service)) = route.router {
            self.record_router(router, service, measurement);
        }
        if let Some((service, server)) = route.service_and_server {
            self.record_service(service, call);
            self.record_server(service, server, call);
        }
        self.series_cache.0[key.slot_index()] =
            self.build_cache_entry(key, route, measurement, call).unwrap_or_default();
    }

    /// Builds a cache entry for an exchange. Returns `None` if it cannot be cached.
    fn build_cache_entry(
        &mut self,
        key: Key,
        route: &RouteLabels<'_>,
        measurement: &RequestMeasurement<'_>,
        call: &RequestMeasurement<'_>,
    ) -> Option<CachedSeries> {
        let registry = Arc::clone(&self.registry);
        let settings = registry.settings();
        if !settings.header_labels.is_empty() {
            return None;
        }
        let mut kept = CachedSeries { key: Some(key), ..CachedSeries::default() };
        if settings.includes_entry_points {
            self.collect_series(
                Scope::EntryPoint,
                (route.entry_point, None),
                measurement,
                &mut kept.exchange_series,
            )?;
        }
        if let Some((router, service)) = route.router.filter(|_| settings.includes_routers) {
            self.collect_series(
                Scope::Router,
                (router, Some(service)),
                measurement,
                &mut kept.exchange_series,
            )?;
        }
        if let Some((service, server)) = route.service_and_server {
            if settings.includes_services {
                self.collect_series(Scope::Service, (service, None), call, &mut kept.call_series)?;
            }
            if settings.includes_servers {
                let index = self.find_or_insert(Scope::Server, service, Some(server));
                kept.call_series
                    .push(Arc::clone(self.objects[index].unlabeled_exchanges.as_ref()?));
            }
        }
        Some(kept)
    }

    /// Collects the series of one object that were just incremented. Returns `None` if one was
    /// dropped at the limit.
    fn collect_series(
        &mut self,
        scope: Scope,
        (first, second): (&Arc<str>, Option<&Arc<str>>),
        measurement: &RequestMeasurement<'_>,
        series: &mut Vec<Arc<Series>>,
    ) -> Option<()> {
        let index = self.find_or_insert(scope, first, second);
        let known = &self.objects[index];
        let labels = measurement.labels();
        let at = known.labels.iter().position(|known| *known == labels)?;
        series.push(Arc::clone(&known.exchanges[at]));
        if let Some(session) = measurement.tls {
            let (_, tls) = known.tls.iter().find(|(known, _)| *known == session)?;
            series.push(Arc::clone(tls));
        }
        Some(())
    }
}

fn record_all(
    series: &[Arc<Series>],
    measurement: &RequestMeasurement<'_>,
    time: BucketedDuration,
) {
    for series in series {
        series.counts.record(time, (measurement.request_bytes, measurement.response_bytes));
    }
}

impl SeriesCache {
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Default for SeriesCache {
    fn default() -> Self {
        Self((0..SLOT_COUNT).map(|_| CachedSeries::default()).collect())
    }
}

impl Key {
    fn new(
        route: &RouteLabels<'_>,
        measurement: &RequestMeasurement<'_>,
        call: &RequestMeasurement<'_>,
    ) -> Self {
        let pointer = |name: Option<&Arc<str>>| name.map_or(0, |name| name.as_ptr().addr());
        let (router, configured_service) = route.router.unzip();
        let (service, server) = route.service_and_server.unzip();
        let name_pointers =
            [Some(route.entry_point), router, configured_service, service, server].map(pointer);
        let session = measurement.tls.map_or([0; 2], |session| {
            [session.version, session.cipher].map(|text| text.as_ptr().addr())
        });
        Self { name_pointers, tls_pointers: session, labels: [measurement.labels(), call.labels()] }
    }

    fn slot_index(&self) -> usize {
        let [_, router, _, _, server] = self.name_pointers;
        let mixed = (router ^ server.rotate_left(16)) as u64;
        (mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_COUNT.ilog2())) as usize
    }
}

/// Number of cache slots. Must be a power of two.
const SLOT_COUNT: usize = 64;
