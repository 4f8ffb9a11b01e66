//! HPACK header compression (RFC 7541).

mod decoder;
mod encoder;
mod static_table;

pub(super) use self::decoder::Decoder;
pub(super) use self::encoder::Encoder;

/// The default dynamic table size (RFC 9113, 6.5.2).
pub(super) const DEFAULT_TABLE_SIZE: usize = 4096;

// The first bits of a field's representation (RFC 7541, 6).
const INDEXED: u8 = 0x80;
const LITERAL_INDEXED: u8 = 0x40;
const TABLE_SIZE_UPDATE: u8 = 0x20;
const LITERAL_NEVER_INDEXED: u8 = 0x10;
const LITERAL: u8 = 0x00;
