//! Conversion of metric families to OTLP metrics.

use std::collections::{BTreeMap, BTreeSet};

use telemetry::metrics::{
    self, LabeledMetricSample, Labels, MetricFamilySnapshot, MetricKind, SampleValue,
};

use super::messages::KeyValue;
use super::messages::metrics::{
    Data, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, Sum,
    TEMPORALITY_CUMULATIVE,
};
use super::start_times::StartTimes;

/// Values shared by all data points of one push.
pub(super) struct PushContext<'a> {
    pub(super) start_times: &'a StartTimes,
    /// Nanoseconds since the Unix epoch.
    pub(super) now_nanos: u64,
    /// Histogram bucket boundaries, in seconds.
    pub(super) bucket_bounds: &'a [f64],
}

/// Converts families to OTLP metrics, under their own names and under those of the OpenTelemetry
/// semantic conventions.
pub(super) fn convert(families: &[MetricFamilySnapshot], context: &PushContext<'_>) -> Vec<Metric> {
    let mut metrics: Vec<Metric> = families
        .iter()
        .filter(|family| !family.samples.is_empty())
        .map(|family| convert_family(family, context))
        .collect();
    let find = |name: &str| families.iter().find(|family| family.name == name);
    if let Some(family) = find("traefik_entrypoint_request_duration_seconds") {
        let (name, text) = ("http.server.request.duration", "Duration of HTTP server requests.");
        let secure = find("traefik_entrypoint_requests_tls_total");
        let samples = secure.map_or(&[][..], |family| &family.samples);
        let secure =
            samples.iter().map(|sample| label_value(&sample.labels, "entrypoint")).collect();
        metrics.push(build_semconv_metric(
            name,
            text,
            "entrypoint",
            family,
            context,
            Some(&secure),
        ));
    }
    if let Some(family) = find("traefik_service_request_duration_seconds") {
        let (name, text) = ("http.client.request.duration", "Duration of HTTP client requests.");
        metrics.push(build_semconv_metric(name, text, "service", family, context, None));
    }
    metrics
}

fn convert_family(family: &MetricFamilySnapshot, context: &PushContext<'_>) -> Metric {
    let start = |sample: &LabeledMetricSample| context.start_times.get(family.name, &sample.labels);
    let points =
        || family.samples.iter().map(|sample| number_point(sample, start(sample), context));
    let data = match family.kind {
        MetricKind::Gauge => Data::Gauge(Gauge { data_points: points().collect() }),
        MetricKind::Counter => Data::Sum(Sum {
            data_points: points().collect(),
            aggregation_temporality: TEMPORALITY_CUMULATIVE,
            is_monotonic: true,
        }),
        MetricKind::Histogram => Data::Histogram(Histogram {
            data_points: family
                .samples
                .iter()
                .filter_map(|sample| match &sample.value {
                    SampleValue::Histogram(histogram) => {
                        let attributes = labels_to_attributes(&sample.labels);
                        Some(histogram_point(attributes, histogram, start(sample), context))
                    }
                    SampleValue::Integer(_) | SampleValue::Float(_) => None,
                })
                .collect(),
            aggregation_temporality: TEMPORALITY_CUMULATIVE,
        }),
    };
    let unit = match (family.kind, family.name) {
        (MetricKind::Histogram, _) | (_, "traefik_tls_certs_not_after") => "s",
        // Traefik: declares milliseconds but reports seconds.
        (_, "traefik_config_last_reload_success") => "s",
        _ => "1",
    };
    Metric {
        name: family.name.to_owned(),
        description: family.help.to_owned(),
        unit: unit.to_owned(),
        data: Some(data),
    }
}

/// Builds a duration metric with the name and attributes of the semantic conventions. Traefik: also
/// includes the request's Host, whose cardinality clients control.
fn build_semconv_metric(
    name: &str,
    description: &str,
    object: &str,
    family: &MetricFamilySnapshot,
    context: &PushContext<'_>,
    secure: Option<&BTreeSet<&str>>,
) -> Metric {
    let mut sums: BTreeMap<[&str; 3], (u64, metrics::Histogram)> = BTreeMap::new();
    for sample in &family.samples {
        let SampleValue::Histogram(histogram) = &sample.value else { continue };
        let key = ["method", "code", object].map(|name| label_value(&sample.labels, name));
        let began = context.start_times.get(family.name, &sample.labels);
        match sums.get_mut(&key) {
            None => {
                sums.insert(key, (began, histogram.clone()));
            }
            Some((start, sum)) => {
                *start = began.min(*start);
                for (sum, count) in sum.bucket_counts.iter_mut().zip(&histogram.bucket_counts) {
                    *sum += count;
                }
                sum.sum_nanos += histogram.sum_nanos;
            }
        }
    }
    let errors_from = if secure.is_some() { 500 } else { 400 };
    let points = sums.iter().map(|([method, code, value], (start, histogram))| {
        let method = if *method == "EXTENSION_METHOD" { "_OTHER" } else { method };
        let mut attributes = vec![KeyValue::string("http.request.method", method)];
        if let Ok(number) = code.parse() {
            attributes.push(KeyValue::integer("http.response.status_code", number));
            if number >= errors_from {
                attributes.push(KeyValue::string("error.type", code));
            }
        }
        attributes.push(KeyValue::string(object, value));
        // An entry point serves one scheme, unless it detects TLS from the first bytes.
        if let Some(secure) = secure {
            let scheme = if secure.contains(value) { "https" } else { "http" };
            attributes.push(KeyValue::string("url.scheme", scheme));
        }
        histogram_point(attributes, histogram, *start, context)
    });
    let data_points = points.collect();
    let data = Histogram { data_points, aggregation_temporality: TEMPORALITY_CUMULATIVE };
    Metric {
        name: name.to_owned(),
        description: description.to_owned(),
        unit: "s".to_owned(),
        data: Some(Data::Histogram(data)),
    }
}

fn number_point(
    sample: &LabeledMetricSample,
    start: u64,
    context: &PushContext<'_>,
) -> NumberDataPoint {
    NumberDataPoint {
        attributes: labels_to_attributes(&sample.labels),
        start_time_unix_nano: start,
        time_unix_nano: context.now_nanos,
        as_double: Some(sample.value.as_f64()),
    }
}

fn histogram_point(
    attributes: Vec<KeyValue>,
    histogram: &metrics::Histogram,
    start: u64,
    context: &PushContext<'_>,
) -> HistogramDataPoint {
    let mut below = 0;
    let mut bucket_counts: Vec<u64> = context
        .bucket_bounds
        .iter()
        .map(|border| {
            let up_to = histogram.count_up_to(*border);
            let count = up_to.saturating_sub(below);
            below = up_to;
            count
        })
        .collect();
    bucket_counts.push(histogram.count().saturating_sub(below));
    HistogramDataPoint {
        attributes,
        start_time_unix_nano: start,
        time_unix_nano: context.now_nanos,
        count: histogram.count(),
        sum: Some(histogram.sum_seconds()),
        bucket_counts,
        explicit_bounds: context.bucket_bounds.to_vec(),
    }
}

fn labels_to_attributes(labels: &Labels) -> Vec<KeyValue> {
    labels.iter().map(|(name, value)| KeyValue::string(name, value)).collect()
}

fn label_value<'a>(labels: &'a Labels, name: &str) -> &'a str {
    let found = labels.iter().find(|(key, _)| &**key == name);
    found.map_or("", |(_, value)| value)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use telemetry::metrics::{BucketBounds, sorted_labels};

    use super::*;

    fn durations(code: &str) -> MetricFamilySnapshot {
        let name = "traefik_entrypoint_request_duration_seconds";
        let mut family = MetricFamilySnapshot::new(name, "d", MetricKind::Histogram);
        let borders = Arc::new(BucketBounds::merge([&[0.1, 0.2, 0.3][..]]));
        for protocol in ["http", "sse"] {
            let labels = sorted_labels(&[
                ("code", code),
                ("entrypoint", "web"),
                ("method", "GET"),
                ("protocol", protocol),
            ]);
            let histogram = metrics::Histogram {
                bounds: Arc::clone(&borders),
                bucket_counts: [1, 2, 3, 4].into(),
                sum_nanos: 2_000_000_000,
            };
            family
                .samples
                .push(LabeledMetricSample { labels, value: SampleValue::Histogram(histogram) });
        }
        family
    }

    #[test]
    fn histograms_use_configured_bucket_bounds() {
        let context = PushContext {
            start_times: &StartTimes::new(1),
            now_nanos: 2,
            bucket_bounds: &[0.1, 0.3],
        };
        let converted = convert(&[durations("200")], &context);
        let Some(Data::Histogram(histogram)) = &converted[0].data else { panic!("a histogram") };
        assert_eq!(histogram.data_points.len(), 2);
        let point = &histogram.data_points[0];
        assert_eq!(
            (&*point.bucket_counts, point.count, point.sum),
            (&[1, 5, 4][..], 10, Some(2.0))
        );
    }

    #[test]
    fn otel_request_duration_has_only_method_status_entry_point_and_scheme_attributes() {
        let context = PushContext {
            start_times: &StartTimes::new(1),
            now_nanos: 2,
            bucket_bounds: &[0.1, 0.3],
        };
        let converted = convert(&[durations("200")], &context);
        assert_eq!(converted[1].name, "http.server.request.duration");
        let Some(Data::Histogram(histogram)) = &converted[1].data else { panic!("a histogram") };
        assert_eq!(histogram.data_points.len(), 1);
        let expected = [
            KeyValue::string("http.request.method", "GET"),
            KeyValue::integer("http.response.status_code", 200),
            KeyValue::string("entrypoint", "web"),
            KeyValue::string("url.scheme", "http"),
        ];
        assert_eq!(histogram.data_points[0].attributes, expected);
        assert_eq!(histogram.data_points[0].count, 20);
    }

    #[test]
    fn error_type_attribute_is_set_only_for_5xx() {
        let context =
            PushContext { start_times: &StartTimes::new(1), now_nanos: 2, bucket_bounds: &[] };
        let check = |code: &str, is_error: bool| {
            let converted = convert(&[durations(code)], &context);
            let Some(Data::Histogram(histogram)) = &converted[1].data else { panic!("durations") };
            let expected = KeyValue::string("error.type", code);
            assert_eq!(histogram.data_points[0].attributes.contains(&expected), is_error, "{code}");
        };
        check("502", true);
        check("404", false);
    }
}
