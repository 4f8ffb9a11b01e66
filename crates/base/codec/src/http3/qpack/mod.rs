//! QPACK without a dynamic table (RFC 9204). Fields are literals or static table references.

mod decoder;
mod encoder;
mod static_table;

pub(super) use self::decoder::decode;
pub(super) use self::encoder::encode;

// The first bits of a field's representation (RFC 9204, 4.5).
const INDEXED: u8 = 0x80;
const NAME_REF: u8 = 0x40;
const LITERAL: u8 = 0x20;
/// The never-index bit, for a literal with a name reference and with a literal name.
const NAME_REF_NEVER_INDEXED: u8 = 0x20;
const LITERAL_NEVER_INDEXED: u8 = 0x10;
/// The bit that selects the static table.
const INDEXED_STATIC: u8 = 0x40;
const NAME_REF_STATIC: u8 = 0x10;
