//! The last failures of a server, for display: why it is down, how the last request failed, and what
//! the last probe found.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwapOption;

/// A failure and its time.
#[derive(Clone, Debug, PartialEq)]
pub struct LastFailure {
    pub time: SystemTime,
    pub reason: Box<str>,
}

/// The last failures of one server. They are informational only.
#[derive(Default)]
pub struct ServerLastFailures {
    /// Meaningless while the server is up.
    outage: ArcSwapOption<LastFailure>,
    failure: ArcSwapOption<LastFailure>,
}

/// The result of a server's last health check or site check.
#[derive(Default)]
pub struct LastProbe {
    passed_at: ArcSwapOption<Instant>,
    is_check_rejected: AtomicBool,
}

/// The minimum interval between recorded request failures.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

impl ServerLastFailures {
    /// Records why the server went down.
    pub fn record_outage(&self, reason: &str) {
        self.outage
            .store(Some(Arc::new(LastFailure { time: SystemTime::now(), reason: reason.into() })));
    }

    /// Records an outage that the previous process detected.
    pub fn restore_outage(&self, outage: LastFailure) {
        self.outage.store(Some(Arc::new(outage)));
    }

    /// Records why the server is still down.
    pub fn update_outage(&self, reason: &str) {
        let started_at = self.outage().map_or_else(SystemTime::now, |outage| outage.time);
        self.outage.store(Some(Arc::new(LastFailure { time: started_at, reason: reason.into() })));
    }

    /// Clears the outage.
    pub fn clear_outage(&self) {
        self.outage.store(None);
    }

    /// Records a request or connection that failed because of the server.
    pub fn record_failure(&self, now: SystemTime, reason: impl FnOnce() -> String) {
        let last = self.failure.load();
        let is_new = last.as_ref().is_none_or(|last| {
            now.duration_since(last.time).map_or(true, |elapsed| elapsed >= RECORD_INTERVAL)
        });
        if is_new {
            self.failure.store(Some(Arc::new(LastFailure { time: now, reason: reason().into() })));
        }
    }

    /// Records a failure that a probe or the previous process saw.
    pub fn set_failure(&self, failure: LastFailure) {
        self.failure.store(Some(Arc::new(failure)));
    }

    /// Returns why and since when the server is down. Call only for a server that is down.
    pub fn outage(&self) -> Option<Arc<LastFailure>> {
        self.outage.load_full()
    }

    /// Returns the last failed request or connection.
    pub fn failure(&self) -> Option<Arc<LastFailure>> {
        self.failure.load_full()
    }
}

impl LastProbe {
    /// Records when a probe passed, or with `None` that it failed.
    pub fn set_passed_at(&self, time: Option<Instant>) {
        self.passed_at.store(time.map(Arc::new));
    }

    /// Returns when the last probe passed, if it did.
    pub fn passed_at(&self) -> Option<Instant> {
        self.passed_at.load().as_deref().copied()
    }

    /// Records whether the server responded to its last health check, and failed it.
    pub fn set_check_rejected(&self, is_rejected: bool) {
        self.is_check_rejected.store(is_rejected, Ordering::Relaxed);
    }

    pub fn is_check_rejected(&self) -> bool {
        self.is_check_rejected.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updating_server_outage_reason_keeps_its_start_time() {
        let troubles = ServerLastFailures::default();
        troubles.record_outage("status 500");
        let since = troubles.outage().expect("an outage").time;
        troubles.update_outage("connection refused");
        let outage = troubles.outage().expect("an outage");
        assert_eq!((outage.time, &*outage.reason), (since, "connection refused"));
        troubles.clear_outage();
        assert_eq!(troubles.outage(), None);
    }

    #[test]
    fn at_most_one_failure_per_second_is_recorded() {
        let troubles = ServerLastFailures::default();
        let now = SystemTime::now();
        troubles.record_failure(now, || "one".to_owned());
        troubles.record_failure(now, || panic!("nobody asks for it"));
        troubles.record_failure(now + RECORD_INTERVAL, || "two".to_owned());
        assert_eq!(&*troubles.failure().expect("a failure").reason, "two");
    }
}
