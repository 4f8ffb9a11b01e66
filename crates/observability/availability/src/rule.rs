//! Combines visitors and checks into one decision.

use crate::check_history::{CheckGrade, CheckHistory};
use crate::visitor_log::Sample;
use crate::visitor_signal::{Context, TOTAL_PERCENT, VisitorSignal, weigh};

/// All that is known about one router of a site, or about a TCP service.
#[derive(Default)]
pub struct Signals {
    pub now_ms: u64,
    /// The option `alerts.delay`. Failures of visitors must last as long, from 2 to 30 seconds.
    pub delay_ms: u64,
    pub samples: Vec<Sample>,
    /// A page, or several assets, have worked for a visitor, however long ago.
    pub has_served: bool,
    pub check: Option<CheckHistory>,
    pub passes_health_check: bool,
    /// No server is left to take requests.
    pub is_unreachable: bool,
    pub has_open_alert: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CheckSignal {
    #[default]
    Absent,
    Passing,
    /// It has never passed, but visitors or a health check show that the site works.
    Outranked,
    /// The server has never understood it, and there is no other evidence.
    Unsupported,
    Retrying,
    Failing,
}

/// The result of [`decide`], and the input of its next call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub visitors: VisitorSignal,
    pub check: CheckSignal,
    /// Set while the site is down.
    pub failing_since_ms: Option<u64>,
    /// The site may be down, so it must not be reported as recovered.
    pub is_in_doubt: bool,
    /// Whether a check or a connection has shown the outage. They then also show its end.
    is_probe_failing: bool,
    /// Earlier requests belong to an outage that has ended.
    cutoff_ms: u64,
    /// Until then, failures continue the previous outage at once.
    relapse_until_ms: u64,
    /// When visitors last showed an outage, unless one has succeeded since.
    unresolved_ms: Option<u64>,
    /// Unset after a restart, while an open alert has an unknown cause.
    knows_baseline: bool,
}

impl Decision {
    /// Returns `true` if only visitors show an outage, and many of their pages still work.
    pub fn is_partial(&self) -> bool {
        !self.is_probe_failing
            && matches!(self.visitors, VisitorSignal::Failing { percent: ..TOTAL_PERCENT, .. })
    }
}

pub fn decide(previous: &Decision, mut signals: Signals) -> Decision {
    let now_ms = signals.now_ms;
    let is_relapse = now_ms < previous.relapse_until_ms;
    let check = match weigh_check(&signals) {
        CheckSignal::Retrying if is_relapse => CheckSignal::Failing,
        check => check,
    };
    let is_probe_failing = signals.is_unreachable || check == CheckSignal::Failing;
    let mut next = Decision { check, is_probe_failing, ..*previous };

    // The probe that showed an outage also ends it, with the failed requests that it caused.
    if previous.is_probe_failing && !is_probe_failing {
        next.cutoff_ms = now_ms;
        next.unresolved_ms = None;
    }
    signals.samples.retain(|sample| sample.started_ms >= next.cutoff_ms);
    let context = Context {
        now_ms,
        persistence_ms: if is_relapse { 0 } else { persistence_ms(signals.delay_ms) },
        was_failing: matches!(previous.visitors, VisitorSignal::Failing { .. }),
        has_open_alert: signals.has_open_alert,
        check_succeeds: signals.check_succeeds(),
    };
    next.visitors = weigh(&signals.samples, &context);

    next.update_outage(&signals);
    next.update_unresolved(now_ms);
    next.update_baseline(&signals);
    next.is_in_doubt = next.has_doubt(&signals);
    next
}

impl Signals {
    fn check_succeeds(&self) -> bool {
        self.check.is_some_and(|history| history.latest == CheckGrade::Success)
    }
}

impl Decision {
    fn visitors_succeed(&self) -> bool {
        matches!(self.visitors, VisitorSignal::Working | VisitorSignal::Degraded { .. })
    }

    /// An outage starts with its earliest evidence, and keeps that time while any evidence lasts.
    fn update_outage(&mut self, signals: &Signals) {
        let by_visitors = match self.visitors {
            VisitorSignal::Failing { since_ms, .. } => Some(since_ms),
            _ => None,
        };
        let failed_check = signals.check.filter(|_| self.check == CheckSignal::Failing);
        let by_check = failed_check.map(|history| history.failing_since_ms);
        let by_connection = signals.is_unreachable.then_some(signals.now_ms);
        let earliest = [by_visitors, by_check, by_connection].into_iter().flatten().min();
        self.failing_since_ms = earliest.map(|since_ms| self.failing_since_ms.unwrap_or(since_ms));
        if self.failing_since_ms.is_some() && signals.has_open_alert {
            self.relapse_until_ms = signals.now_ms + persistence_ms(signals.delay_ms);
        }
    }

    /// A check that passed throughout an outage says nothing about its end. It ends the doubt only
    /// if no visitor has come for a long time.
    fn update_unresolved(&mut self, now_ms: u64) {
        let is_outdated = self.check == CheckSignal::Passing
            && self.unresolved_ms.is_some_and(|time_ms| now_ms > time_ms + UNRESOLVED_TTL_MS);
        if matches!(self.visitors, VisitorSignal::Failing { .. }) {
            self.unresolved_ms = Some(now_ms);
        } else if self.visitors_succeed() || is_outdated {
            self.unresolved_ms = None;
        }
    }

    /// After a restart with an open alert, a check's 404 may be usual, or may be the outage.
    fn update_baseline(&mut self, signals: &Signals) {
        let is_checked_while_healthy = signals.check.is_some() && !signals.has_open_alert;
        self.knows_baseline |= self.visitors_succeed()
            || signals.check_succeeds()
            || self.failing_since_ms.is_some()
            || is_checked_while_healthy;
    }

    fn has_doubt(&self, signals: &Signals) -> bool {
        let Signals { now_ms, samples, .. } = signals;
        let persistence_ms = persistence_ms(signals.delay_ms);
        // After a restart, failures have not had the time to confirm the open alert.
        let is_unconfirmed = signals.has_open_alert
            && self.relapse_until_ms == 0
            && samples.iter().any(Sample::is_failure)
            && samples.iter().all(|sample| *now_ms < sample.started_ms + 2 * persistence_ms);
        let has_recent_failure = match self.visitors {
            VisitorSignal::Doubtful { last_failure_ms, .. } => {
                *now_ms < last_failure_ms + persistence_ms
            }
            _ => false,
        };
        let is_check_unclear =
            self.check == CheckSignal::Retrying || signals.check.is_some() && !self.knows_baseline;
        self.unresolved_ms.is_some() || is_unconfirmed || has_recent_failure || is_check_unclear
    }
}

/// Returns how long the failures of visitors must last.
pub fn persistence_ms(delay_ms: u64) -> u64 {
    delay_ms.clamp(PERSISTENCE_MS_MIN, PERSISTENCE_MS_MAX)
}

fn weigh_check(signals: &Signals) -> CheckSignal {
    let Some(history) = signals.check else { return CheckSignal::Absent };
    let is_as_always = history.latest == history.best;
    match history.latest {
        CheckGrade::ClientError | CheckGrade::Success if is_as_always => CheckSignal::Passing,
        _ if is_as_always && (signals.has_served || signals.passes_health_check) => {
            CheckSignal::Outranked
        }
        CheckGrade::Unsupported if is_as_always => CheckSignal::Unsupported,
        _ if history.awaits_retry() => CheckSignal::Retrying,
        _ => CheckSignal::Failing,
    }
}

const PERSISTENCE_MS_MIN: u64 = 2000;
const PERSISTENCE_MS_MAX: u64 = 30_000;
const UNRESOLVED_TTL_MS: u64 = 3_600_000;
