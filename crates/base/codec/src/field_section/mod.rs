//! Field section types and primitive encodings shared by HTTP/2 and HTTP/3. HPACK and QPACK have
//! their own modules.

mod decoded_headers;
mod huffman;
pub(crate) mod integer;
pub(crate) mod string;
mod table_entry;

pub use self::decoded_headers::{FieldLimits, FieldSection};
pub(crate) use self::table_entry::{
    ENTRY_OVERHEAD, FieldEntry, FieldName, entry, header_entry, status_entry,
};

/// A field block failed to decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DecodeError;
