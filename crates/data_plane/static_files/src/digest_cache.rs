//! The hashes of a service's files. They take far less memory than the files and cost far more to
//! compute, so they outlast the entries of the file cache.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use foldhash::quality::RandomState;
use system::{FileStamp, RECENT_CHANGE_WINDOW};
use util::table_budget::{BudgetedTable, ClientTable};

use crate::etag::FileDigest;
use crate::precompressed::ContentCoding;

/// The digests of the files in use. Only blocking threads use it. Times are Unix times.
#[derive(Default)]
pub(crate) struct DigestCache {
    hasher: RandomState,
    table: BudgetedTable<DigestTable>,
}

/// A file's path, and the coding of its precompressed variant.
pub(crate) type VariantName<'a> = (&'a str, Option<ContentCoding>);

/// Entries by the hash of their name. If two names collide, their stamps still differ.
#[derive(Default)]
struct DigestTable(Mutex<HashMap<u64, Entry>>);

struct Entry {
    stamp: FileStamp,
    first_seen_at: Duration,
    last_used_at: Duration,
    /// Locked while the file is hashed, so that concurrent requests wait for one result.
    digest: Arc<Mutex<Option<FileDigest>>>,
}

/// An entry in a table that is half full, and its digest.
const ENTRY_BYTES: usize = 2 * size_of::<(u64, Entry)>() + 48;
/// Bounds the entries of deleted files when there is plenty of memory.
const ENTRIES_MAX: usize = 1 << 20;

impl DigestCache {
    /// Returns `true` if any further change of the file will also change its stamp.
    pub(crate) fn is_settled(
        &self,
        name: VariantName<'_>,
        stamp: FileStamp,
        now: Duration,
    ) -> bool {
        let known_for = || self.with_entry(name, stamp, now, |it| it.first_seen_at.abs_diff(now));
        !stamp.is_recent(now)
            && (!stamp.is_changed_after(now) || known_for() >= RECENT_CHANGE_WINDOW)
    }

    /// Returns the digest of a file with a settled stamp, and computes it if it is unknown.
    pub(crate) fn get_or_compute(
        &self,
        name: VariantName<'_>,
        stamp: FileStamp,
        now: Duration,
        compute: impl FnOnce() -> io::Result<FileDigest>,
    ) -> io::Result<FileDigest> {
        let slot = self.with_entry(name, stamp, now, |entry| Arc::clone(&entry.digest));
        let mut slot = lock(&slot);
        match *slot {
            Some(digest) => Ok(digest),
            None => Ok(*slot.insert(compute()?)),
        }
    }

    /// Reads the entry for this version of a file, which replaces that of any other version.
    fn with_entry<T>(
        &self,
        (path, coding): VariantName<'_>,
        stamp: FileStamp,
        now: Duration,
        read: impl FnOnce(&Entry) -> T,
    ) -> T {
        let key = self.hasher.hash_one((path, coding.map(ContentCoding::name)));
        let new_entry =
            || Entry { stamp, first_seen_at: now, last_used_at: now, digest: Arc::default() };
        let mut entries = lock(&self.table.0);
        if entries.len() >= ENTRIES_MAX {
            evict_down_to(&mut entries, ENTRIES_MAX / 8 * 7);
        }
        let entry = entries.entry(key).or_insert_with(|| {
            self.table.record_growth(ENTRY_BYTES);
            new_entry()
        });
        if entry.stamp != stamp {
            *entry = new_entry();
        }
        entry.last_used_at = now;
        read(entry)
    }
}

impl ClientTable for DigestTable {
    fn used_bytes(&self) -> usize {
        lock(&self.0).len() * ENTRY_BYTES
    }

    fn shrink_to(&self, bytes: usize) {
        evict_down_to(&mut lock(&self.0), bytes / ENTRY_BYTES);
    }
}

/// Evicts the least recently used entries.
fn evict_down_to(entries: &mut HashMap<u64, Entry>, count: usize) {
    let mut ages = Vec::from_iter(entries.iter().map(|(key, entry)| (entry.last_used_at, *key)));
    ages.sort_unstable();
    for (_, key) in &ages[..ages.len().saturating_sub(count)] {
        entries.remove(key);
    }
    entries.shrink_to_fit();
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000;

    /// Takes times in seconds from [`NOW`].
    fn stamp(modified: i64, changed: i64) -> FileStamp {
        FileStamp {
            inode: 1,
            length: 1,
            modified: (NOW + modified, 0),
            changed: (NOW + changed, 0),
        }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(NOW.unsigned_abs() + seconds)
    }

    /// Returns how many of the files with these numbers are hashed.
    fn count_hashed(
        cache: &DigestCache,
        numbers: impl Iterator<Item = u64>,
        stamp: FileStamp,
    ) -> usize {
        let file = std::fs::File::open("/dev/null").expect("a file");
        let mut count = 0;
        for number in numbers {
            let compute = || {
                count += 1;
                crate::etag::compute(Some(b""), &file, 0, stamp.modified)
            };
            let name = (&*number.to_string(), None);
            cache.get_or_compute(name, stamp, at(number), compute).expect("a digest");
        }
        count
    }

    #[test]
    fn each_version_of_many_files_is_hashed_once() {
        let cache = DigestCache::default();
        assert_eq!(count_hashed(&cache, 0..20_000, stamp(-9, -9)), 20_000);
        assert_eq!(count_hashed(&cache, 0..20_000, stamp(-9, -9)), 0);
        assert_eq!(count_hashed(&cache, [7, 7].into_iter(), stamp(-9, -5)), 1);
    }

    #[test]
    fn least_recently_used_digests_are_evicted() {
        let cache = DigestCache::default();
        count_hashed(&cache, 0..10, stamp(-9, -9));
        cache.table.shrink_to(4 * ENTRY_BYTES);
        assert_eq!(count_hashed(&cache, 6..10, stamp(-9, -9)), 0);
        assert_eq!(count_hashed(&cache, 0..6, stamp(-9, -9)), 6);
    }

    #[test]
    fn stamp_settles_two_seconds_after_a_change_whatever_its_date() {
        let check = |stamp, expected| {
            let cache = DigestCache::default();
            assert_eq!([0, 1, 2].map(|it| cache.is_settled(("a", None), stamp, at(it))), expected);
        };
        check(stamp(-9, -9), [true; 3]);
        check(stamp(7200, -9), [true; 3]);
        check(stamp(-9, 0), [false, false, true]);
        check(stamp(0, -9), [false, false, true]);
        check(stamp(7200, 7200), [false, false, true]);
    }
}
