//! hot path: TTL cache for token validation results.

use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use util::SetAssociativeTable;
use util::table_budget::{BudgetedTable, ClientTable};

use crate::{HeapSize, unix_now};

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
    table: BudgetedTable<TokenTable<V>>,
}

struct TokenTable<V>(SetAssociativeTable<Entry<V>, SET_COUNT, ENTRIES_PER_SET>);

/// A token, its expiry as Unix time in seconds, and its value.
type Entry<V> = (TokenHash, u64, Arc<V>);

const SET_COUNT: usize = 512;
const ENTRIES_PER_SET: usize = 8;

impl<V: HeapSize> Default for TokenCache<V> {
    fn default() -> Self {
        Self { table: BudgetedTable::new(TokenTable(SetAssociativeTable::default())) }
    }
}

impl<V: HeapSize> TokenCache<V> {
    pub fn get(&self, hash: &TokenHash, now: u64) -> Option<Arc<V>> {
        self.table.0.find_map(set_index(hash), |(own, expires_at, value)| {
            (own == hash && now < *expires_at).then(|| Arc::clone(value))
        })
    }

    /// Caches a value until the given time.
    pub fn insert(&self, hash: TokenHash, expires_at: u64, value: Arc<V>, now: u64) {
        self.table.record_growth(entry_bytes(&value));
        let new = Some((hash, expires_at, value));
        self.table.0.replace(
            set_index(&hash),
            |(own, expires_at, _)| *own == hash || *expires_at <= now,
            new,
        );
    }
}

impl<V: HeapSize> ClientTable for TokenTable<V> {
    fn used_bytes(&self) -> usize {
        let mut bytes = 0;
        self.0.for_each(|_, (_, _, value)| bytes += entry_bytes(value));
        bytes
    }

    fn remove_expired(&self) {
        let now = unix_now();
        self.0.for_each(|set, (_, expires_at, _)| {
            if *expires_at <= now {
                self.0.replace(set, |(_, expires_at, _)| *expires_at <= now, None);
            }
        });
    }

    /// Keeps the tokens that expire last.
    fn shrink_to(&self, bytes: usize) {
        let mut entries = Vec::new();
        self.0.for_each(|_, entry| entries.push(entry.clone()));
        entries.sort_unstable_by_key(|(_, expires_at, _)| *expires_at);
        let mut total_bytes = 0;
        for (hash, _, value) in entries.iter().rev() {
            total_bytes += entry_bytes(value);
            if total_bytes > bytes {
                self.0.replace(set_index(hash), |(own, ..)| own == hash, None);
            }
        }
    }
}

/// Includes the spare capacity of the entry's set.
fn entry_bytes<V: HeapSize>(value: &Arc<V>) -> usize {
    2 * size_of::<Entry<V>>() + value.heap_bytes()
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
        for hash in &tags {
            remembered.insert(*hash, 10, Arc::new(true), 0);
        }
        let known = tags.iter().filter(|hash| remembered.get(hash, 1).is_some()).count();
        assert_eq!((known, remembered.get(&tags[0], 1)), (ENTRIES_PER_SET, None));
    }

    #[test]
    fn trimming_counts_the_size_of_values_and_keeps_the_latest_expiry() {
        let cache = TokenCache::default();
        for (token, expires_at) in [(0, 10), (1, u64::MAX), (2, u64::MAX - 1)] {
            cache.insert([token; 32], expires_at, Arc::new("x".repeat(10_000)), 0);
        }
        let cached = || [0, 1, 2].map(|token| cache.get(&[token; 32], 0).is_some());
        cache.table.remove_expired();
        assert_eq!((cached(), cache.table.used_bytes() / 1000), ([false, true, true], 20));
        cache.table.shrink_to(15_000);
        assert_eq!(cached(), [false, true, false]);
    }
}
