//! The time that it usually takes to connect to a server.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A moving average of connect times in microseconds, or 0 before the first sample. Concurrent
/// updates may lose a sample.
#[derive(Debug, Default)]
pub struct ConnectTime(AtomicU32);

/// The connection attempt delay of RFC 8305.
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(250);
/// Samples are capped, so that an outage does not slow the detection of the next.
const SAMPLE_MAX: Duration = Duration::from_secs(1);

impl ConnectTime {
    /// Records an established connection, including its TLS handshake.
    pub fn record(&self, elapsed: Duration) {
        // A retransmitted SYN is an outlier. Consistently slow connects still raise the average.
        let sample = elapsed.min(self.hedge_delay()).min(SAMPLE_MAX).as_micros() as u32;
        let average = match self.0.load(Ordering::Relaxed) {
            0 => sample,
            average => (3 * average + sample) / 4,
        };
        self.0.store(average.max(1), Ordering::Relaxed);
    }

    /// Returns how long a connect may take before another server is tried in parallel.
    pub fn hedge_delay(&self) -> Duration {
        let average = Duration::from_micros(self.0.load(Ordering::Relaxed).into());
        (3 * average).max(HEDGE_DELAY_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delay_ms(samples_ms: &[u64]) -> u128 {
        let time = ConnectTime::default();
        samples_ms.iter().for_each(|sample| time.record(Duration::from_millis(*sample)));
        time.hedge_delay().as_millis()
    }

    #[test]
    fn hedge_delay_follows_connect_time_and_ignores_one_outlier() {
        assert_eq!(delay_ms(&[]), 250);
        assert_eq!(delay_ms(&[1, 1, 1000]), 250);
        assert_eq!(delay_ms(&[200, 200]), 600);
        assert!((2900..=3000).contains(&delay_ms(&[20_000; 50])));
    }
}
