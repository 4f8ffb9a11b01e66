//! Tells a container's crash from a deliberate stop. Only events can: both may give exit code 137.

use std::time::{Duration, Instant};

use crate::InstanceFailure;

/// The events of one container, since the provider first saw it run.
#[derive(Clone, Debug)]
pub struct ContainerHistory {
    started_at: Instant,
    exited_at: Option<Instant>,
    stop_requested_at: Option<Instant>,
    out_of_memory_at: Option<Instant>,
    /// The failure that ended its last run, until it serves again.
    crash: Option<String>,
    /// Short runs in a row that no operator has ended, and the length of the last.
    short_run_count: u32,
    last_run: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerEvent {
    Started,
    /// A stop signal, or the end of `docker stop`.
    StopRequested,
    OutOfMemory,
    Exited(i32),
}

/// A container's state in the daemon's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerPhase {
    /// Its health check has not passed yet.
    Starting,
    Serving,
    Unhealthy,
    /// The daemon will start it again.
    Restarting,
    Inactive,
}

impl ContainerHistory {
    pub fn new(now: Instant) -> Self {
        Self {
            started_at: now,
            exited_at: None,
            stop_requested_at: None,
            out_of_memory_at: None,
            crash: None,
            short_run_count: 0,
            last_run: Duration::ZERO,
        }
    }

    pub fn record(&mut self, event: ContainerEvent, now: Instant) {
        match event {
            ContainerEvent::Started => {
                self.started_at = now;
                self.exited_at = None;
                self.stop_requested_at = None;
                self.out_of_memory_at = None;
            }
            ContainerEvent::StopRequested => {
                *self = Self { stop_requested_at: Some(now), ..Self::new(now) }
            }
            // The runtime watches the memory and the process separately, so either event may be first.
            ContainerEvent::OutOfMemory if self.exited_at.is_some() && self.crash.is_some() => {
                self.crash = Some(OUT_OF_MEMORY.to_owned());
            }
            ContainerEvent::OutOfMemory => self.out_of_memory_at = Some(now),
            ContainerEvent::Exited(_) if is_recent(self.stop_requested_at, now) => {}
            ContainerEvent::Exited(code) => {
                self.exited_at = Some(now);
                self.last_run = now - self.started_at;
                let earlier_count =
                    if self.last_run < SHORT_RUN_MAX { self.short_run_count } else { 0 };
                // A job that succeeds may run as often as it likes.
                self.short_run_count = if code == 0 { 0 } else { earlier_count.saturating_add(1) };
                self.crash = match code {
                    0 => None,
                    _ if is_recent(self.out_of_memory_at, now) => Some(OUT_OF_MEMORY.to_owned()),
                    _ => Some(format!("exited with code {code}")),
                };
            }
        }
    }

    /// Returns the container's failure, with the predicate of a sentence about it.
    pub fn judge(
        &mut self,
        phase: ContainerPhase,
        now: Instant,
    ) -> Option<(InstanceFailure, String)> {
        // Docker may list a container as running just after the event of its exit.
        let is_outdated = phase == ContainerPhase::Serving && self.exited_at.is_some();
        if is_outdated || is_recent(self.stop_requested_at, now) {
            return None;
        }
        if phase == ContainerPhase::Serving && self.stable_at().is_none_or(|time| time <= now) {
            self.crash = None;
        }
        let kind = match (phase, &self.crash) {
            (ContainerPhase::Serving, _) => InstanceFailure::InRotation,
            (ContainerPhase::Starting, None) => InstanceFailure::Unconfirmed,
            _ => InstanceFailure::Withdrawn,
        };
        let predicate = match (phase, &self.crash) {
            (ContainerPhase::Unhealthy, _) => "is unhealthy".to_owned(),
            (ContainerPhase::Inactive, Some(crash)) => crash.clone(),
            (_, Some(crash)) if self.stable_at().is_some() => {
                format!("{crash}, and restarts in a loop")
            }
            (_, Some(crash)) => crash.clone(),
            (ContainerPhase::Restarting, None) => "restarts in a loop".to_owned(),
            (ContainerPhase::Starting, None) => "is starting".to_owned(),
            (ContainerPhase::Serving | ContainerPhase::Inactive, None) => return None,
        };
        Some((kind, predicate))
    }

    /// Returns when the result may change without an event.
    pub fn deadline(&self) -> Option<Instant> {
        self.exited_at.map(|time| time + STABLE_MARGIN).or(self.stable_at())
    }

    /// Returns when a crash loop ends, unless the container crashes again.
    fn stable_at(&self) -> Option<Instant> {
        (self.short_run_count >= LOOP_RUNS_MIN)
            .then(|| self.started_at + self.last_run * 3 / 2 + STABLE_MARGIN)
    }
}

fn is_recent(event: Option<Instant>, now: Instant) -> bool {
    event.is_some_and(|time| now - time < EVENT_TTL)
}

const OUT_OF_MEMORY: &str = "was killed for lack of memory";
/// A container that outlives a signal or a lack of memory by this long has survived it.
const EVENT_TTL: Duration = Duration::from_secs(60);
const SHORT_RUN_MAX: Duration = Duration::from_secs(60);
const LOOP_RUNS_MIN: u32 = 3;
const STABLE_MARGIN: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::ContainerEvent::{Exited, OutOfMemory, Started, StopRequested};
    use super::ContainerPhase::{Inactive, Serving, Starting, Unhealthy};
    use super::*;

    #[track_caller]
    fn check(events: &[ContainerEvent], seconds_later: u64, phase: ContainerPhase, expected: &str) {
        let now = Instant::now();
        let mut history = ContainerHistory::new(now);
        events.iter().for_each(|event| history.record(*event, now));
        let failure = history.judge(phase, now + Duration::from_secs(seconds_later));
        assert_eq!(failure.map(|(_, predicate)| predicate).unwrap_or_default(), expected);
    }

    #[test]
    fn stop_is_no_failure_whatever_the_exit_code() {
        check(&[StopRequested, Exited(137)], 99, Inactive, "");
        check(&[Exited(137), StopRequested], 99, Inactive, "");
        check(&[StopRequested], 0, Unhealthy, "");
        check(&[Exited(0)], 0, Inactive, "");
    }

    #[test]
    fn crash_lasts_until_the_container_serves() {
        check(&[OutOfMemory, Exited(137)], 99, Inactive, "was killed for lack of memory");
        check(&[Exited(1), Started], 0, Starting, "exited with code 1");
        check(&[Exited(1), Started], 0, Serving, "");
    }

    #[test]
    fn lack_of_memory_that_is_reported_after_the_exit_explains_only_a_crash() {
        check(&[Exited(137), OutOfMemory], 99, Inactive, "was killed for lack of memory");
        check(&[Exited(0), OutOfMemory], 99, Inactive, "");
        check(&[StopRequested, Exited(137), OutOfMemory], 99, Inactive, "");
    }

    #[test]
    fn outdated_list_does_not_clear_a_crash() {
        let now = Instant::now();
        let mut history = ContainerHistory::new(now);
        history.record(Exited(1), now);
        assert_eq!(
            [Serving, Inactive].map(|phase| history.judge(phase, now).is_some()),
            [false, true]
        );
    }

    #[test]
    fn crash_loop_lasts_until_a_run_is_longer() {
        let events = [Exited(1), Started].repeat(3);
        check(&events, 1, Serving, "exited with code 1, and restarts in a loop");
        check(&events, 9, Serving, "");
    }
}
