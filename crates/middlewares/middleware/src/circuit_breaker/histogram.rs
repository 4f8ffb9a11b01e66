//! Rolling latency histogram over the last minute, with 1% precision.
//!
//! The buckets match an HDR histogram with two significant figures: exact up to 255 µs, then twice
//! as wide at every doubling, up to one hour.

use std::sync::atomic::{AtomicI64, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

/// A ring of six ten-second histograms.
pub(super) struct RollingHistogram {
    periods: [Period; PERIOD_COUNT],
}

struct Period {
    /// Period number since the start; negative if unused.
    number: AtomicI64,
    bucket_counts: Box<[AtomicU32]>,
    /// Lowest and highest non-empty buckets, which bound the scan.
    min_bucket: AtomicUsize,
    max_bucket: AtomicUsize,
}

const PERIOD_COUNT: usize = 6;
const PERIOD_SECONDS: u64 = 10;
/// Values below this have their own bucket.
const SUB_BUCKET_COUNT: u64 = 256;
const SUB_BUCKET_HALF_COUNT: u64 = SUB_BUCKET_COUNT / 2;
/// One hour in microseconds. Longer latencies are not recorded.
const LATENCY_MAX: u64 = 3_600_000_000;

impl RollingHistogram {
    pub(super) fn new() -> Self {
        let counts = || (0..=bucket_index(LATENCY_MAX)).map(|_| AtomicU32::new(0)).collect();
        Self {
            periods: std::array::from_fn(|_| Period {
                number: AtomicI64::new(-1),
                bucket_counts: counts(),
                min_bucket: AtomicUsize::new(usize::MAX),
                max_bucket: AtomicUsize::new(0),
            }),
        }
    }

    /// Records a latency. `now` is the time since the start.
    pub(super) fn record(&self, latency: Duration, now: Duration) {
        let number = now.as_secs() / PERIOD_SECONDS;
        let period = &self.periods[number as usize % PERIOD_COUNT];
        period.advance_to(number as i64);
        let latency = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        if latency <= LATENCY_MAX
            && let Some(count) = period.bucket_counts.get(bucket_index(latency))
        {
            count.fetch_add(1, Ordering::Relaxed);
            period.extend_range(bucket_index(latency));
        }
    }

    pub(super) fn reset(&self) {
        for period in &self.periods {
            period.number.store(-1, Ordering::Relaxed);
            period.clear();
        }
    }

    /// Returns the latency in microseconds at `quantile`, which ranges from 0 to 100.
    pub(super) fn value_at_quantile(&self, quantile: f64) -> u64 {
        let count_at = |index: usize| -> u64 {
            let counts = self.periods.iter().filter_map(|period| period.bucket_counts.get(index));
            counts.map(|count| u64::from(count.load(Ordering::Relaxed))).sum()
        };
        let reached = |end: fn(&Period) -> &AtomicUsize| {
            self.periods.iter().map(move |period| end(period).load(Ordering::Relaxed))
        };
        let first = reached(|period| &period.min_bucket).min().unwrap_or(0);
        let last = reached(|period| &period.max_bucket).max().unwrap_or(0);
        let indices = first..=last;
        let total: u64 = indices.clone().map(count_at).sum();
        let wanted = (quantile.clamp(0.0, 100.0) / 100.0 * total as f64 + 0.5) as u64;
        let mut seen = 0;
        for index in indices {
            let count = count_at(index);
            seen += count;
            if count > 0 && seen >= wanted {
                return bucket_upper_bound(index);
            }
        }
        0
    }
}

impl Period {
    fn advance_to(&self, number: i64) {
        let previous = self.number.load(Ordering::Relaxed);
        if previous >= number {
            return;
        }
        let taken =
            self.number.compare_exchange(previous, number, Ordering::Relaxed, Ordering::Relaxed);
        if taken.is_ok() && previous >= 0 {
            self.clear();
        }
    }

    /// Extends the scan range to include a bucket. Rarely writes, because latencies cluster.
    fn extend_range(&self, index: usize) {
        if index < self.min_bucket.load(Ordering::Relaxed) {
            self.min_bucket.fetch_min(index, Ordering::Relaxed);
        }
        if index > self.max_bucket.load(Ordering::Relaxed) {
            self.max_bucket.fetch_max(index, Ordering::Relaxed);
        }
    }

    fn clear(&self) {
        for count in &self.bucket_counts {
            count.store(0, Ordering::Relaxed);
        }
        self.min_bucket.store(usize::MAX, Ordering::Relaxed);
        self.max_bucket.store(0, Ordering::Relaxed);
    }
}

/// Returns the bucket index of a value.
fn bucket_index(value: u64) -> usize {
    let doublings = bucket_shift(value);
    (doublings * SUB_BUCKET_HALF_COUNT + (value >> doublings)) as usize
}

/// Returns the right shift that reduces a value to bucket resolution.
fn bucket_shift(value: u64) -> u64 {
    u64::from((u64::BITS - value.leading_zeros()).saturating_sub(SUB_BUCKET_COUNT.trailing_zeros()))
}

/// Returns the highest value in a bucket.
fn bucket_upper_bound(index: usize) -> u64 {
    let index = index as u64;
    let doublings = (index / SUB_BUCKET_HALF_COUNT).saturating_sub(1);
    let lowest = (index - doublings * SUB_BUCKET_HALF_COUNT) << doublings;
    lowest + (1 << doublings) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(value: u64, expected_highest: u64) {
        assert_eq!(bucket_upper_bound(bucket_index(value)), expected_highest, "of {value}");
    }

    #[test]
    fn latency_bucket_upper_bound_is_within_one_percent_of_the_value() {
        check(0, 0);
        check(1, 1);
        check(255, 255);
        check(256, 257);
        check(257, 257);
        check(511, 511);
        check(512, 515);
        check(10_000, 10_047);
        check(1_000_000, 1_003_519);
        let fine = |value: u64| bucket_upper_bound(bucket_index(value)) - value <= value / 100;
        assert!([256, 999, 12_345, 7_654_321, LATENCY_MAX].into_iter().all(fine));
    }

    #[test]
    fn buckets_are_contiguous() {
        let mut value = 0;
        for bucket in 0..=bucket_index(LATENCY_MAX) {
            assert_eq!(bucket_index(value), bucket);
            value = bucket_upper_bound(bucket) + 1;
        }
    }

    fn check_quantile(milliseconds: &[u64], quantile: f64, expected_ms: u64) {
        let rolling = RollingHistogram::new();
        for latency in milliseconds {
            rolling.record(Duration::from_millis(*latency), Duration::ZERO);
        }
        assert_eq!(rolling.value_at_quantile(quantile) / 1000, expected_ms);
    }

    #[test]
    fn percentiles_0_50_and_100_return_minimum_median_and_maximum_latency() {
        check_quantile(&[], 50.0, 0);
        check_quantile(&[1, 2, 3, 4], 50.0, 2);
        check_quantile(&[1, 2, 3, 4], 100.0, 4);
        check_quantile(&[1, 2, 3, 4], 0.0, 1);
        check_quantile(&[1, 2, 3, 4], -7.0, 1);
        check_quantile(&[5_000_000], 50.0, 0);
    }

    #[test]
    fn rolling_window_covers_one_minute() {
        let rolling = RollingHistogram::new();
        for second in 0..120 {
            rolling.record(Duration::from_millis(second), Duration::from_secs(second));
        }
        assert_eq!(rolling.value_at_quantile(0.0) / 1000, 60);
    }
}
