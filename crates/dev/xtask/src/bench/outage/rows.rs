//! The rows of the table, and Ferrovia's goals.

use std::time::Duration;

use super::clients::{Counts, Method};
use super::contenders::Settings;

pub(super) const ROWS: [Row; 15] = [
    Row::new("killed", Failure::Killed, Protocol::Http),
    Row::new("power-off", Failure::PowerOff, Protocol::Http),
    Row::new("frozen", Failure::Frozen, Protocol::Http),
    Row::new("slow", Failure::Slow, Protocol::Http),
    Row::new("errors", Failure::Errors, Protocol::Http),
    Row::new("resets", Failure::Resets, Protocol::Http),
    Row::new("restart", Failure::Restart, Protocol::Http),
    Row::new("spike", Failure::Spike, Protocol::Http).without_check(),
    Row::new("power-off-no-check", Failure::PowerOff, Protocol::Http).without_check(),
    Row::new("power-off-tcp", Failure::PowerOff, Protocol::Tcp),
    Row::new("power-off-tls", Failure::PowerOff, Protocol::Tls),
    Row::new("power-off-h2c", Failure::PowerOff, Protocol::H2c),
    Row::new("lossy", Failure::LossyLink, Protocol::Http).without_check(),
    Row::new("lossy-tls", Failure::LossyLink, Protocol::Tls).without_check(),
    Row::new("lossy-h2c", Failure::LossyLink, Protocol::H2c).without_check(),
];

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) failure: Failure,
    pub(super) protocol: Protocol,
    pub(super) has_check: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Failure {
    Killed,
    PowerOff,
    Frozen,
    Slow,
    Errors,
    Resets,
    Restart,
    Spike,
    LossyLink,
}

/// The protocol between the proxy and its upstreams.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    Http,
    Tcp,
    Tls,
    H2c,
}

impl Row {
    const fn new(name: &'static str, failure: Failure, protocol: Protocol) -> Self {
        Self { name, failure, protocol, has_check: true }
    }

    const fn without_check(self) -> Self {
        Self { has_check: false, ..self }
    }

    /// Returns `Post` where a proxy must not hide the failure by sending a request again.
    pub(super) fn method(self) -> Method {
        match self.failure {
            Failure::Resets | Failure::Restart => Method::Post,
            _ => Method::Get,
        }
    }

    /// Returns how long a client of the fixed rate waits. It outlasts a restart.
    pub(super) fn timeout(self) -> Duration {
        Duration::from_secs(if self.failure == Failure::Restart { 8 } else { 5 })
    }

    /// Returns the worst acceptable counts.
    pub(super) fn goal(self, settings: Settings) -> Counts {
        let (failed, late) = match (self.failure, settings) {
            (Failure::Spike, _) => return Counts { served_percent: 80, ..Counts::default() },
            (Failure::Killed | Failure::LossyLink, _) | (Failure::Errors, Settings::Tuned) => {
                (0, 0)
            }
            (Failure::Errors | Failure::Resets, _) => (5, 0),
            // Only the requests in flight may fail. Those that wait for the upstream are late.
            (Failure::Restart, _) => (5, 800),
            (Failure::PowerOff | Failure::Frozen | Failure::Slow, Settings::Tuned) => (0, 5),
            (Failure::PowerOff, _) => (2, 10),
            (Failure::Frozen | Failure::Slow, _) => (0, 20),
        };
        Counts { failed, late, ..Counts::default() }
    }

    pub(super) fn format(self, counts: Counts) -> String {
        let Counts { failed, late, duplicates, moves, served_percent } = counts;
        match self.failure {
            Failure::LossyLink => format!("{failed} / {duplicates} / {moves}"),
            Failure::Spike => format!("{served_percent}%"),
            _ if duplicates > 0 => format!("{failed} + {late}, {duplicates} sent twice"),
            _ => format!("{failed} + {late}"),
        }
    }
}
