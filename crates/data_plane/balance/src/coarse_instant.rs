//! A timestamp that fits in one atomic.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// A timestamp in milliseconds, relative to the first one that the process created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CoarseInstant(u64);

impl CoarseInstant {
    /// Earlier than any other timestamp.
    pub const MIN: Self = Self(0);
    /// Later than any other timestamp.
    pub(crate) const MAX: Self = Self(u64::MAX);

    /// Converts an instant from the caller's clock.
    pub fn from_instant(instant: Instant) -> Self {
        static EPOCH: OnceLock<Instant> = OnceLock::new();

        let elapsed = instant.saturating_duration_since(*EPOCH.get_or_init(|| instant));
        Self(millis(elapsed).saturating_add(EPOCH_OFFSET))
    }

    /// Returns the milliseconds since an arbitrary origin.
    #[inline]
    pub fn millis_since_origin(self) -> u64 {
        self.0
    }

    /// Returns this timestamp plus `duration`.
    #[must_use]
    pub fn saturating_add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(millis(duration)))
    }

    /// Returns this timestamp minus `duration`, which is capped at a year.
    #[must_use]
    pub fn saturating_sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(millis(duration).min(YEAR_MS)))
    }

    /// Returns the time elapsed since `earlier`, saturating at zero.
    pub fn duration_since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    pub(crate) const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    pub(crate) fn to_bits(self) -> u64 {
        self.0
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Offset of real timestamps, with room for those imported from the previous process. Much smaller
/// values are reserved as sentinels.
const EPOCH_OFFSET: u64 = 2 * YEAR_MS;
const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coarse_instants_preserve_order_and_differences() {
        let now = Instant::now();
        let (first, later) = (
            CoarseInstant::from_instant(now),
            CoarseInstant::from_instant(now + Duration::from_millis(5)),
        );
        assert_eq!(later.duration_since(first), Duration::from_millis(5));
        assert_eq!(first.duration_since(later), Duration::ZERO);
        assert_eq!(first.saturating_add(Duration::from_millis(5)), later);
        assert!(CoarseInstant::MIN < first && later < CoarseInstant::MAX);
    }
}
