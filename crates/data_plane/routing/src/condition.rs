//! Whether a server gets new clients, and who has decided that: the operator, a health check, the
//! prober of its connectivity, or its results.

use balance::{AdminState, CoarseInstant};

use crate::Endpoint;

/// The state of a server, as alerts and status pages see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    InUse,
    /// It gets new clients only if no server is better.
    LastResort(Demotion),
    Out(Removal),
}

/// Why other servers are preferred, from the strongest reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demotion {
    /// Its results have crossed the threshold of `outlierDetection`.
    Ejected,
    /// It refuses connections, or is silent.
    Unreachable,
    /// Its results are much worse than those of its peers.
    Avoided,
}

/// Why a server gets no new clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It is drained, or in maintenance.
    Operator,
    /// It has failed its health check, or its results have crossed the threshold of a passive one.
    Down,
}

impl Endpoint {
    pub fn condition(&self, now: CoarseInstant) -> Condition {
        if self.overrides.admin_state() != AdminState::Ready {
            Condition::Out(Removal::Operator)
        } else if !self.health.is_up(now) {
            Condition::Out(Removal::Down)
        } else if self.health.is_ejected(now) {
            Condition::LastResort(Demotion::Ejected)
        } else if self.state(now).is_unreachable() {
            Condition::LastResort(Demotion::Unreachable)
        } else if self.results.is_avoided(now) {
            Condition::LastResort(Demotion::Avoided)
        } else {
            Condition::InUse
        }
    }

    /// Returns `true` if the server is in use, or only avoided.
    pub fn is_available(&self, now: CoarseInstant) -> bool {
        matches!(self.condition(now), Condition::InUse | Condition::LastResort(Demotion::Avoided))
    }
}
