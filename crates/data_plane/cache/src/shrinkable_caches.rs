//! The caches that release memory under pressure, whether or not they get requests.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Registers a cache for as long as it lives. `shrink` evicts a part that takes about a
/// millisecond, and returns `true` if another call may release more.
pub fn register<C: Send + Sync + 'static>(cache: &Arc<C>, shrink: fn(&C) -> bool) {
    let cache = Arc::downgrade(cache);
    let mut caches = CACHES.lock().unwrap_or_else(PoisonError::into_inner);
    if caches.len() == caches.capacity() {
        caches.retain(|entry| entry.cache.strong_count() > 0);
    }
    caches.push(RegisteredCache {
        cache: cache.clone(),
        shrink: Box::new(move || cache.upgrade().is_some_and(|cache| shrink(&cache))),
    });
}

/// Evicts a part of each cache. Returns `true` if another call may release more. Does not wait for
/// a thread that does the same.
pub fn shrink_all() -> bool {
    CACHES.try_lock().is_ok_and(|caches| caches.iter().filter(|entry| (entry.shrink)()).count() > 0)
}

struct RegisteredCache {
    cache: Weak<dyn Send + Sync>,
    shrink: Box<dyn Fn() -> bool + Send>,
}

static CACHES: Mutex<Vec<RegisteredCache>> = Mutex::new(Vec::new());

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn live_caches_shrink_and_dropped_ones_are_unregistered() {
        let new_cache = |_| {
            let cache = Arc::new(AtomicUsize::new(2));
            register(&cache, |size| size.fetch_sub(1, Ordering::Relaxed) > 1);
            cache
        };
        let caches = [0, 1].map(new_cache);
        (0..1000).map(new_cache).for_each(drop);
        assert_eq!([shrink_all(), shrink_all()], [true, false]);
        assert_eq!(caches.map(|size| size.load(Ordering::Relaxed)), [0, 0]);
        assert!(CACHES.lock().expect("a lock").len() < 10);
    }
}
