//! The messages about one site in simulated time.

use std::time::{Duration, Instant};

use crate::ledger::Ledger;
use crate::observation::{AlertKey, AlertKind, Condition, Observations, Problem};
use crate::tracker::{Tick, Tracker};

/// Runs the real state machine with the default delay, for the simulation of sites.
pub struct AlertTimeline {
    tracker: Tracker,
    ledger: Ledger,
    start: Instant,
}

impl AlertTimeline {
    pub fn new(start: Instant) -> Self {
        Self { tracker: Tracker::default(), ledger: Ledger::default(), start }
    }

    /// Polls once. Returns `true` if the alert is open afterward; each change is one message.
    pub fn poll(&mut self, now_ms: u64, condition: Condition) -> bool {
        let key = AlertKey::new(AlertKind::Site, "site");
        let mut observations = Observations::default();
        observations.conditions.insert(key.clone(), condition);
        if condition == Condition::Failing {
            observations.problems.insert(key.clone(), Problem::default());
        }
        let delay = config::static_config::Alerts::default().delay.as_std();
        let tick =
            Tick { now: self.start + Duration::from_millis(now_ms), unix_millis: now_ms, delay };
        if let Some(next) = self.tracker.step(&self.ledger, observations, tick) {
            self.ledger = next;
        }
        self.ledger.is_open(&key)
    }
}
