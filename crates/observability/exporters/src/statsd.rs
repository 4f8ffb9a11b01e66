//! The StatsD and DogStatsD (Datadog) exporter.
//!
//! Durations are sent as bucket midpoints. Datadog gets one line per bucket, with the request count
//! encoded as the sample rate. StatsD gets one line per request, or a sample if there are many.
//! Traefik sends a line for every request.

use std::collections::HashMap;
use std::fmt::Write;

use config::static_config;
use telemetry::metrics::{Histogram, Labels, MetricFamilySnapshot, MetricKind, SampleValue};

use crate::deltas::DeltaTracker;
use crate::line_protocol_transport::StatsdAddress;
use crate::{Error, metric_names};

/// Sends metrics to a StatsD server or a Datadog agent.
pub(crate) struct StatsdExporter {
    encoder: LineEncoder,
    destination: StatsdAddress,
    deltas: DeltaTracker,
}

/// The line encoder.
struct LineEncoder {
    prefix: String,
    /// Whether to use DogStatsD: labels as tags, and durations in seconds.
    is_datadog: bool,
    /// For each bucket, the fraction of a line carried over from sampling durations.
    sampling_remainders: HashMap<&'static str, Vec<f64>>,
}

impl StatsdExporter {
    pub(crate) fn for_datadog(settings: &static_config::Datadog) -> Self {
        Self::new(&settings.address, &settings.prefix, true)
    }

    pub(crate) fn for_statsd(settings: &static_config::StatsD) -> Self {
        Self::new(&settings.address, &settings.prefix, false)
    }

    fn new(address: &str, prefix: &str, is_datadog: bool) -> Self {
        // Traefik: an empty prefix selects the default.
        let prefix = if prefix.is_empty() { "traefik" } else { prefix };
        let destination = match is_datadog {
            true => StatsdAddress::parse(address),
            // Traefik: StatsD is UDP only.
            false if address.is_empty() => StatsdAddress::parse(""),
            false => StatsdAddress::Udp(match address.strip_prefix(':') {
                Some(_) => format!("localhost{address}"),
                None => address.to_owned(),
            }),
        };
        let encoder = LineEncoder::new(prefix, is_datadog);
        Self { encoder, destination, deltas: DeltaTracker::default() }
    }

    pub(crate) fn name(&self) -> &'static str {
        if self.encoder.is_datadog { "Datadog" } else { "StatsD" }
    }

    pub(crate) async fn push(&mut self, families: Vec<MetricFamilySnapshot>) -> Result<(), Error> {
        let lines = self.encoder.encode(self.deltas.compute_deltas(families));
        self.destination.send(&lines).await
    }
}

/// Maximum number of durations per metric and push, for servers that get no sample rate.
const TIMINGS_MAX: u64 = 100;

impl LineEncoder {
    fn new(prefix: &str, is_datadog: bool) -> Self {
        Self { prefix: prefix.to_owned(), is_datadog, sampling_remainders: HashMap::new() }
    }

    fn encode(&mut self, families: Vec<MetricFamilySnapshot>) -> Vec<String> {
        let mut lines = Vec::new();
        for family in families {
            let Some(name) = metric_names::dotted_name(family.name, false) else { continue };
            let family = if self.is_datadog { family } else { merge_samples(family) };
            for sample in &family.samples {
                match &sample.value {
                    SampleValue::Histogram(histogram) if !self.is_datadog => {
                        self.write_timings(&mut lines, (family.name, &name), histogram);
                    }
                    value => {
                        self.write_sample(&mut lines, &name, family.kind, &sample.labels, value)
                    }
                }
            }
        }
        lines
    }

    fn write_sample(
        &self,
        lines: &mut Vec<String>,
        name: &str,
        kind: MetricKind,
        labels: &Labels,
        value: &SampleValue,
    ) {
        let SampleValue::Histogram(histogram) = value else {
            let letter = if kind == MetricKind::Gauge { "g" } else { "c" };
            let mut line = format!("{}.{name}:{:.6}|{letter}", self.prefix, value.as_f64());
            self.write_tags(&mut line, labels);
            lines.push(line);
            return;
        };
        for (bucket, count) in
            histogram.bucket_counts.iter().enumerate().filter(|(_, count)| **count > 0)
        {
            let seconds = histogram.bucket_midpoint(bucket);
            let mut line = format!("{}.{name}:{seconds:.6}|h", self.prefix);
            if *count > 1 {
                let _ = write!(line, "|@{}", sample_rate(*count));
            }
            self.write_tags(&mut line, labels);
            lines.push(line);
        }
    }

    /// Writes durations for StatsD. No sample rate is sent, because some servers divide durations
    /// by it. Instead each bucket gets one line per request, or a proportional share if there are
    /// many. Fractional shares carry over to the next push, so that rare durations are neither
    /// overweighted nor lost.
    fn write_timings(
        &mut self,
        lines: &mut Vec<String>,
        (family, name): (&'static str, &str),
        histogram: &Histogram,
    ) {
        let total: u64 = histogram.bucket_counts.iter().sum();
        let scale = total.min(TIMINGS_MAX) as f64 / total.max(1) as f64;
        let remainders = self.sampling_remainders.entry(family).or_default();
        remainders.resize(histogram.bucket_counts.len(), 0.0);
        for (bucket, remainder) in remainders.iter_mut().enumerate() {
            let share = histogram.bucket_counts[bucket] as f64 * scale + *remainder;
            *remainder = share.fract();
            let line =
                format!("{}.{name}:{:.6}|ms", self.prefix, histogram.bucket_midpoint(bucket) * 1e3);
            lines.extend(std::iter::repeat_n(line, share as usize));
        }
    }

    fn write_tags(&self, line: &mut String, labels: &Labels) {
        if !self.is_datadog {
            return;
        }
        let mut separator = "|#";
        for (name, value) in labels.iter() {
            let _ = write!(line, "{separator}{name}:");
            // These characters would terminate the tag or the line.
            let is_special = |character: char| matches!(character, ',' | '|' | '\n');
            line.extend(
                value.chars().map(|character| if is_special(character) { '_' } else { character }),
            );
            separator = ",";
        }
    }
}

/// Returns the sample rate that makes one line count `count` times. Agents truncate its inverse.
fn sample_rate(count: u64) -> f64 {
    let (count, rate) = (count as f64, 1.0 / count as f64);
    if 1.0 / rate < count { rate.next_down() } else { rate }
}

/// Merges all samples into one, because StatsD has no labels. Certificate expiry uses the earliest
/// value; everything else is summed.
fn merge_samples(mut family: MetricFamilySnapshot) -> MetricFamilySnapshot {
    let Some(mut first) = family.samples.pop() else { return family };
    let is_earliest = family.name == "traefik_tls_certs_not_after";
    for sample in family.samples.drain(..) {
        match (&mut first.value, sample.value) {
            (SampleValue::Histogram(sum), SampleValue::Histogram(other)) => {
                for (sum, other) in sum.bucket_counts.iter_mut().zip(&other.bucket_counts) {
                    *sum += other;
                }
                sum.sum_nanos += other.sum_nanos;
            }
            (sum, other) => {
                let (one, other) = (sum.as_f64(), other.as_f64());
                *sum = SampleValue::Float(if is_earliest { one.min(other) } else { one + other });
            }
        }
    }
    first.labels = Labels::from([]);
    family.samples.push(first);
    family
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use telemetry::metrics::{BucketBounds, LabeledMetricSample, sorted_labels};

    use super::*;

    fn histogram(counts: [u64; 3]) -> SampleValue {
        let bounds = Arc::new(BucketBounds::merge([&[0.1, 0.3][..]]));
        SampleValue::Histogram(Histogram { bounds, bucket_counts: counts.into(), sum_nanos: 1 })
    }

    fn families() -> Vec<MetricFamilySnapshot> {
        let mut duration = MetricFamilySnapshot::new(
            "traefik_service_request_duration_seconds",
            "d",
            MetricKind::Histogram,
        );
        for (service, counts) in [("a@file", [1, 3, 0]), ("b@file", [1, 0, 1])] {
            let labels = sorted_labels(&[("service", service)]);
            duration.samples.push(LabeledMetricSample { labels, value: histogram(counts) });
        }
        vec![
            MetricFamilySnapshot::new("traefik_open_connections", "o", MetricKind::Gauge)
                .with_sample(&[("entrypoint", "web"), ("protocol", "TCP")], 2.0)
                .with_sample(&[("entrypoint", "x,|"), ("protocol", "TCP")], 3.0),
            MetricFamilySnapshot::new("traefik_config_reloads_total", "r", MetricKind::Counter)
                .with_sample(&[], 2.0),
            MetricFamilySnapshot::new("traefik_tls_certs_not_after", "t", MetricKind::Gauge)
                .with_sample(&[("cn", "a")], 9.0)
                .with_sample(&[("cn", "b")], 8.0),
            MetricFamilySnapshot::new("ferrovia_build_info", "b", MetricKind::Gauge)
                .with_sample(&[], 1.0),
            duration,
        ]
    }

    fn check(mut form: LineEncoder, expected: &[&str]) {
        assert_eq!(form.encode(families()), expected);
    }

    #[test]
    fn statsd_lines_omit_labels() {
        let expected = [
            "traefik.open.connections:5.000000|g",
            "traefik.config.reload.total:2.000000|c",
            "traefik.tls.certs.notAfterTimestamp:8.000000|g",
            "traefik.service.request.duration:50.000000|ms",
            "traefik.service.request.duration:50.000000|ms",
            "traefik.service.request.duration:200.000000|ms",
            "traefik.service.request.duration:200.000000|ms",
            "traefik.service.request.duration:200.000000|ms",
            "traefik.service.request.duration:300.000000|ms",
        ];
        check(LineEncoder::new("traefik", false), &expected);
    }

    #[test]
    fn sampling_does_not_overweight_rare_latencies() {
        let mut form = LineEncoder::new("traefik", false);
        let mut push = |counts| {
            let name = "traefik_service_request_duration_seconds";
            let mut family = MetricFamilySnapshot::new(name, "d", MetricKind::Histogram);
            family
                .samples
                .push(LabeledMetricSample { labels: sorted_labels(&[]), value: histogram(counts) });
            let lines = form.encode(vec![family]);
            let count = |time| lines.iter().filter(|line| line.contains(time)).count();
            [":50.0", ":200.0", ":300.0"].map(count)
        };
        // A line stands for 128 requests.
        assert_eq!(push([12_736, 0, 64]), [99, 0, 0]);
        assert_eq!(push([12_736, 0, 64]), [100, 0, 1]);
        assert_eq!(push([2, 1, 0]), [2, 1, 0], "few are sent as they are");
    }

    #[test]
    fn reciprocal_of_statsd_sample_rate_equals_original_count_without_rounding_error() {
        let read = |count: &u64| (1.0 / sample_rate(*count)) as u64;
        let wrong: Vec<u64> = (2..100_000).filter(|count| read(count) != *count).collect();
        assert!(wrong.is_empty(), "{wrong:?}");
    }

    #[test]
    fn datadog_lines_include_tags_and_durations_in_seconds() {
        let expected = [
            "edge.open.connections:2.000000|g|#entrypoint:web,protocol:TCP",
            "edge.open.connections:3.000000|g|#entrypoint:x__,protocol:TCP",
            "edge.config.reload.total:2.000000|c",
            "edge.tls.certs.notAfterTimestamp:9.000000|g|#cn:a",
            "edge.tls.certs.notAfterTimestamp:8.000000|g|#cn:b",
            "edge.service.request.duration:0.050000|h|#service:a@file",
            "edge.service.request.duration:0.200000|h|@0.3333333333333333|#service:a@file",
            "edge.service.request.duration:0.050000|h|#service:b@file",
            "edge.service.request.duration:0.300000|h|#service:b@file",
        ];
        check(LineEncoder::new("edge", true), &expected);
    }
}
