//! Measures and shrinks a table for the memory budget, while workers use it.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use util::table_budget::ClientTable;

use super::{CounterEntry, EvictionPolicy, Page, SETS_PER_PAGE, Set, Slot, Storage, TOMBSTONE};

/// The eviction cost of an entry, and the memory that its eviction frees.
struct Candidate {
    cost: u64,
    bytes: usize,
}

impl<K: Send + Sync + 'static, R: EvictionPolicy<K>> ClientTable for Storage<K, R> {
    fn used_bytes(&self) -> usize {
        self.bytes_for(<[_]>::len)
    }

    fn ban_bytes(&self) -> usize {
        let Some(ban_cost) = R::BAN_COST else { return 0 };
        self.bytes_for(|set| self.costs(set).filter(|cost| *cost >= ban_cost).count())
    }

    fn remove_expired(&self) {
        let expired_cost = self.eviction_policy.expired_cost();
        self.evict(|cost| cost <= expired_cost);
    }

    fn shrink_to(&self, bytes: usize) {
        let mut candidates = Vec::new();
        for page in self.pages.iter().filter_map(ArcSwapOption::load_full) {
            let page_start = candidates.len();
            for set in page.used_cells().filter_map(ArcSwapOption::load_full) {
                let set_start = candidates.len();
                let candidate = |cost| Candidate { cost, bytes: Self::ENTRY_BYTES };
                candidates.extend(self.costs(&set).map(candidate));
                charge_last(&mut candidates[set_start..], Self::SET_BYTES);
            }
            charge_last(&mut candidates[page_start..], Self::PAGE_BYTES);
        }
        // Equal costs stay in the order in which `evict` visits them.
        candidates.sort_by_key(|candidate| candidate.cost);
        let mut room = bytes;
        while let Some(kept) = candidates.pop_if(|candidate| candidate.bytes <= room) {
            room -= kept.bytes;
        }
        let Some(cost_max) = candidates.last().map(|candidate| candidate.cost) else { return };
        let mut ties = candidates.iter().filter(|candidate| candidate.cost == cost_max);
        self.evict(|cost| cost < cost_max || cost == cost_max && ties.next().is_some());
    }
}

impl<K, R: EvictionPolicy<K>> Storage<K, R> {
    pub(super) const ENTRY_BYTES: usize = arc_bytes::<CounterEntry<K>>() + size_of::<Slot<K>>();
    pub(super) const SET_BYTES: usize = arc_bytes::<Set<K>>();
    pub(super) const PAGE_BYTES: usize =
        arc_bytes::<Page<K>>() + SETS_PER_PAGE * size_of::<usize>();

    /// Returns the size that the table would have with only the counted entries of each set.
    fn bytes_for(&self, count: impl Fn(&[Slot<K>]) -> usize) -> usize {
        let with_overhead = |bytes, overhead| if bytes > 0 { bytes + overhead } else { 0 };
        let set_bytes =
            |set: Arc<Set<K>>| with_overhead(count(&set) * Self::ENTRY_BYTES, Self::SET_BYTES);
        let page_bytes = |page: Arc<Page<K>>| {
            let sets = page.used_cells().filter_map(ArcSwapOption::load_full);
            with_overhead(sets.map(set_bytes).sum(), Self::PAGE_BYTES)
        };
        self.pages.iter().filter_map(ArcSwapOption::load_full).map(page_bytes).sum()
    }

    /// Returns the eviction costs of the entries that are not pinned.
    fn costs(&self, set: &[Slot<K>]) -> impl Iterator<Item = u64> {
        set.iter().filter_map(|slot| self.cost(&slot.entry.key, slot.entry.value()))
    }

    fn cost(&self, key: &K, value: u64) -> Option<u64> {
        if value == TOMBSTONE { None } else { self.eviction_policy.eviction_cost(key, value) }
    }

    /// Evicts entries by their cost, and frees empty sets and pages.
    fn evict(&self, mut is_selected: impl FnMut(u64) -> bool) {
        for page_cell in &self.pages {
            let Some(page) = page_cell.load_full() else { continue };
            for set_cell in page.used_cells() {
                let Some(set) = set_cell.load_full() else { continue };
                let mut has_evicted = false;
                for Slot { entry, .. } in set.iter() {
                    let value = entry.value();
                    if self.cost(&entry.key, value).is_some_and(&mut is_selected) {
                        self.eviction_policy.on_evict(&entry.key);
                        has_evicted |= entry.try_evict(value);
                    }
                }
                if has_evicted {
                    remove_tombstones(&page, set_cell);
                }
            }
            if page.try_retire() {
                page_cell.compare_and_swap(&Some(page), None);
            }
        }
    }
}

/// Charges a set or a page to the entry that leaves it last.
fn charge_last(candidates: &mut [Candidate], bytes: usize) {
    if let Some(last) = candidates.iter_mut().max_by_key(|candidate| candidate.cost) {
        last.bytes += bytes;
    }
}

fn remove_tombstones<K>(page: &Page<K>, set_cell: &ArcSwapOption<Set<K>>) {
    let mut is_empty = false;
    let previous = set_cell.rcu(|set| {
        let slots = set.iter().flat_map(|set| set.iter());
        let kept: Vec<_> = slots.filter(|slot| slot.entry.value() != TOMBSTONE).collect();
        is_empty = kept.is_empty();
        // The known length avoids spare capacity, which the allocator would keep.
        (!is_empty).then(|| Arc::new(kept.iter().copied().cloned().collect::<Set<K>>()))
    });
    if is_empty && previous.is_some() {
        page.release_set();
    }
}

/// Returns the size of the allocation behind an `Arc`.
const fn arc_bytes<T>() -> usize {
    (2 * size_of::<usize>() + size_of::<T>()).next_multiple_of(16)
}
