//! Exporter-independent data model: metric families and samples.

use std::sync::Arc;

use crate::metrics::buckets::BucketBounds;

/// All samples of one metric name.
#[derive(Clone, Debug)]
pub struct MetricFamilySnapshot {
    /// The Prometheus metric name.
    pub name: &'static str,
    pub help: &'static str,
    pub kind: MetricKind,
    pub samples: Vec<LabeledMetricSample>,
}

/// Metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Increases monotonically until its object is removed.
    Counter,
    /// Can increase and decrease.
    Gauge,
    Histogram,
}

/// A number or histogram with its labels.
#[derive(Clone, Debug)]
pub struct LabeledMetricSample {
    pub labels: Labels,
    pub value: SampleValue,
}

/// Label names and values, sorted by name.
pub type Labels = Arc<[(Arc<str>, Arc<str>)]>;

/// The value of a sample.
#[derive(Clone, Debug, PartialEq)]
pub enum SampleValue {
    Integer(u64),
    Float(f64),
    Histogram(Histogram),
}

/// A histogram of durations.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    pub bounds: Arc<BucketBounds>,
    /// Observations per bucket. See [`BucketBounds`].
    pub bucket_counts: Box<[u64]>,
    pub sum_nanos: u64,
}

impl MetricFamilySnapshot {
    /// Creates a family without samples.
    pub fn new(name: &'static str, help: &'static str, kind: MetricKind) -> Self {
        Self { name, help, kind, samples: Vec::new() }
    }

    /// Adds a sample.
    #[must_use]
    pub fn with_sample(mut self, labels: &[(&str, &str)], value: f64) -> Self {
        self.push_sample(labels, value);
        self
    }

    /// Sorts the samples by labels.
    pub fn sort(&mut self) {
        self.samples.sort_by(|one, other| one.labels.cmp(&other.labels));
    }

    /// Adds a sample.
    pub fn push_sample(&mut self, names_and_values: &[(&str, &str)], value: f64) {
        let labels = sorted_labels(names_and_values);
        self.samples.push(LabeledMetricSample { labels, value: SampleValue::Float(value) });
    }
}

/// Creates a sorted label set.
pub fn sorted_labels(names_and_values: &[(&str, &str)]) -> Labels {
    let mut labels: Vec<(Arc<str>, Arc<str>)> =
        names_and_values.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    labels.sort();
    labels.into()
}

impl SampleValue {
    /// Returns the value, or the observation count of a histogram.
    pub fn as_f64(&self) -> f64 {
        match self {
            Self::Integer(number) => *number as f64,
            Self::Float(number) => *number,
            Self::Histogram(histogram) => histogram.count() as f64,
        }
    }
}

impl Histogram {
    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.bucket_counts.iter().sum()
    }

    /// Returns the number of observations at or below a bound in seconds. Exact if the bound is one
    /// of [`Self::bounds`].
    pub fn count_up_to(&self, seconds: f64) -> u64 {
        self.bucket_counts.iter().take(self.bounds.buckets_up_to(seconds)).sum()
    }

    /// Returns the sum of all observations, in seconds.
    pub fn sum_seconds(&self) -> f64 {
        self.sum_nanos as f64 / 1e9
    }

    /// Returns the delta since an earlier reading of the same sample.
    #[must_use]
    pub fn delta_since(&self, earlier: &Self) -> Self {
        let counts = self.bucket_counts.iter().zip(&earlier.bucket_counts);
        Self {
            bounds: Arc::clone(&self.bounds),
            bucket_counts: counts.map(|(now, before)| now.saturating_sub(*before)).collect(),
            sum_nanos: self.sum_nanos.saturating_sub(earlier.sum_nanos),
        }
    }

    /// Returns a representative value for a bucket, in seconds: its midpoint, or its lower bound if
    /// it has no upper bound.
    pub fn bucket_midpoint(&self, bucket: usize) -> f64 {
        let lower = bucket.checked_sub(1).and_then(|below| self.bounds.upper_bound(below));
        let lower = lower.unwrap_or_default();
        self.bounds.upper_bound(bucket).map_or(lower, |upper| f64::midpoint(lower, upper))
    }

    /// Estimates a quantile from the buckets, in seconds. Returns 0 for an empty histogram.
    pub fn quantile(&self, fraction: f64) -> f64 {
        let rank = (fraction * self.count() as f64).ceil().max(1.0) as u64;
        let mut seen = 0;
        for (bucket, count) in self.bucket_counts.iter().enumerate() {
            seen += count;
            if seen >= rank {
                return self.bucket_midpoint(bucket);
            }
        }
        0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(counts: &[u64]) -> Histogram {
        let bounds = Arc::new(BucketBounds::merge([&[0.1, 0.3][..]]));
        Histogram { bounds, bucket_counts: counts.into(), sum_nanos: 1_500_000_000 }
    }

    fn check_quantile(counts: &[u64], share: f64, expected: f64) {
        assert_eq!(histogram(counts).quantile(share), expected);
    }

    #[test]
    fn quantile_is_bucket_midpoint() {
        check_quantile(&[9, 1, 0], 0.5, 0.05);
        check_quantile(&[9, 1, 0], 0.99, 0.2);
        check_quantile(&[0, 0, 4], 0.5, 0.3);
        check_quantile(&[0, 0, 0], 0.5, 0.0);
    }

    #[test]
    fn histogram_delta_subtracts_bucket_counts() {
        let since = histogram(&[3, 2, 1]).delta_since(&histogram(&[1, 2, 0]));
        assert_eq!((&*since.bucket_counts, since.sum_nanos), (&[2, 0, 1][..], 0));
        assert_eq!(since.count_up_to(0.3), 2);
    }

    #[test]
    fn metric_labels_are_sorted_by_name() {
        let labels = sorted_labels(&[("b", "1"), ("a", "2")]);
        assert_eq!(&*labels[0].0, "a");
    }
}
