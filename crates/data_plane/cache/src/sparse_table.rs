//! hot path
//!
//! A table with a fixed number of slots, which allocates them page by page.

use std::sync::OnceLock;

/// Slots that are selected by a hash. Those that were never written take almost no memory, so an
/// unused cache is small. Reads take no lock.
pub(crate) struct SparseTable<T> {
    pages: Box<[OnceLock<Box<[T; PAGE_SLOTS]>>]>,
}

const PAGE_SLOTS: usize = 128;

impl<T: Default> SparseTable<T> {
    /// Creates a table with at least this many slots.
    pub(crate) fn new(slot_count: usize) -> Self {
        let page_count = slot_count.div_ceil(PAGE_SLOTS).max(1);
        Self { pages: (0..page_count).map(|_| OnceLock::new()).collect() }
    }

    /// Returns `None` in place of a slot that still has its default value.
    #[inline]
    pub(crate) fn get(&self, hash: u64) -> Option<&T> {
        Some(&self.page(hash).get()?[hash as usize % PAGE_SLOTS])
    }

    /// Allocates: only for the first slot of a page.
    pub(crate) fn get_or_allocate(&self, hash: u64) -> &T {
        let page = self.page(hash).get_or_init(|| Box::new(std::array::from_fn(|_| T::default())));
        &page[hash as usize % PAGE_SLOTS]
    }

    /// Iterates over the allocated slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().filter_map(OnceLock::get).flat_map(|page| page.iter())
    }

    #[inline]
    fn page(&self, hash: u64) -> &OnceLock<Box<[T; PAGE_SLOTS]>> {
        &self.pages[hash as usize / PAGE_SLOTS % self.pages.len()]
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_writes_allocate_and_each_slot_keeps_its_value() {
        let table = SparseTable::<Cell<u64>>::new(1024);
        assert!((0..1024).all(|hash| table.get(hash).is_none()));
        table.get_or_allocate(700).set(1);
        assert_eq!(table.iter().count(), PAGE_SLOTS);
        (0..1024).for_each(|hash| table.get_or_allocate(hash).set(hash));
        assert!(table.iter().map(Cell::get).eq(0..1024));
        assert_eq!(table.get(1024 + 700).map(Cell::get), Some(700));
    }
}
