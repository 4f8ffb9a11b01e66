//! Rate-limited logging for middlewares.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Counts requests that a report-only limit would have rejected, and logs them periodically.
pub(crate) struct ReportOnlyLogger {
    middleware: Arc<str>,
    throttle: LogThrottle,
}

/// Log rate limiter that counts the events between two lines.
pub(crate) struct LogThrottle {
    started_at: Instant,
    /// Requests since the last line.
    event_count: AtomicU64,
    /// Earliest time for the next line, in seconds since the start.
    next_log_at: AtomicU64,
}

/// Minimum interval between two lines.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

impl ReportOnlyLogger {
    pub(crate) fn new(middleware: &Arc<str>) -> Self {
        Self { middleware: Arc::clone(middleware), throttle: LogThrottle::new() }
    }

    /// Counts a request that the limit would have rejected.
    pub(crate) fn record_violation(&self) {
        if let Some(requests) = self.throttle.record_event() {
            tracing::warn!(
                middleware = &*self.middleware,
                requests,
                "requests over the limit were allowed because reportOnly is set"
            );
        }
    }
}

impl Default for LogThrottle {
    fn default() -> Self {
        Self::new()
    }
}

impl LogThrottle {
    pub(crate) fn new() -> Self {
        Self {
            started_at: Instant::now(),
            event_count: AtomicU64::new(0),
            next_log_at: AtomicU64::new(0),
        }
    }

    /// Counts an event. If a log line is due, returns the number of events since the last one.
    pub(crate) fn record_event(&self) -> Option<u64> {
        self.record_event_at(self.started_at.elapsed())
    }

    fn record_event_at(&self, now: Duration) -> Option<u64> {
        self.event_count.fetch_add(1, Ordering::Relaxed);
        let next = self.next_log_at.load(Ordering::Relaxed);
        if now.as_secs() < next {
            return None;
        }
        let later = (now + LOG_INTERVAL).as_secs();
        let is_ours =
            self.next_log_at.compare_exchange(next, later, Ordering::Relaxed, Ordering::Relaxed);
        is_ours.ok().map(|_| self.event_count.swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_log_reports_count_of_suppressed_events() {
        let pauses = LogThrottle::new();
        let counts: Vec<Option<u64>> =
            [0, 0, 9, 10, 11, 30].map(|s| pauses.record_event_at(Duration::from_secs(s))).to_vec();
        assert_eq!(counts, [Some(1), None, None, Some(3), None, Some(2)]);
    }
}
