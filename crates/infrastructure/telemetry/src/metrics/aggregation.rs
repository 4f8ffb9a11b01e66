//! Aggregates worker series into metric families, with the names, labels and help texts of Traefik
//! 3.7.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::metrics::family::{
    Histogram, LabeledMetricSample, Labels, MetricFamilySnapshot, MetricKind, SampleValue,
};
use crate::metrics::labels::{MethodLabel, ProtocolLabel};
use crate::metrics::registry::MetricsSettings;
use crate::metrics::series::{
    Counts, ExchangeCounters, PackedLabels, Scope, Series, SeriesIdentity,
};
use crate::redact_url;

/// The metrics that a reader requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricSelection {
    pub includes_entry_points: bool,
    pub includes_routers: bool,
    pub includes_services: bool,
    pub includes_servers: bool,
    /// Whether to include labels taken from request headers.
    pub includes_header_labels: bool,
}

/// Totals across all workers, by label set.
#[derive(Default)]
pub(super) struct AggregatedSeries {
    exchanges: HashMap<(Key, PackedLabels), Sum>,
    header_counts: HashMap<WithHeaders, u64>,
    tls_counts: HashMap<(Key, &'static str, &'static str), u64>,
    retry_counts: HashMap<Key, u64>,
    reason_counts: HashMap<(Key, Arc<str>), u64>,
    unlabeled_exchanges: HashMap<Key, Sum>,
}

/// Identifies an object across workers.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key(Scope, Arc<str>, Arc<str>);

/// An object with its labels and header label values.
type WithHeaders = (Key, PackedLabels, Box<[Arc<str>]>);

#[derive(Default)]
struct Sum {
    bucket_counts: Vec<u64>,
    duration_nanos: u64,
    request_bytes: u64,
    response_bytes: u64,
}

impl MetricSelection {
    fn includes(&self, scope: Scope) -> bool {
        match scope {
            Scope::EntryPoint | Scope::Middleware => self.includes_entry_points,
            Scope::Router => self.includes_routers,
            Scope::Service => self.includes_services,
            Scope::Server => self.includes_servers,
        }
    }
}

impl AggregatedSeries {
    pub(super) fn add(&mut self, series: &Series, selection: &MetricSelection) {
        let SeriesIdentity { scope, primary_name, secondary_name: second, .. } = &*series.identity;
        let is_reason = matches!(series.counts, Counts::Reason { .. });
        if !is_reason && !selection.includes(*scope) {
            return;
        }
        let second = match scope {
            Scope::Server => redact_url(second).into(),
            _ => Arc::clone(second),
        };
        let key = Key(*scope, Arc::clone(primary_name), second);
        match &series.counts {
            Counts::Exchanges { labels, exchanges } => {
                self.exchanges.entry((key, *labels)).or_default().add(exchanges);
            }
            Counts::Headers { labels, values, count } => {
                if selection.includes_header_labels {
                    let key = (key, *labels, values.clone());
                    *self.header_counts.entry(key).or_default() += count.value();
                }
            }
            Counts::Tls { version, cipher, count } => {
                *self.tls_counts.entry((key, version, cipher)).or_default() += count.value();
            }
            Counts::Retries(count) => *self.retry_counts.entry(key).or_default() += count.value(),
            Counts::Reason { reason, count } => {
                *self.reason_counts.entry((key, Arc::clone(reason))).or_default() += count.value();
            }
            Counts::Plain(exchanges) => {
                self.unlabeled_exchanges.entry(key).or_default().add(exchanges)
            }
        }
    }
}

impl Sum {
    fn add(&mut self, exchanges: &ExchangeCounters) {
        self.bucket_counts.resize(exchanges.buckets.len(), 0);
        for (sum, count) in self.bucket_counts.iter_mut().zip(&exchanges.buckets) {
            *sum += count.value();
        }
        self.duration_nanos = self.duration_nanos.wrapping_add(exchanges.duration_nanos.value());
        self.request_bytes += exchanges.request_bytes.value();
        self.response_bytes += exchanges.response_bytes.value();
    }
}

/// Converts totals to families sorted by name, with samples sorted by labels.
pub(super) fn build_families(
    sums: AggregatedSeries,
    settings: &MetricsSettings,
) -> Vec<MetricFamilySnapshot> {
    let words = LabelInterner::default();
    let mut families: BTreeMap<&'static str, MetricFamilySnapshot> = BTreeMap::new();
    let has_header_labels = !sums.header_counts.is_empty();
    let mut put =
        |(name, help): NameAndHelp, kind: MetricKind, labels: &Labels, value: SampleValue| {
            let family =
                families.entry(name).or_insert_with(|| MetricFamilySnapshot::new(name, help, kind));
            family.samples.push(LabeledMetricSample { labels: Arc::clone(labels), value });
        };
    let histogram = |sum: &mut Sum| {
        SampleValue::Histogram(Histogram {
            bounds: Arc::clone(&settings.bucket_bounds),
            bucket_counts: std::mem::take(&mut sum.bucket_counts).into(),
            sum_nanos: sum.duration_nanos,
        })
    };
    for ((key, packed), mut sum) in sums.exchanges {
        let names = Names::for_scope(key.0);
        let labels = words.build_labels(&key, Some(packed), &[]);
        if !has_header_labels {
            let count = SampleValue::Integer(sum.bucket_counts.iter().sum());
            put(names.requests, MetricKind::Counter, &labels, count);
        }
        put(
            names.request_bytes,
            MetricKind::Counter,
            &labels,
            SampleValue::Integer(sum.request_bytes),
        );
        put(
            names.response_bytes,
            MetricKind::Counter,
            &labels,
            SampleValue::Integer(sum.response_bytes),
        );
        put(names.duration, MetricKind::Histogram, &labels, histogram(&mut sum));
    }
    for ((key, packed, values), count) in sums.header_counts {
        let header_labels = settings.header_labels.iter().map(|label| &label.label);
        let values: Vec<_> = header_labels.cloned().zip(values.iter().cloned()).collect();
        let labels = words.build_labels(&key, Some(packed), &values);
        put(
            Names::for_scope(key.0).requests,
            MetricKind::Counter,
            &labels,
            SampleValue::Integer(count),
        );
    }
    for ((key, version, cipher), count) in sums.tls_counts {
        let values = [("tls_version", version), ("tls_cipher", cipher)];
        let values = values.map(|(name, value)| (words.intern(name), words.intern(value)));
        let labels = words.build_labels(&key, None, &values);
        put(
            Names::for_scope(key.0).tls_requests,
            MetricKind::Counter,
            &labels,
            SampleValue::Integer(count),
        );
    }
    for (key, count) in sums.retry_counts {
        let labels = words.build_labels(&key, None, &[]);
        put(RETRIES_METRIC, MetricKind::Counter, &labels, SampleValue::Integer(count));
    }
    for ((key, reason), count) in sums.reason_counts {
        let reason = match &key {
            Key(Scope::Middleware, _, middleware) => format!("{reason}:{middleware}").into(),
            _ => reason,
        };
        let labels = words.build_labels(&key, None, &[(words.intern("reason"), reason)]);
        put(REASONS_METRIC, MetricKind::Counter, &labels, SampleValue::Integer(count));
    }
    for (key, mut sum) in sums.unlabeled_exchanges {
        let labels = words.build_labels(&key, None, &[]);
        put(Names::for_scope(key.0).duration, MetricKind::Histogram, &labels, histogram(&mut sum));
    }
    let mut families: Vec<MetricFamilySnapshot> = families.into_values().collect();
    for family in &mut families {
        family.sort();
    }
    families
}

/// Interner for label names and values.
#[derive(Default)]
struct LabelInterner(std::cell::RefCell<HashMap<String, Arc<str>>>);

impl LabelInterner {
    fn intern(&self, text: &str) -> Arc<str> {
        let mut strings = self.0.borrow_mut();
        if let Some(interned) = strings.get(text) {
            return Arc::clone(interned);
        }
        let interned: Arc<str> = text.into();
        strings.insert(text.to_owned(), Arc::clone(&interned));
        interned
    }

    fn build_labels(
        &self,
        key: &Key,
        packed: Option<PackedLabels>,
        extra_labels: &[(Arc<str>, Arc<str>)],
    ) -> Labels {
        let Key(scope, first, second) = key;
        let (first_name, second_name) = match scope {
            Scope::EntryPoint | Scope::Middleware => ("entrypoint", None),
            Scope::Router => ("router", Some("service")),
            Scope::Service => ("service", None),
            Scope::Server => ("service", Some("url")),
        };
        let mut labels = Vec::with_capacity(5 + extra_labels.len());
        labels.push((self.intern(first_name), Arc::clone(first)));
        if let Some(name) = second_name {
            labels.push((self.intern(name), Arc::clone(second)));
        }
        if let Some(packed) = packed {
            let method = MethodLabel::from_index(packed.method()).as_str();
            let protocol = ProtocolLabel::from_index(packed.protocol()).as_str();
            labels.push((self.intern("code"), self.intern(&packed.code().to_string())));
            labels.push((self.intern("method"), self.intern(method)));
            labels.push((self.intern("protocol"), self.intern(protocol)));
        }
        labels.extend_from_slice(extra_labels);
        labels.sort();
        labels.into()
    }
}

/// A metric name and its help text.
type NameAndHelp = (&'static str, &'static str);

/// The request metric names of one scope.
struct Names {
    requests: NameAndHelp,
    tls_requests: NameAndHelp,
    duration: NameAndHelp,
    request_bytes: NameAndHelp,
    response_bytes: NameAndHelp,
}

impl Names {
    fn for_scope(scope: Scope) -> &'static Self {
        match scope {
            Scope::EntryPoint | Scope::Middleware => &ENTRY_POINT_METRICS,
            Scope::Router => &ROUTER_METRICS,
            Scope::Service => &SERVICE_METRICS,
            Scope::Server => &SERVER_METRICS,
        }
    }
}

// The help texts are Traefik's, so that the output is identical.
const ENTRY_POINT_METRICS: Names = Names {
    requests: (
        "traefik_entrypoint_requests_total",
        "How many HTTP requests processed on an entrypoint, partitioned by status code, protocol, and method.",
    ),
    tls_requests: (
        "traefik_entrypoint_requests_tls_total",
        "How many HTTP requests with TLS processed on an entrypoint, partitioned by TLS Version and TLS cipher Used.",
    ),
    duration: (
        "traefik_entrypoint_request_duration_seconds",
        "How long it took to process the request on an entrypoint, partitioned by status code, protocol, and method.",
    ),
    request_bytes: (
        "traefik_entrypoint_requests_bytes_total",
        "The total size of requests in bytes handled by an entrypoint, partitioned by status code, protocol, and method.",
    ),
    response_bytes: (
        "traefik_entrypoint_responses_bytes_total",
        "The total size of responses in bytes handled by an entrypoint, partitioned by status code, protocol, and method.",
    ),
};
const ROUTER_METRICS: Names = Names {
    requests: (
        "traefik_router_requests_total",
        "How many HTTP requests are processed on a router, partitioned by service, status code, protocol, and method.",
    ),
    tls_requests: (
        "traefik_router_requests_tls_total",
        "How many HTTP requests with TLS are processed on a router, partitioned by service, TLS Version, and TLS cipher Used.",
    ),
    duration: (
        "traefik_router_request_duration_seconds",
        "How long it took to process the request on a router, partitioned by service, status code, protocol, and method.",
    ),
    request_bytes: (
        "traefik_router_requests_bytes_total",
        "The total size of requests in bytes handled by a router, partitioned by service, status code, protocol, and method.",
    ),
    response_bytes: (
        "traefik_router_responses_bytes_total",
        "The total size of responses in bytes handled by a router, partitioned by service, status code, protocol, and method.",
    ),
};
const SERVICE_METRICS: Names = Names {
    requests: (
        "traefik_service_requests_total",
        "How many HTTP requests processed on a service, partitioned by status code, protocol, and method.",
    ),
    tls_requests: (
        "traefik_service_requests_tls_total",
        "How many HTTP requests with TLS processed on a service, partitioned by TLS version and TLS cipher.",
    ),
    duration: (
        "traefik_service_request_duration_seconds",
        "How long it took to process the request on a service, partitioned by status code, protocol, and method.",
    ),
    request_bytes: (
        "traefik_service_requests_bytes_total",
        "The total size of requests in bytes received by a service, partitioned by status code, protocol, and method.",
    ),
    response_bytes: (
        "traefik_service_responses_bytes_total",
        "The total size of responses in bytes returned by a service, partitioned by status code, protocol, and method.",
    ),
};
// Servers report only a duration, under a Ferrovia metric name.
const SERVER_METRICS: Names = Names {
    duration: (
        "ferrovia_service_server_request_duration_seconds",
        "How long a server of a service took for its whole response.",
    ),
    ..SERVICE_METRICS
};
const RETRIES_METRIC: NameAndHelp =
    ("traefik_service_retries_total", "How many request retries happened on a service.");
const REASONS_METRIC: NameAndHelp = (
    "ferrovia_entrypoint_reasons_total",
    "How many responses Ferrovia made itself, or saw break off, by reason.",
);
