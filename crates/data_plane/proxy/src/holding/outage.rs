//! One outage of one service, and the order in which its held requests are released.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use routing::{ServingOrder, Ticket, WaitList, Waiter};

/// The requests that one service may hold. Further ones get their error at once.
const HELD_MAX: usize = 1000;
/// The requests that a server gets at a time until it has responded, so that the backlog does not
/// overwhelm an application that has just started.
const RELEASED_MAX: usize = 32;

pub(crate) struct Outage {
    pub(crate) service: Arc<str>,
    /// When holding ends.
    pub(crate) deadline: Instant,
    line: WaitList,
    gate: Mutex<Gate>,
    has_prober: AtomicBool,
}

/// What has shown that a service has no server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutageSign {
    /// No server accepts connections or passes its health check, or none is left.
    NoServer,
    /// A request was dropped on a new connection. It may only have crashed its handler.
    DroppedRequest,
    /// A probe was dropped too, as by Docker's published port while the application starts.
    DroppedProbe,
}

/// Counts a released request until its attempt has ended.
pub(crate) struct Release(Arc<Outage>);

#[derive(Default)]
struct Gate {
    phase: Phase,
    /// Whether there has been more than a dropped request.
    is_confirmed: bool,
    drops_connections: bool,
    released_count: usize,
    /// The requests that may be released beyond [`RELEASED_MAX`].
    extra_count: usize,
    /// Whether it has held a request since it was confirmed.
    has_held: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Closed,
    /// A probe has passed, but the service has not served a request yet.
    Open,
    Over,
}

impl Outage {
    pub(super) fn new(service: &Arc<str>, deadline: Instant) -> Arc<Self> {
        Arc::new(Self {
            service: Arc::clone(service),
            deadline,
            line: WaitList::default(),
            gate: Mutex::default(),
            has_prober: AtomicBool::new(false),
        })
    }

    /// Holds a request, unless too many are held.
    pub(crate) fn join(&self, ticket: Ticket) -> Option<Waiter<'_>> {
        let mut gate = self.lock();
        if gate.is_confirmed && !std::mem::replace(&mut gate.has_held, true) {
            tracing::info!(service = &*self.service, "service has no server; holding its requests");
        }
        drop(gate);
        (self.line.len() < HELD_MAX).then(|| self.line.join(ticket))
    }

    /// Counts a request that has taken its turn.
    pub(crate) fn release(self: &Arc<Self>) -> Release {
        self.change(|gate| gate.released_count += 1);
        Release(Arc::clone(self))
    }

    /// Stops releasing requests until the next probe passes.
    pub(crate) fn record(&self, sign: OutageSign) {
        self.change(|gate| {
            if gate.phase != Phase::Over {
                gate.phase = Phase::Closed;
                gate.extra_count = 0;
                gate.is_confirmed |= sign != OutageSign::DroppedRequest;
                gate.drops_connections |= sign == OutageSign::DroppedProbe;
            }
        });
    }

    /// Begins to release requests.
    pub(super) fn open(&self) {
        self.change(|gate| {
            if gate.phase == Phase::Closed {
                gate.phase = Phase::Open;
            }
        });
    }

    /// Releases the newest request too. The oldest may all be long polls, which prove nothing.
    pub(super) fn release_extra(&self) {
        self.change(|gate| gate.extra_count += 1);
    }

    /// Releases all requests.
    pub(super) fn end(&self) {
        self.change(|gate| gate.phase = Phase::Over);
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.lock().is_confirmed
    }

    /// Returns `true` if a released write could be lost, because connections are accepted in vain.
    pub(crate) fn drops_connections(&self) -> bool {
        self.lock().drops_connections
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().phase == Phase::Closed
    }

    pub(super) fn is_over(&self) -> bool {
        self.lock().phase == Phase::Over
    }

    pub(super) fn has_held(&self) -> bool {
        self.lock().has_held
    }

    /// Returns `true` for the first caller, who must run the probes.
    pub(super) fn claim_probes(&self) -> bool {
        !self.has_prober.swap(true, Ordering::Relaxed)
    }

    fn change(&self, change: impl FnOnce(&mut Gate)) {
        let mut gate = self.lock();
        change(&mut gate);
        self.line.set_order(match gate.phase == Phase::Open && gate.extra_count > 0 {
            true => ServingOrder::NewestFirst,
            false => ServingOrder::OldestFirst,
        });
        self.line.set_turn_count(match gate.phase {
            Phase::Closed => 0,
            Phase::Open => (RELEASED_MAX + gate.extra_count).saturating_sub(gate.released_count),
            Phase::Over => usize::MAX,
        });
    }

    fn lock(&self) -> MutexGuard<'_, Gate> {
        self.gate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        self.0.change(|gate| gate.released_count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    /// Lets the waiters take their turns, and removes those that have.
    fn release_all(outage: &Arc<Outage>, waiters: &mut Vec<Waiter<'_>>) -> Vec<Release> {
        let mut releases = Vec::new();
        let has_turn = |waiter: &Waiter<'_>| {
            pin!(waiter.take_turn()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
        };
        while let Some(index) = waiters.iter().rposition(has_turn) {
            assert_eq!(index, 0, "the oldest goes first");
            waiters.remove(index);
            releases.push(outage.release());
        }
        releases
    }

    #[test]
    fn a_thousand_are_held_and_released_in_batches_until_the_server_responds() {
        let outage = Outage::new(&"shop@file".into(), Instant::now());
        let mut waiters = Vec::from_iter((0..1200).filter_map(|_| outage.join(Ticket::draw())));
        assert_eq!(waiters.len(), 1000);
        assert!(release_all(&outage, &mut waiters).is_empty());
        outage.open();
        let mut first = release_all(&outage, &mut waiters);
        assert_eq!(first.len(), 32);
        first.pop();
        assert_eq!(release_all(&outage, &mut waiters).len(), 1);
        outage.record(OutageSign::NoServer);
        first.clear();
        assert!(release_all(&outage, &mut waiters).is_empty());
        outage.end();
        assert_eq!(release_all(&outage, &mut waiters).len(), 967);
    }
}
