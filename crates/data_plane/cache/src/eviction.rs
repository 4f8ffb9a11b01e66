//! S3-FIFO eviction.
//!
//! New responses enter a small queue. Those that are requested again before they reach its end move
//! to the main queue; the others are evicted. Most URLs are requested only once and must not
//! displace popular ones. In the main queue, each hit since the last pass earns another pass. A hit
//! writes one byte and moves nothing, so lookups need no lock.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};

use crate::response::CachedResponse;
use crate::sparse_table::SparseTable;

/// The eviction queues. They are modified only under the store's lock.
pub(crate) struct EvictionQueues {
    small: FifoQueue,
    main: FifoQueue,
    /// The ghost queue: hashes of URLs evicted from the small queue. These re-enter at the main
    /// queue.
    ghost_hashes: SparseTable<Cell<u64>>,
}

/// The queue that a response is in.
#[derive(Debug, Default)]
pub(crate) struct QueueTag(AtomicU8);

#[derive(Default)]
struct FifoQueue {
    responses: VecDeque<Weak<CachedResponse>>,
    /// Number of live entries.
    count: usize,
    bytes: u64,
}

const NOT_QUEUED: u8 = 0;
const SMALL_QUEUE: u8 = 1;
const MAIN_QUEUE: u8 = 2;

/// The small queue may hold a tenth of the bytes.
const SMALL_QUEUE_DIVISOR: u64 = 10;
/// Maximum reinsertions before a response is evicted regardless of its hits. Bounds how long the
/// lock is held.
const REINSERTIONS_MAX: usize = 64;
const GHOST_SLOTS: usize = 4096;

impl QueueTag {
    fn get(&self) -> u8 {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, queue: u8) {
        self.0.store(queue, Ordering::Relaxed);
    }
}

impl EvictionQueues {
    pub(crate) fn new() -> Self {
        Self {
            small: FifoQueue::default(),
            main: FifoQueue::default(),
            ghost_hashes: SparseTable::new(GHOST_SLOTS),
        }
    }

    /// Adds a response. `replaces_main` is set if it replaces one in the main queue.
    pub(crate) fn insert(&mut self, response: &Arc<CachedResponse>, replaces_main: bool) {
        let hash = response.key.url_hash;
        let is_back = self.ghost_hashes.get(hash).is_some_and(|ghost| ghost.take() == hash);
        self.push(response, if replaces_main || is_back { MAIN_QUEUE } else { SMALL_QUEUE });
    }

    fn push(&mut self, response: &Arc<CachedResponse>, queue: u8) {
        response.queue_tag.set(queue);
        let fifo = self.queue_mut(queue);
        fifo.responses.push_back(Arc::downgrade(response));
        fifo.count += 1;
        fifo.bytes += response.size;
        // Replaced responses leave dead slots behind.
        if fifo.responses.len() > 2 * fifo.count + DEAD_SLOTS_MAX {
            fifo.responses.retain(|response| {
                response.upgrade().is_some_and(|response| response.queue_tag.get() == queue)
            });
        }
    }

    pub(crate) fn contains(&self, response: &CachedResponse) -> bool {
        response.queue_tag.get() != NOT_QUEUED
    }

    /// Removes a response. Returns `true` if it was in the main queue.
    pub(crate) fn remove(&mut self, response: &CachedResponse) -> bool {
        let queue = response.queue_tag.get();
        if queue != NOT_QUEUED {
            response.queue_tag.set(NOT_QUEUED);
            let fifo = self.queue_mut(queue);
            fifo.count -= 1;
            fifo.bytes -= response.size;
        }
        queue == MAIN_QUEUE
    }

    /// Removes and returns the next response to evict.
    pub(crate) fn pop_victim(&mut self) -> Option<Arc<CachedResponse>> {
        let mut spared = 0;
        loop {
            let all = self.small.bytes + self.main.bytes;
            let is_new_long = self.small.bytes * SMALL_QUEUE_DIVISOR >= all || self.main.count == 0;
            let queue = if is_new_long && self.small.count > 0 { SMALL_QUEUE } else { MAIN_QUEUE };
            let response = self.queue_mut(queue).responses.pop_front()?.upgrade();
            let Some(response) = response.filter(|it| it.queue_tag.get() == queue) else {
                continue;
            };
            let uses = response.decrement_hit_count();
            self.remove(&response);
            let is_spared = if queue == SMALL_QUEUE { uses > 1 } else { uses > 0 };
            if is_spared && spared < REINSERTIONS_MAX {
                spared += 1;
                self.push(&response, MAIN_QUEUE);
                continue;
            }
            if queue == SMALL_QUEUE {
                let hash = response.key.url_hash;
                self.ghost_hashes.get_or_allocate(hash).set(hash);
            }
            return Some(response);
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.small.count + self.main.count
    }

    fn queue_mut(&mut self, queue: u8) -> &mut FifoQueue {
        if queue == MAIN_QUEUE { &mut self.main } else { &mut self.small }
    }
}

/// Number of dead slots tolerated before compaction.
const DEAD_SLOTS_MAX: usize = 1024;
