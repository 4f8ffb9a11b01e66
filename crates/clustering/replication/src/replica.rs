//! One node's copy of all records, in memory, with the digests and the change feed that
//! synchronization reads.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

use crate::kinds::{self, KIND_COUNT, Scope, kind_of};
use crate::record::Record;

pub(crate) struct Replica {
    /// The ID of this process. Cursors of other processes are invalid here.
    process_id: u64,
    entries: BTreeSet<Entry>,
    /// The number of changes so far.
    sequence: u64,
    /// The keys of the latest changes, oldest first.
    recent_keys: VecDeque<Box<str>>,
    /// For each [`Scope`] and bucket, the XOR of its records' fingerprints.
    digests: [[u64; BUCKET_COUNT]; 2],
    /// The number of records and their bytes, by kind.
    usage_by_kind: [(usize, usize); KIND_COUNT],
    conflicting_keys: BTreeSet<String>,
    /// The fingerprints of evicted records.
    evicted: BTreeSet<u64>,
}

/// A record in one allocation: its expiry, its key's length, its key, and the rest as JSON.
#[derive(Clone)]
pub(crate) struct Entry(Box<[u8]>);

/// A position in a replica's change feed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) process: u64,
    pub(crate) sequence: u64,
    /// Set during a scan of all records: the last key read. The feed resumes after the scan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scanned: Option<String>,
}

/// A batch of changed records.
pub(crate) struct Page {
    pub(crate) records: Vec<Record>,
    pub(crate) next_cursor: Cursor,
    /// Whether there are no further changes.
    pub(crate) is_last: bool,
}

impl Entry {
    pub(crate) fn encode(record: &Record) -> Self {
        let mut rest = record.clone();
        let (key, expires) = (std::mem::take(&mut rest.key), rest.expires.take());
        let length = u16::try_from(key.len()).unwrap_or_default();
        let rest = serde_json::to_vec(&rest).unwrap_or_default();
        let expires = expires.unwrap_or(NO_EXPIRY).to_le_bytes();
        Self([&expires[..], &length.to_le_bytes(), key.as_bytes(), &rest].concat().into())
    }

    pub(crate) fn decode(&self) -> Record {
        let rest = &self.0[HEADER_BYTES + self.key_bytes().len()..];
        let mut record: Record = serde_json::from_slice(rest).unwrap_or_default();
        (record.key, record.expires) = (self.key().to_owned(), self.expires_at());
        record
    }

    fn key_bytes(&self) -> &[u8] {
        let length = usize::from(u16::from_le_bytes([self.0[8], self.0[9]]));
        &self.0[HEADER_BYTES..HEADER_BYTES + length]
    }

    pub(crate) fn key(&self) -> &str {
        std::str::from_utf8(self.key_bytes()).unwrap_or_default()
    }

    pub(crate) fn expires_at(&self) -> Option<u64> {
        self.0.first_chunk().map(|bytes| u64::from_le_bytes(*bytes)).filter(|it| *it != NO_EXPIRY)
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        XxHash64::oneshot(0, &self.0)
    }

    pub(crate) fn bucket(&self) -> usize {
        usize::from(key_hash(self.key()) as u8)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

impl Borrow<[u8]> for Entry {
    fn borrow(&self) -> &[u8] {
        self.key_bytes()
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key_bytes().cmp(other.key_bytes())
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.key_bytes() == other.key_bytes()
    }
}

impl Eq for Entry {}

impl Replica {
    pub(crate) fn new(process_id: u64) -> Self {
        Self {
            process_id,
            entries: BTreeSet::new(),
            sequence: 0,
            recent_keys: VecDeque::new(),
            digests: [[0; BUCKET_COUNT]; 2],
            usage_by_kind: [(0, 0); KIND_COUNT],
            conflicting_keys: BTreeSet::new(),
            evicted: BTreeSet::new(),
        }
    }

    pub(crate) fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries.get(key.as_bytes())
    }

    pub(crate) fn entries_with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Entry> {
        let range = (Bound::Included(prefix.as_bytes()), Bound::Unbounded);
        self.entries.range::<[u8], _>(range).take_while(move |it| it.key().starts_with(prefix))
    }

    /// Merges a record. Returns the result if it differs from what this replica had.
    pub(crate) fn merge(&mut self, record: Record, now: u64) -> Option<Record> {
        let is_valid = (1..=KEY_BYTES_MAX).contains(&record.key.len())
            && (record.expires.is_some() || kind_of(&record.key).retention.is_none());
        if !is_valid || is_obsolete(&record, now) {
            return None;
        }
        let current = self.entry(&record.key);
        let merged = record.merge(current.map(Entry::decode));
        let entry = Entry::encode(&merged);
        if current.is_some_and(|current| current.0 == entry.0)
            || self.evicted.contains(&entry.fingerprint())
        {
            return None;
        }
        self.remove(&merged.key);
        self.update_digests_and_usage(&entry, true);
        self.entries.insert(entry);
        if merged.conflict().is_some() {
            self.conflicting_keys.insert(merged.key.clone());
        }
        self.sequence += 1;
        if self.recent_keys.len() == RECENT_KEYS_MAX {
            self.recent_keys.pop_front();
        }
        self.recent_keys.push_back(merged.key.as_str().into());
        Some(merged)
    }

    /// Drops obsolete records and returns their keys. Each node does so by its own clock.
    pub(crate) fn remove_expired(&mut self, now: u64) -> Vec<String> {
        let obsolete = self.entries.iter().filter(|it| {
            it.expires_at().is_some_and(|at| at < now) && is_obsolete(&it.decode(), now)
        });
        let keys: Vec<String> = obsolete.map(|entry| entry.key().to_owned()).collect();
        keys.iter().for_each(|key| self.remove(key));
        keys
    }

    /// Returns `false` if the record has changed.
    pub(crate) fn evict(&mut self, record: &Record) -> bool {
        let fingerprint = Entry::encode(record).fingerprint();
        if self.entry(&record.key).map(Entry::fingerprint) != Some(fingerprint) {
            return false;
        }
        if self.evicted.len() >= EVICTED_MAX {
            self.readmit_evicted();
        }
        self.remove(&record.key);
        self.evicted.insert(fingerprint)
    }

    pub(crate) fn readmit_evicted(&mut self) {
        self.evicted.clear();
    }

    fn remove(&mut self, key: &str) {
        if let Some(entry) = self.entries.take(key.as_bytes()) {
            self.update_digests_and_usage(&entry, false);
            self.conflicting_keys.remove(key);
        }
    }

    fn update_digests_and_usage(&mut self, entry: &Entry, is_added: bool) {
        let (bucket, fingerprint) = (entry.bucket(), entry.fingerprint());
        for scope in [Scope::All, Scope::DataNodes] {
            if scope.contains(entry.key()) {
                self.digests[scope as usize][bucket] ^= fingerprint;
            }
        }
        let usage = &mut self.usage_by_kind[kinds::kind_index(entry.key())];
        *usage = match is_added {
            true => (usage.0 + 1, usage.1 + entry.len()),
            false => (usage.0 - 1, usage.1 - entry.len()),
        };
    }

    /// Returns `true` if a write to this key would exceed the limits of its kind.
    pub(crate) fn would_exceed_quota(&self, key: &str) -> bool {
        let (count, bytes) = self.usage_by_kind[kinds::kind_index(key)];
        kind_of(key).retention.is_some_and(|limits| {
            bytes >= limits.bytes_max || count >= (limits.count_max)() && self.entry(key).is_none()
        })
    }

    pub(crate) fn total_bytes(&self) -> usize {
        self.usage_by_kind.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(crate) fn conflicts(&self) -> impl Iterator<Item = &Entry> {
        self.conflicting_keys.iter().filter_map(|key| self.entry(key))
    }

    pub(crate) fn bucket_digests(&self, scope: Scope) -> &[u64; BUCKET_COUNT] {
        &self.digests[scope as usize]
    }

    /// Returns a digest that is equal on nodes with equal records.
    pub(crate) fn digest(&self, scope: Scope) -> u64 {
        self.bucket_digests(scope).iter().fold(0, |all, bucket| all ^ bucket)
    }

    /// Returns the position after the latest change.
    pub(crate) fn head_cursor(&self) -> Cursor {
        Cursor { process: self.process_id, sequence: self.sequence, scanned: None }
    }

    /// Returns the wanted records that changed after a position. If the position is unknown or too
    /// old, the pages cover all records.
    pub(crate) fn changes_after(
        &self,
        after: Option<&Cursor>,
        filter: impl Fn(&Entry) -> bool,
    ) -> Page {
        let mut batch = Batch::default();
        let after =
            after.filter(|it| it.process == self.process_id && it.sequence <= self.sequence);
        let oldest = self.sequence - self.recent_keys.len() as u64;
        let mut next_cursor = match after {
            Some(after) if after.scanned.is_some() || after.sequence >= oldest => after.clone(),
            _ => Cursor { scanned: Some(String::new()), ..self.head_cursor() },
        };
        if let Some(scanned) = next_cursor.scanned.take() {
            let range = (Bound::Excluded(scanned.as_bytes()), Bound::Unbounded);
            let mut rest = self.entries.range::<[u8], _>(range);
            let last = rest.find(|entry| batch.add(entry, filter(entry)));
            next_cursor.scanned = last.map(|entry| entry.key().to_owned());
        } else {
            for key in self.recent_keys.range((next_cursor.sequence - oldest) as usize..) {
                next_cursor.sequence += 1;
                if self.entry(key).is_some_and(|entry| batch.add(entry, filter(entry))) {
                    break;
                }
            }
        }
        Page { records: batch.records, is_last: next_cursor == self.head_cursor(), next_cursor }
    }
}

/// Collects records until a page is full, or the lock has been held for long enough.
#[derive(Default)]
struct Batch {
    records: Vec<Record>,
    size_bytes: usize,
    visited_count: usize,
}

impl Batch {
    /// Returns `true` if the batch is complete.
    fn add(&mut self, entry: &Entry, is_selected: bool) -> bool {
        if is_selected {
            self.records.push(entry.decode());
            self.size_bytes += entry.len();
        }
        self.visited_count += 1;
        self.size_bytes >= PAGE_BYTES_TARGET || self.visited_count >= PAGE_SCAN_MAX
    }
}

/// Returns `true` if a record has expired and its grace period has passed.
/// Of the other kinds only tombstones expire, because a later value inherits their expiry.
pub(crate) fn is_obsolete(record: &Record, now: u64) -> bool {
    record.expires.is_some_and(|expires| match kind_of(&record.key).retention {
        Some(retention) => expires.saturating_add(retention.grace_seconds) < now,
        None => record.is_deleted() && expires < now,
    })
}

pub(crate) fn key_hash(key: &str) -> u64 {
    XxHash64::oneshot(0, key.as_bytes())
}

pub(crate) const BUCKET_COUNT: usize = 256;
pub(crate) const KEY_BYTES_MAX: usize = 1024;
/// A page ends with the record that reaches this size.
pub(crate) const PAGE_BYTES_TARGET: usize = 64 << 10;
const PAGE_SCAN_MAX: usize = 20_000;
/// A reader that falls further behind scans all records.
const RECENT_KEYS_MAX: usize = 4096;
const EVICTED_MAX: usize = 100_000;
const HEADER_BYTES: usize = 10;
/// The expiry of a record without one. No record expires in 1970.
const NO_EXPIRY: u64 = 0;

#[cfg(test)]
mod tests {
    use super::*;

    fn add(replica: &mut Replica, numbers: std::ops::Range<u64>) {
        for number in numbers {
            replica.merge(Record::with_expiry(format!("sessions/{number:032x}"), 7.into(), 100), 0);
        }
    }

    fn read(replica: &Replica, cursor: &mut Option<Cursor>) -> usize {
        let page = replica.changes_after(cursor.as_ref(), |_| true);
        *cursor = Some(page.next_cursor);
        page.records.len() + if page.is_last { 0 } else { read(replica, cursor) }
    }

    #[test]
    fn replica_read_is_incremental_unless_the_cursor_is_stale() {
        let (mut replica, mut cursor) = (Replica::new(2), None);
        add(&mut replica, 0..5000);
        assert_eq!(read(&replica, &mut cursor), 5000);
        add(&mut replica, 4990..5003);
        assert_eq!(read(&replica, &mut cursor), 3);
        add(&mut replica, 5003..10_000);
        assert_eq!(read(&replica, &mut cursor), 10_000);
        assert_eq!(
            read(&replica, &mut Some(Cursor { process: 4, ..replica.head_cursor() })),
            10_000
        );
    }

    #[test]
    fn a_record_outlives_its_expiry_by_the_grace_period() {
        let mut replica = Replica::new(2);
        add(&mut replica, 0..3);
        assert!(replica.remove_expired(100 + 24 * 3600).is_empty());
        assert_eq!(replica.remove_expired(101 + 24 * 3600).len(), 3);
        assert_eq!((replica.digest(Scope::All), replica.total_bytes()), (0, 0));
    }

    #[test]
    fn a_tombstone_expires_unless_a_value_has_replaced_it() {
        let mut replica = Replica::new(2);
        for key in ["members/a", "members/b"] {
            replica.merge(Record::with_expiry(key.to_owned(), ().into(), 100), 0);
        }
        let mut revived = Record::default();
        (revived.key, revived.version, revived.value) = ("members/b".to_owned(), 1, 7.into());
        replica.merge(revived, 0);
        assert_eq!(replica.remove_expired(101), ["members/a"]);
    }

    #[test]
    fn quota_per_record_kind_rejects_only_new_keys() {
        let mut replica = Replica::new(2);
        for number in 0..50_000 {
            replica.merge(Record::with_expiry(format!("bans/{number}"), 7.into(), 100), 0);
        }
        let full =
            ["bans/new", "bans/1", "sessions/new"].map(|key| replica.would_exceed_quota(key));
        assert_eq!(full, [true, false, false]);
    }
}
