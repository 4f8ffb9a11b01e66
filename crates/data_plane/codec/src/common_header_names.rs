//! hot path: fast lookup of common field names.
//!
//! `HeaderName::from_bytes` makes a lowercase copy and then compares. These names need only one
//! comparison (a third of the instructions, according to `cargo xtask bench instructions`). Remove
//! this module once the `http` crate is as fast.

use http::HeaderName;
use http::header::{
    ACCEPT, ACCEPT_ENCODING, ACCEPT_LANGUAGE, ACCEPT_RANGES, AUTHORIZATION, CACHE_CONTROL,
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, DATE, ETAG, EXPIRES, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, LAST_MODIFIED, LOCATION, ORIGIN, REFERER, SERVER, SET_COOKIE, USER_AGENT, VARY,
};

/// Returns the header name for the token `name` if it is a common one. Case-insensitive.
#[inline]
pub(crate) fn lookup(name: &[u8]) -> Option<HeaderName> {
    let first = name.first()? | 0x20;
    Some(match (name.len(), first) {
        (4, b'd') if eq_ignore_case(name, b"date") => DATE,
        (4, b'e') if eq_ignore_case(name, b"etag") => ETAG,
        (4, b'v') if eq_ignore_case(name, b"vary") => VARY,
        (6, b'a') if eq_ignore_case(name, b"accept") => ACCEPT,
        (6, b'c') if eq_ignore_case(name, b"cookie") => COOKIE,
        (6, b'o') if eq_ignore_case(name, b"origin") => ORIGIN,
        (6, b's') if eq_ignore_case(name, b"server") => SERVER,
        (7, b'e') if eq_ignore_case(name, b"expires") => EXPIRES,
        (7, b'r') if eq_ignore_case(name, b"referer") => REFERER,
        (8, b'l') if eq_ignore_case(name, b"location") => LOCATION,
        (10, b's') if eq_ignore_case(name, b"set-cookie") => SET_COOKIE,
        (10, b'u') if eq_ignore_case(name, b"user-agent") => USER_AGENT,
        (12, b'c') if eq_ignore_case(name, b"content-type") => CONTENT_TYPE,
        (13, b'a') if eq_ignore_case(name, b"accept-ranges") => ACCEPT_RANGES,
        (13, b'a') if eq_ignore_case(name, b"authorization") => AUTHORIZATION,
        (13, b'c') if eq_ignore_case(name, b"cache-control") => CACHE_CONTROL,
        (13, b'i') if eq_ignore_case(name, b"if-none-match") => IF_NONE_MATCH,
        (13, b'l') if eq_ignore_case(name, b"last-modified") => LAST_MODIFIED,
        (14, b'c') if eq_ignore_case(name, b"content-length") => CONTENT_LENGTH,
        (15, b'a') if eq_ignore_case(name, b"accept-encoding") => ACCEPT_ENCODING,
        (15, b'a') if eq_ignore_case(name, b"accept-language") => ACCEPT_LANGUAGE,
        (16, b'c') if eq_ignore_case(name, b"content-encoding") => CONTENT_ENCODING,
        (17, b'i') if eq_ignore_case(name, b"if-modified-since") => IF_MODIFIED_SINCE,
        _ => return None,
    })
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

    fn check(name: &str, is_known: bool) {
        let expected = HeaderName::from_bytes(name.as_bytes()).expect("a valid name");
        for spelled in [name.to_owned(), name.to_uppercase()] {
            let found = lookup(spelled.as_bytes());
            assert_eq!(found, is_known.then(|| expected.clone()), "{spelled}");
        }
    }

    #[test]
    fn common_header_names_match_case_insensitively() {
        for name in [
            "accept",
            "accept-encoding",
            "accept-language",
            "accept-ranges",
            "authorization",
            "cache-control",
            "content-encoding",
            "content-length",
            "content-type",
            "cookie",
            "date",
            "etag",
            "expires",
            "if-modified-since",
            "if-none-match",
            "last-modified",
            "location",
            "origin",
            "referer",
            "server",
            "set-cookie",
            "user-agent",
            "vary",
        ] {
            check(name, true);
        }
    }

    #[test]
    fn similar_header_names_do_not_match() {
        for name in
            ["dare", "x-real-ip", "accept-charsets", "accept-ranger", "a", "content-lengths"]
        {
            check(name, false);
        }
    }
}
