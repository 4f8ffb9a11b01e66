//! Rolling counters of response statuses over ten seconds, plus latencies if the expression uses
//! them.
//!
//! The counters are lock-free. A few counts may be lost when a one-second bucket rolls over, which
//! is negligible for a ten-second ratio.

use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::time::Duration;

use super::histogram::RollingHistogram;

/// Status counts over ten seconds and, optionally, latencies over one minute.
pub(super) struct Metrics {
    buckets: [Second; WINDOW_SECONDS],
    latencies: Option<RollingHistogram>,
}

/// A one-second bucket.
struct Second {
    /// Second number since the start; negative if unused.
    number: AtomicI64,
    status_counts: Box<[AtomicU32]>,
}

const WINDOW_SECONDS: usize = 10;
const STATUS_MIN: u16 = 100;
/// Exclusive upper bound of status codes.
const STATUS_END: u16 = 1000;
/// Statuses that count as network errors.
const NETWORK_ERROR_STATUSES: [u16; 2] = [502, 504];

impl Metrics {
    pub(super) fn new(with_latencies: bool) -> Self {
        let statuses = || (STATUS_MIN..STATUS_END).map(|_| AtomicU32::new(0)).collect();
        Self {
            buckets: std::array::from_fn(|_| Second {
                number: AtomicI64::new(-1),
                status_counts: statuses(),
            }),
            latencies: with_latencies.then(RollingHistogram::new),
        }
    }

    pub(super) fn tracks_latencies(&self) -> bool {
        self.latencies.is_some()
    }

    /// Records a response. `now` is the time since the start.
    pub(super) fn record(&self, status: u16, latency: Option<Duration>, now: Duration) {
        let number = now.as_secs() as i64;
        let second = &self.buckets[now.as_secs() as usize % WINDOW_SECONDS];
        second.advance_to(number);
        let place = status.checked_sub(STATUS_MIN).map(usize::from);
        if let Some(count) = place.and_then(|place| second.status_counts.get(place)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        if let (Some(latencies), Some(latency)) = (&self.latencies, latency) {
            latencies.record(latency, now);
        }
    }

    /// Clears all counters.
    pub(super) fn reset(&self) {
        for second in &self.buckets {
            second.number.store(-1, Ordering::Relaxed);
            second.clear();
        }
        if let Some(latencies) = &self.latencies {
            latencies.reset();
        }
    }

    /// Returns the number of responses in the window.
    pub(super) fn response_count(&self, now: Duration) -> i64 {
        i64::try_from(self.count_in_status_range(now, 0, i64::MAX)).unwrap_or(i64::MAX)
    }

    pub(super) fn network_error_ratio(&self, now: Duration) -> f64 {
        let total = self.count_in_status_range(now, 0, i64::MAX);
        if total == 0 {
            return 0.0;
        }
        let errors: u64 = NETWORK_ERROR_STATUSES
            .iter()
            .map(|status| {
                self.count_in_status_range(now, i64::from(*status), i64::from(*status) + 1)
            })
            .sum();
        errors as f64 / total as f64
    }

    /// Returns the ratio of responses in the first status range to those in the second. Range ends
    /// are exclusive.
    pub(super) fn response_code_ratio(&self, now: Duration, ranges: &[i64; 4]) -> f64 {
        let [from, to, of_from, of_to] = *ranges;
        let of = self.count_in_status_range(now, of_from, of_to);
        if of == 0 { 0.0 } else { self.count_in_status_range(now, from, to) as f64 / of as f64 }
    }

    /// Returns the latency in milliseconds at `quantile`, which ranges from 0 to 100.
    pub(super) fn latency_at_quantile_ms(&self, quantile: f64) -> i64 {
        let at_quantile = |latencies: &RollingHistogram| latencies.value_at_quantile(quantile);
        let latency = self.latencies.as_ref().map_or(0, at_quantile);
        i64::try_from(latency / 1000).unwrap_or(i64::MAX)
    }

    fn count_in_status_range(&self, now: Duration, from: i64, to: i64) -> u64 {
        let place = |status: i64| {
            let status = status.clamp(i64::from(STATUS_MIN), i64::from(STATUS_END));
            (status - i64::from(STATUS_MIN)) as usize
        };
        let (from, to) = (place(from), place(to));
        let now = now.as_secs() as i64;
        let seconds = self.buckets.iter().filter(|second| {
            let number = second.number.load(Ordering::Relaxed);
            number >= 0 && number > now - WINDOW_SECONDS as i64
        });
        seconds
            .flat_map(|second| second.status_counts.get(from..to).unwrap_or_default())
            .map(|count| u64::from(count.load(Ordering::Relaxed)))
            .sum()
    }
}

impl Second {
    /// Clears and reuses the bucket if it holds an earlier second.
    fn advance_to(&self, number: i64) {
        let before = self.number.load(Ordering::Relaxed);
        if before >= number {
            return;
        }
        let taken =
            self.number.compare_exchange(before, number, Ordering::Relaxed, Ordering::Relaxed);
        if taken.is_ok() && before >= 0 {
            self.clear();
        }
    }

    fn clear(&self) {
        for count in &self.status_counts {
            count.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records statuses at seconds, and tells the ratios at a later one.
    fn check(recorded: &[(u16, u64)], at: u64, network: f64, codes: f64) {
        let metrics = Metrics::new(false);
        for (status, second) in recorded {
            metrics.record(*status, None, Duration::from_secs(*second));
        }
        let now = Duration::from_secs(at);
        assert_eq!(metrics.network_error_ratio(now), network);
        assert_eq!(metrics.response_code_ratio(now, &[500, 600, 200, 600]), codes);
    }

    #[test]
    fn error_ratios_cover_last_ten_seconds() {
        check(&[], 0, 0.0, 0.0);
        check(&[(200, 0), (502, 0), (504, 1), (500, 1)], 1, 0.5, 0.75);
        check(&[(200, 0), (502, 9)], 9, 0.5, 0.5);
        check(&[(200, 0), (502, 9)], 10, 1.0, 1.0);
        check(&[(502, 0), (200, 10)], 10, 0.0, 0.0);
        check(&[(502, 0)], 100, 0.0, 0.0);
        check(&[(99, 0), (1000, 0), (502, 0)], 0, 1.0, 1.0);
    }

    #[test]
    fn status_ranges_are_half_open_and_may_be_empty() {
        let metrics = Metrics::new(false);
        for status in [499, 500, 599, 600] {
            metrics.record(status, None, Duration::ZERO);
        }
        let ratio = |ranges| metrics.response_code_ratio(Duration::ZERO, &ranges);
        assert_eq!(ratio([500, 600, 0, 1000]), 0.5);
        assert_eq!(ratio([600, 500, 0, 1000]), 0.0);
        assert_eq!(ratio([500, 600, 700, 800]), 0.0);
        assert_eq!(ratio([i64::MIN, i64::MAX, i64::MIN, i64::MAX]), 1.0);
    }

    #[test]
    fn reset_clears_all_metrics() {
        let metrics = Metrics::new(true);
        metrics.record(502, Some(Duration::from_millis(7)), Duration::ZERO);
        assert_eq!(metrics.latency_at_quantile_ms(50.0), 7);
        metrics.reset();
        assert_eq!(metrics.network_error_ratio(Duration::ZERO), 0.0);
        assert_eq!(metrics.latency_at_quantile_ms(50.0), 0);
    }
}
