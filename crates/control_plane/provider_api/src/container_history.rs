//! Tells a container's crash from a deliberate stop. Only events can: both may give exit code 137.

use std::time::{Duration, Instant};

use crate::InstanceFailure;

/// The events of one container, since the provider first saw it.
#[derive(Clone, Debug)]
pub struct ContainerHistory {
    state: RunState,
    /// When it entered that state.
    since: Instant,
    stop_requested_at: Option<Instant>,
    out_of_memory_at: Option<Instant>,
    /// Its last failure, or its predecessor's, until it serves again.
    failure: Option<String>,
    /// What `failure` was before its last exit, which may yet turn out to be a stop.
    earlier_failure: Option<String>,
    /// Short runs in a row that no operator has ended, and the length of the last.
    short_run_count: u32,
    last_run: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunState {
    Created,
    Running,
    /// With its exit code.
    Crashed(i32),
    /// By its owner, or by the exit code 0.
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerEvent {
    Created,
    Started,
    FailedToStart,
    /// A stop signal, or the end of `docker stop`.
    StopRequested,
    OutOfMemory,
    Exited(i32),
    /// Podman has released its resources, after an exit or a start error.
    CleanedUp,
    Removed,
}

impl ContainerEvent {
    /// Podman 4.3 announces no stop, so an exit by a stop signal is the only sign of one.
    #[must_use]
    pub fn on_podman(self) -> Self {
        match self {
            Self::Exited(code) if STOP_SIGNAL_CODES.contains(&code) => Self::StopRequested,
            event => event,
        }
    }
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
    /// Its owner has paused it, or is stopping it.
    Suspended,
    Inactive,
}

impl ContainerHistory {
    pub fn new(now: Instant) -> Self {
        Self {
            state: RunState::Running,
            since: now,
            stop_requested_at: None,
            out_of_memory_at: None,
            failure: None,
            earlier_failure: None,
            short_run_count: 0,
            last_run: Duration::ZERO,
        }
    }

    pub fn stopped(now: Instant) -> Self {
        Self { state: RunState::Stopped, ..Self::new(now) }
    }

    pub fn has_crashed(&self) -> bool {
        matches!(self.state, RunState::Crashed(_))
    }

    pub fn is_running(&self) -> bool {
        self.state == RunState::Running
    }

    pub fn is_stopped(&self) -> bool {
        self.state == RunState::Stopped
    }

    pub fn record(&mut self, event: ContainerEvent, now: Instant) {
        let age = now.saturating_duration_since(self.since);
        let next = match (event, self.state) {
            (ContainerEvent::Created | ContainerEvent::Started, _) => {
                self.failure = self.recent_failure(now);
                (self.stop_requested_at, self.out_of_memory_at) = (None, None);
                if event == ContainerEvent::Created { RunState::Created } else { RunState::Running }
            }
            (ContainerEvent::StopRequested, _) => {
                (self.stop_requested_at, self.short_run_count) = (Some(now), 0);
                RunState::Stopped
            }
            // The runtime watches the memory and the process separately, so either event may be first.
            (ContainerEvent::OutOfMemory, RunState::Crashed(_)) => {
                self.failure = Some(OUT_OF_MEMORY.to_owned());
                return;
            }
            (ContainerEvent::OutOfMemory, _) => {
                self.out_of_memory_at = Some(now);
                return;
            }
            (ContainerEvent::Exited(_), _) if is_recent(self.stop_requested_at, now) => return,
            // The list has shown the exit before its event.
            (ContainerEvent::Exited(_), RunState::Crashed(_)) if age < AUTOMATIC_MAX => return,
            // A job that succeeds may run as often as it likes.
            (ContainerEvent::Exited(0), _) => {
                self.short_run_count = 0;
                RunState::Stopped
            }
            (ContainerEvent::Exited(code), _) => self.crash(code, age, now),
            (ContainerEvent::Removed, RunState::Crashed(code))
                if age < AUTOMATIC_MAX && !STOP_SIGNAL_CODES.contains(&code) =>
            {
                return;
            }
            (ContainerEvent::Removed, RunState::Created) if age < AUTOMATIC_MAX => {
                self.fail_start()
            }
            (ContainerEvent::FailedToStart, _) | (ContainerEvent::CleanedUp, RunState::Created) => {
                self.fail_start()
            }
            (ContainerEvent::CleanedUp, _) | (ContainerEvent::Removed, RunState::Stopped) => return,
            (ContainerEvent::Removed, _) => RunState::Stopped,
        };
        if next == RunState::Stopped && self.has_crashed() && age < AUTOMATIC_MAX {
            (self.failure, self.short_run_count) = (self.earlier_failure.take(), 0);
        }
        (self.state, self.since) = (next, now);
    }

    /// Takes over the failure of the container that it replaces.
    pub fn inherit(&mut self, predecessor: &Self, now: Instant) {
        if self.failure.is_none() {
            self.failure = predecessor.recent_failure(now);
        }
        if self.short_run_count == 0 {
            (self.short_run_count, self.last_run) =
                (predecessor.short_run_count, predecessor.last_run);
        }
    }

    /// Returns the container's failure, with the predicate of a sentence about it.
    pub fn judge(
        &mut self,
        phase: ContainerPhase,
        now: Instant,
    ) -> Option<(InstanceFailure, String)> {
        // Docker may list a container as running just after the event of its exit.
        let is_outdated = phase == ContainerPhase::Serving && self.has_crashed();
        if is_outdated || is_recent(self.stop_requested_at, now) {
            return None;
        }
        match phase {
            ContainerPhase::Serving if self.stable_at().is_none_or(|time| time <= now) => {
                self.failure = None;
            }
            ContainerPhase::Unhealthy => _ = self.failure.get_or_insert_with(|| WAS_SICK.into()),
            _ => {}
        }
        let kind = match (phase, &self.failure) {
            (ContainerPhase::Serving, _) => InstanceFailure::InRotation,
            (ContainerPhase::Starting, None) => InstanceFailure::Unconfirmed,
            _ => InstanceFailure::Withdrawn,
        };
        let predicate = match (phase, &self.failure) {
            (ContainerPhase::Suspended, _) => return None,
            (ContainerPhase::Inactive, _) if self.is_stopped() => return None,
            (ContainerPhase::Unhealthy, _) => "is unhealthy".to_owned(),
            (ContainerPhase::Inactive, Some(failure)) => failure.clone(),
            (_, Some(failure)) if self.stable_at().is_some() => {
                format!("{failure}, and restarts in a loop")
            }
            (_, Some(failure)) => failure.clone(),
            (ContainerPhase::Restarting, None) => "restarts in a loop".to_owned(),
            (ContainerPhase::Starting, None) => "is starting".to_owned(),
            (ContainerPhase::Serving | ContainerPhase::Inactive, None) => return None,
        };
        Some((kind, predicate))
    }

    /// Returns when the result may change without an event.
    pub fn deadline(&self) -> Option<Instant> {
        if self.is_running() { self.stable_at() } else { Some(self.since + STABLE_MARGIN) }
    }

    fn crash(&mut self, code: i32, run: Duration, now: Instant) -> RunState {
        let earlier_count = if run < SHORT_RUN_MAX { self.short_run_count } else { 0 };
        (self.short_run_count, self.last_run) = (earlier_count.saturating_add(1), run);
        self.earlier_failure = self.failure.replace(match is_recent(self.out_of_memory_at, now) {
            true => OUT_OF_MEMORY.to_owned(),
            false => format!("exited with code {code}"),
        });
        RunState::Crashed(code)
    }

    fn fail_start(&mut self) -> RunState {
        self.earlier_failure = self.failure.replace("failed to start".to_owned());
        self.stop_requested_at = None;
        RunState::Crashed(START_ERROR_CODE)
    }

    /// After a long stop, a start is a first one again.
    fn recent_failure(&self, now: Instant) -> Option<String> {
        self.failure.clone().filter(|_| !self.is_stopped() || now < self.since + STOP_MEMORY)
    }

    /// Returns when a crash loop ends, unless the container crashes again.
    fn stable_at(&self) -> Option<Instant> {
        (self.short_run_count >= LOOP_RUNS_MIN)
            .then(|| self.since + self.last_run * 3 / 2 + STABLE_MARGIN)
    }
}

fn is_recent(event: Option<Instant>, now: Instant) -> bool {
    event.is_some_and(|time| now - time < EVENT_TTL)
}

const OUT_OF_MEMORY: &str = "was killed for lack of memory";
const WAS_SICK: &str = "was unhealthy, and has not recovered";
/// A container that outlives a signal or a lack of memory by this long has survived it.
const EVENT_TTL: Duration = Duration::from_secs(60);
/// What follows an event this soon is the work of the daemon or a supervisor.
const AUTOMATIC_MAX: Duration = Duration::from_secs(3);
/// SIGINT and SIGTERM. Neither Ctrl-C in a terminal nor Podman 4.3 sends a stop event.
const STOP_SIGNAL_CODES: [i32; 2] = [130, 143];
const START_ERROR_CODE: i32 = 128;
const STOP_MEMORY: Duration = Duration::from_secs(600);
const SHORT_RUN_MAX: Duration = Duration::from_secs(60);
const LOOP_RUNS_MIN: u32 = 3;
const STABLE_MARGIN: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::ContainerEvent::{Created, Exited, OutOfMemory, Removed, Started, StopRequested};
    use super::ContainerPhase::{Inactive, Serving, Starting, Suspended, Unhealthy};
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
    fn exit_by_a_stop_signal_is_a_stop_only_on_podman() {
        check(&[Exited(143).on_podman()], 99, Inactive, "");
        // The list may show the exit before its event.
        check(&[Exited(143), Exited(143).on_podman()], 99, Inactive, "");
        check(&[Exited(137).on_podman()], 99, Inactive, "exited with code 137");
        check(&[Exited(143)], 99, Inactive, "exited with code 143");
    }

    #[test]
    fn stop_that_is_seen_after_its_exit_leaves_the_next_run_no_failure() {
        check(&[Exited(137), StopRequested, Started], 0, Starting, "is starting");
        check(&[Exited(143), Removed, Created, Started], 0, Starting, "is starting");
        let after_crash = [Exited(1), Started, Exited(143), Removed, Started];
        check(&after_crash, 0, Starting, "exited with code 1");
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
    fn only_an_automatic_removal_leaves_a_failure() {
        check(&[Exited(1), Removed], 99, Inactive, "exited with code 1");
        check(&[StopRequested, Created, Removed], 99, Inactive, "failed to start");
        check(&[StopRequested, Exited(137), Removed], 99, Inactive, "");
        check(&[Exited(130), Removed], 99, Inactive, "");
        let now = Instant::now();
        let mut history = ContainerHistory::new(now);
        history.record(Exited(1), now);
        history.record(Removed, now + Duration::from_secs(5));
        assert_eq!(history.judge(Inactive, now), None);
    }

    #[test]
    fn restart_is_no_recovery_from_unhealthy_but_a_long_stop_is_a_fresh_start() {
        for (stop_seconds, expected) in
            [(1, InstanceFailure::Withdrawn), (700, InstanceFailure::Unconfirmed)]
        {
            let now = Instant::now();
            let mut history = ContainerHistory::new(now);
            history.judge(Unhealthy, now);
            assert_eq!(history.judge(Suspended, now), None);
            [StopRequested, Exited(0)].into_iter().for_each(|event| history.record(event, now));
            let now = now + Duration::from_secs(stop_seconds);
            assert_eq!(history.judge(Inactive, now), None);
            history.record(Started, now);
            assert_eq!(history.judge(Starting, now).map(|(kind, _)| kind), Some(expected));
            assert_eq!(history.judge(Serving, now), None);
        }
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
