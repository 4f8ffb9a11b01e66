//! One outage of one service, and the order in which its held requests are released.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use routing::{ServingOrder, Ticket, WaitList, Waiter};

/// The requests that one service may hold. Further ones get their error at once.
const HELD_MAX: usize = 1000;
/// The requests that a server gets at a time until it has responded, so that the backlog does not
/// overwhelm an application that has just started.
const RELEASED_MAX: usize = 32;
/// If no released request has got a response after this, more are released.
const FIRST_RESPONSE_TIME: Duration = Duration::from_secs(1);
const EXTRA_RELEASE_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Outage {
    pub(crate) service: Arc<str>,
    pub(super) noticed_at: Instant,
    /// When holding ends.
    pub(crate) deadline: Instant,
    line: WaitList,
    progress: Mutex<Progress>,
    is_watched: AtomicBool,
}

/// Counts a released request until its attempt has ended.
pub(crate) struct Release(Arc<Outage>);

#[derive(Default)]
struct Progress {
    phase: Phase,
    released_count: usize,
    has_held: bool,
    /// The endpoint IDs of the servers that the service has had during the outage.
    servers: Vec<u64>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    NoServer,
    /// A server seems to work, but the service has not served a request yet. The oldest requests
    /// may all be long polls, which prove nothing, so `extra_count` of the newest follow.
    Releasing {
        since: Instant,
        extra_count: usize,
    },
    Over,
}

impl Outage {
    pub(super) fn new(service: &Arc<str>, deadline: Instant) -> Arc<Self> {
        Arc::new(Self {
            service: Arc::clone(service),
            noticed_at: Instant::now(),
            deadline,
            line: WaitList::default(),
            progress: Mutex::default(),
            is_watched: AtomicBool::new(false),
        })
    }

    /// Holds a request, unless too many are held.
    pub(crate) fn join(&self, ticket: Ticket) -> Option<Waiter<'_>> {
        if !std::mem::replace(&mut self.lock().has_held, true) {
            tracing::info!(service = &*self.service, "service has no server; holding its requests");
        }
        (self.line.len() < HELD_MAX).then(|| self.line.join(ticket))
    }

    /// Counts a request that has taken its turn.
    pub(crate) fn release(self: &Arc<Self>) -> Release {
        self.change(|progress| progress.released_count += 1);
        Release(Arc::clone(self))
    }

    /// Begins, continues or stops releasing requests.
    pub(super) fn set_has_server(&self, has_server: bool, now: Instant) {
        self.change(|progress| {
            progress.phase = match progress.phase {
                Phase::Over => Phase::Over,
                _ if !has_server => Phase::NoServer,
                Phase::NoServer => Phase::Releasing { since: now, extra_count: 0 },
                Phase::Releasing { since, .. } => {
                    let overdue = (now - since).saturating_sub(FIRST_RESPONSE_TIME);
                    let extra_count = overdue.div_duration_f32(EXTRA_RELEASE_INTERVAL) as usize;
                    Phase::Releasing { since, extra_count }
                }
            };
        });
    }

    /// Releases all requests.
    pub(super) fn end(&self) {
        self.change(|progress| progress.phase = Phase::Over);
    }

    pub(super) fn has_server(&self) -> bool {
        self.lock().phase != Phase::NoServer
    }

    pub(super) fn is_over(&self) -> bool {
        self.lock().phase == Phase::Over
    }

    pub(super) fn has_held(&self) -> bool {
        self.lock().has_held
    }

    /// Returns `true` the first time that it is called for a server.
    pub(super) fn is_new_server(&self, endpoint_id: u64) -> bool {
        let servers = &mut self.lock().servers;
        let is_new = !servers.contains(&endpoint_id);
        servers.extend(is_new.then_some(endpoint_id));
        is_new
    }

    /// Returns `true` for the first caller, who must follow the outage.
    pub(super) fn claim_watch(&self) -> bool {
        !self.is_watched.swap(true, Ordering::Relaxed)
    }

    fn change(&self, change: impl FnOnce(&mut Progress)) {
        let mut progress = self.lock();
        change(&mut progress);
        self.line.set_order(match progress.phase {
            Phase::Releasing { extra_count: 1.., .. } => ServingOrder::NewestFirst,
            _ => ServingOrder::OldestFirst,
        });
        self.line.set_turn_count(match progress.phase {
            Phase::NoServer => 0,
            Phase::Releasing { extra_count, .. } => {
                (RELEASED_MAX + extra_count).saturating_sub(progress.released_count)
            }
            Phase::Over => usize::MAX,
        });
    }

    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        self.0.change(|progress| progress.released_count -= 1);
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
        outage.set_has_server(true, Instant::now());
        let mut first = release_all(&outage, &mut waiters);
        assert_eq!(first.len(), 32);
        first.pop();
        assert_eq!(release_all(&outage, &mut waiters).len(), 1);
        outage.set_has_server(false, Instant::now());
        first.clear();
        assert!(release_all(&outage, &mut waiters).is_empty());
        outage.end();
        assert_eq!(release_all(&outage, &mut waiters).len(), 967);
    }
}
