//! hot path
//!
//! A table from keys to numbers that all workers use at once, without a lock: what limits know of
//! their sources.
//!
//! The table is many small sets. What changes all the time, a key's number, is one atomic word. A
//! set itself is never changed but replaced by a copy in one step, which fails if another worker was
//! faster; so no key is ever there twice. A known key costs a look-up and no allocation, a new one the
//! copy of its set.
//!
//! A full set forgets an entry for each new one, so that nothing ever sweeps the table. An entry that
//! goes is first marked in its number: a worker that still holds it cannot count on it any more, and
//! begins anew.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwapOption, Guard};
use foldhash::quality::RandomState;

/// A table from keys to numbers. A key that is not there has the number zero.
pub struct Table<K, R> {
    /// Keyed anew for every table, so that nobody can aim at one set.
    hasher: RandomState,
    /// Made when one of their keys comes: most tables are those of routers that few clients use.
    pages: Box<[ArcSwapOption<Page<K>>]>,
    retention: R,
}

/// Says which entries a table keeps when there are too many.
pub trait Retention<K> {
    /// Gives what would be lost with an entry: the least goes first. `None`: it must stay, however
    /// many there are.
    fn worth(&self, key: &K, number: u64) -> Option<u64>;

    /// Hears of an entry that is about to be forgotten.
    fn forgets(&self, key: &K) {
        let _ = key;
    }
}

/// A key and its number.
pub struct Entry<K> {
    key: K,
    number: AtomicU64,
}

type Page<K> = [ArcSwapOption<Set<K>>; PAGE_SETS];
type Set<K> = Box<[Slot<K>]>;

struct Slot<K> {
    hash: u64,
    entry: Arc<Entry<K>>,
}

const PAGE_SETS: usize = 64;
/// Bounds the memory of an empty table to 256 KiB.
const PAGES_MAX: usize = 1 << 15;
/// Entries of a set. With half as many keys as fit into the table, one set in 250 has more.
const SET_LENGTH: usize = 16;
/// The number of an entry that was forgotten.
const GONE: u64 = u64::MAX;
/// The highest number there is.
pub const NUMBER_MAX: u64 = GONE - 1;

impl<K: Clone + Eq + Hash, R: Retention<K>> Table<K, R> {
    /// Makes an empty table for so many keys, rounded up to 1,024 and at most 2^25.
    pub fn new(length_max: usize, retention: R) -> Self {
        let pages = length_max.div_ceil(PAGE_SETS * SET_LENGTH).clamp(1, PAGES_MAX);
        Self {
            hasher: RandomState::default(),
            pages: (0..pages).map(|_| ArcSwapOption::empty()).collect(),
            retention,
        }
    }

    /// Changes a key's number. `change` gets the number and gives the next one, or `None` to leave
    /// everything as it is; it is asked again when another worker was faster. Gives the entry if its
    /// number changed.
    pub fn update(
        &self,
        key: &K,
        mut change: impl FnMut(u64) -> Option<u64>,
    ) -> Option<Arc<Entry<K>>> {
        let hash = self.hasher.hash_one(key);
        let page_place = &self.pages[hash as usize % self.pages.len()];
        loop {
            let page = page_place.load();
            let Some(page) = page.as_deref() else {
                let page = std::array::from_fn(|_| ArcSwapOption::empty());
                page_place.compare_and_swap(&None::<Arc<_>>, Some(Arc::new(page)));
                continue;
            };
            let set_place = &page[(hash >> 32) as usize % PAGE_SETS];
            let set = set_place.load();
            let slots = set.as_deref().map_or(&[][..], |set| &set[..]);
            let is_it = |slot: &&Slot<K>| slot.hash == hash && slot.entry.key == *key;
            if let Some(Slot { entry, .. }) = slots.iter().find(is_it) {
                match entry.update(&mut change) {
                    Ok(_) => return Some(Arc::clone(entry)),
                    // Its successor is made below.
                    Err(GONE) => {}
                    Err(_) => return None,
                }
            }
            let entry = Arc::new(Entry { key: key.clone(), number: AtomicU64::new(change(0)?) });
            let with_it = self.with(slots, Slot { hash, entry: Arc::clone(&entry) });
            let before = set_place.compare_and_swap(&set, Some(Arc::new(with_it)));
            if is_same(&before, &set) {
                return Some(entry);
            }
        }
    }

    /// Gives a key's number, and leaves everything as it is.
    pub fn number(&self, key: &K) -> u64 {
        let mut found = 0;
        self.update(key, |number| {
            found = number;
            None
        });
        found
    }

    pub fn retention(&self) -> &R {
        &self.retention
    }

    /// Copies a set with one entry more, and forgets others when it is full.
    fn with(&self, slots: &[Slot<K>], new: Slot<K>) -> Set<K> {
        let mut copy = Vec::with_capacity(slots.len() + 1);
        copy.extend(slots.iter().filter(|slot| slot.entry.number() != GONE).cloned());
        while copy.len() >= SET_LENGTH {
            let worths = copy.iter().enumerate().filter_map(|(place, Slot { entry, .. })| {
                let number = entry.number();
                self.retention.worth(&entry.key, number).map(|worth| (worth, place, number))
            });
            let Some((_, place, number)) = worths.min() else { break };
            self.retention.forgets(&copy[place].entry.key);
            // If the number has changed, another may be worth less by now.
            if copy[place].entry.forget(number) {
                copy.remove(place);
            }
        }
        copy.push(new);
        copy.into_boxed_slice()
    }

    /// Gives all keys with their numbers.
    pub fn entries(&self) -> Vec<(K, u64)> {
        let pages = self.pages.iter().filter_map(ArcSwapOption::load_full);
        let sets = pages.flat_map(|page| page.each_ref().map(ArcSwapOption::load_full));
        let entry = |slot: &Slot<K>| (slot.entry.key.clone(), slot.entry.number());
        let entries = |set: Arc<Set<K>>| set.iter().map(entry).collect::<Vec<_>>();
        sets.flatten().flat_map(entries).filter(|(_, number)| *number != GONE).collect()
    }
}

impl<K> Entry<K> {
    /// Takes one off the number, which must be above zero and was kept for that.
    pub fn decrease(&self) {
        let before = self.number.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0 && before != GONE, "only what was counted is taken off");
    }

    fn number(&self) -> u64 {
        self.number.load(Ordering::Relaxed)
    }

    fn update(&self, change: &mut impl FnMut(u64) -> Option<u64>) -> Result<u64, u64> {
        let change = |number| if number == GONE { None } else { change(number) };
        // Who finds an entry gone also finds what `Retention::forgets` did before.
        self.number.fetch_update(Ordering::Relaxed, Ordering::Acquire, change)
    }

    /// Marks the entry as gone, unless its number is another by now.
    fn forget(&self, number: u64) -> bool {
        let gone = self.number.compare_exchange(number, GONE, Ordering::Release, Ordering::Relaxed);
        gone.is_ok()
    }
}

impl<K> Clone for Slot<K> {
    fn clone(&self) -> Self {
        Self { hash: self.hash, entry: Arc::clone(&self.entry) }
    }
}

fn is_same<T>(one: &Guard<Option<Arc<T>>>, other: &Guard<Option<Arc<T>>>) -> bool {
    match (one.as_ref(), other.as_ref()) {
        (Some(one), Some(other)) => Arc::ptr_eq(one, other),
        (one, other) => one.is_none() && other.is_none(),
    }
}

#[cfg(test)]
mod tests;
