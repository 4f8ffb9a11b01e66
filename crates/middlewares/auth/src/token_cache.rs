//! hot path: TTL cache for token validation results.

use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use util::SetAssociativeTable;

/// SHA-256 hash that identifies a token without revealing it.
pub type TokenHash = [u8; 32];

/// Hashes a sequence of length-prefixed byte strings.
#[must_use]
pub fn hash_parts(parts: &[&[u8]]) -> TokenHash {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_le_bytes());
        context.update(part);
    }
    let mut hash = [0; 32];
    hash.copy_from_slice(context.finish().as_ref());
    hash
}

/// A bounded, lock-free cache.
pub struct TokenCache<V> {
    /// Each token with its expiry, as Unix time in seconds, and its value.
    table: SetAssociativeTable<(TokenHash, u64, Arc<V>), SET_COUNT, ENTRIES_PER_SET>,
}

const SET_COUNT: usize = 512;
const ENTRIES_PER_SET: usize = 8;

impl<V> Default for TokenCache<V> {
    fn default() -> Self {
        Self { table: SetAssociativeTable::default() }
    }
}

impl<V> TokenCache<V> {
    pub fn get(&self, hash: &TokenHash, now: u64) -> Option<Arc<V>> {
        self.table.find_map(set_index(hash), |(own, expires_at, value)| {
            (own == hash && now < *expires_at).then(|| Arc::clone(value))
        })
    }

    /// Caches a value until the given time.
    pub fn insert(&self, hash: TokenHash, expires_at: u64, value: Arc<V>, now: u64) {
        let new = Some((hash, expires_at, value));
        self.table.replace(
            set_index(&hash),
            |(own, expires_at, _)| *own == hash || *expires_at <= now,
            new,
        );
    }
}

#[inline]
fn set_index(hash: &TokenHash) -> usize {
    usize::from(u16::from_le_bytes([hash[0], hash[1]]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_cached_until_expiry() {
        let remembered = TokenCache::default();
        let one = hash_parts(&[b"a", b"b"]);
        assert_ne!(one, hash_parts(&[b"ab", b""]));
        remembered.insert(one, 10, Arc::new(1), 0);
        assert_eq!(remembered.get(&one, 9).as_deref(), Some(&1));
        assert_eq!(remembered.get(&one, 10), None);
        remembered.insert(one, 20, Arc::new(2), 9);
        assert_eq!(remembered.get(&one, 10).as_deref(), Some(&2));
    }

    #[test]
    fn full_set_evicts_oldest_entry() {
        let remembered = TokenCache::default();
        let tags: Vec<TokenHash> = (0..=ENTRIES_PER_SET)
            .map(|number| {
                let mut hash = [0; 32];
                hash[9] = u8::try_from(number).expect("few");
                hash
            })
            .collect();
        for (number, hash) in tags.iter().enumerate() {
            remembered.insert(*hash, 10, Arc::new(number), 0);
        }
        let known = tags.iter().filter(|hash| remembered.get(hash, 1).is_some()).count();
        assert_eq!((known, remembered.get(&tags[0], 1)), (ENTRIES_PER_SET, None));
    }
}
