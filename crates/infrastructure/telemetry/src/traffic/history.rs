//! Bounded store of the time series of all objects.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use util::memory_pressure::pool_bytes;

use crate::traffic::STEP;
use crate::traffic::observer::Batch;
use crate::traffic::time_series::{TimeSeries, TrafficDataPoint, TrafficRates};

/// The kind of object that traffic is tracked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TrafficScope {
    EntryPoint,
    Router,
    Service,
}

/// The time series of all objects.
#[derive(Default)]
pub(super) struct TrafficHistory {
    /// Number of published steps.
    pub(super) published_step_count: u64,
    total: TimeSeries,
    series_by_object: HashMap<(TrafficScope, Arc<str>), TimeSeries>,
    /// By service and URL.
    series_by_server: HashMap<Arc<str>, HashMap<Arc<str>, TimeSeries>>,
}

impl TrafficHistory {
    pub(super) fn add_batch(&mut self, batch: &Batch) {
        let step = batch.step;
        for route in &batch.routes {
            if let Some(entry_point) = &route.entry_point {
                self.total.add(step, &route.exchange_counters);
                self.series_mut(TrafficScope::EntryPoint, entry_point)
                    .add(step, &route.exchange_counters);
            }
            if let Some(router) = &route.router {
                self.series_mut(TrafficScope::Router, router).add(step, &route.exchange_counters);
            }
            if let Some((service, url)) = &route.service_and_server {
                self.series_mut(TrafficScope::Service, service)
                    .add(step, &route.upstream_call_counters);
                let servers = self.series_by_server.entry(Arc::clone(service)).or_default();
                servers
                    .entry(Arc::clone(url))
                    .or_default()
                    .add(step, &route.upstream_call_counters);
            }
        }
    }

    /// Publishes the first `steps` steps and drops expired samples.
    pub(super) fn publish_steps(&mut self, steps: u64) {
        self.published_step_count = steps;
        self.trim();
    }

    /// Drops expired samples. If memory is still over the limit, also drops the histograms and then
    /// the samples of the least busy objects.
    fn trim(&mut self) {
        let (oldest, minute) = (self.window_start(STEPS_MAX), self.window_start(STEPS_PER_MINUTE));
        self.total.trim(oldest, oldest);
        self.series_by_object.values_mut().for_each(|series| series.trim(oldest, oldest));
        // Servers only report the last minute.
        self.series_by_server.values_mut().flat_map(HashMap::values_mut).for_each(|series| {
            series.trim(minute, minute);
        });
        let mut bytes = self.estimated_size();
        let bytes_max = pool_bytes(128, BYTES_MAX);
        if bytes <= bytes_max {
            return;
        }
        let servers = self.series_by_server.values_mut().flat_map(HashMap::values_mut);
        let mut all_series: Vec<&mut TimeSeries> =
            self.series_by_object.values_mut().chain(servers).collect();
        all_series.sort_by_cached_key(|series| series.retained_request_count());
        for oldest in [oldest, minute, self.published_step_count] {
            for series in &mut all_series {
                if bytes <= bytes_max / 8 * 7 {
                    return;
                }
                bytes -= series.estimated_size();
                series.trim(oldest, minute);
                bytes += series.estimated_size();
            }
        }
    }

    /// Returns the approximate memory use of all samples, excluding the total.
    pub(super) fn estimated_size(&self) -> usize {
        let servers = self.series_by_server.values().flat_map(HashMap::values);
        self.series_by_object.values().chain(servers).map(TimeSeries::estimated_size).sum()
    }

    pub(super) fn retain(&mut self, exists: impl Fn(TrafficScope, &str) -> bool) {
        self.series_by_object.retain(|(kind, name), _| exists(*kind, name));
        self.series_by_server.retain(|service, _| exists(TrafficScope::Service, service));
    }

    pub(super) fn retain_servers<'a>(&mut self, current_urls: impl Fn(&str) -> HashSet<&'a str>) {
        for (service, servers) in &mut self.series_by_server {
            let urls = current_urls(service);
            // A service with an error lists no servers, and is likely to get the same ones back.
            if urls.is_empty() {
                continue;
            }
            servers
                .retain(|url, series| urls.contains(&**url) || series.retained_request_count() > 0);
        }
    }

    pub(super) fn total_data_points(&self, steps: usize) -> Vec<TrafficDataPoint> {
        self.total.data_points(self.last_steps(steps))
    }

    pub(super) fn data_points(
        &self,
        kind: TrafficScope,
        name: &str,
        steps: usize,
    ) -> Vec<TrafficDataPoint> {
        let steps = self.last_steps(steps);
        match self.series_by_object.get(&(kind, name.into())) {
            Some(series) => series.data_points(steps),
            None => steps.map(|_| TrafficDataPoint::default()).collect(),
        }
    }

    pub(super) fn rates(&self, kind: TrafficScope) -> Vec<(Arc<str>, TrafficRates)> {
        let all_series = self.series_by_object.iter().filter(|((of, _), _)| *of == kind);
        self.compute_rates(all_series.map(|((_, name), series)| (name, series)))
    }

    pub(super) fn server_rates(&self, service: &str) -> Vec<(Arc<str>, TrafficRates)> {
        self.compute_rates(self.series_by_server.get(service).into_iter().flatten())
    }

    fn compute_rates<'a>(
        &self,
        all_series: impl Iterator<Item = (&'a Arc<str>, &'a TimeSeries)>,
    ) -> Vec<(Arc<str>, TrafficRates)> {
        let minute = self.last_steps(STEPS_PER_MINUTE as usize);
        let seconds = (minute.end - minute.start).max(1) as f64 * STEP.as_secs_f64();
        all_series
            .map(|(name, series)| (Arc::clone(name), series.rates(minute.clone(), seconds)))
            .collect()
    }

    fn series_mut(&mut self, kind: TrafficScope, name: &Arc<str>) -> &mut TimeSeries {
        self.series_by_object.entry((kind, Arc::clone(name))).or_default()
    }

    /// Returns the range of the last finished steps.
    fn last_steps(&self, steps: usize) -> Range<u64> {
        let steps = u64::try_from(steps).unwrap_or(u64::MAX);
        self.window_start(steps.min(STEPS_MAX))..self.published_step_count
    }

    fn window_start(&self, steps: u64) -> u64 {
        self.published_step_count.saturating_sub(steps)
    }
}

/// Ten minutes.
pub(super) const STEPS_MAX: u64 = 300;
const STEPS_PER_MINUTE: u64 = 30;
/// Memory limit for all samples except the total. Fits about 800 continuously busy objects.
const BYTES_MAX: usize = 16 << 20;
