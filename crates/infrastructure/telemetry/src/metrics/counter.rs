//! hot path
//!
//! A single-writer counter.

use std::sync::atomic::{AtomicU64, Ordering};

/// One worker's counter. Other threads may read it at any time and see a slightly stale value.
#[derive(Default)]
pub(super) struct LocalCounter(AtomicU64);

impl LocalCounter {
    /// Increments the counter. Only one thread calls this, so a load and a store suffice.
    pub(super) fn add(&self, amount: u64) {
        let sum = self.0.load(Ordering::Relaxed).wrapping_add(amount);
        self.0.store(sum, Ordering::Relaxed);
    }

    pub(super) fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
