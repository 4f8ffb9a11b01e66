//! A token bucket stored as a single number: the time at which it is full again (GCRA).
//!
//! Each request postpones that time by one token interval. The required wait, and everything else
//! that a token count and a timestamp would give, follows from it.

use config::Duration;

/// Token bucket parameters: refill rate, capacity and maximum wait for a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TokenBucket {
    /// Refill time of one token, in ticks.
    ticks_per_token: u64,
    /// Refill time of the whole bucket.
    capacity_ticks: u64,
    wait_ticks_max: u64,
    /// A tick is 1/16 ns shifted left by this many bits, so that slow and large buckets fit too.
    tick_shift: u32,
}

/// Result of taking a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenOutcome {
    /// Allowed after `wait`. The bucket is full again at `full_at`.
    Token { wait: std::time::Duration, full_at: u64 },
    /// Rejected, because the request would have to wait this long.
    Refused { wait: std::time::Duration },
}

/// Ticks per nanosecond at the finest resolution.
const TICKS_PER_NANOSECOND: u128 = 16;
/// Maximum refill time in ticks, so that adding the elapsed time cannot overflow.
const CAPACITY_TICKS_MAX: u128 = 1 << 60;

impl TokenBucket {
    /// Creates parameters for `average` tokens per `period` and a capacity of `burst`. All must be
    /// positive.
    pub(crate) fn new(average: u64, period: std::time::Duration, burst: u64) -> Self {
        let average = u128::from(average.max(1));
        let token = (period.as_nanos() * TICKS_PER_NANOSECOND).div_ceil(average).max(1);
        // Saturating is harmless for a bucket that takes millennia to fill.
        let mut bucket = token.saturating_mul(u128::from(burst.max(1)));
        let mut tick_shift = 0;
        while bucket >> tick_shift > CAPACITY_TICKS_MAX {
            tick_shift += 1;
        }
        let token = (token >> tick_shift).clamp(1, CAPACITY_TICKS_MAX);
        bucket >>= tick_shift;
        Self {
            ticks_per_token: token as u64,
            capacity_ticks: bucket as u64,
            wait_ticks_max: ((wait_max(average, period).as_nanos() * TICKS_PER_NANOSECOND)
                >> tick_shift) as u64,
            tick_shift,
        }
    }

    /// Converts the time since the start to ticks.
    pub(crate) fn duration_to_ticks(&self, since_start: std::time::Duration) -> u64 {
        let ticks = (since_start.as_nanos() * TICKS_PER_NANOSECOND) >> self.tick_shift;
        u64::try_from(ticks).unwrap_or(u64::MAX / 2)
    }

    /// Takes a token at `now`, from a bucket that is full at `full_at`.
    pub(crate) fn take(&self, full_at: u64, now: u64) -> TokenOutcome {
        let full_at = full_at.max(now).saturating_add(self.ticks_per_token);
        let wait = (full_at - now).saturating_sub(self.capacity_ticks);
        if wait > self.wait_ticks_max {
            return TokenOutcome::Refused { wait: self.ticks_to_duration(wait) };
        }
        TokenOutcome::Token { wait: self.ticks_to_duration(wait), full_at }
    }

    /// Deducts tokens that other nodes consumed. An overdraft is repaid, up to `DEBT_MAX`.
    pub(crate) fn deduct_remote(&self, full_at: u64, now: u64, count: u64) -> u64 {
        let most = self.capacity_ticks.saturating_add(self.duration_to_ticks(DEBT_MAX));
        let taken = full_at.max(now).saturating_add(self.ticks_per_token.saturating_mul(count));
        taken.min(now.saturating_add(most)).max(full_at)
    }

    /// Returns when a bucket is full that needs `remaining` to refill, or at most its capacity.
    pub(crate) fn refill_deadline(&self, remaining: std::time::Duration, now: u64) -> u64 {
        now.saturating_add(
            self.duration_to_ticks(remaining)
                .min(self.capacity_ticks.saturating_add(self.wait_ticks_max)),
        )
    }

    /// Converts ticks to a duration.
    pub(crate) fn ticks_to_duration(&self, ticks: u64) -> std::time::Duration {
        let nanoseconds = (u128::from(ticks) << self.tick_shift) / TICKS_PER_NANOSECOND;
        std::time::Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    }
}

/// Maximum repayment time for requests that several nodes allowed before they synchronized.
const DEBT_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// Returns the maximum wait, as in Traefik: half a token interval, at most half a second.
pub(crate) fn wait_max(average: u128, period: std::time::Duration) -> std::time::Duration {
    let per_second = (average * 1_000_000_000) / period.as_nanos().max(1);
    let waits = u64::try_from(1_000_000_000 / (2 * per_second.max(1))).unwrap_or(0);
    std::time::Duration::from_nanos(waits)
}

/// Formats a duration as Go does, such as `1m3.5s`.
pub(crate) fn format_go_duration(time: std::time::Duration) -> String {
    Duration::from(time).to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Takes a token at each of the times, in milliseconds; tells the waits, `None`: refused.
    fn check(average: u64, period_ms: u64, burst: u64, at: &[u64], expected: &[Option<u64>]) {
        let pace = TokenBucket::new(average, Duration::from_millis(period_ms), burst);
        let mut full_at = 0;
        let waits: Vec<Option<u64>> = at
            .iter()
            .map(|ms| {
                match pace.take(full_at, pace.duration_to_ticks(Duration::from_millis(*ms))) {
                    TokenOutcome::Token { wait, full_at: later } => {
                        full_at = later;
                        Some(wait.as_millis() as u64)
                    }
                    TokenOutcome::Refused { .. } => None,
                }
            })
            .collect();
        assert_eq!(waits, expected);
    }

    #[test]
    fn burst_is_followed_by_average_rate() {
        check(
            1,
            1000,
            2,
            &[0, 0, 0, 499, 1000, 1000],
            &[Some(0), Some(0), None, None, Some(0), None],
        );
    }

    #[test]
    fn short_waits_delay_instead_of_rejecting() {
        check(1, 1000, 1, &[0, 500, 600, 1600], &[Some(0), Some(500), None, Some(400)]);
        check(10, 1000, 1, &[0, 40, 60, 150], &[Some(0), None, Some(40), Some(50)]);
        check(1, 10_000, 1, &[0, 9400, 9500], &[Some(0), None, Some(500)]);
    }

    #[test]
    fn rejected_requests_consume_no_tokens() {
        check(1, 1000, 1, &[0, 0, 0, 0, 1000], &[Some(0), None, None, None, Some(0)]);
    }

    #[test]
    fn a_full_bucket_holds_no_more_than_its_burst() {
        check(1, 1000, 2, &[100_000, 100_000, 100_000], &[Some(0), Some(0), None]);
    }

    #[test]
    fn extreme_rates_do_not_overflow() {
        check(u64::MAX, 1000, u64::MAX, &[0, 0], &[Some(0), Some(0)]);
        check(1, u64::MAX / 1_000_000, 1, &[0, 0, 1 << 40], &[Some(0), None, None]);
        check(1, 3_600_000_000, 3, &[0, 0, 0, 0], &[Some(0), Some(0), Some(0), None]);
        check(1, u64::MAX / 1_000_000, u64::MAX, &[0, 0], &[Some(0), Some(0)]);
    }

    #[test]
    fn rejection_reports_wait_time() {
        let pace = TokenBucket::new(1, Duration::from_secs(10), 1);
        let TokenOutcome::Token { full_at, .. } = pace.take(0, 0) else { panic!("a full bucket") };
        let refused = pace.take(full_at, pace.duration_to_ticks(Duration::from_millis(12)));
        assert_eq!(refused, TokenOutcome::Refused { wait: Duration::from_millis(9988) });
        assert_eq!(format_go_duration(Duration::from_millis(9988)), "9.988s");
    }
}
