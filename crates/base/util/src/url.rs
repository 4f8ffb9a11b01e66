//! Splits URLs into borrowed parts, without validating or decoding them.
//!
//! A backslash is no delimiter here, but it is one in browsers. To check where a URL leads, compare
//! the whole [`UrlParts::authority`]: `http://a\@b` has the host `b`, and takes a browser to `a`.

use std::ops::Range;

/// The parts of `scheme://userinfo@host:port/path?query#fragment`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrlParts<'a> {
    pub scheme: Option<&'a str>,
    /// Includes the userinfo.
    pub authority: &'a str,
    /// The path, query and fragment.
    pub path_query_fragment: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Splits a URL. Without a scheme, it starts with the authority, which is empty for `/path`.
    pub fn split(url: &'a str) -> Self {
        match split_scheme(url) {
            Some((scheme, rest)) => Self { scheme: Some(scheme), ..Self::split_after_scheme(rest) },
            None => Self::split_after_scheme(url),
        }
    }

    /// Splits the part of a URL that follows `//`.
    pub fn split_after_scheme(rest: &'a str) -> Self {
        let (authority, path_query_fragment) = rest.split_at(find_or_end(rest.as_bytes(), *b"/?#"));
        Self { scheme: None, authority, path_query_fragment }
    }

    pub fn userinfo(&self) -> Option<&'a str> {
        self.authority.rsplit_once('@').map(|(userinfo, _)| userinfo)
    }

    /// Returns the authority without the userinfo.
    pub fn host_port(&self) -> &'a str {
        self.authority.rsplit_once('@').map_or(self.authority, |(_, rest)| rest)
    }

    pub fn path(&self) -> &'a str {
        &self.path_query_fragment[..find_or_end(self.path_query_fragment.as_bytes(), *b"?#")]
    }

    pub fn path_and_query(&self) -> &'a str {
        &self.path_query_fragment[..find_or_end(self.path_query_fragment.as_bytes(), *b"#")]
    }
}

/// Splits a URL at `://`, unless that is in the path, query or fragment. The scheme may be a
/// placeholder such as `$scheme`.
pub fn split_scheme(url: &str) -> Option<(&str, &str)> {
    scheme_length(url.as_bytes()).map(|length| (&url[..length], &url[length + 3..]))
}

/// Splits a reference after a valid scheme (RFC 3986, 3.1), which needs no `//`: `mailto:a@b`.
pub fn split_reference_scheme(reference: &str) -> Option<(&str, &str)> {
    reference.split_once(':').filter(|(scheme, _)| {
        scheme.starts_with(|it: char| it.is_ascii_alphabetic())
            && scheme.bytes().all(|it| it.is_ascii_alphanumeric() || b"+-.".contains(&it))
    })
}

/// Splits `host:port`, and removes the brackets of an IPv6 address.
pub fn split_host_port(text: &str) -> (&str, Option<&str>) {
    let split = text.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
    let (host, port) = split.map_or((text, None), |(host, port)| (host, Some(port)));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

/// Locates the authority in a request target or an nginx upstream URL. These have no fragment, so
/// `#` does not end it. The range starts at 0 if there is no scheme.
pub fn locate_authority(target: &[u8]) -> Range<usize> {
    let start = scheme_length(target).map_or(0, |length| length + 3);
    start..start + find_or_end(&target[start..], *b"/?")
}

fn scheme_length(url: &[u8]) -> Option<usize> {
    find_or_end(url, *b"/?#").checked_sub(1).filter(|at| url[*at..].starts_with(b"://"))
}

#[inline]
fn find_or_end<const N: usize>(text: &[u8], delimiters: [u8; N]) -> usize {
    text.iter().position(|byte| delimiters.into_iter().any(|it| it == *byte)).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[track_caller]
    fn check(text: &str, expected: [&str; 5]) {
        let url = UrlParts::split(text);
        let (host, port) = split_host_port(url.host_port());
        let parts = [url.scheme, url.userinfo(), Some(host), port, Some(url.path())];
        assert_eq!(parts.map(|it| it.unwrap_or("-")), expected);
    }

    #[test]
    fn url_splits_into_scheme_userinfo_host_port_and_path() {
        check("http://u:p@q@[::1]:81/a@b?c#d", ["http", "u:p@q", "::1", "81", "/a@b"]);
        check("$scheme://[::1]", ["$scheme", "-", "::1", "-", ""]);
        check("http://a?@b/c", ["http", "-", "a", "-", ""]);
        check("http://a#@b/c", ["http", "-", "a", "-", ""]);
        check(r"http://a\.b/c", ["http", "-", r"a\.b", "-", "/c"]);
        check("a:81?to=http://b/c", ["-", "-", "a", "81", ""]);
        check("/http://b", ["-", "-", "", "-", "/http://b"]);
    }

    #[test]
    fn hash_sign_does_not_end_the_authority_of_a_request_target() {
        assert_eq!(locate_authority(b"http://a#b?c"), 7..10);
        assert_eq!(locate_authority(b"a/http://b"), 0..1);
    }

    #[test]
    fn only_valid_scheme_is_split_from_reference() {
        assert_eq!(split_reference_scheme("a+1:b:c"), Some(("a+1", "b:c")));
        assert_eq!([":a", "1a:b", "a/b:c", "a"].map(split_reference_scheme), [None; 4]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn split_url_parts_concatenate_to_the_original_url(text in r"(://|[aé]|[:/?#@\[\]\\]){0,8}") {
            let url = UrlParts::split(&text);
            let scheme = url.scheme.map(|it| format!("{it}://")).unwrap_or_default();
            let userinfo = url.userinfo().map(|it| format!("{it}@")).unwrap_or_default();
            prop_assert_eq!(&[&scheme, &userinfo, url.host_port(), url.path_query_fragment].concat(), &text);
            prop_assert!(!url.authority.contains(['/', '?', '#']));
            prop_assert_eq!(locate_authority(text.as_bytes()).start, scheme.len());
        }
    }
}
