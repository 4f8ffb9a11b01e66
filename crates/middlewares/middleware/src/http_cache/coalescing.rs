//! Request coalescing: tracks in-flight upstream fetches so that many clients can wait for one
//! response.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

/// A cache's in-flight fetches, by key hash. On a hash collision, requests merely wait for each
/// other.
#[derive(Default)]
pub(super) struct InFlightFetches([Mutex<Shard>; SHARD_COUNT]);

type Shard = HashMap<u64, watch::Receiver<bool>>;

const SHARD_COUNT: usize = 16;

/// Guard that makes its holder the leader of a fetch until it is dropped.
pub(super) struct LeaderGuard {
    fetches: Arc<InFlightFetches>,
    key_hash: u64,
    /// Dropping the sender wakes the waiters.
    completion_sender: watch::Sender<bool>,
}

pub(super) enum FetchRole {
    Leads(LeaderGuard),
    /// Another request is fetching. The channel changes on failure and closes on success.
    Waits(watch::Receiver<bool>),
}

impl InFlightFetches {
    /// Becomes the leader of a fetch, or waits for the current leader. `stalled_leader` identifies
    /// a leader that timed out and may be replaced.
    pub(super) fn lead_or_wait(
        self: &Arc<Self>,
        key_hash: u64,
        stalled_leader: Option<&watch::Receiver<bool>>,
    ) -> FetchRole {
        let mut shard = self.lock_shard(key_hash);
        let entry = shard.entry(key_hash);
        if let Entry::Occupied(entry) = &entry
            && !stalled_leader
                .is_some_and(|stalled_leader| stalled_leader.same_channel(entry.get()))
        {
            return FetchRole::Waits(entry.get().clone());
        }
        let (completion_sender, receiver) = watch::channel(false);
        match entry {
            Entry::Occupied(mut entry) => _ = entry.insert(receiver),
            Entry::Vacant(entry) => _ = entry.insert(receiver),
        }
        FetchRole::Leads(LeaderGuard { fetches: Arc::clone(self), key_hash, completion_sender })
    }

    fn lock_shard(&self, key_hash: u64) -> MutexGuard<'_, Shard> {
        let shard = &self.0[key_hash as usize % SHARD_COUNT];
        shard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LeaderGuard {
    /// Signals failure, so that all waiters send their own requests concurrently.
    pub(super) fn signal_failure(self) {
        let _ = self.completion_sender.send(true);
    }
}

impl Drop for LeaderGuard {
    fn drop(&mut self) {
        let mut shard = self.fetches.lock_shard(self.key_hash);
        // Another leader may have replaced this one.
        let is_own = |receiver: &watch::Receiver<bool>| {
            receiver.same_channel(&self.completion_sender.subscribe())
        };
        if shard.get(&self.key_hash).is_some_and(is_own) {
            shard.remove(&self.key_hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lead(
        flights: &Arc<InFlightFetches>,
        stalled_leader: Option<&watch::Receiver<bool>>,
    ) -> Option<LeaderGuard> {
        match flights.lead_or_wait(7, stalled_leader) {
            FetchRole::Leads(lead) => Some(lead),
            FetchRole::Waits(_) => None,
        }
    }

    #[test]
    fn waiters_block_until_leader_fetch_ends() {
        let flights = Arc::<InFlightFetches>::default();
        let first = lead(&flights, None).expect("nobody asks yet");
        let FetchRole::Waits(mut waiting) = flights.lead_or_wait(7, None) else {
            panic!("one asks")
        };
        assert!(!waiting.has_changed().expect("it goes on"));
        drop(first);
        assert!(waiting.has_changed().is_err());
        assert!(lead(&flights, None).is_some());
        waiting.mark_unchanged();
    }

    #[test]
    fn only_one_waiting_request_takes_over_a_stalled_cache_fetch() {
        let flights = Arc::<InFlightFetches>::default();
        let first = lead(&flights, None).expect("nobody asks yet");
        let FetchRole::Waits(stalled_leader) = flights.lead_or_wait(7, None) else {
            panic!("one asks")
        };
        let second = lead(&flights, Some(&stalled_leader)).expect("the first is late");
        assert!(lead(&flights, Some(&stalled_leader)).is_none());
        drop(first);
        assert!(lead(&flights, None).is_none());
        drop(second);
        assert!(lead(&flights, None).is_some());
    }
}
