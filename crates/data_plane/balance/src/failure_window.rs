//! Recent request failures of a server, for passive health checks. hot path

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::CoarseInstant;

/// A sliding window of a server's most recent failures, as many as it takes to mark it unhealthy.
#[derive(Debug)]
pub struct FailureWindow {
    /// Failures since the last success.
    consecutive_failures: AtomicUsize,
    /// Ring buffer of the most recent failure timestamps.
    timestamps: Box<[AtomicU64]>,
}

impl FailureWindow {
    /// Creates a window that trips after `threshold` failures, clamped to the range 1 to 1000.
    pub fn new(threshold: u32) -> Self {
        let length = threshold.clamp(1, THRESHOLD_MAX);
        let timestamps = (0..length).map(|_| AtomicU64::new(0)).collect();
        Self { consecutive_failures: AtomicUsize::new(0), timestamps }
    }

    /// Returns the number of failures that makes a server unhealthy.
    pub fn threshold(&self) -> usize {
        self.timestamps.len()
    }

    /// Resets the count after a successful response.
    pub fn reset(&self) {
        // The count is usually zero already, so avoid the write.
        if self.consecutive_failures.load(Ordering::Relaxed) != 0 {
            self.consecutive_failures.store(0, Ordering::Relaxed);
        }
    }

    /// Returns the ages of the recorded failures, oldest first.
    pub fn failure_ages(&self, now: CoarseInstant) -> Vec<Duration> {
        let (count, length) =
            (self.consecutive_failures.load(Ordering::Relaxed), self.timestamps.len());
        let timestamp =
            |position: usize| self.timestamps[position % length].load(Ordering::Relaxed);
        let positions = count.saturating_sub(length)..count;
        positions
            .map(|position| now.duration_since(CoarseInstant::from_bits(timestamp(position))))
            .collect()
    }

    /// Records a failure that another process saw `age` ago.
    pub fn restore(&self, age: Duration, now: CoarseInstant) {
        self.record_failure(now.saturating_sub(age), Duration::ZERO);
    }

    /// Records a failure. Returns `true` if enough failures fall within `window` to make the server
    /// unhealthy.
    pub fn record_failure(&self, now: CoarseInstant, window: Duration) -> bool {
        let length = self.timestamps.len();
        let position = self.consecutive_failures.fetch_add(1, Ordering::Relaxed);
        self.timestamps[position % length].store(now.to_bits(), Ordering::Relaxed);
        if position + 1 < length {
            return false;
        }
        let oldest = self.timestamps[(position + 1) % length].load(Ordering::Relaxed);
        now.duration_since(CoarseInstant::from_bits(oldest)) < window
    }
}

const THRESHOLD_MAX: u32 = 1000;

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    /// Adds failures at these seconds (`None`: a success) and expects this finding after the last.
    fn check(attempts_max: u32, events: &[Option<u64>], expected: bool) {
        let failures = FailureWindow::new(attempts_max);
        let start = CoarseInstant::from_instant(Instant::now());
        let mut found = false;
        for event in events {
            match event {
                None => failures.reset(),
                Some(second) => {
                    let now = start.saturating_add(Duration::from_secs(*second));
                    found = failures.record_failure(now, Duration::from_secs(10));
                }
            }
        }
        assert_eq!(found, expected, "{attempts_max}: {events:?}");
    }

    #[test]
    fn max_failures_within_window_trip_the_threshold() {
        check(1, &[Some(0)], true);
        check(0, &[Some(0)], true);
        check(3, &[Some(0), Some(1)], false);
        check(3, &[Some(0), Some(1), Some(9)], true);
        check(3, &[Some(0), Some(1), Some(10)], false);
        check(3, &[Some(0), Some(5), Some(10), Some(14)], true);
    }

    #[test]
    fn success_resets_the_failure_count() {
        check(2, &[Some(0), None, Some(1)], false);
        check(2, &[Some(0), None, Some(1), Some(2)], true);
    }
}
