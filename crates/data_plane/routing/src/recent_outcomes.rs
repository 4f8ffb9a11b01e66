//! hot path
//!
//! The outcomes of a server's last requests and probes, for display. Load balancing uses them only
//! to release sticky clients, and to tell an outage from a single failure.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Instant;

use arc_swap::ArcSwapOption;

/// What the last 32 requests and the last probe show about a server. Time alone changes nothing, so
/// a failure stays visible without traffic.
///
/// Concurrent updates may lose an outcome, which the next request corrects.
#[derive(Default)]
pub struct RecentOutcomes {
    /// One bit per request, set if it failed. The lowest bit is the latest request.
    failure_bits: AtomicU32,
    /// Whether the latest failure was a failure to connect.
    is_connect_failure: AtomicBool,
    probe_passed_at: ArcSwapOption<Instant>,
    is_check_rejected: AtomicBool,
}

/// How a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureStage {
    /// No connection was established.
    Connect,
    /// The server sent no response, or a 5xx.
    Response,
}

/// A summary of the last requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestTrend {
    /// There were no requests, or the server has recovered from its failures.
    NotFailing,
    /// The last connection attempt failed.
    Unreachable,
    /// This many requests in a row failed, including the last.
    Failing(u32),
    /// Failures and successes alternate. This many of the last requests failed.
    Intermittent(u32),
}

impl RecentOutcomes {
    /// Records a successful request. For a healthy server this only reads, so workers do not
    /// contend.
    #[inline]
    pub fn record_success(&self) {
        let failures = self.failure_bits.load(Relaxed);
        if failures != 0 {
            self.failure_bits.store(failures << 1, Relaxed);
        }
    }

    /// Records a failed request or probe.
    pub fn record_failure(&self, stage: FailureStage) {
        self.restore(self.failure_bits.load(Relaxed) << 1 | 1, stage);
    }

    /// Forgets all failures, because a probe has shown that their cause is gone.
    pub fn clear_failures(&self) {
        self.failure_bits.store(0, Relaxed);
    }

    /// Records when a probe passed, or with `None` that it failed. Never called for a request.
    pub fn set_probe_passed_at(&self, time: Option<Instant>) {
        self.probe_passed_at.store(time.map(Arc::new));
    }

    /// Records whether the server responded to its last health check, and failed it.
    pub fn set_check_rejected(&self, is_rejected: bool) {
        self.is_check_rejected.store(is_rejected, Relaxed);
    }

    pub fn is_check_rejected(&self) -> bool {
        self.is_check_rejected.load(Relaxed)
    }

    /// Returns when the last probe passed, if it did.
    pub fn probe_passed_at(&self) -> Option<Instant> {
        self.probe_passed_at.load().as_deref().copied()
    }

    /// Returns `true` if the last request has failed.
    pub fn has_failed_last(&self) -> bool {
        self.failure_bits.load(Relaxed) & 1 == 1
    }

    /// Returns `true` if the last two requests have both failed.
    pub fn is_failing_repeatedly(&self) -> bool {
        self.failure_bits.load(Relaxed).trailing_ones() >= 2
    }

    /// Summarizes the last requests.
    pub fn trend(&self) -> RequestTrend {
        let (failures, stage) = self.export();
        let bursts = (failures & !(failures << 1)).count_ones();
        match failures.trailing_ones() {
            1.. if stage == FailureStage::Connect => RequestTrend::Unreachable,
            0..=2 if bursts >= INTERMITTENT_BURSTS_MIN => {
                RequestTrend::Intermittent(failures.count_ones())
            }
            0 => RequestTrend::NotFailing,
            streak => RequestTrend::Failing(streak),
        }
    }

    /// Returns the failure bits, latest lowest, and the stage of the latest failure.
    pub fn export(&self) -> (u32, FailureStage) {
        let stage = match self.is_connect_failure.load(Relaxed) {
            true => FailureStage::Connect,
            false => FailureStage::Response,
        };
        (self.failure_bits.load(Relaxed), stage)
    }

    /// Replaces the failures with those from [`Self::export`].
    pub fn restore(&self, failures: u32, stage: FailureStage) {
        self.is_connect_failure.store(stage == FailureStage::Connect, Relaxed);
        self.failure_bits.store(failures, Relaxed);
    }
}

/// One or two bursts of failures are outages that have ended.
const INTERMITTENT_BURSTS_MIN: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    /// `.` is a success, `c` a failed connection, and `5` a failed response.
    fn trend(requests: &str) -> RequestTrend {
        let outcomes = RecentOutcomes::default();
        requests.chars().for_each(|request| match request {
            'c' => outcomes.record_failure(FailureStage::Connect),
            '5' => outcomes.record_failure(FailureStage::Response),
            _ => outcomes.record_success(),
        });
        outcomes.trend()
    }

    #[test]
    fn latest_connect_error_means_unreachable_and_latest_5xx_means_failing() {
        assert_eq!(trend("..5c"), RequestTrend::Unreachable);
        assert_eq!(trend("..c55"), RequestTrend::Failing(3));
        assert_eq!(trend(&"5".repeat(40)), RequestTrend::Failing(32));
    }

    #[test]
    fn one_success_ends_an_outage() {
        assert_eq!(trend(""), RequestTrend::NotFailing);
        assert_eq!(trend("..cccccccc."), RequestTrend::NotFailing);
    }

    #[test]
    fn intermittent_failure_status_clears_after_a_run_of_successes() {
        assert_eq!(trend("5..55..5."), RequestTrend::Intermittent(4));
        assert_eq!(trend(&format!("5.5.5{}", ".".repeat(28))), RequestTrend::NotFailing);
    }
}
