//! Compares a check with the best result that it has had.

use std::time::Duration;

/// The result of a check, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckGrade {
    /// No server has responded in time. A history ranks it as `Broken`.
    TimedOut,
    /// A server error, or another failure.
    #[default]
    Broken,
    /// The server takes no plain `GET`, as with gRPC or WebSocket.
    Unsupported,
    ClientError,
    Success,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckHistory {
    pub latest: CheckGrade,
    pub best: CheckGrade,
    pub has_timed_out: bool,
    /// Failed checks in a row, and the time of the first.
    pub failure_count: u32,
    pub failing_since_ms: u64,
}

impl CheckHistory {
    pub fn record(&mut self, grade: CheckGrade, now_ms: u64) {
        self.has_timed_out = grade == CheckGrade::TimedOut;
        let grade = grade.max(CheckGrade::Broken);
        self.latest = grade;
        self.best = self.best.max(grade);
        if self.failure_count == 0 {
            self.failing_since_ms = now_ms;
        }
        let has_failed = grade < self.best || grade == CheckGrade::Broken;
        self.failure_count = if has_failed { self.failure_count.saturating_add(1) } else { 0 };
    }

    /// Lets a failure count without retries.
    pub fn confirm(&mut self) {
        if self.failure_count > 0 {
            self.failure_count = self.failure_count.max(ATTEMPTS);
        }
    }

    /// Returns `true` if the last failure may have been a restart or a cold start.
    pub fn awaits_retry(&self) -> bool {
        (1..ATTEMPTS).contains(&self.failure_count)
    }

    /// Returns the time until a failed check repeats.
    pub fn retry_delay(&self) -> Option<Duration> {
        let steps = self.failure_count.saturating_sub(ATTEMPTS).clamp(1, RETRY_STEPS_MAX);
        (self.failure_count > 0).then(|| RETRY_STEP * steps)
    }
}

const ATTEMPTS: u32 = 3;
const RETRY_STEP: Duration = Duration::from_secs(3);
const RETRY_STEPS_MAX: u32 = 5;
