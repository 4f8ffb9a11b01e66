//! A per-connection cache for values that all its requests share.

use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// An identity key for a cached value, such as one middleware's. Every new key is distinct.
#[derive(Clone, Debug, Default)]
pub struct ConnectionCacheKey(Arc<()>);

/// The values of one connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionCache(RefCell<Vec<(ConnectionCacheKey, Rc<dyn Any>)>>);

/// Maximum values per connection. Reloads create new keys, and a connection may outlive many
/// reloads.
const VALUES_MAX: usize = 8;

impl ConnectionCache {
    pub(crate) fn get_or_compute<T: 'static>(
        &self,
        key: &ConnectionCacheKey,
        compute: impl FnOnce() -> T,
    ) -> Rc<T> {
        let matches_key =
            |entry: &&(ConnectionCacheKey, Rc<dyn Any>)| Arc::ptr_eq(&entry.0.0, &key.0);
        let cached = self.0.borrow().iter().find(matches_key).map(|(_, value)| Rc::clone(value));
        if let Some(Ok(cached)) = cached.map(|value| value.downcast::<T>()) {
            return cached;
        }
        let computed = Rc::new(compute());
        let mut entries = self.0.borrow_mut();
        if entries.len() >= VALUES_MAX {
            entries.remove(0);
        }
        entries.push((key.clone(), Rc::clone(&computed) as Rc<dyn Any>));
        computed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_computed_once_and_oldest_is_evicted() {
        let cache = ConnectionCache::default();
        let keys: Vec<ConnectionCacheKey> =
            (0..=VALUES_MAX).map(|_| ConnectionCacheKey::default()).collect();
        for (number, key) in keys.iter().enumerate() {
            assert_eq!(*cache.get_or_compute(key, || number), number);
            assert_eq!(*cache.get_or_compute(key, || usize::MAX), number);
        }
        assert_eq!(*cache.get_or_compute(&keys[1], || usize::MAX), 1);
        assert_eq!(*cache.get_or_compute(&keys[0], || usize::MAX), usize::MAX);
        assert_eq!(cache.0.borrow().len(), VALUES_MAX);
    }
}
