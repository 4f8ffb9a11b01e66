//! Stable sorts that share one copy of the algorithm.
//!
//! The standard library compiles about 25 functions for every closure that is passed to a sort. These
//! methods sort the items' positions through a trait object instead, and then move the items. They
//! allocate, and a comparison costs an indirect call, so code that runs per request does not use them.

use std::cmp::Ordering;

/// The stable sorts of a slice, with the results of their namesakes in the standard library.
pub trait CompactSort<T> {
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Computes each key once.
    fn compact_sort_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order =
            sorted_positions(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        arrange(order, &mut |one, other| self.swap(one, other));
    }

    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        // `collect` would compile its iterator adapters for each closure.
        let mut keys = Vec::with_capacity(self.len());
        for item in &*self {
            keys.push(key(item));
        }
        let order = sorted_positions(keys.len(), &mut |one, other| keys[one].cmp(&keys[other]));
        arrange(order, &mut |one, other| self.swap(one, other));
    }
}

#[inline(never)]
fn sorted_positions(
    length: usize,
    compare: &mut dyn FnMut(usize, usize) -> Ordering,
) -> Vec<usize> {
    let mut positions = Vec::from_iter(0..length);
    positions.sort_by(|one, other| compare(*one, *other));
    positions
}

/// Moves the item at `order[n]` to position `n`, one cycle of the permutation at a time.
#[inline(never)]
fn arrange(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut position = start;
        loop {
            // A position that names itself has its item.
            let source = std::mem::replace(&mut order[position], position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn results_equal_those_of_the_standard_stable_sort(items: Vec<(u8, u8)>) {
            // Many items have the same key, so an unstable sort would differ.
            let key = |item: &(u8, u8)| item.0 % 8;
            let (mut expected, mut by_key, mut by_order) = (items.clone(), items.clone(), items);
            expected.sort_by_key(key);
            by_key.compact_sort_by_key(key);
            by_order.compact_sort_by(|one, other| key(one).cmp(&key(other)));
            prop_assert_eq!(&by_key, &expected);
            prop_assert_eq!(&by_order, &expected);
        }
    }
}
