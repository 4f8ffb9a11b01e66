//! Start times of cumulative series. A collector treats a decreasing value as an error unless the
//! start time marks a reset.

use std::collections::HashMap;

use telemetry::metrics::{Labels, MetricFamilySnapshot, MetricKind};

/// The start time and total of each series at the last push.
pub(super) struct StartTimes {
    series: HashMap<(&'static str, Labels), SeriesStart>,
    /// The time of the last snapshot, in nanoseconds since the Unix epoch. Initially the time when
    /// counting started.
    last_snapshot_nanos: u64,
}

#[derive(Clone, Copy)]
struct SeriesStart {
    start_nanos: u64,
    total: f64,
}

impl StartTimes {
    pub(super) fn new(now: u64) -> Self {
        Self { series: HashMap::new(), last_snapshot_nanos: now }
    }

    /// Records a snapshot and detects counter resets.
    pub(super) fn record_snapshot(&mut self, families: &[MetricFamilySnapshot], now: u64) {
        let mut series = HashMap::with_capacity(self.series.len());
        for family in families.iter().filter(|family| family.kind != MetricKind::Gauge) {
            for sample in &family.samples {
                let key = (family.name, sample.labels.clone());
                let total = sample.value.as_f64();
                let before = self.series.get(&key).filter(|seen| seen.total <= total);
                let start_nanos = before.map_or(self.last_snapshot_nanos, |seen| seen.start_nanos);
                series.insert(key, SeriesStart { start_nanos, total });
            }
        }
        self.series = series;
        self.last_snapshot_nanos = now;
    }

    /// Returns the start time of a series.
    pub(super) fn get(&self, name: &'static str, labels: &Labels) -> u64 {
        self.series
            .get(&(name, labels.clone()))
            .map_or(self.last_snapshot_nanos, |seen| seen.start_nanos)
    }
}

#[cfg(test)]
mod tests {
    use telemetry::metrics::sorted_labels;

    use super::*;

    #[test]
    fn recreated_series_gets_new_start_time() {
        let mut starts = StartTimes::new(1);
        let labels = sorted_labels(&[("router", "a")]);
        let mut check = |now: u64, total: Option<f64>, expected: u64| {
            let mut family = MetricFamilySnapshot::new("x_total", "x", MetricKind::Counter);
            total.into_iter().for_each(|total| family.push_sample(&[("router", "a")], total));
            starts.record_snapshot(&[family], now);
            assert_eq!(starts.get("x_total", &labels), expected);
        };
        check(10, Some(5.0), 1);
        check(20, Some(7.0), 1);
        check(30, None, 30);
        check(40, Some(1.0), 30);
        // It went and came again between two pushes.
        check(50, Some(0.0), 40);
    }
}
