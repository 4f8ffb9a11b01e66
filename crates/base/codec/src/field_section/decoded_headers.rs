//! hot path: the decoded fields of a request head or trailer section.

use header_list::HeaderList;
use http::HeaderValue;

use super::{DecodeError, ENTRY_OVERHEAD, FieldEntry, FieldName};
use crate::limits::ParseLimits;

/// Decompression stops with a connection error at this multiple of the head size limit, because one
/// byte on the wire can expand to thousands.
const OVERSIZE_FACTOR_MAX: usize = 4;

/// A decoded field section. Names and values are valid and have no surrounding whitespace. There
/// are no connection-specific fields, and `te` can only be `trailers`.
#[derive(Debug, Default)]
pub struct FieldSection {
    pub method: Option<HeaderValue>,
    pub scheme: Option<HeaderValue>,
    pub authority: Option<HeaderValue>,
    pub path: Option<HeaderValue>,
    /// The protocol of an extended CONNECT (RFC 8441, 4; RFC 9220, 3).
    pub protocol: Option<HeaderValue>,
    pub headers: HeaderList,
    /// The field section size as defined by RFC 9113, 6.5.2, and RFC 9114, 4.2.2.
    pub size: usize,
    /// Fields were dropped because the count or size limit was exceeded.
    pub is_too_large: bool,
    pub(crate) is_malformed: bool,
}

/// Size and count limits for a field section.
#[derive(Clone, Copy, Debug)]
pub struct FieldLimits {
    pub max_bytes: usize,
    pub max_count: usize,
}

impl FieldSection {
    /// Creates an empty section from an empty list, which may have spare capacity.
    pub(crate) fn new(headers: HeaderList) -> Self {
        Self { headers, ..Self::default() }
    }

    #[inline(always)]
    pub(crate) fn add(
        &mut self,
        entry: FieldEntry,
        limits: FieldLimits,
    ) -> Result<(), DecodeError> {
        self.size += entry.size();
        if self.size > limits.max_bytes || self.headers.len() >= limits.max_count {
            self.is_too_large = true;
            let is_recoverable = self.size <= limits.max_bytes.saturating_mul(OVERSIZE_FACTOR_MAX);
            return if is_recoverable { Ok(()) } else { Err(DecodeError) };
        }
        let FieldEntry { name, value: Some(value), .. } = entry else {
            self.is_malformed = true;
            return Ok(());
        };
        let pseudo = match name {
            FieldName::Field(name) => {
                self.headers.append(name, value);
                return Ok(());
            }
            FieldName::Authority => &mut self.authority,
            FieldName::Method => &mut self.method,
            FieldName::Path => &mut self.path,
            FieldName::Protocol => &mut self.protocol,
            FieldName::Scheme => &mut self.scheme,
            FieldName::Malformed => {
                self.is_malformed = true;
                return Ok(());
            }
        };
        // RFC 9113, 8.3, and RFC 9114, 4.3: pseudo-headers come first and must not repeat.
        self.is_malformed |= pseudo.is_some() || !self.headers.is_empty();
        *pseudo = Some(value);
        Ok(())
    }

    /// Returns `true` if the fields are valid trailers (RFC 9113, 8.1; RFC 9114, 4.1) within the
    /// HTTP/1.1 trailer limits.
    pub(crate) fn is_valid_as_trailers(&self) -> bool {
        let limits = ParseLimits::default();
        let pseudo = [&self.method, &self.scheme, &self.authority, &self.path, &self.protocol];
        !self.is_malformed
            && !self.is_too_large
            && pseudo.iter().all(|field| field.is_none())
            && self.headers.len() <= limits.trailer_fields
            && self.size - self.headers.len() * ENTRY_OVERHEAD <= limits.trailer_bytes
    }
}
