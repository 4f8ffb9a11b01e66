//! Entity tags of compressed responses.
//!
//! A strong tag promises the same bytes (RFC 9110, 8.8.1), so `"x"` becomes `W/"x-compressed"`, and
//! `If-Range` no longer matches. The suffix lets other preconditions get the upstream's tag back:
//! with a merely weak one, every `If-Match` would fail.

use header_list::HeaderList;
use http::header::{ETAG, HeaderName, HeaderValue};

const SUFFIX: &str = "-compressed\"";

/// Returns the tag for the compressed form of a response with a strong tag.
pub(super) fn for_compressed(response: &HeaderList) -> Option<HeaderValue> {
    let tag = response.get(ETAG)?.as_bytes();
    let opened = tag.strip_suffix(b"\"").filter(|it| it.starts_with(b"\""))?;
    HeaderValue::from_bytes(&[b"W/", opened, SUFFIX.as_bytes()].concat()).ok()
}

/// Restores the upstream's tags in a precondition. Returns the client's tags that it replaced.
pub(super) fn restore(request: &mut HeaderList, name: &HeaderName) -> Vec<String> {
    let mut replaced = Vec::new();
    if !request.get_all(name).any(|value| value.to_str().is_ok_and(|it| it.contains(SUFFIX))) {
        return replaced;
    }
    let lines: Vec<&str> = request.get_all(name).filter_map(|it| it.to_str().ok()).collect();
    let mut restored = String::new();
    // A tag may contain commas, but no quotes.
    for piece in lines.join(", ").split_inclusive(SUFFIX) {
        match piece.strip_suffix(SUFFIX).and_then(|it| it.rsplit_once("W/\"")) {
            Some((before, tag)) if !tag.contains('"') => {
                restored.extend([before, "\"", tag, "\""]);
                replaced.push(piece[before.len()..].to_owned());
            }
            _ => restored += piece,
        }
    }
    if let Ok(value) = HeaderValue::try_from(restored) {
        request.insert(name, value);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use http::header::IF_MATCH;

    use super::*;
    use crate::fixture;

    #[test]
    fn only_tags_of_compressed_responses_are_restored() {
        let mut headers = fixture::headers(&[
            ("If-Match", r#"W/"a", "b-compressed""#),
            ("If-Match", r#"W/"c,d-compressed", "e""#),
        ]);
        assert_eq!(restore(&mut headers, &IF_MATCH), [r#"W/"c,d-compressed""#]);
        assert_eq!(
            fixture::header_lines(&headers),
            [r#"if-match: W/"a", "b-compressed", "c,d", "e""#]
        );
    }
}
