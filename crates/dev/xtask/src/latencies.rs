//! Response latencies and their quantiles.

use std::time::Duration;

/// Durations in microseconds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latencies(Vec<u32>);

impl Latencies {
    pub(crate) fn add(&mut self, duration: Duration) {
        self.0.push(u32::try_from(duration.as_micros()).unwrap_or(u32::MAX));
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.len() as u64
    }

    pub(crate) fn max(&self) -> Duration {
        self.quantile(1.0)
    }

    /// Returns the quantile `fraction` (0 to 1), or zero if there are no samples.
    pub(crate) fn quantile(&self, fraction: f64) -> Duration {
        if self.0.is_empty() {
            return Duration::ZERO;
        }
        let place = (self.0.len() as f64 * fraction).ceil() as usize;
        let mut micros = self.0.clone();
        let (_, micros, _) = micros.select_nth_unstable(place.saturating_sub(1));
        Duration::from_micros((*micros).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_quantiles_count_and_max_cover_all_samples() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.quantile(0.5), Duration::ZERO);
        for micros in (1..=50).rev() {
            latencies.add(Duration::from_micros(micros));
        }
        latencies.add(Duration::from_secs(1));
        assert_eq!(latencies.count(), 51);
        assert_eq!(latencies.quantile(0.5), Duration::from_micros(26));
        assert_eq!(latencies.quantile(0.98), Duration::from_micros(50));
        assert_eq!(latencies.max(), Duration::from_secs(1));
    }
}
