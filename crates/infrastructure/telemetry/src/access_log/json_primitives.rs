//! hot path
//!
//! Fast string escaping and number formatting, compatible with Go's `encoding/json`.

use http::header::HeaderName;

/// Writes bytes as the contents of a JSON string. Each invalid UTF-8 byte becomes U+FFFD.
pub(super) fn escape(out: &mut Vec<u8>, bytes: &[u8]) {
    // Nearly all strings are short and need no escaping. A lookup table is cheaper than
    // comparisons, and scanning without an early exit avoids branches.
    if !bytes.iter().fold(false, |is_odd, byte| is_odd | NEEDS_ESCAPE[usize::from(*byte)]) {
        out.extend_from_slice(bytes);
        return;
    }
    escape_slow(out, bytes);
}

/// Slow path for strings that need escaping.
fn escape_slow(out: &mut Vec<u8>, bytes: &[u8]) {
    let mut start = 0;
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        if is_safe_byte(*byte) {
            at += 1;
            continue;
        }
        out.extend_from_slice(&bytes[start..at]);
        if byte.is_ascii() {
            escape_ascii(out, *byte);
            at += 1;
        } else {
            at += escape_non_ascii(out, &bytes[at..]);
        }
        start = at;
    }
    out.extend_from_slice(&bytes[start..]);
}

fn escape_ascii(out: &mut Vec<u8>, byte: u8) {
    let short = match byte {
        b'"' => b"\\\"",
        b'\\' => b"\\\\",
        b'\n' => b"\\n",
        b'\r' => b"\\r",
        b'\t' => b"\\t",
        8 => b"\\b",
        12 => b"\\f",
        _ => {
            out.extend_from_slice(b"\\u00");
            out.extend(hex_digits(byte));
            return;
        }
    };
    out.extend_from_slice(short);
}

/// Writes a run of non-ASCII bytes and returns its length.
fn escape_non_ascii(out: &mut Vec<u8>, bytes: &[u8]) -> usize {
    let length = bytes.iter().position(u8::is_ascii).unwrap_or(bytes.len());
    for chunk in bytes[..length].utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                _ if util::terminal::needs_escape(character) => {
                    let [.., high, low] = u32::from(character).to_be_bytes();
                    out.extend_from_slice(b"\\u");
                    out.extend_from_slice([high, low].map(hex_digits).as_flattened());
                }
                other => out.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        for _ in chunk.invalid() {
            out.extend_from_slice(b"\\ufffd");
        }
    }
    length
}

/// Returns `true` if a byte needs no escaping. Go also escapes HTML-sensitive characters.
const fn is_safe_byte(byte: u8) -> bool {
    matches!(byte, 0x20..0x80) && !matches!(byte, b'"' | b'\\' | b'<' | b'>' | b'&')
}

/// Lookup table of the bytes that need escaping.
const NEEDS_ESCAPE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = !is_safe_byte(byte as u8);
        byte += 1;
    }
    table
};

pub(super) fn hex_digits(byte: u8) -> [u8; 2] {
    [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)])
}

/// Writes an unsigned integer.
#[inline]
pub(super) fn write_number(out: &mut Vec<u8>, number: impl Into<u64>) {
    let number = number.into();
    if number < 10 {
        // Fast path: many values are zero or a single digit.
        return out.push(b'0' + number as u8);
    }
    if number < TEN_POW_8 {
        let digits = packed_digits(number);
        let zeros = digits.trailing_zeros() / u8::BITS;
        let text = (digits | ASCII_ZEROS) >> (zeros * u8::BITS);
        return append_truncated(out, text.to_le_bytes(), 8 - zeros as usize);
    }
    write_large_number(out, number);
}

fn write_large_number(out: &mut Vec<u8>, large: u64) {
    write_number(out, large / TEN_POW_8);
    out.extend_from_slice(&(packed_digits(large % TEN_POW_8) | ASCII_ZEROS).to_le_bytes());
}

/// Returns the digits of a number below [`TEN_POW_8`], most significant in the lowest byte.
/// Computes all digits at once (SWAR): a line has a dozen numbers, and a per-digit loop took twice
/// the instructions. The multipliers divide values below 10,000 by 100, and values below 100 by 10.
pub(super) fn packed_digits(number: u64) -> u64 {
    debug_assert!(number < TEN_POW_8);
    let fours = (number / 10_000) | ((number % 10_000) << 32);
    let hundreds = (fours * 10_486) >> 20 & 0x7f_0000_007f;
    let twos = hundreds | (fours - hundreds * 100) << 16;
    let tens = (twos * 103) >> 10 & 0x000f_000f_000f_000f;
    tens | (twos - tens * 10) << 8
}

/// Appends a prefix of a short array by copying all of it and truncating. This takes a few
/// instructions, whereas a variable-length copy takes thirty.
#[inline]
pub(super) fn append_truncated<const N: usize>(out: &mut Vec<u8>, text: [u8; N], length: usize) {
    let end = out.len() + length;
    out.extend_from_slice(&text);
    out.truncate(end);
}

/// The smallest number with more than eight digits.
pub(super) const TEN_POW_8: u64 = 100_000_000;
/// Mask that converts eight digit values to ASCII.
pub(super) const ASCII_ZEROS: u64 = u64::from_le_bytes(*b"00000000");

/// The bytes of a header name in Go's canonical case.
pub(super) fn canonical_case(name: &HeaderName) -> impl Iterator<Item = u8> {
    let mut is_first = true;
    name.as_str().bytes().map(move |byte| {
        let written = if is_first { byte.to_ascii_uppercase() } else { byte };
        is_first = byte == b'-';
        written
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(bytes: &[u8], expected: &str) {
        let mut out = Vec::new();
        escape(&mut out, bytes);
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }

    #[test]
    fn text_is_escaped_as_go_does() {
        check(b"plain text", "plain text");
        check(b"a\"b<c>\\d&\x7f", "a\\\"b\\u003cc\\u003e\\\\d\\u0026\x7f");
        check(b"\n\r\t\x08\x0c\x01\x1f", "\\n\\r\\t\\b\\f\\u0001\\u001f");
        check(b"\xff\xe9\t", "\\ufffd\\ufffd\\t");
        check("é€😀\u{2028}x".as_bytes(), "é€😀\\u2028x");
        check(b"\xe2\x82x\xe2\x82\xac", "\\ufffd\\ufffdx€");
    }

    fn check_number(number: u64) {
        let mut out = Vec::new();
        super::write_number(&mut out, number);
        assert_eq!(String::from_utf8_lossy(&out), number.to_string());
    }

    #[test]
    fn integers_up_to_u64_max_are_formatted_as_exact_decimals() {
        for number in 0..10_000 {
            check_number(number);
            check_number(number * 10_000 + 9_999 - number);
            check_number(number * 1_234_567_890_123);
        }
        let mut power = 1_u64;
        while let Some(next) = power.checked_mul(10) {
            for number in [power - 1, power, power + 1] {
                check_number(number);
            }
            power = next;
        }
        check_number(u64::MAX);
    }

    #[test]
    fn header_names_use_go_canonical_case() {
        let name = HeaderName::from_static("x-real-ip");
        assert_eq!(canonical_case(&name).collect::<Vec<_>>(), b"X-Real-Ip");
    }
}
