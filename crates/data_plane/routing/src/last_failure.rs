//! The last failures of a server, for display: why it is down, and how the last request failed.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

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
