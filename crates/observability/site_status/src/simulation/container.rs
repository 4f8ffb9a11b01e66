//! A container whose events pass the provider's real state machine, in any order.

use std::collections::VecDeque;
use std::time::Instant;

use fastrand::Rng;
use provider_api::{ContainerEvent, ContainerHistory, ContainerPhase, InstanceFailure};

use super::model::Fault;

pub(super) struct Container {
    history: ContainerHistory,
    actual: ContainerPhase,
    /// What the provider has last read in the daemon's list.
    listed: ContainerPhase,
    /// On their way to the provider, with their times of arrival.
    signs: VecDeque<(u64, Sign)>,
    pub(super) failure: Option<(InstanceFailure, String)>,
}

#[derive(Clone, Copy)]
enum Sign {
    Event(ContainerEvent),
    Listed(ContainerPhase),
}

impl Container {
    pub(super) fn new(start: Instant) -> Self {
        Self {
            history: ContainerHistory::new(start),
            actual: ContainerPhase::Serving,
            listed: ContainerPhase::Serving,
            signs: VecDeque::new(),
            failure: None,
        }
    }

    pub(super) fn is_routed(&self) -> bool {
        self.listed == ContainerPhase::Serving
    }

    /// Returns `true` if the provider has something new to deliver.
    pub(super) fn advance(
        &mut self,
        time: u64,
        now: Instant,
        fault: Option<Fault>,
        random: &mut Rng,
    ) -> bool {
        self.change_phase(time, fault, random);
        if self.signs.is_empty() && self.is_routed() && self.failure.is_none() {
            return false;
        }
        let before = (self.is_routed(), self.failure.take());
        while let Some((_, sign)) = self.signs.pop_front_if(|(arrival, _)| *arrival <= time) {
            match sign {
                Sign::Event(event) => self.history.record(event, now),
                Sign::Listed(phase) => self.listed = phase,
            }
        }
        self.failure = self.history.judge(self.listed, now);
        before != (self.is_routed(), self.failure.clone())
    }

    /// The signs of one change arrive in a random order, within two seconds.
    fn change_phase(&mut self, time: u64, fault: Option<Fault>, random: &mut Rng) {
        use ContainerEvent::{Exited, OutOfMemory, Started, StopRequested};
        let (phase, events): (_, &[_]) = match fault {
            Some(Fault::Stop) => (ContainerPhase::Inactive, &[StopRequested, Exited(137)]),
            Some(Fault::Crash) if random.bool() => {
                (ContainerPhase::Inactive, &[OutOfMemory, Exited(137)])
            }
            Some(Fault::Crash) => (ContainerPhase::Inactive, &[Exited(137)]),
            Some(Fault::CrashLoop) if time.is_multiple_of(13) => {
                (ContainerPhase::Restarting, &[Exited(1)])
            }
            Some(Fault::Unhealthy) => (ContainerPhase::Unhealthy, &[]),
            _ => (ContainerPhase::Serving, &[Started]),
        };
        if std::mem::replace(&mut self.actual, phase) == phase {
            return;
        }
        let mut signs = Vec::from_iter(events.iter().copied().map(Sign::Event));
        signs.push(Sign::Listed(phase));
        random.shuffle(&mut signs);
        self.signs.extend(signs.into_iter().map(|sign| (time + random.u64(..=2), sign)));
    }
}
