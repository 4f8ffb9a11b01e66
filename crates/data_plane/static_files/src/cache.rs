//! hot path
//!
//! A lock-free file cache shared by all workers.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use foldhash::quality::RandomState;
use util::SetAssociativeTable;

pub(crate) struct Cache<V> {
    /// Randomly seeded per table, so that attackers cannot target one set.
    hasher: RandomState,
    table: SetAssociativeTable<Slot<V>, SETS, ENTRIES_PER_SET>,
    /// The next set to clear under memory pressure.
    eviction_cursor: AtomicUsize,
}

/// A key's hash, the key and its value.
type Slot<V> = (usize, Box<str>, Arc<V>);

const SETS: usize = 512;
const ENTRIES_PER_SET: usize = 16;

impl<V> Cache<V> {
    pub(crate) fn new() -> Self {
        Self {
            hasher: RandomState::default(),
            table: SetAssociativeTable::default(),
            eviction_cursor: AtomicUsize::new(0),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Arc<V>> {
        let hash = self.hasher.hash_one(key) as usize;
        self.table.find_map(hash, |(own_hash, own_key, value)| {
            (*own_hash == hash && **own_key == *key).then(|| Arc::clone(value))
        })
    }

    /// Sets the value of a key, or removes the key if `value` is `None`.
    pub(crate) fn set(&self, key: &str, value: Option<&Arc<V>>) {
        let hash = self.hasher.hash_one(key) as usize;
        let new = value.map(|value| (hash, key.into(), Arc::clone(value)));
        self.table.replace(hash, |(_, own_key, _)| **own_key == *key, new);
    }

    /// Evicts one set. Successive calls cycle through all sets.
    pub(crate) fn evict_next_set(&self) {
        self.table.replace(self.eviction_cursor.fetch_add(1, Ordering::Relaxed), |_| true, None);
    }

    /// Number of calls to [`Self::evict_next_set`] that clear the whole cache.
    pub(crate) const SET_COUNT: usize = SETS;
}

/// The result of a lookup, which expires. Times are in milliseconds since the service started.
pub(crate) struct Timed<T> {
    value: T,
    /// When the lookup was made, or when its latest renewal began.
    checked_at_ms: AtomicU64,
}

const LOOKUP_TTL_MS: u64 = 1000;

impl<T> Timed<T> {
    pub(crate) fn new(value: T, checked_at_ms: u64) -> Self {
        Self { value, checked_at_ms: AtomicU64::new(checked_at_ms) }
    }

    /// Returns the value, unless the caller must look it up again. One caller does so halfway
    /// through its lifetime, so that the others need not wait. That restarts the lifetime: a value
    /// in steady use outlasts a stalled disk, and an unused one expires.
    pub(crate) fn get_fresh(&self, now_ms: u64) -> Option<&T> {
        let order = Ordering::Relaxed;
        let checked = self.checked_at_ms.load(order);
        let age = now_ms.saturating_sub(checked);
        let claims_renewal =
            || self.checked_at_ms.compare_exchange(checked, now_ms, order, order).is_ok();
        let is_usable = age < LOOKUP_TTL_MS / 2 || age < LOOKUP_TTL_MS && !claims_renewal();
        is_usable.then_some(&self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_replaces_or_removes_cached_value() {
        let cache = Cache::new();
        cache.set("a", Some(&Arc::new(1)));
        cache.set("b", Some(&Arc::new(2)));
        cache.set("a", Some(&Arc::new(3)));
        assert_eq!(
            ["a", "b", "c"].map(|key| cache.get(key).as_deref().copied()),
            [Some(3), Some(2), None]
        );
        cache.set("a", None);
        assert_eq!(cache.get("a"), None);
    }

    #[test]
    fn full_cache_evicts_entries() {
        let cache = Cache::new();
        let keys = 4 * SETS * ENTRIES_PER_SET;
        (0..keys).for_each(|key| cache.set(&key.to_string(), Some(&Arc::new(key))));
        let known = || (0..keys).filter(|key| cache.get(&key.to_string()).is_some()).count();
        assert!((SETS..=SETS * ENTRIES_PER_SET).contains(&known()));
        (0..Cache::<usize>::SET_COUNT).for_each(|_| cache.evict_next_set());
        assert_eq!(known(), 0);
    }
}
