//! Views of recent traffic statistics.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use serde::Serialize;
use site_status::RemoteObservations;
use telemetry::traffic::{LatencyBuckets, TrafficScope, TrafficStats};
use util::CompactSort;
use util::unix_seconds;

use super::traffic_series::{MAIN, SeriesSet, SeriesStep, ServerCounters};
use crate::cluster_view::{MissingNode, NodeReplies, Rates, Report};
use crate::list_query::{ListPage, ListQuery};

/// `/api/traffic`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TrafficView {
    /// Step length in seconds.
    step: u64,
    /// When the last step ended.
    end: String,
    total: SeriesView,
    entry_points: BTreeMap<String, SeriesView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<MissingNode>,
}

/// Time series of one entry point, router or service.
#[derive(Serialize)]
pub(crate) struct ObjectTrafficView<'a> {
    step: u64,
    end: String,
    name: &'a str,
    #[serde(flatten)]
    series: SeriesView,
    /// Present for services.
    #[serde(skip_serializing_if = "Option::is_none")]
    servers: Option<Vec<ServerView>>,
}

/// Time series with one element per step, oldest first. Only the history has gaps.
#[derive(Default, Serialize)]
pub(super) struct SeriesView {
    requests: Vec<Option<u32>>,
    #[serde(rename = "errors4xx")]
    errors_4xx: Vec<Option<u32>>,
    #[serde(rename = "errors5xx")]
    errors_5xx: Vec<Option<u32>>,
    /// Milliseconds; `null` without requests.
    p50: Vec<Option<f64>>,
    p95: Vec<Option<f64>>,
    p99: Vec<Option<f64>>,
    /// The latency histogram, as pairs of bucket index and count; `null` if it is not kept.
    buckets: Vec<Option<LatencyBuckets>>,
}

/// A list row: last-minute rates of an entry point, router or service.
#[derive(Serialize)]
pub(crate) struct RatesView {
    name: Arc<str>,
    #[serde(flatten)]
    last_minute: MinuteView,
    /// Total since startup.
    requests: u64,
    errors: u64,
}

/// One of a service's servers.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServerView {
    url: String,
    #[serde(flatten)]
    last_minute: MinuteView,
    /// Currently open connections.
    connections: u64,
    /// This and the following fields are totals since startup.
    failed_connections: u64,
    bytes_to_server: u64,
    bytes_from_server: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MinuteView {
    requests_per_second: f64,
    errors_per_second: f64,
    p50: Option<f64>,
    p95: Option<f64>,
    p99: Option<f64>,
}

impl TrafficView {
    pub(crate) fn new(mut set: SeriesSet, replies: &NodeReplies) -> Self {
        let total = SeriesView::new(&set.series.remove(MAIN).unwrap_or_default());
        let entry_points = set.series.into_iter().map(|(name, it)| (name, SeriesView::new(&it)));
        Self {
            step: set.step.as_secs(),
            end: format_time(set.end),
            total,
            entry_points: entry_points.collect(),
            missing_nodes: replies.missing_nodes(),
        }
    }
}

impl<'a> ObjectTrafficView<'a> {
    /// Returns `None` if no node has the object.
    pub(crate) fn new(set: SeriesSet, kind: TrafficScope, name: &'a str) -> Option<Self> {
        let series = SeriesView::new(set.series.get(MAIN)?);
        let servers = set.servers.into_iter().map(|ServerCounters { url, rates, totals }| {
            let [connections, failed_connections, bytes_to_server, bytes_from_server] = totals;
            ServerView {
                url,
                last_minute: MinuteView::new(&rates),
                connections,
                failed_connections,
                bytes_to_server,
                bytes_from_server,
            }
        });
        let servers = (kind == TrafficScope::Service).then(|| servers.collect());
        Some(Self { step: set.step.as_secs(), end: format_time(set.end), name, series, servers })
    }
}

impl SeriesView {
    pub(super) fn new(newest_first: &[Option<SeriesStep>]) -> Self {
        let mut view = Self::default();
        for step in newest_first.iter().rev() {
            let complete =
                step.as_ref().filter(|it| it.buckets.request_count() == it.counters.0[0]);
            let merged = complete.and_then(|it| it.buckets.percentiles());
            view.buckets.push(complete.map(|it| it.buckets.clone()));
            let step = step.as_ref().map(|it| it.counters);
            let [requests, errors_4xx, errors_5xx] = step.map_or([None; 3], |it| it.0.map(Some));
            view.requests.push(requests);
            view.errors_4xx.push(errors_4xx);
            view.errors_5xx.push(errors_5xx);
            let latency = merged.map(|it| [it.p50, it.p95, it.p99]).or_else(|| step?.1);
            let [p50, p95, p99] = percentile_millis(latency);
            view.p50.push(p50);
            view.p95.push(p95);
            view.p99.push(p99);
        }
        view
    }
}

impl MinuteView {
    pub(super) fn new(rates: &Rates) -> Self {
        let [p50, p95, p99] = percentile_millis(rates.latency);
        Self {
            requests_per_second: round_significant(rates.requests_per_second),
            errors_per_second: round_significant(rates.errors_per_second),
            p50,
            p95,
            p99,
        }
    }
}

/// Sort keys for lists sorted by traffic: `requests`, `errors` or `time`.
#[derive(Default)]
pub(crate) struct TrafficSortKeys(HashMap<Arc<str>, f64>);

impl TrafficSortKeys {
    /// Collects last-minute rates if the list is sorted by traffic.
    pub(crate) fn new(
        traffic: &TrafficStats,
        kind: TrafficScope,
        query: &ListQuery,
        remote: &RemoteObservations,
    ) -> Self {
        if !query.sorts_by_traffic() {
            return Self::default();
        }
        let figure = |rates: Rates| match query.sort_by.as_str() {
            "requests" => rates.requests_per_second,
            "errors" => rates.error_ratio(),
            _ => rates.latency.map_or(0.0, |[_, p95, _]| p95.into()),
        };
        let idle = remote.names().map(|name| (Arc::<str>::from(name), Rates::default()));
        let all = idle.chain(traffic.rates(kind).into_iter().map(|(name, it)| (name, it.into())));
        Self(all.map(|(name, it)| (Arc::clone(&name), figure(remote.rates(&name, it)))).collect())
    }

    pub(crate) fn compare(&self, one: &str, other: &str) -> Ordering {
        let figure = |name| self.0.get(name).copied().unwrap_or_default();
        figure(one).total_cmp(&figure(other))
    }
}

/// Lists objects that had traffic, by descending request rate, or by error ratio with
/// `sortBy=errors`.
pub(crate) fn list(
    traffic: &TrafficStats,
    kind: TrafficScope,
    query: &ListQuery,
    replies: &NodeReplies,
) -> Result<ListPage<RatesView>, String> {
    let rates = sorted_rates(traffic, kind, query, replies);
    let ListPage { items, next_page, total } = query.paginate(rates)?;
    let view = |(name, rates): (Arc<str>, Rates)| RatesView {
        name,
        last_minute: MinuteView::new(&rates),
        requests: rates.requests,
        errors: rates.errors,
    };
    Ok(ListPage { items: items.into_iter().map(view).collect(), next_page, total })
}

pub(crate) fn report(
    traffic: &TrafficStats,
    kind: TrafficScope,
    query: &ListQuery,
    bytes_max: usize,
) -> Option<String> {
    Report::encode((), sorted_rates(traffic, kind, query, &NodeReplies::default()), bytes_max)
}

fn sorted_rates(
    traffic: &TrafficStats,
    kind: TrafficScope,
    query: &ListQuery,
    replies: &NodeReplies,
) -> Vec<(Arc<str>, Rates)> {
    let local = traffic.rates(kind).into_iter().filter(|_| !replies.excludes_local);
    let mut sums: HashMap<_, Rates> = local.map(|(name, rates)| (name, rates.into())).collect();
    for (_, (name, rates)) in replies.items::<(Arc<str>, Rates)>() {
        sums.entry(name).or_default().merge(&rates);
    }
    let mut rates = Vec::from_iter(sums);
    rates.retain(|(name, _)| query.matches_name(name) && query.matches_search(&[name]));
    rates.compact_sort_by(|(name, rates), (other_name, other)| {
        let errors = |it: &Rates| if query.sort_by == "errors" { it.error_ratio() } else { 0.0 };
        (errors(other).total_cmp(&errors(rates)))
            .then(other.requests_per_second.total_cmp(&rates.requests_per_second))
            .then(other.requests.cmp(&rates.requests))
            .then_with(|| name.cmp(other_name))
    });
    rates
}

fn percentile_millis(latency: Option<[f32; 3]>) -> [Option<f64>; 3] {
    latency.map_or([None; 3], |it| it.map(|time| Some(round_significant(time.into()))))
}

/// Rounds to three significant digits.
pub(super) fn round_significant(number: f64) -> f64 {
    if number == 0.0 {
        return 0.0;
    }
    let digits = 2 - number.abs().log10().floor() as i32;
    // Multiplying by a power below one would introduce floating-point noise.
    match 10f64.powi(digits.abs()) {
        power if digits < 0 => (number / power).round() * power,
        power => (number * power).round() / power,
    }
}

pub(crate) fn format_time(time: SystemTime) -> String {
    util::rfc3339::format(unix_seconds(time).cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(number: f64, expected: &str) {
        assert_eq!(round_significant(number).to_string(), expected);
    }

    #[test]
    fn numbers_are_rounded_to_three_significant_digits() {
        check(0.0, "0");
        check(0.016_666_7, "0.0167");
        check(1.234_5, "1.23");
        check(99.96, "100");
        check(12_345.6, "12300");
    }
}
