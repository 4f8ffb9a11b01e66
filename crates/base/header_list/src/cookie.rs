//! hot path: the `Cookie` request header (RFC 6265, 5.4).
//!
//! Reading is strict about names, and removal is lenient. A sibling host can set a cookie whose
//! name is Unicode whitespace plus `__Host-id`. It must not be read as `__Host-id`, but it must be
//! removed with it, because some upstreams trim that whitespace.

use http::HeaderValue;
use http::header::COOKIE;

use crate::HeaderList;

/// Returns the names and values of the cookies that are UTF-8. Values keep their quotes.
#[inline]
pub fn parse<'h>(
    values: impl Iterator<Item = &'h HeaderValue>,
) -> impl Iterator<Item = (&'h str, &'h str)> {
    pairs(values).filter_map(split_pair).filter_map(|(name, value)| {
        Some((std::str::from_utf8(name).ok()?, std::str::from_utf8(value.trim_ascii()).ok()?))
    })
}

/// Returns the trimmed, non-empty pairs. They are bytes, so that one which is not UTF-8 hides no
/// other.
#[inline]
pub fn pairs<'h>(values: impl Iterator<Item = &'h HeaderValue>) -> impl Iterator<Item = &'h [u8]> {
    values.flat_map(split).filter(|pair| !pair.is_empty())
}

/// Splits a header at its semicolons, and trims the parts. Uses `memchr`, because session cookies
/// are long.
#[inline]
pub fn split(value: &HeaderValue) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(value.as_bytes());
    std::iter::from_fn(move || {
        let bytes = rest?;
        let end = memchr::memchr(b';', bytes);
        rest = end.map(|end| &bytes[end + 1..]);
        Some(bytes[..end.unwrap_or(bytes.len())].trim_ascii())
    })
}

/// Splits a pair into its trimmed name and its raw value.
#[inline]
pub fn split_pair(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let equals = pair.iter().position(|byte| *byte == b'=')?;
    Some((pair[..equals].trim_ascii(), &pair[equals + 1..]))
}

/// Returns the name that a lenient upstream may read from a pair.
#[inline]
pub fn lenient_name(pair: &[u8]) -> &str {
    let name = split_pair(pair).map_or(pair, |(name, _)| name);
    std::str::from_utf8(name).map(str::trim).unwrap_or_else(|_| {
        let mut parts = name.utf8_chunks().map(|chunk| chunk.valid().trim());
        parts.find(|part| !part.is_empty()).unwrap_or_default()
    })
}

/// Removes cookies by their [`lenient_name`]. If there are any, the rest become one header.
pub fn remove(headers: &mut HeaderList, should_remove: impl Fn(&str) -> bool) {
    let mut kept: Vec<&[u8]> = pairs(headers.get_all(COOKIE)).collect();
    let count = kept.len();
    kept.retain(|pair| !should_remove(lenient_name(pair)));
    if kept.len() < count {
        let rest = HeaderValue::from_bytes(&kept.join(&b"; "[..]));
        headers.remove(COOKIE);
        headers.extend(rest.ok().filter(|rest| !rest.is_empty()).map(|rest| (COOKIE, rest)));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn headers(values: &[&[u8]]) -> HeaderList {
        let mut headers = HeaderList::new();
        for value in values {
            headers.append(COOKIE, HeaderValue::from_bytes(value).expect("a value"));
        }
        headers
    }

    fn read(headers: &HeaderList) -> Vec<(&str, &str)> {
        parse(headers.get_all(COOKIE)).collect()
    }

    fn noise() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(&b"ab;;== \t\",\xc2\xa0\xff"[..]), 0..24)
    }

    #[test]
    fn name_with_unicode_space_is_ignored_on_read_but_removed() {
        let mut headers = headers(&["\u{2000}id=1; a=2".as_bytes(), b"\xa0id=3; id; b=\xff"]);
        assert_eq!(read(&headers), [("\u{2000}id", "1"), ("a", "2")]);
        remove(&mut headers, |name| name == "id");
        assert_eq!(headers.get(COOKIE).expect("a header").as_bytes(), b"a=2; b=\xff");
        remove(&mut headers, |_| true);
        assert!(headers.is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn cookie_is_found_between_arbitrary_other_cookies(before in noise(), after in noise()) {
            let headers = headers(&[&[&before[..], b"; id=x=1;", &after[..]].concat()]);
            prop_assert!(read(&headers).contains(&("id", "x=1")));
        }

        #[test]
        fn split_cookie_headers_parse_like_one_joined_header(first in noise(), second in noise()) {
            let one = headers(&[&[&first[..], b"; ", &second[..]].concat()]);
            let two = headers(&[&first, &second]);
            prop_assert_eq!(read(&one), read(&two));
        }

        #[test]
        fn removal_keeps_exactly_the_other_cookies(first in noise(), second in noise()) {
            let before = headers(&[&first, &second]);
            let (mut after, mut expected) = (before.clone(), read(&before));
            remove(&mut after, |name| name == "a");
            expected.retain(|(name, _)| name.trim() != "a");
            prop_assert_eq!(read(&after), expected);
        }
    }
}
