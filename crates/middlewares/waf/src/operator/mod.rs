//! Operators, which test a value, and the parsers for their arguments.

mod addresses;
mod verify;

use regex::bytes::Regex;
use util::pcre::LookaroundRegex;

pub(crate) use self::{
    addresses::AddressSet,
    verify::{NumberKind, NumberVerifier},
};
use crate::macro_string::MacroString;
use crate::scan::ByteSet;
use crate::transform::hex_pair;

/// The operator of a rule, which tests a value.
#[derive(Debug)]
pub(crate) enum Operator {
    Pattern(Regex),
    /// `@rx` with lookahead or lookbehind.
    LookaroundPattern(Box<LookaroundRegex>),
    /// `@rxGlobal`, which captures every match.
    GlobalPattern(Regex),
    /// `@pm`. The prefilter alone decides it. For `capture`, this has the phrases that are not in
    /// lowercase.
    Phrases(Box<[Vec<u8>]>),
    Compare(Comparison, MacroString),
    Contains(MacroString),
    ContainsWord(MacroString),
    Equals(MacroString),
    BeginsWith(MacroString),
    EndsWith(MacroString),
    /// `@within`: the value occurs in the argument.
    Within(MacroString),
    /// `@validateByteRange`. The byte set prefilter alone decides it.
    OtherBytes,
    BrokenUrlEncoding,
    BrokenUtf8,
    Addresses(AddressSet),
    Verify(NumberVerifier),
    Sql,
    Scripts,
    Always,
    Never,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    AtLeast,
    Above,
    AtMost,
    Below,
}

impl Comparison {
    pub(crate) fn evaluate(self, value: i64, argument: i64) -> bool {
        match self {
            Self::Equal => value == argument,
            Self::AtLeast => value >= argument,
            Self::Above => value > argument,
            Self::AtMost => value <= argument,
            Self::Below => value < argument,
        }
    }
}

/// Returns `true` if the word occurs with no letter before or after it.
pub(crate) fn contains_word(text: &[u8], word: &[u8]) -> bool {
    let is_letter = |at: usize| text.get(at).is_some_and(u8::is_ascii_alphabetic);
    let stands_alone = |at: usize| !is_letter(at.wrapping_sub(1)) && !is_letter(at + word.len());
    let finder = memchr::memmem::Finder::new(word);
    // Occurrences may overlap. A macro can supply a long word, which would take quadratic time.
    let step = word.len() / OVERLAP_SEARCH_BYTES_MAX + 1;
    let next = |from: usize| Some(from + finder.find(text.get(from..)?)?);
    word.is_empty() || std::iter::successors(next(0), |at| next(at + step)).any(stands_alone)
}

/// Decodes a phrase of `@pm`, in which `|41|` is a byte and `\;` a semicolon. A phrase that is not
/// valid in this notation is literal.
pub(crate) fn decode_phrase(text: &str) -> Vec<u8> {
    let decoded = || {
        let (mut output, mut rest, mut is_hex) = (Vec::new(), text.as_bytes(), false);
        while let Some(first) = rest.first() {
            let (byte, length) = match (first, rest.get(1)) {
                (b'|', _) => (None, 1),
                _ if is_hex => (Some(hex_pair(rest)?), 2),
                (b'\\', Some(escaped @ (b':' | b';' | b'\\' | b'"'))) => (Some(*escaped), 2),
                (b'\\', _) => return None,
                _ => (Some(*first), 1),
            };
            is_hex ^= byte.is_none();
            output.extend(byte);
            rest = &rest[length..];
        }
        (!is_hex && !text.contains("||")).then_some(output)
    };
    decoded().unwrap_or_else(|| text.into())
}

/// Parses a number like C's `atoi`: the leading digits, or 0.
pub(crate) fn parse_leading_int(text: &[u8]) -> i64 {
    let text = text.trim_ascii_start();
    let (is_negative, digits) = match text.split_first() {
        Some((b'-', rest)) => (true, rest),
        Some((b'+', rest)) => (false, rest),
        _ => (false, text),
    };
    let value =
        digits.iter().take_while(|byte| byte.is_ascii_digit()).fold(0i64, |value, digit| {
            value.saturating_mul(10).saturating_add(i64::from(digit - b'0'))
        });
    if is_negative { -value } else { value }
}

/// Returns `true` if a `%` is not followed by two hex digits.
pub(crate) fn has_invalid_url_encoding(text: &[u8]) -> bool {
    text.iter().enumerate().any(|(at, byte)| {
        *byte == b'%'
            && !text
                .get(at + 1..at + 3)
                .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    })
}

/// Parses `9,10,32-126`.
pub(crate) fn parse_byte_ranges(text: &str) -> Result<ByteSet, String> {
    let number =
        |text: &str| text.trim().parse::<u8>().map_err(|_| format!("invalid byte value {text:?}"));
    text.split(',').filter(|part| !part.trim().is_empty()).try_fold(
        ByteSet::default(),
        |all, part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            Ok(all.union(ByteSet::from_range(number(first)?, number(last)?)))
        },
    )
}

/// Words up to this length are tried at every offset.
const OVERLAP_SEARCH_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests;
