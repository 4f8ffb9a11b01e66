//! hot path
//!
//! Lock-free records of recent invalidations and uncacheable URLs, shared by all workers. URLs
//! share slots, so false positives are possible; one only costs an upstream request.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::sparse_table::SparseTable;

const SLOTS: usize = 4096;

/// Invalidation times per URL. A response requested before an invalidation is outdated when it
/// arrives.
pub(crate) struct InvalidationLog {
    /// Logical clock that counts invalidations.
    generation: AtomicU64,
    global_generation: AtomicU64,
    url_generations: SparseTable<AtomicU64>,
}

/// Hit-for-pass markers: URLs whose responses cannot be shared, so their requests are not
/// coalesced.
pub(crate) struct HitForPassTable(SparseTable<AtomicU64>);

impl InvalidationLog {
    pub(crate) fn new() -> Self {
        Self {
            generation: AtomicU64::new(0),
            global_generation: AtomicU64::new(0),
            url_generations: SparseTable::new(SLOTS),
        }
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn invalidate(&self, hash: u64) {
        let generation = self.generation.fetch_add(1, Ordering::AcqRel) + 1;
        for slot in url_slots(hash) {
            self.url_generations.get_or_allocate(slot).fetch_max(generation, Ordering::AcqRel);
        }
    }

    pub(crate) fn invalidate_all(&self) {
        let generation = self.generation.fetch_add(1, Ordering::AcqRel) + 1;
        self.global_generation.fetch_max(generation, Ordering::AcqRel);
    }

    pub(crate) fn is_invalidated_since(&self, hash: u64, generation: u64) -> bool {
        let is_later = |slot: &AtomicU64| slot.load(Ordering::Acquire) > generation;
        let is_slot_later = |slot| self.url_generations.get(slot).is_some_and(is_later);
        is_later(&self.global_generation) || url_slots(hash).into_iter().all(is_slot_later)
    }
}

/// Each URL has several slots, so that other URLs of a busy site rarely collide with all of them.
fn url_slots(hash: u64) -> [u64; 3] {
    [0, 16, 32].map(|shift| hash >> shift)
}

impl HitForPassTable {
    pub(crate) fn new() -> Self {
        Self(SparseTable::new(SLOTS))
    }

    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.0.get(hash).is_some_and(|slot| slot.load(Ordering::Relaxed) == hash)
    }

    pub(crate) fn set(&self, hash: u64, is_hit_for_pass: bool) {
        if is_hit_for_pass {
            self.0.get_or_allocate(hash).store(hash, Ordering::Relaxed);
        } else if let Some(slot) = self.0.get(hash) {
            let _ = slot.compare_exchange(hash, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_counts_as_invalidated_only_for_fetches_started_before_invalidation() {
        let changes = InvalidationLog::new();
        let before = changes.generation();
        changes.invalidate(7);
        let after = changes.generation();
        let came_after = |since| [7, 8].map(|hash| changes.is_invalidated_since(hash, since));
        assert_eq!(came_after(before), [true, false]);
        assert_eq!(came_after(after), [false, false]);
        changes.invalidate_all();
        assert_eq!(came_after(after), [true, true]);
    }

    #[test]
    fn invalidation_does_not_affect_other_urls() {
        let hashes = foldhash::quality::FixedState::with_seed(1);
        let hash = |number: u32| std::hash::BuildHasher::hash_one(&hashes, number);
        let changes = InvalidationLog::new();
        (0..25).for_each(|number| changes.invalidate(hash(number)));
        let outdated = (0..2000).filter(|number| changes.is_invalidated_since(hash(*number), 0));
        assert!(outdated.eq(0..25));
    }

    #[test]
    fn hit_for_pass_marker_is_set_and_cleared_per_key() {
        let unshared = HitForPassTable::new();
        unshared.set(7, true);
        assert_eq!([7, 8].map(|hash| unshared.contains(hash)), [true, false]);
        unshared.set(7 + SLOTS as u64, false);
        assert!(unshared.contains(7));
        unshared.set(7, false);
        assert!(!unshared.contains(7));
    }
}
