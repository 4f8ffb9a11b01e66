//! Prometheus text exposition format 0.0.4, encoded incrementally.

use std::fmt::Write;
use std::sync::Arc;

use crate::metrics::aggregation::{LabelInterner, RecordedFamily, RecordedSeries};
use crate::metrics::family::{
    Histogram, LabeledMetricSample, Labels, MetricFamilySnapshot, MetricKind, SampleValue,
};
use crate::metrics::float_format::push_float;

/// Collects all metrics. Called on a thread that may block.
pub type MetricsCollector = Arc<dyn Fn() -> PrometheusExposition + Send + Sync>;

/// A cursor over all metrics. A clone shares the metrics, and has its own position.
#[derive(Clone)]
pub struct PrometheusExposition {
    metrics: Arc<Metrics>,
    family_index: usize,
    /// The position of the next sample in its family.
    position: usize,
    interner: LabelInterner,
}

struct Metrics {
    /// Sorted by name. None is empty.
    families: Vec<Family>,
    buckets: Buckets,
}

enum Family {
    Snapshot(MetricFamilySnapshot),
    Recorded(RecordedFamily, Arc<RecordedSeries>),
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
        recorded: Option<RecordedSeries>,
        snapshots: Vec<MetricFamilySnapshot>,
        buckets: &[f64],
        ferrovia_buckets: &[f64],
    ) -> Self {
        let snapshots = snapshots.into_iter().filter(|family| !family.samples.is_empty());
        let mut families = Vec::from_iter(snapshots.map(Family::Snapshot));
        if let Some(series) = recorded.map(Arc::new) {
            let recorded = series.families().into_iter();
            families.extend(recorded.map(|family| Family::Recorded(family, Arc::clone(&series))));
        }
        families.sort_by_key(|family| family.description().name);
        let buckets = Buckets {
            traefik_bounds: format_bounds(buckets),
            ferrovia_bounds: format_bounds(ferrovia_buckets),
        };
        let metrics = Arc::new(Metrics { families, buckets });
        Self { metrics, family_index: 0, position: 0, interner: LabelInterner::default() }
    }

    /// Encodes about `length` more bytes. Returns `None` at the end.
    pub fn next_chunk(&mut self, length: usize) -> Option<String> {
        let (metrics, mut text) = (Arc::clone(&self.metrics), String::new());
        while text.len() < length {
            let Some(family) = metrics.families.get(self.family_index) else { break };
            if self.position == 0 {
                write_help_and_type(&mut text, family.description());
            }
            match self.next_sample() {
                Some(sample) => {
                    write_sample(&mut text, family.description(), &sample, &metrics.buckets)
                }
                None => self.advance_family(),
            }
        }
        (!text.is_empty()).then_some(text)
    }

    /// Returns the current family without its samples, and its histogram bounds in seconds, for
    /// encoding in another format. Returns `None` at the end.
    pub fn family(&self) -> Option<(MetricFamilySnapshot, Vec<f64>)> {
        let family = self.metrics.families.get(self.family_index)?.description();
        let bounds = self.metrics.buckets.for_family(family).iter().map(|(bound, _)| *bound);
        Some((MetricFamilySnapshot { samples: Vec::new(), ..*family }, bounds.collect()))
    }

    /// Reads the next sample of the current family. Returns `None` at its end.
    pub fn next_sample(&mut self) -> Option<LabeledMetricSample> {
        match self.metrics.families.get(self.family_index)? {
            Family::Snapshot(family) => {
                family.samples.get(self.position).cloned().inspect(|_| self.position += 1)
            }
            Family::Recorded(family, series) => {
                series.read_sample(family, &mut self.position, &mut self.interner)
            }
        }
    }

    /// Moves to the start of the next family.
    pub fn advance_family(&mut self) {
        (self.family_index, self.position) = (self.family_index + 1, 0);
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

impl Family {
    fn description(&self) -> &MetricFamilySnapshot {
        match self {
            Self::Snapshot(family) => family,
            Self::Recorded(family, _) => &family.description,
        }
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
