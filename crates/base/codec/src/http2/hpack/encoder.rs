//! hot path: the HPACK encoder.

use std::collections::VecDeque;

use bytes::BytesMut;
use header_list::HeaderList;
use http::StatusCode;
use http::header::{HeaderName, HeaderValue, SET_COOKIE};

use super::static_table::{STATIC_TABLE, STATUS_NAME_INDEX, name_index, status_index};
use super::{
    DEFAULT_TABLE_SIZE, INDEXED, LITERAL, LITERAL_INDEXED, LITERAL_NEVER_INDEXED, TABLE_SIZE_UPDATE,
};
use crate::field_section::{ENTRY_OVERHEAD, integer, string};

/// Encodes the header blocks of one connection, in order.
///
/// A field is indexed the second time it is sent, because most connections see few responses and
/// most changing values never repeat.
#[derive(Debug)]
pub(in crate::http2) struct Encoder {
    /// The dynamic table, newest first.
    entries: VecDeque<Entry>,
    /// Current table size; `max_table_size` is its maximum.
    table_size: usize,
    max_table_size: usize,
    /// The lowest maximum since the last size update was sent.
    min_pending_size: Option<usize>,
    /// Ring buffer of the fingerprints of recently sent fields.
    recent_fingerprints: [u32; RECENT_FINGERPRINTS],
    next_fingerprint_slot: usize,
}

/// A dynamic table entry. The table is small, so a linear scan is faster than hashing a name.
#[derive(Debug)]
struct Entry {
    name: HeaderName,
    /// Copied, because the original keeps the upstream's read buffer alive.
    value: Box<[u8]>,
}

/// Enough for the fields of two typical responses.
const RECENT_FINGERPRINTS: usize = 24;

impl Entry {
    fn size(&self) -> usize {
        self.name.as_str().len() + self.value.len() + ENTRY_OVERHEAD
    }
}

impl Encoder {
    pub(in crate::http2) fn new() -> Self {
        Self {
            entries: VecDeque::new(),
            table_size: 0,
            max_table_size: DEFAULT_TABLE_SIZE,
            min_pending_size: None,
            recent_fingerprints: [0; RECENT_FINGERPRINTS],
            next_fingerprint_slot: 0,
        }
    }

    /// Applies the client's table size limit.
    pub(in crate::http2) fn resize(&mut self, limit: usize) {
        let max_size = limit.min(DEFAULT_TABLE_SIZE);
        if max_size != self.max_table_size {
            self.max_table_size = max_size;
            self.min_pending_size = Some(self.min_pending_size.unwrap_or(max_size).min(max_size));
            self.evict_to_fit(0);
        }
    }

    /// Encodes the status, if any, and the fields. Trailers have no status.
    pub(in crate::http2) fn encode(
        &mut self,
        status: Option<StatusCode>,
        fields: &HeaderList,
        out: &mut BytesMut,
    ) {
        // RFC 7541, 4.2: signal both the lowest and the final size.
        if let Some(lowest) = self.min_pending_size.take() {
            integer::encode(out, TABLE_SIZE_UPDATE, 5, lowest);
            if lowest != self.max_table_size {
                integer::encode(out, TABLE_SIZE_UPDATE, 5, self.max_table_size);
            }
        }
        if let Some(status) = status {
            match status_index(status.as_u16()) {
                Some(index) => integer::encode(out, INDEXED, 7, index),
                None => {
                    integer::encode(out, LITERAL, 4, STATUS_NAME_INDEX);
                    string::encode(out, 0, 7, status.as_str().as_bytes());
                }
            }
        }
        // Responses repeat their fields in order, so the next one is usually the next newer entry.
        let mut position = self.entries.len();
        for (name, value) in fields {
            let is_match = |entry: &Entry| entry.name == *name && *entry.value == *value.as_bytes();
            if position > 0 && self.entries.get(position - 1).is_some_and(is_match) {
                position -= 1;
                integer::encode(out, INDEXED, 7, STATIC_TABLE.len() + 1 + position);
            } else if let Some(found) = self.encode_field(name, value, out) {
                position = found;
            }
        }
    }

    /// Returns the position of the field, if it was in the table.
    fn encode_field(
        &mut self,
        name: &HeaderName,
        value: &HeaderValue,
        out: &mut BytesMut,
    ) -> Option<usize> {
        let bytes = value.as_bytes();
        let mut dynamic_index = None;
        for (at, entry) in self.entries.iter().enumerate() {
            if entry.name == *name {
                if *entry.value == *bytes {
                    integer::encode(out, INDEXED, 7, STATIC_TABLE.len() + 1 + at);
                    return Some(at);
                }
                dynamic_index = Some(STATIC_TABLE.len() + 1 + at);
            }
        }
        let (first, bits) = match () {
            () if value.is_sensitive() => (LITERAL_NEVER_INDEXED, 4),
            () if self.admit_to_table(name, bytes) => (LITERAL_INDEXED, 6),
            () => (LITERAL, 4),
        };
        match name_index(name).or(dynamic_index) {
            Some(index) => integer::encode(out, first, bits, index),
            None => {
                integer::encode(out, first, bits, 0);
                string::encode(out, 0, 7, name.as_str().as_bytes());
            }
        }
        string::encode(out, 0, 7, bytes);
        if first == LITERAL_INDEXED {
            self.insert(Entry { name: name.clone(), value: bytes.into() });
        }
        None
    }

    /// Returns `true` if the field was seen recently and fits in the table; otherwise remembers it.
    /// Cookies are never indexed, because the compressed length could leak them (RFC 7541, 7.1).
    fn admit_to_table(&mut self, name: &HeaderName, value: &[u8]) -> bool {
        if *name == SET_COOKIE || value.len() > self.max_table_size / 2 {
            return false;
        }
        let fingerprint = fingerprint(name.as_str().as_bytes(), value);
        if self.recent_fingerprints.contains(&fingerprint) {
            return true;
        }
        self.recent_fingerprints[self.next_fingerprint_slot] = fingerprint;
        self.next_fingerprint_slot = (self.next_fingerprint_slot + 1) % RECENT_FINGERPRINTS;
        false
    }

    fn insert(&mut self, entry: Entry) {
        self.evict_to_fit(entry.size());
        if entry.size() <= self.max_table_size {
            self.table_size += entry.size();
            self.entries.push_front(entry);
        }
    }

    fn evict_to_fit(&mut self, bytes: usize) {
        while self.table_size + bytes > self.max_table_size
            && let Some(oldest) = self.entries.pop_back()
        {
            self.table_size -= oldest.size();
        }
    }
}

/// A cheap hash of a field. A collision only indexes a field too early. It uses the end of the
/// value, where dates and numbers differ.
fn fingerprint(name: &[u8], value: &[u8]) -> u32 {
    let ends = name.iter().take(4).chain(value.iter().rev().take(12));
    let start = (name.len() << 16 ^ value.len()) as u32 | 1 << 31;
    ends.fold(start, |mixed, byte| (mixed ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}
