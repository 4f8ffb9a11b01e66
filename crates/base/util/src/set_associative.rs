//! hot path: the storage of bounded caches that all workers share.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

/// A lock-free table of `SETS` copy-on-write sets, each with up to `WAYS` entries. A full set evicts
/// its oldest entry, so the table never needs a sweep.
///
/// The caller's hash selects the set. Entries carry their own keys.
pub struct SetAssociativeTable<E, const SETS: usize, const WAYS: usize> {
    sets: Box<[ArcSwapOption<Vec<E>>]>,
}

impl<E: Clone, const SETS: usize, const WAYS: usize> SetAssociativeTable<E, SETS, WAYS> {
    /// Returns the first result of `read` for the entries of a set.
    #[inline]
    pub fn find_map<T>(&self, hash: usize, read: impl FnMut(&E) -> Option<T>) -> Option<T> {
        self.sets[hash % SETS].load().as_deref()?.iter().find_map(read)
    }

    /// Visits all entries, each with the index of its set.
    pub fn for_each(&self, mut visit: impl FnMut(usize, &E)) {
        for (index, set) in self.sets.iter().enumerate() {
            set.load().iter().flat_map(|set| set.iter()).for_each(|entry| visit(index, entry));
        }
    }

    /// Atomically removes a set's obsolete entries and adds `new`. Allocates a copy of the set.
    pub fn replace(&self, hash: usize, is_obsolete: impl Fn(&E) -> bool, new: Option<E>) {
        self.sets[hash % SETS].rcu(|set| {
            let kept = set.iter().flat_map(|set| set.iter()).filter(|entry| !is_obsolete(entry));
            let mut copy: Vec<E> = kept.cloned().collect();
            if new.is_some() && copy.len() >= WAYS {
                copy.remove(0);
            }
            copy.extend(new.clone());
            (!copy.is_empty()).then(|| Arc::new(copy))
        });
    }
}

impl<E, const SETS: usize, const WAYS: usize> Default for SetAssociativeTable<E, SETS, WAYS> {
    fn default() -> Self {
        Self { sets: (0..SETS).map(|_| ArcSwapOption::empty()).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_evicts_obsolete_entries_before_its_oldest() {
        let table = SetAssociativeTable::<usize, 2, 2>::default();
        let has = |key: &usize| table.find_map(*key, |it| (it == key).then_some(())).is_some();
        for key in [0, 1, 2, 4] {
            table.replace(key, |_| false, Some(key));
        }
        table.replace(6, |it| *it == 4, Some(6));
        assert_eq!((0..7).filter(has).collect::<Vec<_>>(), [1, 2, 6]);
    }
}
