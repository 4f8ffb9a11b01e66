//! The messages about one site in simulated time.

use std::time::{Duration, Instant};

use crate::delivery::DeliveryState;
use crate::ledger::Ledger;
use crate::observation::{AlertKey, LocalReport};
use crate::polling::combine;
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

    pub fn open_alerts(&self) -> Vec<AlertKey> {
        self.ledger.open_alerts().map(|alert| alert.key.clone()).collect()
    }

    /// Takes a node's report on [`Self::open_alerts`]. Returns the text of the messages that a
    /// destination gets.
    pub fn poll(&mut self, now_ms: u64, report: LocalReport) -> Vec<String> {
        let observations = combine(&self.ledger, vec![(String::new(), report)], &[]);
        let state = DeliveryState { cursor: self.ledger.last_id(), ..DeliveryState::default() };
        let delay = config::static_config::Alerts::default().delay.as_std();
        let tick =
            Tick { now: self.start + Duration::from_millis(now_ms), unix_millis: now_ms, delay };
        if let Some(next) = self.tracker.step(&self.ledger, observations, tick) {
            self.ledger = next;
        }
        state.backlog(&self.ledger).iter().map(|message| message.view().text).collect()
    }
}
