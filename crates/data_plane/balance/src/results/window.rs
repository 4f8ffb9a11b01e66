//! The window of a server's latest results, and what can be read from it without a comparison.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Outcome, RequestResult, RequestTrend, SessionId};
use crate::CoarseInstant;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The newest is the first.
    entries: VecDeque<Entry>,
    /// The entries since the last miss or failure.
    clean_count: usize,
    /// The length of the latest run of failures that a threshold or a sticky client may depend on.
    /// The window grows to keep all of it.
    run_length: usize,
    /// The entries for requests that the server has ended, and those of them without a success.
    pub(super) ended_count: u32,
    pub(super) unsuccessful_count: u32,
    /// One bit for each of the last 32 successes and misses, set for a miss.
    misses: u32,
    /// A moving average over a few hundred requests. The last 32 alone often look better than a site
    /// with a broken URL is, which would make a peer's ordinary errors seem improbable.
    long_miss_rate: f32,
    rated_count: u8,
    /// An estimate of the median time of a success, if that is above [`USUAL_TIME_MIN`].
    usual_response_time: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) at: CoarseInstant,
    pub(super) result: RequestResult,
    /// It weighs nothing in a comparison of servers.
    pub(super) is_weightless: bool,
}

impl Entry {
    /// Returns `true` for an error that counts against the server.
    pub(super) fn is_error(&self) -> bool {
        self.result.outcome.is_error() && !self.is_weightless
    }

    /// Returns `true` for a success that counts for the server.
    pub(super) fn is_success(&self) -> bool {
        self.result.outcome == Outcome::Success && !self.is_weightless
    }

    pub(super) fn is_timely_success(&self) -> bool {
        self.is_success() && !self.result.was_late
    }
}

impl Window {
    pub(super) fn push(&mut self, entry: Entry) {
        let RequestResult { outcome, was_late, is_threshold_failure, .. } = entry.result;
        let is_miss = outcome.is_error() || outcome == Outcome::Late;
        // A late request has had its bit.
        if is_miss && !was_late || entry.is_timely_success() {
            self.rate(is_miss);
        }
        let is_bad = is_miss || outcome.is_failure() || is_threshold_failure;
        self.clean_count = if is_bad { 0 } else { self.clean_count.saturating_add(1) };
        let extends_run = is_threshold_failure
            || matches!(outcome, Outcome::Dropped(_))
            || outcome == Outcome::Late && self.run_length > 0;
        self.run_length = if extends_run { (self.run_length + 1).min(RUN_MAX) } else { 0 };
        self.count(outcome, 1);
        self.entries.push_front(entry);

        let length = if self.is_spotless() { CLEAN_LENGTH } else { LENGTH };
        let length = length.max(self.run_length);
        while self.entries.len() > length {
            self.remove(self.entries.len() - 1);
        }
        self.entries.shrink_to(2 * length);
    }

    /// Takes back the newest success of a page, because its body has failed.
    pub(super) fn retract_success(&mut self, page: u32) {
        let is_match =
            |it: &Entry| it.result.outcome == Outcome::Success && it.result.page.id == page;
        if let Some(position) = self.entries.iter().position(is_match) {
            self.remove(position);
            let run = self.entries.iter().take_while(|it| it.result.is_threshold_failure);
            self.run_length = run.count();
        }
    }

    /// Moves the estimate a step toward the sample. It settles at the median, which long polls do
    /// not raise unless most requests are such.
    pub(super) fn record_response_time(&mut self, elapsed: Duration) {
        let usual = self.usual_response_time.unwrap_or(USUAL_TIME_MIN);
        let moved = if elapsed > usual { usual * 9 / 8 } else { usual * 8 / 9 };
        self.usual_response_time =
            Some(moved.min(USUAL_TIME_MAX)).filter(|it| *it > USUAL_TIME_MIN);
    }

    /// Returns the entries that comparisons read, newest first.
    pub(super) fn latest(&self) -> impl DoubleEndedIterator<Item = &Entry> + Clone {
        self.entries.iter().take(LENGTH)
    }

    /// Returns `true` if a sample of the fast responses describes the server well enough.
    pub(super) fn is_spotless(&self) -> bool {
        self.clean_count >= CLEAN_LENGTH.min(self.entries.len())
            && self.misses == 0
            && self.long_miss_rate < MISS_RATE_MIN
            && self.usual_response_time.is_none()
    }

    pub(super) fn is_filled(&self) -> bool {
        self.entries.len() >= CLEAN_LENGTH
    }

    /// Returns `true` if the latest recent error is that of a page, and not of an asset.
    pub(super) fn has_failing_pages(&self) -> bool {
        let ended = self.latest().filter(|it| it.result.outcome.ends_request());
        let error = ended.take(CLEAN_LENGTH).find(|it| it.result.outcome.is_error());
        error.is_some_and(|it| !it.result.page.is_auxiliary)
    }

    pub(super) fn short_miss_rate(&self) -> f32 {
        self.misses.count_ones() as f32 / u32::BITS as f32
    }

    pub(super) fn miss_rate(&self) -> f32 {
        self.short_miss_rate().max(self.long_miss_rate)
    }

    pub(super) fn usual_response_time(&self) -> Duration {
        self.usual_response_time.unwrap_or_default()
    }

    /// Returns the outcomes of requests and probes since the failures were cleared, newest first.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = Outcome> {
        let outcomes = self.entries.iter().map(|it| it.result.outcome);
        outcomes.take_while(|it| *it != Outcome::Cleared).filter(|it| *it != Outcome::Late)
    }

    /// Returns one bit for each of the last 32 outcomes, set for a failure. The newest is the lowest.
    pub(super) fn failure_bits(&self) -> u32 {
        let bits = self.outcomes().zip(0..u32::BITS);
        bits.map(|(outcome, position)| u32::from(outcome.is_failure()) << position).sum()
    }

    pub(super) fn trend(&self) -> RequestTrend {
        let failures = self.failure_bits();
        let bursts = (failures & !(failures << 1)).count_ones();
        match failures.trailing_ones() {
            1.. if self.outcomes().next() == Some(Outcome::Unreachable) => {
                RequestTrend::Unreachable
            }
            0..=2 if bursts >= INTERMITTENT_BURSTS_MIN => {
                RequestTrend::Intermittent(failures.count_ones())
            }
            0 => RequestTrend::NotFailing,
            streak => RequestTrend::Failing(streak),
        }
    }

    /// Returns the times of the failures in a row that count toward thresholds, newest first.
    pub(super) fn threshold_failures(&self) -> impl Iterator<Item = CoarseInstant> {
        let is_in_run =
            |it: &&Entry| it.result.is_threshold_failure || !it.result.outcome.is_response();
        let run = self.entries.iter().take_while(is_in_run);
        run.filter(|it| it.result.is_threshold_failure).map(|it| it.at)
    }

    /// Returns the entries since the last response, newest first.
    fn unanswered(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().take_while(|it| !it.result.outcome.is_response())
    }

    /// Returns the requests that the server has dropped in a row, newest first.
    pub(super) fn drops(&self) -> impl Iterator<Item = (CoarseInstant, SessionId)> {
        self.unanswered().filter_map(|it| match it.result.outcome {
            Outcome::Dropped(session) => Some((it.at, session)),
            _ => None,
        })
    }

    pub(super) fn is_unresponsive(&self) -> bool {
        let is_miss =
            |it: &&Entry| it.result.outcome == Outcome::Late || it.result.outcome.is_error();
        self.unanswered().filter(is_miss).nth(UNANSWERED_COUNT_MIN - 1).is_some()
    }

    /// Returns the share of errors among the last few results, and the time of the latest.
    pub(super) fn latest_errors(&self) -> Option<(f32, CoarseInstant)> {
        if self.clean_count >= FEW_RESULTS {
            return None;
        }
        let ended = self.latest().filter(|it| it.result.outcome.ends_request()).take(FEW_RESULTS);
        // A lost page counts only beside its peers, which may lack it too.
        let errors = ended
            .clone()
            .filter(|it| it.result.outcome.is_failure() || it.result.is_threshold_failure);
        let latest = errors.clone().next()?;
        Some((errors.count() as f32 / ended.count() as f32, latest.at))
    }

    fn rate(&mut self, is_miss: bool) {
        self.misses = self.misses << 1 | u32::from(is_miss);
        // A new server's average must not need hundreds of requests to leave zero.
        self.rated_count = self.rated_count.saturating_add(1);
        let length = f32::from(self.rated_count.max(u32::BITS as u8));
        self.long_miss_rate += (f32::from(is_miss) - self.long_miss_rate) / length;
    }

    fn remove(&mut self, position: usize) {
        if let Some(entry) = self.entries.remove(position) {
            self.count(entry.result.outcome, -1);
        }
    }

    fn count(&mut self, outcome: Outcome, change: i32) {
        if outcome.ends_request() {
            self.ended_count = self.ended_count.saturating_add_signed(change);
            if outcome != Outcome::Success {
                self.unsuccessful_count = self.unsuccessful_count.saturating_add_signed(change);
            }
        }
    }
}

/// Thirty-two requests cannot show a lower rate.
pub(super) const MISS_RATE_MIN: f32 = 0.05;
/// No response within four times this is late.
pub(super) const USUAL_TIME_MIN: Duration = Duration::from_millis(250);
const USUAL_TIME_MAX: Duration = Duration::from_secs(600);
const LENGTH: usize = 128;
/// The length of a spotless window.
const CLEAN_LENGTH: usize = 32;
/// Room for 1,000 failures, each of which was late first.
const RUN_MAX: usize = 2000;
const FEW_RESULTS: usize = 8;
const UNANSWERED_COUNT_MIN: usize = 5;
/// One or two bursts of failures are outages that have ended.
const INTERMITTENT_BURSTS_MIN: u32 = 3;
