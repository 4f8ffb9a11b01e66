//! hot path: the HPACK decoder.

use std::collections::VecDeque;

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
            let entry = if first & INDEXED != 0 {
                let index = integer::decode(&mut block, 7).ok_or(DecodeError)?;
                self.entry(index)?.clone()
            } else if first & LITERAL_INDEXED != 0 {
                let entry = self.decode_literal(&mut block, 6)?;
                self.insert(entry.clone());
                entry
            } else if first & TABLE_SIZE_UPDATE != 0 {
                return Err(DecodeError);
            } else {
                let is_sensitive = first & LITERAL_NEVER_INDEXED != 0;
                let mut entry = self.decode_literal(&mut block, 4)?;
                // Intermediaries must not index it either (RFC 7541, 6.2.3).
                if let Some(value) = entry.value.as_mut().filter(|_| is_sensitive) {
                    value.set_sensitive(true);
                }
                entry
            };
            on_field(entry)?;
        }
        Ok(())
    }

    fn entry(&self, index: usize) -> Result<&FieldEntry, DecodeError> {
        let entry = match index.checked_sub(STATIC_TABLE.len() + 1) {
            Some(dynamic_index) => self.entries.get(dynamic_index),
            None => index.checked_sub(1).map(|index| &STATIC_TABLE[index]),
        };
        entry.ok_or(DecodeError)
    }

    fn decode_literal(
        &self,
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
        let (value, value_length) =
            string::decode(block, 7, |value| (name.parse_value(value), value.len()))?;
        Ok(FieldEntry { name, value, name_length, value_length })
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
