//! When new clients avoid a server, and how often it gets a trial.

use std::time::Duration;

use super::comparison::{MissRun, SUCCESS_CREDIT, THRESHOLD};
use super::window::{Entry, Window};
use super::{EVIDENCE_LIFETIME, Outcome, PeerSummary};
use crate::CoarseInstant;

/// What is wrong with a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    Errors,
    LateResponses,
    NoResponses,
}

/// The requests that were sent since the last timely response, and have had to wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waits {
    pub(super) count: u32,
    pub(super) first_sent_at: CoarseInstant,
}

/// A period in which the server is avoided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) starts_at: CoarseInstant,
    /// Whether errors justify it, and not only waits.
    has_errors: bool,
    /// Whether the log has reported it.
    pub(super) is_reported: bool,
    /// When the last trial was sent, or else the start.
    tried_at: CoarseInstant,
    /// The latest error or timely response since then.
    trial_outcome: Option<Outcome>,
    /// How often the interval between trials has doubled.
    backoff_count: u32,
    first_trial_interval: Duration,
    /// Without requests nothing confirms the suspicion, so it ends.
    pub(super) lapses_at: CoarseInstant,
}

impl FailureCause {
    pub(super) fn new(has_errors: bool, window: &Window) -> Self {
        match (has_errors, window.is_unresponsive()) {
            (true, _) => Self::Errors,
            (false, true) => Self::NoResponses,
            (false, false) => Self::LateResponses,
        }
    }

    /// Returns a clause about the server, for the log and the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Errors => "it fails requests that other servers handle",
            Self::LateResponses => "it responds much later than other servers",
            Self::NoResponses => "it does not respond, while other servers do",
        }
    }
}

impl Episode {
    /// Returns the episode that the results call for. It continues `current`, if there is one.
    pub(super) fn judge(
        current: Option<Self>,
        (window, waits): (&Window, Option<Waits>),
        peers: PeerSummary,
        now: CoarseInstant,
    ) -> Option<Self> {
        if peers.succeed_less_than(window) && !window.is_unresponsive() {
            return None;
        }
        // Errors count from the threshold until successes have made up for all of them.
        let had_errors = current.is_some_and(|it| it.has_errors);
        let score_min = if had_errors { SUCCESS_CREDIT } else { THRESHOLD };
        let has_errors = window.unsuccessful_count > 0
            && (peers.weigh(window.latest().rev(), Entry::is_error))
                .is_some_and(|run| peers.are_better_than(run, score_min));
        let starts_at = if has_errors {
            now
        } else {
            let Waits { count, first_sent_at: first_at } = waits?;
            let run = MissRun { score: count as f32 * peers.miss_weight(), first_at, last_at: now };
            let quiet_from = first_at.saturating_add(peers.quiet_time()).max(now);
            peers.are_better_than(run, THRESHOLD).then_some(quiet_from)?
        };
        // Where misses are common, a healthy server is suspected more often, and fails some of its
        // trials. Then they start at a faster pace.
        let are_misses_rare = peers.miss_rate.is_some_and(|rate| rate < 0.1);
        Some(Self {
            starts_at: current.map_or(starts_at, |it| it.starts_at.min(starts_at)),
            has_errors,
            is_reported: current.is_some_and(|it| it.is_reported),
            tried_at: current.map_or(starts_at, |it| it.tried_at),
            trial_outcome: current.and_then(|it| it.trial_outcome),
            backoff_count: current.map_or(0, |it| it.backoff_count),
            first_trial_interval: TRIAL_INTERVAL / if are_misses_rare { 1 } else { 16 },
            lapses_at: now.saturating_add(EVIDENCE_LIFETIME),
        })
    }

    pub(super) fn cause(&self, window: &Window) -> FailureCause {
        FailureCause::new(self.has_errors, window)
    }

    pub(super) fn record(&mut self, entry: &Entry) {
        let outcome = entry.result.outcome;
        if outcome.is_error() || outcome.is_response() && !entry.result.was_late {
            // The success of an asset shows as little as a 4xx.
            let is_weak = outcome == Outcome::Success && !entry.is_success();
            self.trial_outcome = Some(if is_weak { Outcome::Rejected } else { outcome });
        }
    }

    pub(super) fn begin_trial(&mut self, now: CoarseInstant) {
        self.tried_at = now;
        self.backoff_count = match self.trial_outcome.take() {
            Some(Outcome::Success) => 0,
            Some(Outcome::Rejected) => self.backoff_count,
            _ => self.backoff_count.saturating_add(1),
        };
    }

    /// A failed trial is a failed request, so the next one waits. After any other it follows at once.
    pub(super) fn next_trial_at(&self) -> CoarseInstant {
        if matches!(self.trial_outcome, Some(Outcome::Success | Outcome::Rejected)) {
            return self.tried_at;
        }
        let doubled =
            self.first_trial_interval.saturating_mul(2u32.saturating_pow(self.backoff_count));
        self.tried_at.saturating_add(doubled.min(TRIAL_INTERVAL_MAX))
    }
}

const TRIAL_INTERVAL: Duration = Duration::from_secs(1);
const TRIAL_INTERVAL_MAX: Duration = Duration::from_secs(4);
