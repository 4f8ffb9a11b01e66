//! hot path
//!
//! The memory that one transaction may allocate, for the request and for everything derived from
//! it.

use std::cell::Cell;

/// A memory budget that grows with the input, up to a fixed limit.
///
/// Once a charge has failed, the budget stays exceeded and the transaction ends with rule 200005.
/// Callers may therefore drop what does not fit.
#[derive(Clone)]
pub(crate) struct MemoryBudget {
    remaining: Cell<usize>,
    /// The part of the limit that further input can unlock.
    unlockable_bytes: usize,
    limit: usize,
    is_exceeded: Cell<bool>,
}

impl MemoryBudget {
    pub(crate) fn new(limit: usize) -> MemoryBudget {
        let left = limit.min(BASE_BYTES);
        MemoryBudget {
            remaining: Cell::new(left),
            unlockable_bytes: limit - left,
            limit,
            is_exceeded: Cell::new(false),
        }
    }

    /// Returns this budget as it would be without any charge.
    pub(crate) fn without_charges(&self) -> MemoryBudget {
        let remaining = Cell::new(self.limit - self.unlockable_bytes);
        MemoryBudget { remaining, is_exceeded: Cell::new(false), ..*self }
    }

    /// Raises the budget for `bytes` that a client or an upstream has sent.
    pub(crate) fn add_input(&mut self, bytes: usize) {
        let more = bytes.saturating_mul(BYTES_PER_INPUT_BYTE).min(self.unlockable_bytes);
        self.unlockable_bytes -= more;
        self.release(more);
    }

    /// Lowers the limit, but takes back nothing that is already unlocked.
    pub(crate) fn lower_limit(&mut self, limit: usize) {
        let excess = self.limit.saturating_sub(limit).min(self.unlockable_bytes);
        self.unlockable_bytes -= excess;
        self.limit -= excess;
    }

    pub(crate) fn remaining(&self) -> usize {
        self.remaining.get()
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    pub(crate) fn mark_exceeded(&self) {
        self.remaining.set(0);
        self.is_exceeded.set(true);
    }

    /// Ends an overrun, with a reserve for the rules that remain.
    pub(crate) fn reset_to_reserve(&self) {
        self.remaining.set(self.remaining().max(RESERVE_BYTES));
        self.is_exceeded.set(false);
    }

    /// Checks that there is room for a temporary buffer, without charging for it.
    #[must_use]
    pub(crate) fn check_capacity(&self, bytes: usize) -> bool {
        let fits = bytes <= self.remaining();
        if !fits {
            self.mark_exceeded();
        }
        fits
    }

    #[must_use]
    pub(crate) fn charge(&self, bytes: usize) -> bool {
        let fits = self.check_capacity(bytes);
        if fits {
            self.remaining.set(self.remaining() - bytes);
        }
        fits
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.remaining.set(self.remaining() + bytes);
    }

    /// Makes room for `additional` elements, and charges for the capacity that this adds.
    #[inline]
    #[must_use]
    pub(crate) fn reserve<T>(&self, list: &mut Vec<T>, additional: usize) -> bool {
        additional <= list.capacity() - list.len() || self.grow(list, additional)
    }

    /// Appends an element, or drops it if it does not fit.
    #[inline]
    pub(crate) fn push<T>(&self, list: &mut Vec<T>, element: T) {
        if self.reserve(list, 1) {
            list.push(element);
        }
    }

    #[cold]
    fn grow<T>(&self, list: &mut Vec<T>, additional: usize) -> bool {
        let size = size_of::<T>().max(1);
        let needed = additional - (list.capacity() - list.len());
        // Doubling keeps appends cheap, but spare capacity must leave room for the other lists.
        // A large value gets some too, or the next small one would copy it.
        let wanted = list.capacity().max(CAPACITY_MIN).max(needed.saturating_add(needed / 16));
        let growth = wanted.min(self.remaining() / size / 4).max(needed);
        let fits = self.charge(growth.saturating_mul(size));
        if fits {
            list.reserve_exact(list.capacity() - list.len() + growth);
        }
        fits
    }
}

/// Covers the bookkeeping for 2,000 short non-ASCII arguments under the Core Rule Set at paranoia
/// level 4.
const BASE_BYTES: usize = 16 << 20;
/// The Core Rule Set keeps a few dozen transformed copies of a value that has all kinds of
/// characters.
const BYTES_PER_INPUT_BYTE: usize = 64;
const RESERVE_BYTES: usize = 4 << 20;
const CAPACITY_MIN: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowering_memory_limit_caps_budget_but_not_below_base_size() {
        for (limit, expected) in [(0, BASE_BYTES), (20 << 20, 20 << 20), (usize::MAX, 96 << 20)] {
            let mut budget = MemoryBudget::new(96 << 20);
            budget.lower_limit(limit);
            budget.add_input(12 << 20);
            assert_eq!([budget.remaining(), budget.without_charges().remaining()], [expected; 2]);
        }
    }

    #[test]
    fn push_beyond_memory_budget_drops_item_and_marks_budget_exceeded() {
        let (budget, mut list) = (MemoryBudget::new(8000), Vec::new());
        (0..2000_u64).for_each(|number| budget.push(&mut list, number));
        assert_eq!((list.len(), list.capacity(), budget.is_exceeded()), (1000, 1000, true));
    }

    #[test]
    fn memory_budget_grows_with_input_size_up_to_the_limit() {
        let mut budget = MemoryBudget::new(2 * BASE_BYTES);
        budget.add_input(1);
        assert_eq!(budget.remaining(), BASE_BYTES + BYTES_PER_INPUT_BYTE);
        budget.add_input(usize::MAX);
        assert_eq!(budget.remaining(), 2 * BASE_BYTES);
    }
}
