//! Whether a server can be reached. HTTP, TCP and UDP share these rules.
//!
//! `machine.rs` is the server's state machine. It takes events and the time, and returns actions
//! and its next deadline. `connection.rs` judges single connections by what their peer
//! acknowledges. This file shares the machine between workers, and publishes its state.

mod connection;
mod machine;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;

pub use self::connection::{
    DeliveryCheck, DeliveryWatch, FAST_KEEP_ALIVE_INTERVAL, SignOfLife, WaitingRequest,
    accepts_early_keep_alive, relay_check_times,
};
pub use self::machine::{
    PROBE_TIMEOUT, ProbeAction, ProbeOutcome, ProbeStep, ProberId, ReachabilityMachine,
    ServerEvent, ServerState,
};
use crate::CoarseInstant;

/// A server's state machine, and its published state.
#[derive(Debug, Default)]
pub struct SharedReachability {
    /// A copy of the machine's leases.
    leases: [AtomicU64; 4],
    demanded_at: AtomicU64,
    machine: ArcSwap<ReachabilityMachine>,
}

impl SharedReachability {
    /// Returns the state. For a reachable server, that takes one load.
    #[inline]
    pub fn state(&self, now: CoarseInstant) -> ServerState {
        ServerState::from_leases(|index| self.lease(index), now)
    }

    /// Returns the worst state since the server last proved reachable, even if it has lapsed.
    #[inline]
    pub fn worst_state(&self) -> ServerState {
        self.state(CoarseInstant::MIN)
    }

    /// Returns `true` if requests must open no connection to the server until a probe has passed.
    #[inline]
    pub fn awaits_probe(&self, now: CoarseInstant) -> bool {
        self.lease(3) > now
    }

    /// Reports an event. Only a failure or a recovery runs the machine.
    #[inline]
    pub fn record(&self, event: ServerEvent, now: CoarseInstant) {
        let is_news = event != ServerEvent::Responded
            || self.worst_state() != ServerState::Reachable && self.state(now).ends_with_response();
        if is_news {
            self.update(|machine| machine.handle_event(event, now));
        }
    }

    /// Makes the server reachable, and ends its probes.
    pub fn reset(&self) {
        if self.worst_state() != ServerState::Reachable || self.awaits_probe(CoarseInstant::MIN) {
            self.update(ReachabilityMachine::reset);
        }
    }

    /// Returns the machine as it is now.
    pub fn machine(&self) -> Arc<ReachabilityMachine> {
        self.machine.load_full()
    }

    /// Runs the machine, and publishes its state. `change` runs again if another worker was faster.
    #[cold]
    pub fn update<T>(&self, change: impl Fn(&mut ReachabilityMachine) -> T) -> T {
        loop {
            let old = self.machine();
            let mut new = ReachabilityMachine::clone(&old);
            let result = change(&mut new);
            if Arc::ptr_eq(&self.machine.compare_and_swap(&old, Arc::new(new)), &old) {
                self.publish();
                return result;
            }
        }
    }

    /// Records that a request might have used the server, were it not unreachable.
    pub fn record_demand(&self, now: CoarseInstant) {
        if self.state(now).is_unreachable() && self.demanded_at() < now {
            self.demanded_at.store(now.to_bits(), Ordering::Relaxed);
        }
    }

    /// Returns the time of the last such request.
    pub fn demanded_at(&self) -> CoarseInstant {
        CoarseInstant::from_bits(self.demanded_at.load(Ordering::Relaxed))
    }

    /// Returns until when the server is in this state or a worse one.
    pub(crate) fn held_until(&self, state: ServerState) -> CoarseInstant {
        (state as usize).checked_sub(1).map_or(CoarseInstant::MAX, |index| self.lease(index))
    }

    /// Repeats if it may have overwritten the leases of a later update.
    fn publish(&self) {
        loop {
            let leases = self.machine().leases();
            for (published, lease) in self.leases.iter().zip(leases) {
                published.store(lease.to_bits(), Ordering::SeqCst);
            }
            if self.machine().leases() == leases {
                return;
            }
        }
    }

    #[inline]
    fn lease(&self, index: usize) -> CoarseInstant {
        CoarseInstant::from_bits(self.leases[index].load(Ordering::Relaxed))
    }
}
