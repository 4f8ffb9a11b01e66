//! Per-server concurrency limits, and the queue of requests and connections that wait for a slot.

#[cfg(test)]
mod tests;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use tokio::time::timeout;

use super::{Pick, ServerPool};
use crate::InFlightGuard;
use crate::wait_list::WaitList;

/// Why a queued request got no server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueError {
    Full,
    TimedOut,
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
        let waiting = async {
            loop {
                let owner = Arc::clone(&pool);
                let list = owner.wait_list(&picked);
                // A slot may have been freed before this request joined the list.
                let mut may_acquire = pool.is_first_in_line(&picked);
                let _waiting = CountGuard::new(&list.waiter_count);
                let (mut head, mut advancing) =
                    (list.head.try_acquire().ok(), pin!(list.head.acquire()));
                let (mut is_notified, mut has_waited) = (false, false);
                loop {
                    if may_acquire && let Some(slot) = pool.take_slot(&picked, failed, is_notified)
                    {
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
                    let turn = async {
                        if head.is_none() {
                            head = advancing.as_mut().await.ok();
                        }
                        list.slot_freed.notified().await;
                    };
                    is_notified = timeout(POLL_INTERVAL, turn).await.is_ok();
                    (has_waited, may_acquire) = (true, head.is_some());
                    (pool, picked) = pick().inspect_err(|_| {
                        if is_notified {
                            list.slot_freed.notify_one();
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
    /// `is_notified` means that it is this request's turn.
    fn take_slot(&self, pick: &Pick, failed: &[u64], is_notified: bool) -> Option<Slot> {
        let acquire = |index: usize| {
            let endpoint = self.endpoint(index);
            // Requests pinned to a server take precedence there.
            let is_allowed = pick.is_pinned || is_notified || endpoint.pinned_waiters.is_empty();
            let slot = is_allowed.then(|| InFlightGuard::try_acquire(endpoint, &self.policy.queue));
            Some((index, slot??))
        };
        acquire(pick.index).or_else(|| {
            let now = CoarseInstant::from_instant(Instant::now());
            let own = self.rank(pick.index, now, failed).filter(|_| !pick.is_pinned)?;
            let is_equivalent = |index: &usize| self.rank(*index, now, failed) == Some(own);
            let is_beside = |index: &usize| self.is_remote(*index) == self.is_remote(pick.index);
            let is_across = |index: &usize| !is_beside(index) && is_equivalent(index);
            self.indexes()
                .filter(is_beside)
                .filter(is_equivalent)
                .find_map(acquire)
                .or_else(|| acquire(self.pick_spillover(now, is_across)?))
                // Another worker may have taken that slot.
                .or_else(|| self.indexes().filter(is_across).find_map(acquire))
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
