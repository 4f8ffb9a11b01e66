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
    /// The site may be down, so it must not be reported as recovered.
    pub is_in_doubt: bool,
    state: State,
    /// Earlier requests belong to an outage that has ended.
    cutoff_ms: u64,
    /// Until then, failures continue the last reported outage at once.
    relapse_until_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Nothing has shown yet what is usual. After a restart with an open alert, a check's 404 may
    /// be normal, or may be the outage.
    #[default]
    Starting,
    Up,
    /// A check or a connection shows an outage. It will also show its end.
    DownByProbe {
        since_ms: u64,
    },
    /// Only visitors show an outage.
    DownByVisitors {
        since_ms: u64,
        last_seen_ms: u64,
    },
    /// The failures of visitors have stopped, but none has succeeded since.
    Unresolved {
        last_seen_ms: u64,
    },
}

pub fn decide(previous: &Decision, mut signals: Signals) -> Decision {
    let now_ms = signals.now_ms;
    let is_relapse = previous.relapse_until_ms.is_some_and(|until_ms| now_ms < until_ms);
    let check = match weigh_check(&signals) {
        CheckSignal::Retrying if is_relapse => CheckSignal::Failing,
        check => check,
    };
    let mut next = Decision { check, ..*previous };

    // The probe that showed an outage also ends it, with the failed requests that it caused.
    if matches!(previous.state, State::DownByProbe { .. })
        && next.probe_failure_ms(&signals).is_none()
    {
        next.cutoff_ms = now_ms;
    }
    signals.samples.retain(|sample| sample.started_ms >= next.cutoff_ms);
    let context = Context {
        now_ms,
        persistence_ms: if is_relapse { 0 } else { persistence_ms(signals.delay_ms) },
        was_failing: previous.visitor_failure_ms().is_some(),
        has_open_alert: signals.has_open_alert,
        check_succeeds: signals.check_succeeds(),
    };
    next.visitors = weigh(&signals.samples, &context);

    next.state = next.outage(&signals).unwrap_or_else(|| next.state_without_outage(&signals));
    if next.failing_since_ms().is_some() && signals.has_open_alert {
        next.relapse_until_ms = Some(now_ms + persistence_ms(signals.delay_ms));
    }
    next.is_in_doubt = next.has_doubt(&signals);
    next
}

impl Signals {
    fn check_succeeds(&self) -> bool {
        self.check.is_some_and(|history| history.latest == CheckGrade::Success)
    }
}

impl Decision {
    /// Returns the start of the outage, while the site is down.
    pub fn failing_since_ms(&self) -> Option<u64> {
        match self.state {
            State::DownByProbe { since_ms } | State::DownByVisitors { since_ms, .. } => {
                Some(since_ms)
            }
            State::Starting | State::Up | State::Unresolved { .. } => None,
        }
    }

    /// Returns `true` if only visitors show an outage, and many of their pages still work.
    pub fn is_partial(&self) -> bool {
        matches!(self.state, State::DownByVisitors { .. })
            && matches!(self.visitors, VisitorSignal::Failing { percent: ..TOTAL_PERCENT, .. })
    }

    /// An outage starts with its earliest evidence, and keeps that time while any evidence lasts.
    fn outage(&self, signals: &Signals) -> Option<State> {
        let by_probe = self.probe_failure_ms(signals);
        let earliest_ms = by_probe.into_iter().chain(self.visitor_failure_ms()).min()?;
        let since_ms = self.failing_since_ms().unwrap_or(earliest_ms);
        Some(match by_probe {
            Some(_) => State::DownByProbe { since_ms },
            None => State::DownByVisitors { since_ms, last_seen_ms: signals.now_ms },
        })
    }

    fn state_without_outage(&self, signals: &Signals) -> State {
        if matches!(self.visitors, VisitorSignal::Working | VisitorSignal::Degraded { .. }) {
            return State::Up;
        }
        match self.state {
            State::Up | State::DownByProbe { .. } => State::Up,
            State::Starting => {
                let is_checked_while_healthy = signals.check.is_some() && !signals.has_open_alert;
                let knows_usual_result = signals.check_succeeds() || is_checked_while_healthy;
                if knows_usual_result { State::Up } else { State::Starting }
            }
            // A check that passed throughout an outage says nothing about its end. It ends the
            // doubt only if no visitor has come for a long time.
            State::DownByVisitors { last_seen_ms, .. } | State::Unresolved { last_seen_ms } => {
                let is_outdated = self.check == CheckSignal::Passing
                    && signals.now_ms > last_seen_ms + UNRESOLVED_TTL_MS;
                if is_outdated { State::Up } else { State::Unresolved { last_seen_ms } }
            }
        }
    }

    fn probe_failure_ms(&self, signals: &Signals) -> Option<u64> {
        let failed_check = signals.check.filter(|_| self.check == CheckSignal::Failing);
        let by_connection = signals.is_unreachable.then_some(signals.now_ms);
        failed_check.map(|history| history.failing_since_ms).into_iter().chain(by_connection).min()
    }

    fn visitor_failure_ms(&self) -> Option<u64> {
        match self.visitors {
            VisitorSignal::Failing { since_ms, .. } => Some(since_ms),
            _ => None,
        }
    }

    fn has_doubt(&self, signals: &Signals) -> bool {
        let Signals { now_ms, samples, .. } = signals;
        let persistence_ms = persistence_ms(signals.delay_ms);
        let is_unsettled = match self.state {
            State::Starting => signals.check.is_some(),
            State::Up => false,
            State::DownByProbe { .. } => self.visitor_failure_ms().is_some(),
            State::DownByVisitors { .. } | State::Unresolved { .. } => true,
        };
        // After a restart, failures have not had the time to confirm the open alert.
        let is_unconfirmed = signals.has_open_alert
            && self.relapse_until_ms.is_none()
            && samples.iter().any(Sample::is_failure)
            && samples.iter().all(|sample| *now_ms < sample.started_ms + 2 * persistence_ms);
        let has_recent_failure = match self.visitors {
            VisitorSignal::Doubtful { last_failure_ms, .. } => {
                *now_ms < last_failure_ms + persistence_ms
            }
            _ => false,
        };
        is_unsettled || is_unconfirmed || has_recent_failure || self.check == CheckSignal::Retrying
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
