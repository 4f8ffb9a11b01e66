//! hot path
//!
//! A per-worker pool of reusable header lists.

use std::cell::RefCell;

use header_list::HeaderList;

/// Maximum pooled lists per worker.
const POOLED_MAX: usize = 64;
const TYPICAL_CAPACITY: usize = 8;
/// Larger lists are not pooled, so that one unusual request does not hold memory forever.
const CAPACITY_MAX: usize = 256;

/// A pool of cleared lists.
#[derive(Default)]
pub(crate) struct HeaderListPool(RefCell<Vec<HeaderList>>);

impl HeaderListPool {
    /// Returns an empty list.
    pub(crate) fn take(&self) -> HeaderList {
        self.0.borrow_mut().pop().unwrap_or_else(|| HeaderList::with_capacity(TYPICAL_CAPACITY))
    }

    /// Returns a list to the pool. Its values are dropped now, so that read buffers can be reused.
    #[inline]
    pub(crate) fn put(&self, mut list: HeaderList) {
        let mut pooled = self.0.borrow_mut();
        if list.capacity() > 0 && list.capacity() <= CAPACITY_MAX && pooled.len() < POOLED_MAX {
            list.clear();
            pooled.push(list);
        }
    }
}
