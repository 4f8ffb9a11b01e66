//! Entity tags of responses whose body a middleware has changed.
//!
//! A strong tag promises the same bytes (RFC 9110, 8.8.1), so `"x"` becomes `W/"x-compressed"`. The
//! suffix lets a precondition get the upstream's tag back: with a merely weak one, every `If-Match`
//! would fail. Clients know that too and drop the `W/`, so only the suffix marks a derived tag.

use header_list::HeaderList;
use http::StatusCode;
use http::header::{ETAG, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH, IF_RANGE, RANGE};

use crate::Response;

/// The suffix for one kind of change.
#[derive(Clone, Copy)]
pub struct EtagSuffix(&'static [u8]);

/// The upstream's tags, without quotes, of which the client has cached a changed response.
#[derive(Default)]
pub struct CachedEtags(Vec<Vec<u8>>);

/// RFC 4918, 10.4.
const WEBDAV_IF: HeaderName = HeaderName::from_static("if");

impl EtagSuffix {
    pub const COMPRESSED: Self = Self(b"-compressed");
    pub const REWRITTEN: Self = Self(b"-rewritten");

    /// Restores the upstream's tags in a request's preconditions.
    pub fn restore(self, request: &mut HeaderList) -> CachedEtags {
        let is_precondition =
            |name: &HeaderName| [IF_MATCH, IF_NONE_MATCH, IF_RANGE, WEBDAV_IF].contains(name);
        if !request.keys().any(is_precondition) {
            return CachedEtags::default();
        }
        let mut resumed = self.restore_header(request, &IF_MATCH);
        resumed.extend(self.restore_header(request, &IF_RANGE));
        resumed.extend(self.restore_header(request, &WEBDAV_IF));
        // A range of the upstream's body does not continue a changed one.
        if !resumed.is_empty() {
            request.remove(RANGE);
            request.remove(IF_RANGE);
        }
        CachedEtags(self.restore_header(request, &IF_NONE_MATCH))
    }

    /// Replaces the strong tag of a response whose body has changed.
    pub fn derive(self, response: &mut HeaderList) {
        if let Some(derived) = strong_tag(response).and_then(|tag| self.append_to(tag)) {
            response.insert(ETAG, derived);
        }
    }

    /// Derives the tag of an unchanged response where the client needs that. A 304 must name the
    /// response that the client has cached. A tag that already has the suffix, as from an inner
    /// middleware, must keep it when it returns. Returns `true` in the first case.
    pub fn derive_if_needed(self, response: &mut Response, cached: Option<&CachedEtags>) -> bool {
        let Some(tag) = response.headers.get(ETAG).map(HeaderValue::as_bytes) else { return false };
        let Some(tag) = unquote(tag.strip_prefix(b"W/").unwrap_or(tag)) else { return false };
        let is_cached = response.status == StatusCode::NOT_MODIFIED
            && cached.is_some_and(|cached| cached.0.iter().any(|other| other == tag));
        if (is_cached || tag.ends_with(self.0))
            && let Some(derived) = self.append_to(tag)
        {
            response.headers.insert(ETAG, derived);
        }
        is_cached
    }

    fn append_to(self, tag: &[u8]) -> Option<HeaderValue> {
        HeaderValue::from_bytes(&[b"W/\"", tag, self.0, b"\""].concat()).ok()
    }

    /// Returns the tags that it has restored.
    fn restore_header(self, request: &mut HeaderList, name: &HeaderName) -> Vec<Vec<u8>> {
        let mut tags = Vec::new();
        let lines: Vec<_> =
            request.get_all(name).map(|line| self.restore_line(line, &mut tags)).collect();
        if !tags.is_empty() {
            request.remove(name);
            for line in lines {
                request.append(name, line);
            }
        }
        tags
    }

    fn restore_line(self, line: &HeaderValue, tags: &mut Vec<Vec<u8>>) -> HeaderValue {
        // A tag may contain commas and brackets, but no quotes. So every second piece is one.
        let mut pieces: Vec<_> = line.as_bytes().split(|byte| *byte == b'"').collect();
        for index in (1..pieces.len() - 1).step_by(2) {
            if let Some(tag) = pieces[index].strip_suffix(self.0) {
                let before = pieces[index - 1];
                pieces[index - 1] = before.strip_suffix(b"W/").unwrap_or(before);
                pieces[index] = tag;
                tags.push(tag.to_vec());
            }
        }
        HeaderValue::from_bytes(&pieces.join(&b'"')).unwrap_or_else(|_| line.clone())
    }
}

impl CachedEtags {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns a strong tag without its quotes.
fn strong_tag(response: &HeaderList) -> Option<&[u8]> {
    unquote(response.get(ETAG)?.as_bytes())
}

fn unquote(tag: &[u8]) -> Option<&[u8]> {
    tag.strip_prefix(b"\"")?.strip_suffix(b"\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUFFIX: EtagSuffix = EtagSuffix::COMPRESSED;

    fn headers(lines: &[(&'static str, &str)]) -> HeaderList {
        let header = |(name, value): &(&'static str, &str)| {
            let value = HeaderValue::from_bytes(value.as_bytes()).expect("a valid value");
            (HeaderName::from_static(name), value)
        };
        lines.iter().map(header).collect()
    }

    #[track_caller]
    fn check(request: &[(&'static str, &str)], expected: &[(&'static str, &str)]) {
        let mut request = headers(request);
        SUFFIX.restore(&mut request);
        assert!(request.iter().eq(headers(expected).iter()), "{request:?}");
    }

    #[test]
    fn etag_suffix_is_stripped_from_weak_and_strong_etags_in_conditional_headers() {
        for name in ["if-match", "if-none-match"] {
            check(
                &[(name, r#"W/"a", "b-compressed""#), (name, r#"W/"c,ü-compressed", "e""#)],
                &[(name, r#"W/"a", "b""#), (name, r#""c,ü", "e""#)],
            );
        }
        check(
            &[("if", r#"</a-compressed> (<urn:1> [W/"a-compressed"]) (Not ["b-compressed"])"#)],
            &[("if", r#"</a-compressed> (<urn:1> ["a"]) (Not ["b"])"#)],
        );
    }

    #[test]
    fn if_match_without_the_etag_suffix_is_forwarded_unchanged() {
        for value in ["*", "", "\"", "\"a-compressed", "\"a\"-compressed\"b\"", "\"a-rewritten\""] {
            let request = [("if-match", value), ("range", "bytes=9-")];
            check(&request, &request);
        }
    }

    #[test]
    fn range_with_derived_etag_gets_full_response() {
        let range = ("range", "bytes=9-");
        check(&[range, ("if-range", "W/\"a-compressed\"")], &[]);
        check(&[range, ("if-range", "\"a-compressed\"")], &[]);
        check(&[range, ("if-match", "\"a-compressed\"")], &[("if-match", "\"a\"")]);
    }

    #[test]
    fn upstream_etag_ending_in_suffix_round_trips() {
        for tag in ["\"a-compressed\"", "W/\"a-compressed\""] {
            let mut response = Response::new(StatusCode::OK);
            response.headers = headers(&[("etag", tag)]);
            SUFFIX.derive_if_needed(&mut response, None);
            let received = response.headers[ETAG].to_str().expect("ASCII");
            check(&[("if-none-match", received)], &[("if-none-match", "\"a-compressed\"")]);
        }
    }
}
