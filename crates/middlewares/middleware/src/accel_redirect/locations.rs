//! Maps the value of `X-Accel-Redirect` to a service and a request target.

use std::cmp::Reverse;

use exchange::RequestTarget;
use header_list::HeaderList;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};

use super::X_ACCEL_REDIRECT;

/// Services by path prefix. The longest comes first.
pub(super) struct InternalLocations<S>(Vec<(String, S)>);

/// Why a redirect is not followed. The messages omit the path, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RedirectError {
    #[error("the path in X-Accel-Redirect has a dot segment or a control character")]
    UnsafePath,
    #[error("the path in X-Accel-Redirect matches no prefix of loadBalancer.accelRedirect")]
    UnknownPrefix,
    #[error("the response has several X-Accel-Redirect headers")]
    Repeated,
    #[error("the target of X-Accel-Redirect redirects again, but has no accelRedirect")]
    Nested,
}

impl<S> InternalLocations<S> {
    pub(super) fn new(configured: Vec<(&str, S)>) -> Result<Self, String> {
        let mut locations: Vec<(String, S)> = Vec::new();
        for (text, service) in configured {
            let path = normalize_path(text.as_bytes()).filter(|_| !text.contains('?'));
            let Some(path) = path.filter(|path| path.starts_with('/')) else {
                return Err(format!(
                    "accelRedirect: invalid prefix {text:?}: expected a path that starts with a slash"
                ));
            };
            let prefix = path.trim_end_matches('/');
            if locations.iter().any(|(other, _)| other.trim_end_matches('/') == prefix) {
                return Err(format!("accelRedirect: duplicate prefix {text:?}"));
            }
            locations.push((path, service));
        }
        locations.sort_by_key(|(prefix, _)| Reverse(prefix.len()));
        Ok(Self(locations))
    }

    /// Returns the service for a response's redirect, and the target without the prefix.
    pub(super) fn resolve(
        &self,
        headers: &HeaderList,
    ) -> Result<(&S, RequestTarget), RedirectError> {
        let mut values = headers.get_all(X_ACCEL_REDIRECT);
        let (Some(value), None) = (values.next(), values.next()) else {
            return Err(RedirectError::Repeated);
        };
        let mut parts = value.as_bytes().splitn(2, |byte| *byte == b'?');
        let path =
            normalize_path(parts.next().unwrap_or_default()).ok_or(RedirectError::UnsafePath)?;
        let found = self.0.iter().find_map(|(prefix, service)| {
            let rest = if path == *prefix {
                "/"
            } else {
                path.strip_prefix(prefix.trim_end_matches('/'))?
            };
            rest.starts_with('/').then_some((service, rest))
        });
        let (service, rest) = found.ok_or(RedirectError::UnknownPrefix)?;
        let target = match parts.next() {
            Some(query) => format!("{rest}?{}", percent_encode(query, QUERY_ESCAPE_SET)),
            None => rest.to_owned(),
        };
        Ok((service, RequestTarget::try_from(target).map_err(|_| RedirectError::UnsafePath)?))
    }

    /// Lists the prefixes for a message.
    pub(super) fn format_prefixes(&self) -> String {
        let prefixes: Vec<String> =
            self.0.iter().map(|(prefix, _)| format!("{}/", prefix.trim_end_matches('/'))).collect();
        prefixes.join(", ")
    }
}

/// Decodes a path once, as nginx does, merges its slashes, and escapes it again. Returns `None` if
/// it could leave its location.
fn normalize_path(path: &[u8]) -> Option<String> {
    let mut decoded = Vec::new();
    for byte in percent_decode(path) {
        // An embedded URL keeps its `://`.
        if byte != b'/' || !decoded.ends_with(b"/") || decoded.ends_with(b":/") {
            decoded.push(byte);
        }
    }
    // Some servers also split at a backslash, or ignore what follows a semicolon.
    let mut names = decoded.split(|byte| matches!(byte, b'/' | b'\\'));
    let is_unsafe = names.any(|name| name == b".." || name.starts_with(b"..;"))
        || decoded.iter().any(u8::is_ascii_control);
    let escaped = || percent_encode(&decoded, PATH_ESCAPE_SET).to_string();
    let mut path = (!is_unsafe).then(escaped)?;
    while path.contains("/./") {
        path = path.replace("/./", "/");
    }
    Some(path)
}

const QUERY_ESCAPE_SET: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>');
const PATH_ESCAPE_SET: &AsciiSet = &QUERY_ESCAPE_SET
    .add(b'%')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn find(values: &[&str]) -> Result<(u8, String), RedirectError> {
        let written = vec![("/files", 1), ("/files/a b/", 2)];
        let locations = InternalLocations::new(written).expect("valid prefixes");
        let mut headers = HeaderList::new();
        for value in values {
            let value = HeaderValue::from_bytes(value.as_bytes()).expect("a header value");
            headers.append(X_ACCEL_REDIRECT, value);
        }
        locations.resolve(&headers).map(|(service, target)| (*service, target.to_string()))
    }

    fn check(value: &str, expected: Result<(u8, &str), RedirectError>) {
        let expected = expected.map(|(service, target)| (service, target.to_owned()));
        assert_eq!(find(&[value]), expected, "{value}");
    }

    #[test]
    fn paths_are_decoded_once_and_queries_kept() {
        check("/files/x.pdf", Ok((1, "/x.pdf")));
        check("/files?id=7", Ok((1, "/?id=7")));
        check("/files/a b", Ok((1, "/a%20b")));
        check("/files/https://a.org//x", Ok((1, "/https://a.org/x")));
        check("/files//srv/./x", Ok((1, "/srv/x")));
        check("/files/a%20b/é #1?sig=a%2Fb;c d", Ok((2, "/%C3%A9%20%231?sig=a%2Fb;c%20d")));
        check("/%66iles%2Fx%3F", Ok((1, "/x%3F")));
        check("/files/100%.txt", Ok((1, "/100%25.txt")));
        check("/files/%252e%252e/x", Ok((1, "/%252e%252e/x")));
    }

    #[test]
    fn x_accel_redirect_rejects_traversal_unknown_prefix_and_repeated_header() {
        for value in
            ["/files/../x", "/files/%2e%2e%2fx", "/files/..%5Cx", "/files/..;/x", "/files/%00"]
        {
            check(value, Err(RedirectError::UnsafePath));
        }
        for value in ["", "/filesx/y", "files/x", "@named", "http://a.org/files/x"] {
            check(value, Err(RedirectError::UnknownPrefix));
        }
        assert_eq!(find(&["/files/a", "/files/b"]), Err(RedirectError::Repeated));
    }

    #[test]
    fn invalid_prefixes_are_rejected() {
        for prefixes in [&[""][..], &["a/"], &["/a/../b"], &["/a?b"], &["/a", "/a/"]] {
            let written = prefixes.iter().map(|prefix| (*prefix, ())).collect();
            assert!(InternalLocations::new(written).is_err(), "{prefixes:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn random_x_accel_redirect_never_resolves_to_dot_dot_segment(rest in "(/|[.]|%2[eEfF5]|%|2e|a|[?]){0,12}") {
            if let Ok((_, target)) = find(&[&format!("/files/{rest}")]) {
                let path = target.split('?').next().unwrap_or_default();
                let decoded: Vec<u8> = percent_decode(path.as_bytes()).collect();
                prop_assert!(decoded.split(|byte| *byte == b'/').all(|name| name != b".."));
            }
        }
    }
}
