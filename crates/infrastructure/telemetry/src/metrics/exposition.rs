//! Prometheus text exposition format 0.0.4, encoded incrementally.

use std::fmt::Write;
use std::sync::Arc;

use crate::metrics::family::{
    Histogram, LabeledMetricSample, Labels, MetricFamilySnapshot, MetricKind, SampleValue,
};
use crate::metrics::float_format::push_float;

/// Collects all metrics. Called on a thread that may block.
pub type MetricsCollector = Arc<dyn Fn() -> PrometheusExposition + Send + Sync>;

/// A metrics snapshot that is being encoded.
pub struct PrometheusExposition {
    families: Vec<MetricFamilySnapshot>,
    buckets: Buckets,
    /// Family index and sample index of the next sample.
    cursor: (usize, usize),
}

/// Bucket upper bounds, as numbers and preformatted strings.
struct Buckets {
    traefik_bounds: Vec<(f64, String)>,
    ferrovia_bounds: Vec<(f64, String)>,
}

impl PrometheusExposition {
    /// Starts encoding. `buckets` are the bounds, in seconds, of Traefik's histograms, and
    /// `ferrovia_buckets` those of Ferrovia's own. The histograms must have been recorded with
    /// these bounds.
    pub fn new(
        mut families: Vec<MetricFamilySnapshot>,
        buckets: &[f64],
        ferrovia_buckets: &[f64],
    ) -> Self {
        families.retain(|family| !family.samples.is_empty());
        families.sort_by(|one, other| one.name.cmp(other.name));
        let buckets = Buckets {
            traefik_bounds: format_bounds(buckets),
            ferrovia_bounds: format_bounds(ferrovia_buckets),
        };
        Self { families, buckets, cursor: (0, 0) }
    }

    /// Encodes about `length` more bytes. Returns `None` at the end.
    pub fn next_chunk(&mut self, length: usize) -> Option<String> {
        let mut text = String::new();
        while text.len() < length {
            let Some(family) = self.families.get(self.cursor.0) else { break };
            let Some(sample) = family.samples.get(self.cursor.1) else {
                self.cursor = (self.cursor.0 + 1, 0);
                continue;
            };
            if self.cursor.1 == 0 {
                write_help_and_type(&mut text, family);
            }
            write_sample(&mut text, family, sample, &self.buckets);
            self.cursor.1 += 1;
        }
        (!text.is_empty()).then_some(text)
    }

    /// Removes the next family, with its histogram bounds in seconds, for encoding in another
    /// format. Returns `None` at the end.
    pub fn take_family(&mut self) -> Option<(MetricFamilySnapshot, Vec<f64>)> {
        let family = self.families.get_mut(self.cursor.0)?;
        self.cursor = (self.cursor.0 + 1, 0);
        let samples = std::mem::take(&mut family.samples);
        let family = MetricFamilySnapshot { samples, ..*family };
        let bounds = self.buckets.for_family(&family).iter().map(|(bound, _)| *bound).collect();
        Some((family, bounds))
    }

    /// Encodes the whole output.
    pub fn into_text(mut self) -> String {
        let mut text = String::new();
        while let Some(piece) = self.next_chunk(usize::MAX / 2) {
            text.push_str(&piece);
        }
        text
    }
}

impl Buckets {
    fn for_family(&self, family: &MetricFamilySnapshot) -> &[(f64, String)] {
        if family.name.starts_with(FERROVIA_PREFIX) {
            &self.ferrovia_bounds
        } else {
            &self.traefik_bounds
        }
    }
}

fn format_bounds(buckets: &[f64]) -> Vec<(f64, String)> {
    let mut bounds: Vec<f64> = buckets.iter().copied().filter(|it| it.is_finite()).collect();
    bounds.sort_by(f64::total_cmp);
    bounds.dedup();
    let name = |bound: f64| {
        let mut text = String::new();
        push_float(&mut text, bound);
        (bound, text)
    };
    bounds.into_iter().map(name).collect()
}

fn write_help_and_type(text: &mut String, family: &MetricFamilySnapshot) {
    let kind = match family.kind {
        MetricKind::Counter => "counter",
        MetricKind::Gauge => "gauge",
        MetricKind::Histogram => "histogram",
    };
    let _ = write!(text, "# HELP {} ", family.name);
    push_escaped(text, family.help, |character| character == '"');
    let _ = write!(text, "\n# TYPE {} {kind}\n", family.name);
}

fn write_sample(
    text: &mut String,
    family: &MetricFamilySnapshot,
    sample: &LabeledMetricSample,
    buckets: &Buckets,
) {
    match &sample.value {
        SampleValue::Integer(number) => write_line(text, family, "", sample, None, *number as f64),
        SampleValue::Float(number) => write_line(text, family, "", sample, None, *number),
        SampleValue::Histogram(histogram) => {
            write_histogram(text, family, sample, histogram, buckets.for_family(family));
        }
    }
}

fn write_histogram(
    text: &mut String,
    family: &MetricFamilySnapshot,
    sample: &LabeledMetricSample,
    histogram: &Histogram,
    buckets: &[(f64, String)],
) {
    for (bound, name) in buckets {
        let count = histogram.count_up_to(*bound);
        write_name_and_labels(text, family, "_bucket", &sample.labels, Some(name));
        let _ = writeln!(text, " {count}");
    }
    write_name_and_labels(text, family, "_bucket", &sample.labels, Some("+Inf"));
    let _ = writeln!(text, " {}", histogram.count());
    write_line(text, family, "_sum", sample, None, histogram.sum_seconds());
    write_name_and_labels(text, family, "_count", &sample.labels, None);
    let _ = writeln!(text, " {}", histogram.count());
}

fn write_line(
    text: &mut String,
    family: &MetricFamilySnapshot,
    suffix: &str,
    sample: &LabeledMetricSample,
    bound: Option<&str>,
    number: f64,
) {
    write_name_and_labels(text, family, suffix, &sample.labels, bound);
    text.push(' ');
    push_float(text, number);
    text.push('\n');
}

fn write_name_and_labels(
    text: &mut String,
    family: &MetricFamilySnapshot,
    suffix: &str,
    labels: &Labels,
    bound: Option<&str>,
) {
    text.push_str(family.name);
    text.push_str(suffix);
    if labels.is_empty() && bound.is_none() {
        return;
    }
    let mut separator = '{';
    let bound = bound.map(|bound| ("le", bound));
    let labels = labels.iter().map(|(name, value)| (&**name, &**value));
    for (name, value) in labels.chain(bound) {
        text.push(separator);
        text.push_str(name);
        text.push_str("=\"");
        push_escaped(text, value, |_| false);
        text.push('"');
        separator = ',';
    }
    text.push('}');
}

/// Appends a string, escaping backslashes, newlines and, unless `is_allowed` allows them, quotes.
fn push_escaped(text: &mut String, value: &str, is_allowed: impl Fn(char) -> bool) {
    for character in value.chars() {
        match character {
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '"' if !is_allowed('"') => text.push_str("\\\""),
            _ => text.push(character),
        }
    }
}

const FERROVIA_PREFIX: &str = "ferrovia_";
