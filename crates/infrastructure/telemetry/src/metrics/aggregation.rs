//! Aggregates worker series into metric families, with the labels of Traefik 3.7.
//!
//! Nothing is copied. The series are sorted so that those of one family, and within it those of one
//! sample, are adjacent. A reader sums each sample when it reaches it.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use foldhash::HashSet;

use crate::metrics::buckets::BucketBounds;
use crate::metrics::family::{
    Histogram, LabeledMetricSample, Labels, MetricFamilySnapshot, MetricKind, SampleValue,
};
use crate::metrics::labels::{MethodLabel, ProtocolLabel};
use crate::metrics::names::{NameAndHelp, Names, REASONS_METRIC, RETRIES_METRIC};
use crate::metrics::registry::MetricsSettings;
use crate::metrics::series::{Counts, PackedLabels, Scope, Series, SeriesIdentity};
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

/// The series that existed at one moment. It takes a pointer for each, and their counters go on.
pub struct RecordedSeries {
    /// In the order of [`compare_series`].
    series: Vec<Arc<Series>>,
    bucket_bounds: Arc<BucketBounds>,
    header_label_names: Vec<Arc<str>>,
}

/// A family whose samples are read from a [`RecordedSeries`].
pub(super) struct RecordedFamily {
    /// Without samples.
    pub(super) description: MetricFamilySnapshot,
    range: Range<usize>,
    measure: Measure,
}

/// The number that a family takes from its series.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    Count,
    RequestBytes,
    ResponseBytes,
    Duration,
}

/// The kinds of [`Counts`]. Series of one kind and scope feed the same families.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SeriesKind {
    Exchanges(Scope),
    Headers(Scope),
    Tls(Scope),
    Plain(Scope),
    Retries,
    Reason,
}

/// Interner for label names and for the values that do not come from a series.
#[derive(Clone, Default)]
pub(super) struct LabelInterner(HashSet<Arc<str>>);

impl MetricSelection {
    pub(super) fn includes(&self, series: &Series) -> bool {
        let includes_scope = match series.identity.scope {
            Scope::EntryPoint | Scope::Middleware => self.includes_entry_points,
            Scope::Router => self.includes_routers,
            Scope::Service => self.includes_services,
            Scope::Server => self.includes_servers,
        };
        match series.counts {
            Counts::Reason { .. } => true,
            Counts::Headers { .. } => includes_scope && self.includes_header_labels,
            _ => includes_scope,
        }
    }
}

impl RecordedSeries {
    pub(super) fn new(series: Vec<Arc<Series>>, settings: &MetricsSettings) -> Self {
        let names = settings.header_labels.iter().map(|it| Arc::clone(&it.label));
        let bucket_bounds = Arc::clone(&settings.bucket_bounds);
        Self { series, bucket_bounds, header_label_names: names.collect() }
    }

    /// Reads all samples into families that are sorted by name, with samples sorted by labels.
    pub(super) fn read_all(&self) -> Vec<MetricFamilySnapshot> {
        let (mut interner, mut snapshots) = (LabelInterner::default(), Vec::new());
        // The families of the same series share their labels.
        for families in self.families().chunk_by_mut(|one, other| one.range == other.range) {
            for parts in self.series[families[0].range.clone()].chunk_by(is_same_sample) {
                let labels = self.labels(&parts[0], &mut interner);
                for RecordedFamily { description, measure, .. } in &mut *families {
                    let (labels, value) = (Arc::clone(&labels), self.sum(parts, *measure));
                    description.samples.push(LabeledMetricSample { labels, value });
                }
            }
            snapshots.extend(families.iter_mut().map(|RecordedFamily { description, .. }| {
                description.sort();
                let samples = std::mem::take(&mut description.samples);
                MetricFamilySnapshot { samples, ..*description }
            }));
        }
        snapshots.sort_by_key(|family| family.name);
        snapshots
    }

    /// Returns the families. Those of the same series are adjacent.
    pub(super) fn families(&self) -> Vec<RecordedFamily> {
        let has_header_labels =
            self.series.iter().any(|it| matches!(it.counts, Counts::Headers { .. }));
        let (mut families, mut start) = (Vec::new(), 0);
        for group in self.series.chunk_by(|one, other| kind(one) == kind(other)) {
            let range = start..start + group.len();
            start = range.end;
            let mut add = |(name, help): NameAndHelp, measure| {
                let is_histogram = measure == Measure::Duration;
                let kind = if is_histogram { MetricKind::Histogram } else { MetricKind::Counter };
                let description = MetricFamilySnapshot::new(name, help, kind);
                families.push(RecordedFamily { description, range: range.clone(), measure });
            };
            let names = Names::for_scope(group[0].identity.scope);
            match kind(&group[0]) {
                SeriesKind::Exchanges(_) => {
                    if !has_header_labels {
                        add(names.requests, Measure::Count);
                    }
                    add(names.request_bytes, Measure::RequestBytes);
                    add(names.response_bytes, Measure::ResponseBytes);
                    add(names.duration, Measure::Duration);
                }
                SeriesKind::Headers(_) => add(names.requests, Measure::Count),
                SeriesKind::Tls(_) => add(names.tls_requests, Measure::Count),
                SeriesKind::Plain(_) => add(names.duration, Measure::Duration),
                SeriesKind::Retries => add(RETRIES_METRIC, Measure::Count),
                SeriesKind::Reason => add(REASONS_METRIC, Measure::Count),
            }
        }
        families
    }

    /// Reads the sample of a family at `position`, which starts at 0, and advances that.
    pub(super) fn read_sample(
        &self,
        family: &RecordedFamily,
        position: &mut usize,
        interner: &mut LabelInterner,
    ) -> Option<LabeledMetricSample> {
        let unread = &self.series[family.range.clone()][*position..];
        let parts = unread.chunk_by(is_same_sample).next()?;
        *position += parts.len();
        let labels = self.labels(&parts[0], interner);
        Some(LabeledMetricSample { labels, value: self.sum(parts, family.measure) })
    }

    /// Sums the series that the workers have for one sample.
    fn sum(&self, parts: &[Arc<Series>], measure: Measure) -> SampleValue {
        let exchanges = parts.iter().filter_map(|part| part.counts.exchanges());
        SampleValue::Integer(match measure {
            Measure::Count => parts.iter().map(|part| part.counts.total()).sum(),
            Measure::RequestBytes => exchanges.map(|it| it.request_bytes.value()).sum(),
            Measure::ResponseBytes => exchanges.map(|it| it.response_bytes.value()).sum(),
            Measure::Duration => {
                let bounds = Arc::clone(&self.bucket_bounds);
                let (mut counts, mut sum_nanos) = (vec![0; bounds.bucket_count()], 0_u64);
                for part in exchanges {
                    for (sum, count) in counts.iter_mut().zip(&part.buckets) {
                        *sum += count.value();
                    }
                    sum_nanos = sum_nanos.wrapping_add(part.duration_nanos.value());
                }
                let histogram = Histogram { bounds, bucket_counts: counts.into(), sum_nanos };
                return SampleValue::Histogram(histogram);
            }
        })
    }

    fn labels(&self, series: &Series, interner: &mut LabelInterner) -> Labels {
        let SeriesIdentity { scope, primary_name, secondary_name, .. } = &*series.identity;
        let mut labels = Vec::with_capacity(5 + self.header_label_names.len());
        if let Some(packed) = packed_labels(series) {
            labels.extend([
                interner.label("code", &packed.code().to_string()),
                interner.label("method", MethodLabel::from_index(packed.method()).as_str()),
                interner.label("protocol", ProtocolLabel::from_index(packed.protocol()).as_str()),
            ]);
        }
        let mut add = |name, value: Arc<str>| labels.push((interner.intern(name), value));
        let primary_label = match scope {
            Scope::EntryPoint | Scope::Middleware => "entrypoint",
            Scope::Router => "router",
            Scope::Service | Scope::Server => "service",
        };
        add(primary_label, Arc::clone(primary_name));
        match scope {
            Scope::Router => add("service", Arc::clone(secondary_name)),
            Scope::Server => add("url", shown_secondary_name(series).into()),
            Scope::EntryPoint | Scope::Middleware | Scope::Service => {}
        }
        match &series.counts {
            Counts::Reason { reason, .. } if *scope == Scope::Middleware => {
                add("reason", format!("{reason}:{secondary_name}").into());
            }
            Counts::Reason { reason, .. } => add("reason", Arc::clone(reason)),
            Counts::Headers { values, .. } => {
                labels.extend(self.header_label_names.iter().cloned().zip(values.iter().cloned()));
            }
            Counts::Tls { version, cipher, .. } => {
                labels.push(interner.label("tls_version", version));
                labels.push(interner.label("tls_cipher", cipher));
            }
            Counts::Exchanges { .. } | Counts::Plain(_) | Counts::Retries(_) => {}
        }
        labels.sort();
        labels.into()
    }
}

impl LabelInterner {
    fn label(&mut self, name: &str, value: &str) -> (Arc<str>, Arc<str>) {
        (self.intern(name), self.intern(value))
    }

    fn intern(&mut self, text: &str) -> Arc<str> {
        self.0.get(text).cloned().unwrap_or_else(|| {
            let interned: Arc<str> = text.into();
            self.0.insert(Arc::clone(&interned));
            interned
        })
    }
}

/// Orders series by kind, object and labels. Equal ones are parts of one sample.
pub(super) fn compare_series(one: &Series, other: &Series) -> Ordering {
    kind(one)
        .cmp(&kind(other))
        .then_with(|| one.identity.primary_name.cmp(&other.identity.primary_name))
        .then_with(|| shown_secondary_name(one).cmp(&shown_secondary_name(other)))
        .then_with(|| packed_labels(one).cmp(&packed_labels(other)))
        .then_with(|| other_labels(one).cmp(&other_labels(other)))
}

fn is_same_sample(one: &Arc<Series>, other: &Arc<Series>) -> bool {
    compare_series(one, other).is_eq()
}

fn kind(series: &Series) -> SeriesKind {
    let scope = series.identity.scope;
    match series.counts {
        Counts::Exchanges { .. } => SeriesKind::Exchanges(scope),
        Counts::Headers { .. } => SeriesKind::Headers(scope),
        Counts::Tls { .. } => SeriesKind::Tls(scope),
        Counts::Plain(_) => SeriesKind::Plain(scope),
        Counts::Retries(_) => SeriesKind::Retries,
        Counts::Reason { .. } => SeriesKind::Reason,
    }
}

/// Servers whose URLs differ only in their credentials have one sample.
fn shown_secondary_name(series: &Series) -> Cow<'_, str> {
    let SeriesIdentity { scope, secondary_name, .. } = &*series.identity;
    if *scope == Scope::Server { redact_url(secondary_name) } else { Cow::Borrowed(secondary_name) }
}

fn packed_labels(series: &Series) -> Option<PackedLabels> {
    match series.counts {
        Counts::Exchanges { labels, .. } | Counts::Headers { labels, .. } => Some(labels),
        Counts::Tls { .. } | Counts::Retries(_) | Counts::Reason { .. } | Counts::Plain(_) => None,
    }
}

/// Returns the values of header labels, and those of the TLS labels or the reason.
fn other_labels(series: &Series) -> (&[Arc<str>], [&str; 2]) {
    match &series.counts {
        Counts::Headers { values, .. } => (values, [""; 2]),
        Counts::Tls { version, cipher, .. } => (&[], [cipher, version]),
        Counts::Reason { reason, .. } => (&[], [reason, ""]),
        Counts::Exchanges { .. } | Counts::Retries(_) | Counts::Plain(_) => (&[], [""; 2]),
    }
}
