//! Whether an operator must hear of a server. Only the server's own successes end a failure.

use std::time::Duration;

use super::comparison::{SUCCESS_CREDIT, THRESHOLD};
use super::window::{Entry, Window};
use super::{FailureCause, Outcome, PeerSummary};
use crate::CoarseInstant;

/// What alerts and status pages say about a server's results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    #[default]
    Working,
    /// It does worse than its siblings, which may be chance.
    Doubted { since: CoarseInstant },
    /// It has kept doing so.
    Failing { cause: FailureCause, ends_with: Recovery },
}

/// What ends a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// This many successes in a row.
    Successes(usize),
    /// A passed site check, because the check has failed too.
    Check,
}

/// What the evaluation of a site knows beside the results.
#[derive(Clone, Copy)]
pub struct Review {
    /// How long misses must go on until they are a failure.
    pub persistence: Duration,
    pub has_failed_check: bool,
    pub now: CoarseInstant,
}

impl Standing {
    /// Returns the standing of a server whose results after `since` have confirmed a suspicion.
    pub(super) fn failing(window: &Window, since: CoarseInstant, cause: FailureCause) -> Self {
        // A server that fails only some requests often succeeds three times by chance.
        let is_partial = window.latest().any(|it| it.at > since && it.is_timely_success());
        let count = if is_partial { PARTIAL_SUCCESSES_MIN } else { SUCCESSES_MIN };
        Self::Failing { cause, ends_with: Recovery::Successes(count) }
    }

    /// Returns the next standing. `has_worked` tells if a page has ever succeeded.
    pub(super) fn review(
        self,
        (window, is_avoided): (&Window, bool),
        peers: PeerSummary,
        has_worked: impl Fn(u32) -> bool,
        Review { persistence, has_failed_check, now }: Review,
    ) -> Self {
        let stands_out = |score_min| {
            let run = peers.weigh(window.latest().rev(), window.reportable_misses(is_avoided));
            run.is_some_and(|run| peers.are_better_than(run, score_min))
        };
        match self {
            Self::Failing { cause, .. } if has_failed_check => {
                Self::Failing { cause, ends_with: Recovery::Check }
            }
            Self::Failing { ends_with: Recovery::Check, .. }
                if window.latest().next().is_some_and(|it| it.result.outcome.has_worked()) =>
            {
                Self::Working
            }
            Self::Failing { cause, ends_with: Recovery::Successes(count) }
                if !is_avoided && has_recovered(window, cause, count, peers) =>
            {
                Self::Working
            }
            Self::Failing { .. } => self,
            _ if peers.miss_rate.is_none() => self,
            Self::Working if stands_out(THRESHOLD) => Self::Doubted { since: now },
            Self::Doubted { since } if stands_out(SUCCESS_CREDIT) => {
                if !peers.confirm(window, (since, persistence), is_avoided, has_worked, now) {
                    return self;
                }
                let has_errors = window.latest().any(|it| it.at > since && it.is_error());
                Self::failing(window, since, FailureCause::new(has_errors, window))
            }
            Self::Working | Self::Doubted { .. } => Self::Working,
        }
    }
}

fn has_recovered(window: &Window, cause: FailureCause, count: usize, peers: PeerSummary) -> bool {
    let is_miss = |entry: &Entry| match cause {
        FailureCause::Errors => entry.is_error(),
        _ => entry.is_error() || entry.result.outcome == Outcome::Late,
    };
    let run = window.latest().take_while(|it| !is_miss(it));
    let success_count = run.filter(|it| it.is_timely_success()).count();
    // Beside a broken URL or long polls, no server has a long run of successes.
    let is_like_peers =
        peers.miss_rate.is_some_and(|rate| (window.short_miss_rate()..0.5).contains(&rate));
    success_count >= if is_like_peers { SUCCESSES_MIN } else { count }
}

const SUCCESSES_MIN: usize = 3;
const PARTIAL_SUCCESSES_MIN: usize = 20;
