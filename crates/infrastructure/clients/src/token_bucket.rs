//! A token bucket for API calls, and for loops that a remote peer drives.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Allows a burst of iterations immediately, and further ones at a fixed interval.
pub struct TokenBucket {
    burst: u32,
    interval: Duration,
    /// The time at which the bucket is full again.
    full_at: Mutex<Option<Instant>>,
}

impl TokenBucket {
    pub fn new(burst: u32, interval: Duration) -> Self {
        Self { burst, interval, full_at: Mutex::default() }
    }

    /// Creates a bucket from configured numbers. Returns `None` if the rate is no limit.
    pub fn per_second(rate: i64, burst: i64) -> Option<Self> {
        let interval = Duration::from_secs(1).checked_div(rate.try_into().ok()?)?;
        Some(Self::new(burst.try_into().unwrap_or_default(), interval))
    }

    /// Waits for the next token.
    pub async fn acquire(&self) {
        let due = self.reserve(Instant::now());
        sleep_until(due).await;
    }

    /// Reserves a token and returns when it becomes available.
    fn reserve(&self, now: Instant) -> Instant {
        let mut paid = self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        let owed = paid.map_or(now, |paid| paid.max(now));
        *paid = Some(owed + self.interval);
        let credit = self.interval * self.burst.saturating_sub(1);
        now + owed.saturating_duration_since(now).saturating_sub(credit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_passes_at_once_then_tokens_follow_the_interval() {
        let (pace, now) = (TokenBucket::new(2, Duration::from_secs(1)), Instant::now());
        let after = |seconds| now + Duration::from_secs(seconds);
        assert_eq!([pace.reserve(now), pace.reserve(now)], [now, now]);
        assert_eq!([pace.reserve(now), pace.reserve(now)], [after(1), after(2)]);
        assert_eq!([pace.reserve(after(9)), pace.reserve(after(9))], [after(9), after(9)]);
        assert_eq!(pace.reserve(after(9)), after(10));
    }

    #[test]
    fn rate_of_10_spaces_tokens_by_100_ms_and_a_nonpositive_rate_means_no_limit() {
        let (bucket, now) = (TokenBucket::per_second(10, 3).expect("a limit"), Instant::now());
        assert_eq!([(); 5].map(|()| (bucket.reserve(now) - now).as_millis()), [0, 0, 0, 100, 200]);
        assert!(
            TokenBucket::per_second(-1, 100).is_none() && TokenBucket::per_second(0, 100).is_none()
        );
    }
}
