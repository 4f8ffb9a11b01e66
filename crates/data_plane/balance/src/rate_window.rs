//! Counts of recent requests and of events among them, such as errors or retries. hot path

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::CoarseInstant;

/// A sliding window in two halves. A count that coincides with a change of halves may be lost.
#[derive(Debug, Default)]
pub struct RateWindow {
    half_started_at: AtomicU64,
    /// The current and the previous half.
    requests: [AtomicU32; 2],
    events: [AtomicU32; 2],
}

impl RateWindow {
    /// Forgets the counts that have left the window.
    pub fn advance(&self, now: CoarseInstant, window: Duration) {
        let started_at = self.half_started_at.load(Relaxed);
        let age = now.duration_since(CoarseInstant::from_bits(started_at));
        let claim =
            || self.half_started_at.compare_exchange(started_at, now.to_bits(), Relaxed, Relaxed);
        if age >= window / 2 && claim().is_ok() {
            for [current, previous] in [&self.requests, &self.events] {
                let count = current.swap(0, Relaxed);
                previous.store(if age < window { count } else { 0 }, Relaxed);
            }
        }
    }

    /// Counts a request.
    pub fn record_request(&self) {
        self.requests[0].fetch_add(1, Relaxed);
    }

    /// Counts an event.
    pub fn record_event(&self) {
        self.events[0].fetch_add(1, Relaxed);
    }

    /// Returns the numbers of requests and of events.
    pub fn counts(&self) -> (u64, u64) {
        let sum =
            |halves: &[AtomicU32; 2]| halves.iter().map(|it| u64::from(it.load(Relaxed))).sum();
        (sum(&self.requests), sum(&self.events))
    }

    /// Forgets all counts.
    pub fn clear(&self) {
        self.requests.iter().chain(&self.events).for_each(|count| count.store(0, Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_requests_expire_from_sliding_window() {
        let window = RateWindow::default();
        let counts = [100, 104, 105, 110, 130].map(|second| {
            window.advance(CoarseInstant::from_bits(second * 1000), Duration::from_secs(10));
            window.record_request();
            window.counts().0
        });
        assert_eq!(counts, [1, 2, 3, 2, 1]);
    }
}
