//! hot path
//!
//! The expiry of idle upstream connections (`idleConnTimeout`), common to all pools.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::coarse_clock::TICK;

/// When an idle connection expires, if ever.
#[derive(Clone, Copy)]
pub(crate) struct IdleExpiry(Option<Instant>);

impl IdleExpiry {
    pub(crate) const NEVER: Self = Self(None);

    /// Returns the expiry of a connection that becomes idle now. It is one tick early, because the
    /// worker's clock lags by that much, and the upstream may close right after the timeout.
    #[inline]
    pub(crate) fn from_timeout(timeout: Option<Duration>, now: Instant) -> Self {
        Self(timeout.map(|timeout| now + timeout.saturating_sub(TICK)))
    }

    #[inline]
    pub(crate) fn has_passed(self, now: Instant) -> bool {
        self.0.is_some_and(|expiry| expiry <= now)
    }
}

/// The earliest expiry in a worker's pools, at which they must be swept.
#[derive(Default)]
pub(crate) struct NextSweep(Cell<Option<Instant>>);

impl NextSweep {
    /// Schedules a sweep no later than `expiry`.
    #[inline]
    pub(crate) fn schedule(&self, expiry: IdleExpiry) {
        if let Some(expiry) = expiry.0
            && self.0.get().is_none_or(|next| expiry < next)
        {
            self.0.set(Some(expiry));
        }
    }

    /// Returns `true` if a sweep keeps a connection, and then schedules the sweep that closes it.
    pub(crate) fn schedule_if_unexpired(&self, expiry: IdleExpiry, now: Instant) -> bool {
        let is_unexpired = !expiry.has_passed(now);
        if is_unexpired {
            self.schedule(expiry);
        }
        is_unexpired
    }

    pub(crate) fn get(&self) -> Option<Instant> {
        self.0.get()
    }

    /// Clears the schedule, at the start of a sweep.
    pub(crate) fn clear(&self) {
        self.0.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_connection_sweep_is_scheduled_for_earliest_future_expiry() {
        let (now, next) = (Instant::now(), NextSweep::default());
        let expiry = |ticks: u32| IdleExpiry::from_timeout(Some(ticks * TICK), now);
        let kept = [expiry(9), IdleExpiry::NEVER, expiry(1), expiry(4), expiry(6)];
        assert_eq!(
            kept.map(|expiry| next.schedule_if_unexpired(expiry, now)),
            [true, true, false, true, true]
        );
        assert_eq!(next.get(), Some(now + 3 * TICK));
    }
}
