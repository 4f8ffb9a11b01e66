//! The current load of a server. hot path

use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::CoarseInstant;

/// A server's in-flight request count and recent response times. Concurrent updates may lose a
/// response time.
#[derive(Debug, Default)]
pub struct LoadStats {
    in_flight: AtomicUsize,
    /// A moving average in microseconds.
    response_time: AtomicU32,
    sampled_at: AtomicU64,
    /// Requests without a response head.
    unanswered_count: AtomicU32,
    /// Since when the server has had such requests, and has answered none.
    unanswered_since: AtomicU64,
    /// When the last request began or was answered.
    active_at: AtomicU64,
}

impl LoadStats {
    /// Returns the number of in-flight requests.
    pub fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Increments the in-flight count.
    pub fn increment_in_flight(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    /// Increments the in-flight count if it is below `max`.
    pub fn try_increment_in_flight(&self, max: usize) -> bool {
        let increment = |in_flight: usize| (in_flight < max).then_some(in_flight + 1);
        self.in_flight.try_update(Ordering::Relaxed, Ordering::Relaxed, increment).is_ok()
    }

    /// Decrements the in-flight count.
    pub fn decrement_in_flight(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// Records that a request starts to wait for its response.
    pub fn begin_wait(&self, now: CoarseInstant) {
        if self.unanswered_count.fetch_add(1, Ordering::Relaxed) == 0 {
            self.unanswered_since.store(now.to_bits(), Ordering::Relaxed);
        }
        self.active_at.store(now.to_bits(), Ordering::Relaxed);
    }

    /// Records the end of that wait, whatever its result.
    pub fn end_wait(&self) {
        self.unanswered_count.fetch_sub(1, Ordering::Relaxed);
    }

    /// Records a response time. The older the average is, the more the sample counts.
    pub fn record_response_time(&self, elapsed: Duration, now: CoarseInstant) {
        let kept = AVERAGE_WEIGHT * decay(age(&self.sampled_at, now));
        let sample = elapsed.min(SAMPLE_MAX).as_micros() as f64;
        let average = f64::from(self.response_time.load(Ordering::Relaxed));
        let average = (kept * average + (1.0 - kept) * sample).round();
        self.response_time.store(average as u32, Ordering::Relaxed);
        for time in [&self.sampled_at, &self.unanswered_since, &self.active_at] {
            time.store(now.to_bits(), Ordering::Relaxed);
        }
    }

    /// Returns the expected response time in whole milliseconds: the average, or the time for which
    /// the server has answered nothing. It decays while the server gets no request, so that a slow
    /// server is tried again.
    pub fn response_time_ms(&self, now: CoarseInstant) -> f64 {
        let mut expected = Duration::from_micros(self.response_time.load(Ordering::Relaxed).into());
        if self.unanswered_count.load(Ordering::Relaxed) > 0 {
            let waited = age(&self.unanswered_since, now).saturating_sub(CLOCK_STEP);
            expected = expected.max(waited.min(SAMPLE_MAX));
        }
        (expected.as_millis() as f64 * decay(age(&self.active_at, now))).round()
    }
}

fn age(time: &AtomicU64, now: CoarseInstant) -> Duration {
    now.duration_since(CoarseInstant::from_bits(time.load(Ordering::Relaxed)))
}

/// Falls with the square of the age: a server that was twice as slow as the others is tried after
/// a second, and one that was 100 times as slow after ten.
pub(crate) fn decay(age: Duration) -> f64 {
    if age >= SAMPLE_LIFETIME { 0.0 } else { 1.0 / (1.0 + age.as_secs_f64().powi(2)) }
}

/// The weight of a current average against a new sample.
const AVERAGE_WEIGHT: f64 = 0.9;
const SAMPLE_MAX: Duration = Duration::from_secs(600);
const SAMPLE_LIFETIME: Duration = Duration::from_secs(20);
/// One tick of a worker's clock, which can pass during the fastest request.
const CLOCK_STEP: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> CoarseInstant {
        CoarseInstant::from_bits(1_000_000 + millis)
    }

    #[test]
    fn response_time_estimate_decays_to_zero_without_new_samples() {
        let load = LoadStats::default();
        load.record_response_time(Duration::from_secs(2), at(0));
        let expected = [0, 1_000, 10_000, 20_000].map(|time| load.response_time_ms(at(time)));
        assert_eq!(expected, [2000.0, 1000.0, 20.0, 0.0]);
        load.record_response_time(Duration::from_millis(20), at(10_000));
        assert!(load.response_time_ms(at(10_000)) < 40.0);
    }

    #[test]
    fn pending_requests_raise_latency_estimate_only_temporarily() {
        let load = LoadStats::default();
        load.record_response_time(Duration::from_millis(5), at(0));
        load.begin_wait(at(0));
        assert!(load.response_time_ms(at(500)) > 300.0);
        assert_eq!(load.response_time_ms(at(20_000)), 0.0);
        load.end_wait();
        assert!(load.response_time_ms(at(500)) <= 5.0);
    }

    #[test]
    fn in_flight_counter_tracks_requests_and_enforces_limit() {
        let load = LoadStats::default();
        load.increment_in_flight();
        load.increment_in_flight();
        load.decrement_in_flight();
        assert_eq!(load.in_flight(), 1);
        assert!(!load.try_increment_in_flight(1));
        assert!(load.try_increment_in_flight(2));
        assert_eq!(load.in_flight(), 2);
    }
}
