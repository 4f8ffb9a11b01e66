//! Conversion of cumulative metrics to deltas, for backends that aggregate on their own.

use std::collections::HashMap;

use telemetry::metrics::{Labels, MetricFamilySnapshot, MetricKind, SampleValue};

/// The values at the previous push.
#[derive(Default)]
pub(crate) struct DeltaTracker(HashMap<(&'static str, Labels), SampleValue>);

impl DeltaTracker {
    /// Converts totals to deltas since the last push, and omits unchanged samples. Gauges pass
    /// through.
    pub(crate) fn compute_deltas(
        &mut self,
        families: Vec<MetricFamilySnapshot>,
    ) -> Vec<MetricFamilySnapshot> {
        let mut sent = HashMap::with_capacity(self.0.len());
        let mut changed = Vec::with_capacity(families.len());
        for mut family in families {
            if family.kind != MetricKind::Gauge {
                family.samples.retain_mut(|sample| {
                    let key = (family.name, sample.labels.clone());
                    let change = compute_delta(&sample.value, self.0.get(&key));
                    sent.insert(key, std::mem::replace(&mut sample.value, change));
                    sample.value.as_f64() > 0.0
                });
            }
            if !family.samples.is_empty() {
                changed.push(family);
            }
        }
        // Drop series that have disappeared. If one returns, it starts from zero.
        self.0 = sent;
        changed
    }
}

fn compute_delta(current: &SampleValue, previous: Option<&SampleValue>) -> SampleValue {
    match (current, previous) {
        (SampleValue::Integer(current), Some(SampleValue::Integer(previous)))
            if current >= previous =>
        {
            SampleValue::Integer(current - previous)
        }
        (SampleValue::Float(current), Some(SampleValue::Float(previous)))
            if current >= previous =>
        {
            SampleValue::Float(current - previous)
        }
        (SampleValue::Histogram(current), Some(SampleValue::Histogram(previous)))
            if current.count() >= previous.count() =>
        {
            SampleValue::Histogram(current.delta_since(previous))
        }
        (current, _) => current.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn families(total: f64, level: f64) -> Vec<MetricFamilySnapshot> {
        vec![
            MetricFamilySnapshot::new("a_total", "a", MetricKind::Counter)
                .with_sample(&[("x", "1")], total),
            MetricFamilySnapshot::new("b", "b", MetricKind::Gauge).with_sample(&[], level),
        ]
    }

    fn check(changes: &mut DeltaTracker, total: f64, level: f64, expected: &[(&str, f64)]) {
        let changed = changes.compute_deltas(families(total, level));
        let values: Vec<_> =
            changed.iter().map(|family| (family.name, family.samples[0].value.as_f64())).collect();
        assert_eq!(values, expected);
    }

    #[test]
    fn counters_become_deltas_and_gauges_stay_absolute() {
        let mut changes = DeltaTracker::default();
        check(&mut changes, 3.0, 7.0, &[("a_total", 3.0), ("b", 7.0)]);
        check(&mut changes, 5.0, 7.0, &[("a_total", 2.0), ("b", 7.0)]);
        check(&mut changes, 5.0, 0.0, &[("b", 0.0)]);
    }

    #[test]
    fn counter_reset_restarts_delta_from_zero() {
        let mut changes = DeltaTracker::default();
        check(&mut changes, 5.0, 0.0, &[("a_total", 5.0), ("b", 0.0)]);
        check(&mut changes, 2.0, 0.0, &[("a_total", 2.0), ("b", 0.0)]);
    }
}
