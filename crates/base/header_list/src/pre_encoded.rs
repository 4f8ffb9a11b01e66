//! Pre-encoded headers that many messages share.

use http::header::{HeaderName, HeaderValue};

use crate::{Field, HeaderList};

/// Headers that are built once and added to many messages, together with their wire encoding.
///
/// A typical use is the five or six security headers on every response of a site.
pub struct EncodedHeaders {
    pub(crate) fields: Vec<Field>,
    pub(crate) filter: u64,
    wire_bytes: Box<[u8]>,
}

impl EncodedHeaders {
    /// Creates a block. `lines` is the `HTTP/1.1` encoding of the headers, for requests and
    /// responses. Returns `None` if a name repeats, because inserting and appending would then
    /// differ.
    #[must_use]
    pub fn new(fields: HeaderList, lines: impl Into<Box<[u8]>>) -> Option<Self> {
        let HeaderList { fields, filter, .. } = fields;
        let is_repeated = |(at, field): (usize, &Field)| {
            fields[..at].iter().any(|other| other.name == field.name)
        };
        if fields.iter().enumerate().any(is_repeated) {
            return None;
        }
        Some(Self { fields, filter, wire_bytes: lines.into() })
    }

    /// Returns the `HTTP/1.1` encoding.
    #[must_use]
    pub fn wire_bytes(&self) -> &[u8] {
        &self.wire_bytes
    }

    /// Iterates over all headers in order.
    pub fn iter(&self) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
        self.fields.iter().map(|field| (&field.name, &field.value))
    }
}
