//! hot path: the HPACK decoder.

use std::collections::VecDeque;
use std::hint::black_box;
use std::ops::RangeInclusive;

use super::static_table::STATIC_TABLE;
use super::{
    DEFAULT_TABLE_SIZE, INDEXED, LITERAL_INDEXED, LITERAL_NEVER_INDEXED, TABLE_SIZE_UPDATE,
};
use crate::field_section::{DecodeError, FieldEntry, FieldName, integer, string};

/// Decodes the header blocks of one connection, in order.
#[derive(Debug)]
pub(in crate::http2) struct Decoder {
    /// The dynamic table, newest first.
    entries: VecDeque<FieldEntry>,
    /// Current table size; `max_table_size` is its maximum.
    table_size: usize,
    max_table_size: usize,
    /// Upper bound for the client's table size updates.
    table_size_limit: usize,
    long_value: Option<Box<LongValue>>,
}

/// A token or cookie that is too long or too sensitive for the table, so the client repeats it.
/// Requests that arrive together share one decoded copy.
#[derive(Debug)]
struct LongValue {
    /// The string literal, including its length.
    encoded: Box<[u8]>,
    entry: FieldEntry,
}

const LONG_VALUE_BYTES: RangeInclusive<usize> = 512..=8192;

impl LongValue {
    /// Returns `true` if `block` starts with this value. A CDN's users share a connection, so there
    /// is no early exit that would reveal the length of a common prefix.
    fn matches(&self, name: &FieldName, block: &[u8]) -> bool {
        let Some(candidate) = block.get(..self.encoded.len()) else { return false };
        // Short values end here: at this size, a length takes three bytes.
        if self.entry.name != *name || candidate[..3] != self.encoded[..3] {
            return false;
        }
        let pairs = candidate.iter().zip(&self.encoded);
        black_box(pairs.fold(0, |difference, (one, other)| difference | (one ^ other))) == 0
    }
}

impl Decoder {
    /// Creates a decoder for the advertised table size `limit`.
    pub(in crate::http2) fn new(limit: usize) -> Self {
        // The client may not have seen a lower limit yet.
        let limit = limit.max(DEFAULT_TABLE_SIZE);
        Self {
            entries: VecDeque::new(),
            table_size: 0,
            max_table_size: DEFAULT_TABLE_SIZE,
            table_size_limit: limit,
            long_value: None,
        }
    }

    /// Passes each field of a block to `on_field`, stopping at its first error.
    pub(in crate::http2) fn decode(
        &mut self,
        mut block: &[u8],
        mut on_field: impl FnMut(FieldEntry) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        // RFC 7541, 4.2: size updates precede the first field.
        while let Some(first) = block.first().filter(|first| **first & 0xe0 == TABLE_SIZE_UPDATE) {
            debug_assert!(first & INDEXED == 0, "a size update is not an indexed field");
            self.resize(integer::decode(&mut block, 5).ok_or(DecodeError)?)?;
        }
        while let Some(first) = block.first() {
            if first & INDEXED != 0 {
                let index = integer::decode(&mut block, 7).ok_or(DecodeError)?;
                // A separate call lets the compiler clone each part into its destination.
                on_field(self.entry(index)?.clone())?;
            } else {
                on_field(self.decode_and_index(*first, &mut block)?)?;
            }
        }
        Ok(())
    }

    /// Frees the shared value, because the connection may now idle.
    pub(in crate::http2) fn forget_long_value(&mut self) {
        self.long_value = None;
    }

    /// Decodes a literal that starts with the byte `first`, and adds it to the table if that says so.
    #[inline(never)]
    fn decode_and_index(
        &mut self,
        first: u8,
        block: &mut &[u8],
    ) -> Result<FieldEntry, DecodeError> {
        if first & LITERAL_INDEXED != 0 {
            let entry = self.decode_literal(block, 6)?;
            self.insert(entry.clone());
            return Ok(entry);
        }
        if first & TABLE_SIZE_UPDATE != 0 {
            return Err(DecodeError);
        }
        let is_sensitive = first & LITERAL_NEVER_INDEXED != 0;
        let mut entry = self.decode_literal(block, 4)?;
        // Intermediaries must not index it either (RFC 7541, 6.2.3).
        if let Some(value) = entry.value.as_mut().filter(|_| is_sensitive) {
            value.set_sensitive(true);
        }
        Ok(entry)
    }

    fn entry(&self, index: usize) -> Result<&FieldEntry, DecodeError> {
        let entry = match index.checked_sub(STATIC_TABLE.len() + 1) {
            Some(dynamic_index) => self.entries.get(dynamic_index),
            None => index.checked_sub(1).map(|index| &STATIC_TABLE[index]),
        };
        entry.ok_or(DecodeError)
    }

    fn decode_literal(
        &mut self,
        block: &mut &[u8],
        index_bits: u32,
    ) -> Result<FieldEntry, DecodeError> {
        let (name, name_length) = match integer::decode(block, index_bits).ok_or(DecodeError)? {
            0 => string::decode(block, 7, |name| (FieldName::parse(name), name.len()))?,
            index => {
                let entry = self.entry(index)?;
                (entry.name.clone(), entry.name_length)
            }
        };
        if let Some(known) = self.long_value.as_ref().filter(|known| known.matches(&name, block)) {
            *block = &block[known.encoded.len()..];
            return Ok(FieldEntry { name_length, ..known.entry.clone() });
        }
        let input = *block;
        let (value, value_length) =
            string::decode(block, 7, |value| (name.parse_value(value), value.len()))?;
        let entry = FieldEntry { name, value, name_length, value_length };
        let encoded = &input[..input.len() - block.len()];
        // The first one stays, so that changing values do not pay for a copy each.
        if LONG_VALUE_BYTES.contains(&encoded.len()) && self.long_value.is_none() {
            self.long_value =
                Some(Box::new(LongValue { encoded: encoded.into(), entry: entry.clone() }));
        }
        Ok(entry)
    }

    fn resize(&mut self, max_size: usize) -> Result<(), DecodeError> {
        if max_size > self.table_size_limit {
            return Err(DecodeError);
        }
        self.max_table_size = max_size;
        self.evict_to_fit(0);
        Ok(())
    }

    fn insert(&mut self, entry: FieldEntry) {
        self.evict_to_fit(entry.size());
        // An entry larger than the table empties it (RFC 7541, 4.4).
        if entry.size() <= self.max_table_size {
            self.table_size += entry.size();
            if self.entries.len() == self.entries.capacity() {
                // An idle connection keeps the table, so doubling would waste memory.
                self.entries.reserve_exact(2.max(self.entries.len() / 4));
            }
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
