//! hot path: a decoded field, as stored in the compression tables.

use http::header::{HeaderName, HeaderValue, TE};

/// Per-field overhead in addition to the name and value (RFC 7541, 4.1; RFC 9204, 3.2.1).
pub(crate) const ENTRY_OVERHEAD: usize = 32;

/// The name of a request field or pseudo-header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FieldName {
    Authority,
    Method,
    Path,
    Protocol,
    Scheme,
    Field(HeaderName),
    /// An invalid name, or one that HTTP/2 and HTTP/3 requests must not have.
    Malformed,
}

/// A decoded field, validated once regardless of how often it is referenced.
#[derive(Clone, Debug)]
pub(crate) struct FieldEntry {
    pub(crate) name: FieldName,
    /// `None` if the value is invalid for the field.
    pub(crate) value: Option<HeaderValue>,
    /// Lengths as they were on the wire.
    pub(crate) name_length: usize,
    pub(crate) value_length: usize,
}

impl FieldEntry {
    /// Returns the size that counts toward table and head limits.
    pub(crate) fn size(&self) -> usize {
        self.name_length + self.value_length + ENTRY_OVERHEAD
    }
}

impl FieldName {
    /// Parses a name from its wire form.
    pub(crate) fn parse(name: &[u8]) -> Self {
        match name {
            b":authority" => Self::Authority,
            b":method" => Self::Method,
            b":path" => Self::Path,
            b":protocol" => Self::Protocol,
            b":scheme" => Self::Scheme,
            // RFC 9113, 8.2.2, and RFC 9114, 4.2: connection-specific fields are forbidden.
            b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding"
            | b"upgrade" => Self::Malformed,
            name => HeaderName::from_lowercase(name).map_or(Self::Malformed, Self::Field),
        }
    }

    /// Parses and validates a value for this name.
    pub(crate) fn parse_value(&self, value: &[u8]) -> Option<HeaderValue> {
        let is_padded = matches!(value, [b' ' | b'\t', ..] | [.., b' ' | b'\t']);
        let is_forbidden = matches!(self, Self::Field(name) if *name == TE) && value != b"trailers";
        let is_allowed = !is_padded && !is_forbidden;
        is_allowed.then(|| HeaderValue::from_bytes(value).ok()).flatten()
    }
}

/// Creates a static table entry.
pub(crate) const fn entry(name: FieldName, name_length: usize, value: &'static str) -> FieldEntry {
    let value_length = value.len();
    FieldEntry { name, value: Some(HeaderValue::from_static(value)), name_length, value_length }
}

pub(crate) const fn header_entry(name: &'static str, value: &'static str) -> FieldEntry {
    entry(FieldName::Field(HeaderName::from_static(name)), name.len(), value)
}

pub(crate) const fn status_entry(value: &'static str) -> FieldEntry {
    entry(FieldName::Malformed, ":status".len(), value)
}
