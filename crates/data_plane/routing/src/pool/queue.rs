//! Per-server concurrency limits, and the queue of requests and connections that wait for a slot.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use balance::{Abandonment, CoarseInstant};
use tokio::time::timeout;

use super::{Pick, ServerPool};
use crate::InFlightGuard;
use crate::wait_list::{ServingOrder, Ticket, WaitList};

/// Why a queued request got no server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueError {
    Full,
    TimedOut,
    /// Newer requests go first, and this one's client would leave before its turn.
    Overtaken,
    NoHealthyServer,
    ClientGone,
}

/// The index of a server, and a reserved in-flight slot on it.
type Slot = (usize, InFlightGuard);

/// How often a queued request picks again. Reloads and recovered servers send no notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ServerPool {
    /// Returns `true` if any server has `maxConnections`.
    pub fn has_limits(&self) -> bool {
        self.policy.has_limits
    }

    /// Returns the number of queued requests or connections.
    pub fn queue_length(&self) -> usize {
        self.policy.queue.length.load(Ordering::Relaxed)
    }

    /// Returns the record of queued requests that their clients have abandoned. Only HTTP keeps it.
    pub fn abandonment(&self) -> &Abandonment {
        &self.policy.queue.abandonment
    }

    /// Keeps the slot of a request that is about to end, if its server has a limit.
    pub fn inherit_slot(&self, index: usize) -> Option<InFlightGuard> {
        let endpoint = self.endpoint(index);
        let has_limit = endpoint.in_flight_limit.load(Ordering::Relaxed) > 0;
        has_limit.then(|| InFlightGuard::inherit(endpoint, &self.policy.queue))
    }

    /// Acquires a slot on the picked server or an equivalent one, unless that overtakes a queued
    /// request.
    pub fn try_acquire_slot(&self, pick: &Pick, failed: &[u64]) -> Option<Slot> {
        self.is_first_in_line(pick).then(|| self.take_slot(pick, failed, false))?
    }

    /// Queues for a slot. `pick` runs whenever one may be free, and picks from the current version
    /// of the pool. Returns its last pick, and a slot in that pool.
    ///
    /// # Errors
    /// If the queue is full, its timeout expires, or `pick` fails.
    pub async fn wait_for_slot(
        &self,
        failed: &[u64],
        mut pick: impl FnMut() -> Result<(Arc<Self>, Pick), QueueError>,
    ) -> Result<(Pick, Slot), QueueError> {
        let (mut pool, mut picked) = pick()?;
        if let Some(slot) = pool.try_acquire_slot(&picked, failed) {
            return Ok((picked, slot));
        }
        let (_queued, ahead) = CountGuard::new(&self.policy.queue.length);
        if (1..=ahead).contains(&self.policy.queue_length_max) {
            return Err(QueueError::Full);
        }
        let (ticket, queued_at) = (Ticket::draw(), Instant::now());
        let abandonment = &self.policy.queue.abandonment;
        let waiting = async {
            loop {
                let owner = Arc::clone(&pool);
                let list = owner.wait_list(&picked);
                // A slot may have been freed before this request joined the list.
                let mut may_acquire = pool.is_first_in_line(&picked);
                let waiter = list.join(ticket);
                let (mut has_turn, mut has_waited) = (false, false);
                loop {
                    if may_acquire && let Some(slot) = pool.take_slot(&picked, failed, has_turn) {
                        drop(waiter);
                        // More than one slot may be free.
                        if pool.endpoint(slot.0).has_capacity() {
                            slot.1.notify_free_slot();
                        }
                        return Ok((picked, slot));
                    }
                    // Picks may alternate between two servers. Switching lists immediately would
                    // starve other requests.
                    if has_waited && !std::ptr::eq(pool.wait_list(&picked), list) {
                        break;
                    }
                    let now = CoarseInstant::from_instant(Instant::now());
                    // The oldest request stays, and shows whether clients still give up.
                    if abandonment.is_hopeless(queued_at.elapsed(), now) && !waiter.is_oldest() {
                        return Err(QueueError::Overtaken);
                    }
                    list.set_order(match abandonment.serves_newest_first(now) {
                        true => ServingOrder::NewestFirst,
                        false => ServingOrder::OldestFirst,
                    });
                    has_turn = timeout(POLL_INTERVAL, waiter.take_turn()).await.is_ok();
                    (has_waited, may_acquire) = (true, has_turn || waiter.is_next());
                    (pool, picked) = pick().inspect_err(|_| {
                        if has_turn {
                            list.offer_turn();
                        }
                    })?;
                }
            }
        };
        timeout(self.policy.queue_timeout, waiting).await.unwrap_or(Err(QueueError::TimedOut))
    }

    fn wait_list(&self, pick: &Pick) -> &WaitList {
        match pick.is_pinned {
            true => &self.endpoint(pick.index).pinned_waiters,
            false => &self.policy.queue.shared,
        }
    }

    fn is_first_in_line(&self, pick: &Pick) -> bool {
        let serves_shared = self.endpoint(pick.index).is_admin_enabled();
        self.wait_list(pick).is_empty() && (!serves_shared || self.policy.queue.shared.is_empty())
    }

    /// Acquires a slot on the picked server, or on one of the same rank, in its zone if possible.
    /// An avoided server that still responds takes what the others have no room for.
    fn take_slot(&self, pick: &Pick, failed: &[u64], has_turn: bool) -> Option<Slot> {
        let acquire = |index: usize| {
            let endpoint = self.endpoint(index);
            // Requests pinned to a server take precedence there.
            let is_allowed = pick.is_pinned || has_turn || endpoint.pinned_waiters.is_empty();
            let slot = is_allowed.then(|| InFlightGuard::try_acquire(endpoint, &self.policy.queue));
            Some((index, slot??))
        };
        acquire(pick.index).or_else(|| {
            let now = CoarseInstant::from_instant(Instant::now());
            let own = self.rank(pick.index, now, failed).filter(|_| !pick.is_pinned)?;
            let is_equivalent = |index: &usize| self.rank(*index, now, failed) == Some(own);
            let is_beside = |index: &usize| self.is_remote(*index) == self.is_remote(pick.index);
            let is_across = |index: &usize| !is_beside(index) && is_equivalent(index);
            let takes_overflow = |index: &usize| {
                self.rank(*index, now, failed).is_some_and(|it| it.differs_only_in_avoidance(own))
                    && !self.endpoint(*index).results.is_unresponsive(now)
            };
            self.indexes()
                .filter(is_beside)
                .filter(is_equivalent)
                .find_map(acquire)
                .or_else(|| acquire(self.pick_spillover(now, is_across)?))
                // Another worker may have taken that slot.
                .or_else(|| self.indexes().filter(is_across).find_map(acquire))
                .or_else(|| self.indexes().filter(takes_overflow).find_map(acquire))
        })
    }
}

/// Counts a request until it is dropped.
struct CountGuard<'a>(&'a AtomicUsize);

impl<'a> CountGuard<'a> {
    /// Also returns the previous count.
    fn new(count: &'a AtomicUsize) -> (Self, usize) {
        (Self(count), count.fetch_add(1, Ordering::SeqCst))
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
