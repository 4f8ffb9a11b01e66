//! hot path: fast lookup of common field names.
//!
//! Otherwise a name is scanned byte by byte, and `HeaderName::from_bytes` makes a lowercase copy,
//! which it allocates unless the name is a standard one.

use http::HeaderName;

macro_rules! common_names {
    ($($first:literal => [$($name:literal),*])*) => {
        /// Returns the name of a field line and its length, if it is a common one.
        #[cfg_attr(not(debug_assertions), inline(always))]
        pub(crate) fn lookup(line: &[u8]) -> Option<(HeaderName, usize)> {
            match line.first()? | 0x20 {
                $($first => {
                    $(if starts_with_name(line, $name.as_bytes()) {
                        return Some((const { HeaderName::from_static($name) }, $name.len()));
                    })*
                    None
                })*
                _ => None,
            }
        }

        #[cfg(test)]
        const NAMES: &[&str] = &[$($($name,)*)*];
    };
}

common_names! {
    b'a' => ["accept", "accept-encoding", "accept-language", "accept-ranges", "authorization"]
    b'c' => [
        "cache-control", "cdn-loop", "connection", "content-encoding", "content-length",
        "content-type", "cookie"
    ]
    b'd' => ["date"]
    b'e' => ["etag", "expires"]
    b'h' => ["host"]
    b'i' => ["if-modified-since", "if-none-match"]
    b'k' => ["keep-alive"]
    b'l' => ["last-modified", "location"]
    b'o' => ["origin"]
    b'p' => ["priority"]
    b'r' => ["referer"]
    b's' => [
        "sec-ch-ua", "sec-ch-ua-mobile", "sec-ch-ua-platform", "sec-fetch-dest", "sec-fetch-mode",
        "sec-fetch-site", "sec-fetch-user", "server", "set-cookie"
    ]
    b't' => ["transfer-encoding"]
    b'u' => ["upgrade-insecure-requests", "user-agent"]
    b'v' => ["vary", "via"]
    b'x' => [
        "x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-real-ip",
        "x-request-id"
    ]
}

/// Returns `true` if a line starts with a name, in any case, and a colon. `lower` is constant, so
/// this compiles to a few comparisons of words.
#[cfg_attr(not(debug_assertions), inline(always))]
fn starts_with_name(line: &[u8], lower: &[u8]) -> bool {
    debug_assert!(lower.len() <= 32, "the name exceeds four words");
    line.get(lower.len()) == Some(&b':')
        && is_word_equal(line, lower, 0)
        && is_word_equal(line, lower, 8)
        && is_word_equal(line, lower, 16)
        && is_word_equal(line, lower, 24)
}

#[cfg_attr(not(debug_assertions), inline(always))]
fn is_word_equal(line: &[u8], lower: &[u8], start: usize) -> bool {
    let range = start.min(lower.len())..(start + 8).min(lower.len());
    let expected = padded_word(&lower[range.clone()]);
    // Letters have the bit 0x40, and hyphens do not.
    let case_bits = (expected & u64::from_le_bytes([0x40; 8])) >> 1;
    (padded_word(&line[range]) | case_bits) == expected
}

#[cfg_attr(not(debug_assertions), inline(always))]
fn padded_word(bytes: &[u8]) -> u64 {
    let mut padded = [0; 8];
    padded[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(padded)
}

/// Returns `true` if the token `name` equals the lowercase name `lower`, ignoring case.
///
/// Setting the case bit also maps a carriage return to a hyphen, but tokens never contain one. The
/// length is constant, so this compiles to a few vector instructions.
#[inline]
pub(crate) fn eq_ignore_case<const LENGTH: usize>(name: &[u8], lower: &[u8; LENGTH]) -> bool {
    let Ok(name) = <&[u8; LENGTH]>::try_from(name) else { return false };
    let mut difference = 0;
    for index in 0..LENGTH {
        difference |= (name[index] | 0x20) ^ lower[index];
    }
    difference == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_header_name_lookup_ignores_case_but_rejects_any_other_difference() {
        for name in NAMES {
            let expected = Some((HeaderName::from_static(name), name.len()));
            let line = format!("{name}:").into_bytes();
            for index in 0..line.len() {
                assert_eq!(lookup(&line[..index]), None);
                for byte in 0..=u8::MAX {
                    let mut changed = line.clone();
                    changed[index] = byte;
                    let is_same_name = changed.eq_ignore_ascii_case(&line);
                    assert_eq!(lookup(&changed) == expected, is_same_name, "{changed:?}");
                }
            }
        }
    }
}
