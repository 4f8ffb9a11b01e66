//! Protobuf exposition format, the only one that carries native histograms. Field numbers and types
//! follow `io/prometheus/client/metrics.proto`.

use header_list::HeaderList;
use http::header::ACCEPT;
use prost::Message;
use telemetry::metrics::{
    Histogram as Counted, LabeledMetricSample, Labels, MetricFamilySnapshot, MetricKind,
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

/// Encodes a length-delimited family. `bounds` are its histogram bucket bounds, in seconds.
pub(super) fn encode(family: &MetricFamilySnapshot, bounds: &[f64]) -> Vec<u8> {
    let kind = match family.kind {
        MetricKind::Counter => 0,
        MetricKind::Gauge => 1,
        MetricKind::Histogram => 4,
    };
    let native_bounds = exponential_bounds(BUCKETS_PER_DOUBLING);
    let metrics = family
        .samples
        .iter()
        .map(|sample| build_metric(family.kind, sample, bounds, &native_bounds));
    MetricFamily {
        name: family.name.to_owned(),
        help: family.help.to_owned(),
        kind,
        metrics: metrics.collect(),
    }
    .encode_length_delimited_to_vec()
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
    use telemetry::metrics::{BucketBounds, sorted_labels};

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

    #[test]
    fn metric_family_round_trips() {
        let family = MetricFamilySnapshot::new("a", "A number.", MetricKind::Gauge)
            .with_sample(&[("b", "c")], 1.5);
        let bytes = encode(&family, &[]);
        let read = MetricFamily::decode_length_delimited(&*bytes).expect("a message");
        assert_eq!((read.name.as_str(), read.kind), ("a", 1));
        assert_eq!(read.metrics[0].labels, label_pairs(&sorted_labels(&[("b", "c")])));
        assert_eq!(read.metrics[0].gauge, Some(Number { value: 1.5 }));
    }
}
