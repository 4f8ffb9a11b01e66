//! hot path: percent-encoding (RFC 3986, 2.1), and its variant for queries and forms.
//!
//! Routers, middlewares and the WAF decide access on decoded paths, so they must agree on what an
//! escape is. The decoders allocate only if they change something.

use std::borrow::Cow;

pub use percent_encoding::percent_encode_byte as encode_byte;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use crate::hex;

/// Decodes valid escapes, and leaves invalid ones unchanged.
#[inline]
pub fn decode(text: &[u8]) -> Cow<'_, [u8]> {
    if text.contains(&b'%') { percent_decode(text).into() } else { text.into() }
}

/// Decodes all escapes.
///
/// # Errors
/// Returns the first invalid escape.
#[inline]
pub fn decode_strict(text: &[u8]) -> Result<Cow<'_, [u8]>, &[u8]> {
    if !text.contains(&b'%') {
        return Ok(text.into());
    }
    match escapes(text).find(|escape| decode_escape(escape).is_none()) {
        Some(invalid) => Err(invalid),
        None => Ok(percent_decode(text).into()),
    }
}

/// Like [`decode`], but keeps the escapes of some bytes, in uppercase. Always allocates.
pub fn decode_except(mut text: &[u8], keeps: impl Fn(u8) -> bool) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(&first) = text.first() {
        let escape = decode_escape(text);
        match escape {
            Some(byte) if keeps(byte) => {
                decoded.extend(text[..3].iter().map(u8::to_ascii_uppercase))
            }
            _ => decoded.push(escape.unwrap_or(first)),
        }
        text = &text[if escape.is_some() { 3 } else { 1 }..];
    }
    decoded
}

/// Decodes the escape at the start of `text`, if there is a valid one.
#[inline]
pub fn decode_escape(text: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = *text else { return None };
    hex::decode_pair(high, low)
}

/// Returns `true` if `text` has an escape of one of the bytes. An invalid escape also counts, so
/// that a denylist fails closed.
#[inline]
pub fn contains_escaped(text: &[u8], bytes: &[u8]) -> bool {
    escapes(text).any(|escape| decode_escape(escape).is_none_or(|byte| bytes.contains(&byte)))
}

/// Like [`decode`] for a query or form component, where `+` is a space.
#[inline]
pub fn decode_form(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'+') {
        return decode(text);
    }
    let spaced: Vec<u8> = text.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    percent_decode(&spaced).collect()
}

/// Like [`decode_form`], but returns `None` for an invalid escape, as Go's `QueryUnescape` does.
#[inline]
pub fn decode_form_strict(text: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !text.iter().any(|byte| matches!(byte, b'%' | b'+')) {
        return Some(text.into());
    }
    escapes(text).all(|escape| decode_escape(escape).is_some()).then(|| decode_form(text))
}

/// Like [`decode_form`], but replaces invalid UTF-8.
pub fn decode_form_lossy(text: &str) -> Cow<'_, str> {
    match decode_form(text.as_bytes()) {
        Cow::Borrowed(_) => text.into(),
        Cow::Owned(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
    }
}

/// Encodes a path segment or query component. Exactly the unreserved characters (RFC 3986, 2.3)
/// stay, as the signatures of AWS and Alibaba require.
pub fn encode(text: &(impl AsRef<[u8]> + ?Sized)) -> String {
    percent_encode(text.as_ref(), COMPONENT_ESCAPE_SET).collect()
}

/// Like [`encode`], but a space becomes `+`, as in Go's `QueryEscape`.
pub fn encode_form(text: &[u8]) -> String {
    percent_encode(text, COMPONENT_ESCAPE_SET)
        .map(|part| if part == "%20" { "+" } else { part })
        .collect()
}

/// Encodes all bytes except those to keep, which must be ASCII.
#[inline]
pub fn encode_except(text: &[u8], keeps: impl Fn(u8) -> bool) -> String {
    let mut encoded = String::with_capacity(text.len() + 8);
    for &byte in text {
        match keeps(byte) {
            true => encoded.push(char::from(byte)),
            false => encoded.push_str(encode_byte(byte)),
        }
    }
    encoded
}

/// Returns each percent sign with up to two following bytes.
#[inline]
fn escapes(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    memchr::memchr_iter(b'%', text).map(move |at| &text[at..text.len().min(at + 3)])
}

const COMPONENT_ESCAPE_SET: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn malformed_percent_escape_is_kept_by_lenient_and_rejected_by_strict_decoding() {
        assert_eq!(&*decode(b"%2f%252F+%+1%%41%4"), b"/%2F+%+1%A%4");
        assert_eq!(decode_strict(b"%41%+1a"), Err(&b"%+1"[..]));
        assert_eq!(decode_strict(b"a%4"), Err(&b"%4"[..]));
        assert_eq!(decode_except(b"%2f%41", |byte| byte == b'/'), b"%2FA");
        assert_eq!(decode_form_lossy("a+%2B%ff"), "a +\u{fffd}");
        assert_eq!(encode_form(b"a %20~/"), "a+%2520~%2F");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn strict_and_lenient_percent_decoders_agree_on_valid_input(text in "(%[02][5eEfF]|[%+/2fgé]){0,8}") {
            let bytes = text.as_bytes();
            let expected: Vec<u8> = percent_decode(bytes).collect();
            let is_valid = expected.len() + 2 * text.matches('%').count() == text.len();
            prop_assert_eq!(&*decode(bytes), &expected[..]);
            prop_assert_eq!(&decode_except(bytes, |_| false), &expected);
            prop_assert_eq!(decode_strict(bytes).ok(), is_valid.then(|| decode(bytes)));
            prop_assert_eq!(decode_form_strict(bytes), is_valid.then(|| decode_form(bytes)));
            let has_slash = text.to_lowercase().contains("%2f");
            prop_assert_eq!(contains_escaped(bytes, b"/"), has_slash || !is_valid);
        }

        #[test]
        fn decoding_reverses_encoding(bytes: Vec<u8>) {
            let (plain, form) = (encode(&bytes), encode_form(&bytes));
            let custom = encode_except(&bytes, |byte| byte.is_ascii_digit());
            prop_assert_eq!(&*decode(plain.as_bytes()), &bytes[..]);
            prop_assert_eq!(&*decode(custom.as_bytes()), &bytes[..]);
            prop_assert_eq!(&*decode_form(form.as_bytes()), &bytes[..]);
        }
    }
}
