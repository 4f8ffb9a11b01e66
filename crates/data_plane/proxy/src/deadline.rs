//! hot path
//!
//! The deadline behind every timeout of a router or transport.
//!
//! A [`Deadline`] has its own alarm on the coarse clock, so any number can run at once, and it
//! yields the reason to log. It bounds either a whole operation ([`Deadline::start`]) or each pause
//! in one ([`Deadline::poll_stalled`]). Requests without such a timeout create none.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use telemetry::ReasonCode;

use crate::coarse_clock::{CoarseClock, DeadlineTimer};

/// Returns the earlier of two deadlines. `None` never expires.
#[inline(always)]
pub(crate) fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

/// One timeout of one request.
pub(crate) struct Deadline {
    timeout: Duration,
    reason: ReasonCode,
    expires_at: Cell<Option<Instant>>,
    /// The progress at which the current pause began.
    progress_at_stall: Cell<Option<u64>>,
    clock: Rc<CoarseClock>,
    /// Created on first use; most requests never wait for a write, for example.
    timer: OnceCell<Rc<DeadlineTimer>>,
}

impl Deadline {
    /// Creates a deadline that is not running.
    pub(crate) fn new(clock: &Rc<CoarseClock>, timeout: Duration, reason: ReasonCode) -> Self {
        Self {
            timeout,
            reason,
            expires_at: Cell::new(None),
            progress_at_stall: Cell::new(None),
            clock: Rc::clone(clock),
            timer: OnceCell::new(),
        }
    }

    /// Creates a deadline that expires after `timeout`.
    pub(crate) fn start(clock: &Rc<CoarseClock>, timeout: Duration, reason: ReasonCode) -> Self {
        let deadline = Self::new(clock, timeout, reason);
        deadline.expire_in(timeout);
        deadline
    }

    /// Moves the deadline to `timeout` from now.
    pub(crate) fn expire_in(&self, timeout: Duration) {
        // The coarse clock lags by up to a tick, so a deadline based on it could fire early.
        let expires = Some(Instant::now() + timeout);
        self.expires_at.set(expires);
        self.clock.resume();
        self.timer.get_or_init(|| self.clock.new_timer()).set(expires);
    }

    /// Returns when the deadline expires, if it has started.
    pub(crate) fn expires_at(&self) -> Option<Instant> {
        self.expires_at.get()
    }

    /// Returns `true` if the deadline expired before the last tick.
    pub(crate) fn has_expired(&self) -> bool {
        self.expires_at.get().is_some_and(|expires| expires <= self.clock.now())
    }

    /// Resolves when the deadline has expired.
    pub(crate) fn poll(&self, context: &mut Context<'_>) -> Poll<ReasonCode> {
        // The clock wakes tasks in batches, so deadlines of one tick would otherwise expire in any
        // order.
        if self.has_expired() || self.timer.get().is_some_and(|timer| timer.poll_expired(context)) {
            return Poll::Ready(self.reason);
        }
        Poll::Pending
    }

    /// Resolves when `progress` has had the same value for the whole limit. It is `None` while the
    /// caller does not wait for the peer.
    pub(crate) fn poll_stalled(
        &self,
        progress: Option<u64>,
        context: &mut Context<'_>,
    ) -> Poll<ReasonCode> {
        let has_changed = self.progress_at_stall.replace(progress) != progress;
        if progress.is_none() {
            return Poll::Pending;
        }
        if has_changed {
            self.expire_in(self.timeout);
        }
        self.poll(context)
    }

    /// Ends the current pause, whatever the next value of `progress` is.
    pub(crate) fn record_progress(&self) {
        self.progress_at_stall.set(None);
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        if let Some(timer) = self.timer.take() {
            self.clock.recycle_timer(timer);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn deadline_expires_only_without_progress() {
        let clock = Rc::new(CoarseClock::new());
        let reason = ReasonCode::UpstreamReadTimeout;
        let deadline = Deadline::new(&clock, Duration::from_secs(3600), reason);
        let mut context = Context::from_waker(Waker::noop());
        let mut after_the_limit = |progress| {
            deadline.expire_in(Duration::ZERO);
            clock.tick();
            deadline.poll_stalled(progress, &mut context)
        };
        assert_eq!(after_the_limit(Some(1)), Poll::Pending);
        assert_eq!(after_the_limit(Some(2)), Poll::Pending);
        assert_eq!(after_the_limit(Some(2)), Poll::Ready(reason));
        deadline.record_progress();
        assert_eq!(after_the_limit(Some(2)), Poll::Pending);
        assert_eq!(after_the_limit(None), Poll::Pending);
        assert_eq!(after_the_limit(None), Poll::Pending);
        drop(deadline);
        assert!(!clock.has_timers());
    }
}
