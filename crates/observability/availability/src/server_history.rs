//! Decides whether one server keeps failing visitors while its siblings work.

use util::CompactSort;

use crate::rule::persistence_ms;
use crate::visitor_log::{Class, Sample, is_widespread};
use crate::visitor_signal::{
    GAP_MS_MAX, MINORITY_PERCENT, PAUSE_MS, TOLERATED_PERCENT, TOTAL_PERCENT, Window,
    failure_percent, latest_episode,
};

pub struct ServerSignals<'a> {
    pub id: u64,
    pub now_ms: u64,
    /// The option `alerts.delay`.
    pub delay_ms: u64,
    /// Of all servers of the router.
    pub samples: &'a [Sample],
    /// One bit for each of its last responses, set for a failure, latest lowest. A server with a
    /// small share has too few samples.
    pub failure_bits: u32,
    pub last_failure_ms: u64,
    /// A check or a connection shows a failure. It then also shows the end.
    pub is_probe_failing: bool,
    pub has_open_alert: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerHistory {
    /// Since when many of its last responses have been failures.
    streak_since_ms: Option<u64>,
    streak_until_ms: u64,
    failure: Option<ServerFailure>,
    /// Earlier requests belong to a failure that has ended.
    cutoff_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ServerFailure {
    /// How many successes in a row end it.
    successes_min: usize,
    /// Whether `failure_bits` shows it, and so its end. It shows no hang, and includes assets.
    has_errors: bool,
}

impl ServerHistory {
    /// Returns `true` if the server is failing. Silence changes nothing.
    pub fn judge(&mut self, signals: &ServerSignals<'_>) -> bool {
        let ServerSignals { id, now_ms, failure_bits, .. } = *signals;
        let ended = Self { cutoff_ms: now_ms, ..Self::default() };
        if signals.is_probe_failing {
            *self = ended;
            return true;
        }
        let error_count = (failure_bits as u8).count_ones();
        let has_streak =
            error_count >= STREAK_ERRORS_MIN && signals.last_failure_ms > self.cutoff_ms;
        self.streak_since_ms
            .take_if(|_| signals.last_failure_ms > self.streak_until_ms + GAP_MS_MAX);
        self.streak_until_ms = if has_streak { signals.last_failure_ms } else { 0 };
        self.streak_since_ms = has_streak.then(|| self.streak_since_ms.unwrap_or(now_ms));
        let is_own = |sample: &Sample| sample.server == Some(id);
        if self.failure.is_none()
            && !has_streak
            && !signals.samples.iter().any(|it| is_own(it) && it.is_failure())
        {
            return false;
        }
        let relevant = signals.samples.iter().copied().filter(|sample| {
            sample.server.is_some() && sample.was_delivered && sample.started_ms >= self.cutoff_ms
        });
        let (mut own, mut others): (Vec<_>, Vec<_>) = relevant.partition(is_own);
        let persistence_ms =
            if signals.has_open_alert { 0 } else { persistence_ms(signals.delay_ms) };
        let has_lasting_streak = self.streak_since_ms.is_some_and(|since_ms| {
            let period = since_ms..=signals.last_failure_ms;
            let meanwhile = others.iter().filter(|it| {
                period.contains(&it.started_ms) && it.class != Class::Weak && !it.is_counterexample
            });
            error_count >= ERRORS_OF_EIGHT_MIN
                && signals.last_failure_ms >= since_ms + persistence_ms
                && failure_percent(meanwhile.clone()) <= TOLERATED_PERCENT
                && meanwhile.count() >= SUCCESSES_MIN
        });
        let failure_count = |all: &[Sample]| all.iter().filter(|it| it.is_failure()).count();
        let sampled_failure_count = failure_count(&own);
        retain_comparable(&mut own, &mut others);
        let last_failure_ms = own.iter().filter(|it| it.is_failure()).map(|it| it.ended_ms).max();

        if self.failure.is_none() {
            let is_url_at_fault = 2 * failure_count(&own) < sampled_failure_count;
            let percent = excess_failure_percent(&own, &others, persistence_ms)
                .or((has_lasting_streak && !is_url_at_fault).then_some(100));
            self.failure = percent.map(|percent| ServerFailure {
                successes_min: if percent >= TOTAL_PERCENT {
                    SUCCESSES_MIN
                } else {
                    FLAKY_SUCCESSES_MIN
                },
                has_errors: false,
            });
        }
        if let Some(ServerFailure { successes_min, has_errors }) = &mut self.failure {
            *has_errors |= error_count > ERRORS_OF_EIGHT_MIN;
            let success_count = own.iter().rev().take_while(|it| !it.is_failure()).count();
            let works = success_count >= *successes_min && failure_bits & 1 == 0
                || *has_errors && failure_bits == 0;
            if works && last_failure_ms.is_none_or(|time_ms| now_ms > time_ms + PAUSE_MS) {
                *self = ended;
            }
        }
        self.failure.is_some()
    }

    pub fn has_recovered(&self) -> bool {
        self.failure.is_none() && self.cutoff_ms > 0
    }
}

/// Drops the failures that a URL may have caused, and the siblings that fail as well.
fn retain_comparable(own: &mut Vec<Sample>, others: &mut Vec<Sample>) {
    let is_general = is_widespread(own.iter().filter(|it| it.class == Class::Regression));
    let works_elsewhere = |sample: &Sample| {
        let mut same = others.iter().filter(|it| it.request.pattern == sample.request.pattern);
        same.any(|it| !it.is_failure())
    };
    own.retain(|it| {
        !it.is_failure() || is_general && it.class == Class::Regression || works_elsewhere(it)
    });
    let failed =
        Vec::from_iter(own.iter().filter(|it| it.is_failure()).map(|it| it.request.pattern));
    own.retain(|it| it.class != Class::Weak || failed.contains(&it.request.pattern));
    own.compact_sort_by_key(|sample| sample.started_ms);

    others.retain(|it| {
        it.class == Class::Success
            || it.class == Class::Regression
            || failed.contains(&it.request.pattern)
    });
    others.compact_sort_by_key(|sample| sample.server);
    let by_server = others.chunk_by(|one, next| one.server == next.server);
    *others = by_server
        .filter(|all| failure_percent(all.iter()) < TOTAL_PERCENT)
        .flatten()
        .copied()
        .collect();
}

/// Returns a server's share of failures, if it lasts and exceeds its siblings' by more than chance.
fn excess_failure_percent(own: &[Sample], others: &[Sample], persistence_ms: u64) -> Option<usize> {
    let end_ms = own.iter().rfind(|sample| sample.is_failure())?.ended_ms;
    let episode = latest_episode(own, 4);
    let meanwhile =
        others.iter().filter(|it| (episode[0].started_ms..=end_ms).contains(&it.started_ms));
    let percent = failure_percent(episode.iter());
    let g_statistic = 2.0
        * (log_likelihood(episode.iter()) + log_likelihood(meanwhile.clone())
            - log_likelihood(episode.iter().chain(meanwhile.clone())));
    let is_excess = percent >= MINORITY_PERCENT
        && failure_percent(meanwhile) <= percent / 2
        && g_statistic >= G_STATISTIC_MIN;
    (is_excess && Window(episode).has_lasted(persistence_ms)).then_some(percent)
}

/// Returns the log-likelihood of the outcomes, if all requests have the same chance to fail.
fn log_likelihood<'a>(samples: impl Iterator<Item = &'a Sample>) -> f64 {
    let mut counts = [0.0_f64; 2];
    for sample in samples.filter(|sample| !sample.is_counterexample) {
        counts[usize::from(sample.is_failure())] += 1.0;
    }
    let total = counts[0] + counts[1];
    counts.iter().filter(|count| **count > 0.0).map(|count| count * (count / total).ln()).sum()
}

/// Errors among the last eight responses that start a streak.
const STREAK_ERRORS_MIN: u32 = 3;
/// Errors among the last eight responses, in any order, that make a lasting streak a failure.
const ERRORS_OF_EIGHT_MIN: u32 = 6;
const SUCCESSES_MIN: usize = 3;
const FLAKY_SUCCESSES_MIN: usize = 20;
/// The threshold of the G-test. Equal servers reach it in about three of a million comparisons.
const G_STATISTIC_MIN: f64 = 22.0;
