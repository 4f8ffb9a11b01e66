//! hot path: parses field lines (RFC 9112, 5) into a [`HeaderList`].
//!
//! Values are slices of the section's allocation. Names that the `http` crate does not know cost
//! one small allocation each, inside that crate.

use bytes::Bytes;
use header_list::HeaderList;
use http::{HeaderName, HeaderValue};
use memchr::memchr;

use crate::common_header_names;
use crate::error::HeadError;
use crate::framing::FieldAction;
use crate::header_end_scanner::find_line_feed;
use crate::token_chars::{token_length, trim_whitespace};

/// Appends the fields of `section`, from offset `start`, to `headers`.
///
/// The scanner guarantees that `section` ends with an empty line and that every line ends in CRLF.
/// `accept` receives each name and trimmed value and decides whether the field is kept; dropped
/// fields are still validated. Returns the Host value.
#[inline]
pub(crate) fn parse_fields(
    section: &Bytes,
    start: usize,
    headers: &mut HeaderList,
    mut accept: impl FnMut(&[u8], &[u8]) -> Result<FieldAction, HeadError>,
) -> Result<Option<HeaderValue>, HeadError> {
    let bytes = &section[..];
    let mut host = None;
    let mut position = start;
    loop {
        let line = &bytes[position..];
        if matches!(line, [] | [b'\r', b'\n', ..]) {
            return Ok(host);
        }
        let (common_name, common_length) = common_header_names::lookup(line).unzip();
        let name_length = common_length.unwrap_or_else(|| token_length(line));
        if name_length == 0 || line.get(name_length) != Some(&b':') {
            return Err(name_error(line, name_length, position == start));
        }
        let name = &line[..name_length];
        let after_colon = &line[name_length + 1..];
        let line_feed = find_line_feed(after_colon).ok_or(HeadError::BareCarriageReturn)?;
        let value = trim_whitespace(&after_colon[..line_feed.saturating_sub(1)]);
        position += name_length + 1 + line_feed + 1;
        match accept(name, value)? {
            FieldAction::Keep => {
                // The `http` crate rejects a token only if it is 64 KiB long.
                let name = match common_name {
                    Some(name) => name,
                    None => HeaderName::from_bytes(name).map_err(|_| HeadError::HeadTooLarge)?,
                };
                headers.append(name, share_value(section, value)?);
            }
            FieldAction::StoreAsHost => host = Some(share_value(section, value)?),
            FieldAction::Omit if !value.iter().all(|&byte| is_value_byte(byte)) => {
                return Err(value_error(value));
            }
            FieldAction::Omit => {}
        }
    }
}

/// Validates every byte of a value, which is a part of `section`, in a loop that is vectorized.
#[inline(always)]
fn share_value(section: &Bytes, value: &[u8]) -> Result<HeaderValue, HeadError> {
    let start = value.as_ptr().addr() - section.as_ptr().addr();
    let shared = section.slice(start..start + value.len());
    HeaderValue::from_maybe_shared(shared).map_err(|_| value_error(value))
}

/// RFC 9110, 5.5: visible characters, blanks and bytes above 0x7f.
#[inline]
fn is_value_byte(byte: u8) -> bool {
    byte == b'\t' || (byte >= b' ' && byte != 0x7f)
}

#[cold]
fn name_error(line: &[u8], name_length: usize, is_first: bool) -> HeadError {
    let after_name = &line[name_length..];
    let after_blank = trim_whitespace_start(after_name);
    let has_blank = after_blank.len() != after_name.len();
    match after_blank.first() {
        _ if has_blank && name_length == 0 && is_first => HeadError::WhitespaceBeforeFields,
        _ if has_blank && name_length == 0 => HeadError::ObsoleteFold,
        Some(b':') if has_blank => HeadError::SpaceBeforeColon,
        Some(b':') => HeadError::EmptyFieldName,
        Some(b'\r') if after_blank.get(1) == Some(&b'\n') => HeadError::MissingColon,
        Some(b'\r') => HeadError::BareCarriageReturn,
        _ => HeadError::InvalidFieldName,
    }
}

#[cold]
fn value_error(value: &[u8]) -> HeadError {
    if memchr(b'\r', value).is_some() {
        HeadError::BareCarriageReturn
    } else {
        HeadError::InvalidFieldValue
    }
}

fn trim_whitespace_start(mut bytes: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] = bytes {
        bytes = rest;
    }
    bytes
}
