//! Protobuf exposition format, the only one that carries native histograms. Field numbers and types
//! follow `io/prometheus/client/metrics.proto`.

use bytes::Bytes;
use header_list::HeaderList;
use http::header::ACCEPT;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use telemetry::metrics::{
    Histogram as Counted, LabeledMetricSample, Labels, MetricKind, PrometheusExposition,
    SampleValue, exponential_bounds,
};

/// `Content-Type` of the response.
pub(super) const CONTENT_TYPE: &str = "application/vnd.google.protobuf; \
     proto=io.prometheus.client.MetricFamily; encoding=delimited; escaping=underscores";

/// Returns `true` if the client prefers protobuf to the text format.
pub(super) fn is_preferred(headers: &HeaderList) -> bool {
    let (mut protobuf, mut text) = (0.0, 0.0);
    for item in headers.list_elements(ACCEPT) {
        let mut parts = item.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default();
        let parameters: Vec<&str> = parts.collect();
        let weight = parameters.iter().find_map(|parameter| parameter.strip_prefix("q="));
        let weight = weight.map_or(1.0, |weight| weight.parse().unwrap_or(0.0));
        let is_ours = kind == "application/vnd.google.protobuf"
            && parameters.contains(&"proto=io.prometheus.client.MetricFamily")
            && parameters.contains(&"encoding=delimited");
        if is_ours {
            protobuf = f32::max(protobuf, weight);
        } else if kind == "text/plain" {
            text = f32::max(text, weight);
        }
    }
    protobuf > text
}

/// Encodes one length-delimited family, sample by sample.
///
/// The message starts with its length, which depends on counters that keep changing. So a first
/// pass measures the samples and saves their values, in about a byte per bucket.
pub(super) struct FamilyEncoder {
    kind: MetricKind,
    /// Histogram bucket bounds, in seconds.
    bounds: Vec<f64>,
    native_bounds: Vec<f64>,
    /// Varints: the values of the samples that are not encoded yet.
    saved_values: Bytes,
}

impl FamilyEncoder {
    /// Appends the start of the current family. Returns `None` at the end of the exposition.
    pub(super) fn start(exposition: &PrometheusExposition, out: &mut Vec<u8>) -> Option<Self> {
        let (family, bounds) = exposition.family()?;
        let kind = match family.kind {
            MetricKind::Counter => 0,
            MetricKind::Gauge => 1,
            MetricKind::Histogram => 4,
        };
        let (name, help) = (family.name.to_owned(), family.help.to_owned());
        let head = MetricFamily { name, help, kind, metrics: Vec::new() }.encode_to_vec();
        let native_bounds = exponential_bounds(BUCKETS_PER_DOUBLING);
        let encoder = Self { kind: family.kind, bounds, native_bounds, saved_values: Bytes::new() };
        let (mut cursor, mut values, mut length) = (exposition.clone(), Vec::new(), head.len());
        while let Some(mut sample) = cursor.next_sample() {
            length += encoder.fragment(&sample).encoded_len();
            counters(&mut sample.value).for_each(|counter| encode_varint(*counter, &mut values));
        }
        encode_varint(length as u64, out);
        out.extend(head);
        Some(Self { saved_values: values.into(), ..encoder })
    }

    /// Appends the family's next sample, with the values that were measured.
    pub(super) fn encode(&mut self, mut sample: LabeledMetricSample, out: &mut Vec<u8>) {
        for counter in counters(&mut sample.value) {
            *counter = decode_varint(&mut self.saved_values).unwrap_or_default();
        }
        out.extend(self.fragment(&sample).encode_to_vec());
    }

    /// Returns a family with only this sample. Concatenated messages are one message.
    fn fragment(&self, sample: &LabeledMetricSample) -> MetricFamily {
        let metric = build_metric(self.kind, sample, &self.bounds, &self.native_bounds);
        MetricFamily { metrics: vec![metric], ..MetricFamily::default() }
    }
}

/// Returns the parts of a value that may differ between two reads.
fn counters(value: &mut SampleValue) -> impl Iterator<Item = &mut u64> {
    let (total, buckets): (_, &mut [u64]) = match value {
        SampleValue::Integer(count) => (Some(count), &mut []),
        SampleValue::Histogram(it) => (Some(&mut it.sum_nanos), &mut it.bucket_counts),
        SampleValue::Float(_) => (None, &mut []),
    };
    total.into_iter().chain(buckets)
}

fn build_metric(
    kind: MetricKind,
    sample: &LabeledMetricSample,
    bounds: &[f64],
    native_bounds: &[f64],
) -> Metric {
    let mut metric = Metric { labels: label_pairs(&sample.labels), ..Metric::default() };
    match (&sample.value, kind) {
        (SampleValue::Histogram(counts), _) => {
            metric.histogram = Some(build_histogram(counts, bounds, native_bounds))
        }
        (value, MetricKind::Counter) => metric.counter = Some(Number { value: value.as_f64() }),
        (value, _) => metric.gauge = Some(Number { value: value.as_f64() }),
    }
    metric
}

fn label_pairs(labels: &Labels) -> Vec<LabelPair> {
    let pair = |(name, value): &(_, _)| LabelPair {
        name: to_owned_string(name),
        value: to_owned_string(value),
    };
    labels.iter().map(pair).collect()
}

fn to_owned_string(text: &std::sync::Arc<str>) -> String {
    text.as_ref().to_owned()
}

/// Emits both classic and native buckets, as Prometheus client libraries do. The server picks what
/// it needs.
fn build_histogram(counts: &Counted, bounds: &[f64], native_bounds: &[f64]) -> Histogram {
    let bucket = |border: &f64| Bucket {
        cumulative_count: counts.count_up_to(*border),
        upper_bound: *border,
    };
    let up_to: Vec<u64> = native_bounds.iter().map(|border| counts.count_up_to(*border)).collect();
    let zero_count = up_to.first().copied().unwrap_or_default();
    // Values above the highest bound go into one extra bucket.
    let up_to = up_to.into_iter().chain([counts.count()]);
    let (mut below, mut before, mut spans, mut deltas) = (zero_count, 0, Vec::new(), Vec::new());
    let mut next = 0;
    for (index, sum) in (FIRST_BUCKET_INDEX..).zip(up_to.skip(1)) {
        let count = sum.saturating_sub(below);
        below = sum;
        if count == 0 {
            continue;
        }
        match spans.last_mut() {
            Some(Span { length, .. }) if index == next => *length += 1,
            // The offset is relative to the end of the previous span.
            _ => spans.push(Span { offset: index - next, length: 1 }),
        }
        next = index + 1;
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        deltas.push(count - std::mem::replace(&mut before, count));
    }
    Histogram {
        sample_count: counts.count(),
        sample_sum: counts.sum_seconds(),
        buckets: bounds.iter().map(bucket).collect(),
        schema: SCHEMA,
        zero_threshold: native_bounds.first().copied().unwrap_or_default(),
        zero_count,
        positive_spans: spans,
        positive_deltas: deltas,
    }
}

#[derive(Clone, PartialEq, Message)]
struct MetricFamily {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    help: String,
    #[prost(int32, tag = "3")]
    kind: i32,
    #[prost(message, repeated, tag = "4")]
    metrics: Vec<Metric>,
}

#[derive(Clone, PartialEq, Message)]
struct Metric {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<LabelPair>,
    #[prost(message, optional, tag = "2")]
    gauge: Option<Number>,
    #[prost(message, optional, tag = "3")]
    counter: Option<Number>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<Histogram>,
}

#[derive(Clone, PartialEq, Message)]
struct LabelPair {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// `Gauge` and `Counter`.
#[derive(Clone, PartialEq, Message)]
struct Number {
    #[prost(double, tag = "1")]
    value: f64,
}

#[derive(Clone, PartialEq, Message)]
struct Histogram {
    #[prost(uint64, tag = "1")]
    sample_count: u64,
    #[prost(double, tag = "2")]
    sample_sum: f64,
    #[prost(message, repeated, tag = "3")]
    buckets: Vec<Bucket>,
    #[prost(sint32, tag = "5")]
    schema: i32,
    #[prost(double, tag = "6")]
    zero_threshold: f64,
    #[prost(uint64, tag = "7")]
    zero_count: u64,
    #[prost(message, repeated, tag = "12")]
    positive_spans: Vec<Span>,
    #[prost(sint64, repeated, tag = "13")]
    positive_deltas: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct Bucket {
    #[prost(uint64, tag = "1")]
    cumulative_count: u64,
    #[prost(double, tag = "2")]
    upper_bound: f64,
}

/// A run of consecutive buckets.
#[derive(Clone, PartialEq, Message)]
struct Span {
    #[prost(sint32, tag = "1")]
    offset: i32,
    #[prost(uint32, tag = "2")]
    length: u32,
}

/// Buckets per power of two. [`exponential_bounds`] returns their bounds.
const BUCKETS_PER_DOUBLING: u32 = 4;
/// Native histogram schema: the base-2 logarithm of [`BUCKETS_PER_DOUBLING`].
const SCHEMA: i32 = 2;
/// Index of the bucket above the lowest fine bound, which is 2^-11.
const FIRST_BUCKET_INDEX: i32 = -43;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use http::HeaderValue;
    use telemetry::metrics::{BucketBounds, MetricFamilySnapshot, sorted_labels};

    use super::*;

    fn check_preferred(accept: &'static str, expected: bool) {
        let mut headers = HeaderList::new();
        headers.insert(ACCEPT, HeaderValue::from_static(accept));
        assert_eq!(is_preferred(&headers), expected, "{accept}");
    }

    #[test]
    fn accept_header_negotiates_protobuf() {
        // Prometheus 2.42, without and with native histograms.
        check_preferred(
            "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            false,
        );
        check_preferred(
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;\
             encoding=delimited,application/openmetrics-text;version=1.0.0;q=0.8,\
             text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            true,
        );
        check_preferred("application/vnd.google.protobuf", false);
        check_preferred("*/*", false);
    }

    /// Expects times to be in these buckets: the span's offset, its length, and the counts.
    fn check_histogram(times_ms: &[u64], zero: u64, spans: &[(i32, u32)], counts: &[i64]) {
        let native_bounds = exponential_bounds(BUCKETS_PER_DOUBLING);
        let bounds = Arc::new(BucketBounds::merge([&native_bounds[..], &[0.1]]));
        let mut sums = vec![0; bounds.bucket_count()];
        for ms in times_ms {
            sums[bounds.bucket_index(Duration::from_millis(*ms))] += 1;
        }
        let counted = Counted { bounds, bucket_counts: sums.into(), sum_nanos: 0 };
        let found = build_histogram(&counted, &[0.1], &native_bounds);
        assert_eq!(found.zero_count, zero);
        let found_spans: Vec<_> =
            found.positive_spans.iter().map(|span| (span.offset, span.length)).collect();
        assert_eq!(found_spans, spans);
        let mut sum = 0;
        let found_counts = found.positive_deltas.iter().map(|delta| {
            sum += delta;
            sum
        });
        assert_eq!(found_counts.collect::<Vec<_>>(), counts);
    }

    #[test]
    fn native_histogram_buckets_follow_the_exponential_schema() {
        // Bucket 0 ends at a second, bucket -4 at half of it.
        check_histogram(&[0, 1000], 1, &[(0, 1)], &[1]);
        check_histogram(&[500, 500, 501, 1000], 0, &[(-4, 2), (2, 1)], &[2, 1, 1]);
        check_histogram(&[100_000], 0, &[(25, 1)], &[1]);
        check_histogram(&[], 0, &[], &[]);
    }

    /// Encodes a family whose samples have `later_value` by the time that they are written.
    fn round_trip(
        kind: MetricKind,
        value: &SampleValue,
        later_value: &SampleValue,
    ) -> MetricFamily {
        let sample = |name, value: &SampleValue| LabeledMetricSample {
            labels: sorted_labels(&[("b", name)]),
            value: value.clone(),
        };
        let mut family = MetricFamilySnapshot::new("a", "A number.", kind);
        family.samples = vec![sample("c", value), sample("d", value)];
        let exposition = PrometheusExposition::new(None, vec![family], &[0.1], &[]);
        let mut bytes = Vec::new();
        let mut encoder = FamilyEncoder::start(&exposition, &mut bytes).expect("a family");
        for name in ["c", "d"] {
            encoder.encode(sample(name, later_value), &mut bytes);
        }
        let mut unread = &*bytes;
        let read = MetricFamily::decode_length_delimited(&mut unread).expect("a message");
        assert_eq!((unread.len(), read.metrics.len()), (0, 2));
        read
    }

    #[test]
    fn metric_family_round_trips() {
        let value = SampleValue::Float(1.5);
        let read = round_trip(MetricKind::Gauge, &value, &value);
        assert_eq!((read.name.as_str(), read.kind), ("a", 1));
        assert_eq!(read.metrics[0].labels, label_pairs(&sorted_labels(&[("b", "c")])));
        assert_eq!(read.metrics[0].gauge, Some(Number { value: 1.5 }));
    }

    #[test]
    fn family_keeps_its_announced_length_while_counters_grow() {
        let read =
            round_trip(MetricKind::Counter, &SampleValue::Integer(0), &SampleValue::Integer(9));
        assert_eq!(read.metrics[1].counter, Some(Number { value: 0.0 }));
        let histogram = |counts: [u64; 2]| {
            let bounds = Arc::new(BucketBounds::merge([&[0.1][..]]));
            SampleValue::Histogram(Counted { bounds, bucket_counts: counts.into(), sum_nanos: 5 })
        };
        let read = round_trip(MetricKind::Histogram, &histogram([3, 0]), &histogram([300, 70_000]));
        assert_eq!(read.metrics[1].histogram.as_ref().map(|it| it.sample_count), Some(3));
    }
}
