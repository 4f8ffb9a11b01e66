//! The sites that have had a client or a check since the process started.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::request::hash_host;

/// A set of hostnames and entry points. Clients choose the hostnames, so it has a fixed size and
/// keeps one bit for each. It may take an unused name for a used one, but never the reverse.
pub struct UsedSites(Box<[AtomicU64]>);

impl UsedSites {
    pub fn insert(&self, name: &str) {
        let (word, bit) = self.locate(name);
        // Workers share the table, so a known name causes no write.
        if word.load(Relaxed) & bit == 0 {
            word.fetch_or(bit, Relaxed);
        }
    }

    pub fn may_contain(&self, name: &str) -> bool {
        let (word, bit) = self.locate(name);
        word.load(Relaxed) & bit != 0
    }

    fn locate(&self, name: &str) -> (&AtomicU64, u64) {
        let hash = hash_host(name);
        (&self.0[(hash / u64::BITS) as usize % WORD_COUNT], 1 << (hash % u64::BITS))
    }
}

impl Default for UsedSites {
    fn default() -> Self {
        Self((0..WORD_COUNT).map(|_| AtomicU64::new(0)).collect())
    }
}

/// 128 KiB. With 10,000 names, one in a hundred others counts as used.
const WORD_COUNT: usize = 16 << 10;
