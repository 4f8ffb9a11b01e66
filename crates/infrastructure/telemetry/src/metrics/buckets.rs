//! hot path
//!
//! Histogram bucket bounds.

use std::time::Duration;

/// Inclusive upper bounds of histogram buckets, in nanoseconds, ascending. One extra bucket holds
/// values above all bounds.
#[derive(Debug, PartialEq, Eq)]
pub struct BucketBounds(Box<[u64]>);

impl BucketBounds {
    /// Merges the bounds, in seconds, that several readers need, preserving each exactly. Ignores
    /// NaN, negative and infinite values.
    pub fn merge<'a>(bound_sets: impl IntoIterator<Item = &'a [f64]>) -> Self {
        let seconds = bound_sets.into_iter().flatten().copied();
        let mut nanos: Vec<u64> = seconds.filter_map(seconds_to_nanos).collect();
        nanos.sort_unstable();
        nanos.dedup();
        nanos.truncate(BOUNDS_MAX);
        Self(nanos.into())
    }

    /// Returns the number of buckets.
    pub fn bucket_count(&self) -> usize {
        self.0.len() + 1
    }

    /// Returns the bucket index for a duration.
    pub fn bucket_index(&self, duration: Duration) -> usize {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.0.partition_point(|border| *border < nanos)
    }

    /// Returns the number of buckets at or below a bound given in seconds.
    pub fn buckets_up_to(&self, seconds: f64) -> usize {
        match seconds_to_nanos(seconds) {
            Some(nanos) => self.0.partition_point(|border| *border <= nanos),
            None if seconds > 0.0 => self.bucket_count(),
            None => 0,
        }
    }

    /// Returns a bucket's upper bound in seconds, or `None` for the last bucket.
    pub fn upper_bound(&self, bucket: usize) -> Option<f64> {
        self.0.get(bucket).map(|nanos| *nanos as f64 / NANOS_PER_SECOND)
    }
}

/// Returns exponential bounds from half a millisecond to a minute, `per_doubling` for each power of
/// two. They resolve any duration in that range to within a few percent.
pub fn exponential_bounds(per_doubling: u32) -> Vec<f64> {
    let steps = EXPONENTIAL_DOUBLINGS * per_doubling;
    let border = |step: u32| {
        EXPONENTIAL_START_SECONDS * 2f64.powf(f64::from(step) / f64::from(per_doubling))
    };
    (0..=steps).map(border).collect()
}

fn seconds_to_nanos(seconds: f64) -> Option<u64> {
    (seconds.is_finite() && seconds >= 0.0).then(|| (seconds * NANOS_PER_SECOND).round() as u64)
}

const NANOS_PER_SECOND: f64 = 1e9;
/// More bounds would make each series kilobytes in size.
const BOUNDS_MAX: usize = 400;
const EXPONENTIAL_START_SECONDS: f64 = 0.000_488_281_25;
const EXPONENTIAL_DOUBLINGS: u32 = 17;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(wanted: &[&[f64]], micros: u64, bucket: usize) {
        let borders = BucketBounds::merge(wanted.iter().copied());
        assert_eq!(borders.bucket_index(Duration::from_micros(micros)), bucket);
    }

    #[test]
    fn bucket_upper_bounds_are_inclusive() {
        check(&[&[0.1, 0.3]], 0, 0);
        check(&[&[0.1, 0.3]], 100_000, 0);
        check(&[&[0.1, 0.3]], 100_001, 1);
        check(&[&[0.1, 0.3]], 300_001, 2);
    }

    #[test]
    fn merged_bounds_are_sorted_and_deduplicated() {
        let borders =
            BucketBounds::merge([&[0.3, 0.1][..], &[0.1, 5.0, f64::NAN, -1.0, f64::INFINITY]]);
        let uppers: Vec<_> =
            (0..borders.bucket_count()).map(|bucket| borders.upper_bound(bucket)).collect();
        assert_eq!(uppers, [Some(0.1), Some(0.3), Some(5.0), None]);
    }

    #[test]
    fn buckets_up_to_counts_merged_buckets_at_or_below_a_bound() {
        let borders = BucketBounds::merge([&[0.1, 0.3][..], &[0.2]]);
        let up_to = [0.05, 0.1, 0.2, 0.3, 1.0, f64::INFINITY];
        assert_eq!(up_to.map(|seconds| borders.buckets_up_to(seconds)), [0, 1, 2, 3, 3, 4]);
    }

    #[test]
    fn exponential_bounds_are_under_ten_percent_apart() {
        let fine = exponential_bounds(8);
        assert!(fine.windows(2).all(|pair| pair[1] / pair[0] < 1.1));
        assert!(fine[0] < 0.0005 && *fine.last().expect("there are borders") > 60.0);
    }
}
