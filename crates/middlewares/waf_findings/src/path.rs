//! Generalizes a request's path, so that paths that differ only in an ID share a finding.

use std::borrow::Cow;
use std::ops::Range;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use crate::secrets::{self, MASK};

/// A path without its secrets. Both forms are percent-encoded, so a client cannot write a wildcard.
pub(crate) struct RedactedPath {
    /// In the syntax of `pathPattern`. Empty if no exclusion can name the path.
    pub(crate) pattern: String,
    pub(crate) sample: String,
}

impl RedactedPath {
    /// `path` is decoded, as the rules see it.
    pub(crate) fn new(path: &[u8]) -> Self {
        let (mut pattern, mut sample) = (Vec::new(), Vec::new());
        let mut previous: &[u8] = b"";
        for segment in path[..path.len().min(BYTES_MAX)].split(|byte| *byte == b'/') {
            let secret = secret_part(segment, previous);
            let id = enclosing_range(id_ranges(segment).chain(secret.clone()));
            let is_id = |id: &Range<usize>| {
                id.len() >= ID_LETTERS_MIN || segment[id.clone()].iter().any(u8::is_ascii_digit)
            };
            let wildcard = if id.as_ref().is_some_and(is_id) { "{id}" } else { "*" };
            pattern.push(replace_and_encode(segment, id, wildcard));
            sample.push(replace_and_encode(segment, secret, MASK));
            previous = segment;
        }
        let (pattern, mut sample) = (pattern.join("/"), sample.join("/"));
        sample.truncate(sample.floor_char_boundary(BYTES_MAX));
        // The rule engine applies no exclusion to such a path, and no wildcard to such a segment.
        let is_ambiguous = !path.starts_with(b"/")
            || path.iter().any(|byte| matches!(byte, b'%' | b'\\' | 0))
            || path.windows(3).any(|it| it == b"/..")
            || pattern.split('/').any(|it| it.contains("%3B") && it.contains(['*', '{']))
            || path.contains(&b';') && !pattern.contains("%3B");
        let is_usable = !is_ambiguous && path.len().max(pattern.len()) <= BYTES_MAX;
        Self { pattern: if is_usable { pattern } else { String::new() }, sample }
    }
}

/// Masks the parts of a path that may be credentials, and keeps its encoding.
pub fn mask_path(path: &str) -> String {
    let (mut masked, mut previous) = (Vec::with_capacity(path.len()), Cow::default());
    for (depth, segment) in path.as_bytes().split(|byte| *byte == b'/').enumerate() {
        if depth > SEGMENTS_MAX {
            return format!("{}{MASK}", String::from_utf8_lossy(&masked));
        }
        let decoded = Cow::from(percent_decode(segment));
        match secret_part(&decoded, &previous) {
            // Base64 has characters that end a token, so the rest of the segment goes too.
            Some(secret) => {
                let label = &segment[..secret.start];
                let is_label =
                    label.iter().all(|it| it.is_ascii_lowercase() || b"-_.".contains(it));
                masked.extend(if is_label { label } else { &[] });
                masked.extend(MASK.as_bytes());
            }
            None => masked.extend(segment),
        }
        masked.push(b'/');
        previous = decoded;
    }
    masked.pop();
    String::from_utf8_lossy(&masked).into_owned()
}

/// Returns the part of a segment that may be a credential, as in `reset/a7x` or `;jsessionid=a`.
fn secret_part(segment: &[u8], previous: &[u8]) -> Option<Range<usize>> {
    let is_word = segment.iter().all(|it| it.is_ascii_lowercase() || b"-_.".contains(it));
    if !is_word && secrets::is_sensitive(previous) {
        return Some(0..segment.len());
    }
    let mut separators = (0..segment.len()).filter(|at| b"=:".contains(&segment[*at]));
    let value = separators.next().filter(|_| secrets::is_sensitive(segment));
    enclosing_range(
        secrets::find_tokens(segment).into_iter().chain(value.map(|at| at + 1..segment.len())),
    )
}

/// Returns the numbers, versions and short hashes in a segment.
fn id_ranges(segment: &[u8]) -> impl Iterator<Item = Range<usize>> {
    secrets::find_runs(segment, u8::is_ascii_alphanumeric).filter(|run| {
        let is_number = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_digit);
        let (text, rest) = (&segment[run.clone()], &segment[run.end..]);
        let is_version = text.strip_prefix(b"v").is_some_and(is_number)
            && matches!(rest, [b'.', b'0'..=b'9', ..]);
        let is_hash = text.len() >= 7
            && text.iter().all(u8::is_ascii_hexdigit)
            && text.iter().any(u8::is_ascii_digit);
        is_number(text) || is_version || is_hash
    })
}

fn enclosing_range(ranges: impl Iterator<Item = Range<usize>>) -> Option<Range<usize>> {
    ranges.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
}

fn replace_and_encode(segment: &[u8], part: Option<Range<usize>>, replacement: &str) -> String {
    let encode = |text| percent_encode(text, ESCAPE_SET);
    match part {
        Some(it) => {
            format!("{}{replacement}{}", encode(&segment[..it.start]), encode(&segment[it.end..]))
        }
        None => encode(segment).to_string(),
    }
}

/// The length from which `{id}` matches text without a digit.
const ID_LETTERS_MIN: usize = 24;
/// Bounds the work of [`mask_path`], which one search calls thousands of times.
const SEGMENTS_MAX: usize = 20;
const BYTES_MAX: usize = 400;
const ESCAPE_SET: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'@')
    .remove(b':')
    .remove(b'+')
    .remove(b'=');

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(path: &str, pattern: &str, sample: &str) {
        let redacted = RedactedPath::new(path.as_bytes());
        assert_eq!((&*redacted.pattern, &*redacted.sample), (pattern, sample));
    }

    #[test]
    fn ids_and_versions_become_wildcards() {
        check("/wp/v2/posts/12", "/wp/v2/posts/{id}", "/wp/v2/posts/12");
        check("/p/v1.2.0/tool-1.2.tgz", "/p/{id}/tool-{id}.tgz", "/p/v1.2.0/tool-1.2.tgz");
        check("/commit/917f658c/md5", "/commit/{id}/md5", "/commit/917f658c/md5");
    }

    #[test]
    fn secrets_are_masked_in_pattern_and_sample() {
        check("/s/f058ebd6-02f7-4d3f-942e-904344e8cde5", "/s/{id}", "/s/…");
        check("/reset/xYz/new", "/reset/*/new", "/reset/…/new");
        check("/a/password=horse", "/a/password=*", "/a/password=…");
        check("/a;jsessionid=horse", "", "/a%3Bjsessionid=…");
    }

    #[test]
    fn wildcard_characters_in_request_path_are_percent_encoded_in_pattern() {
        check("/**/{id}/ö$", "/%2A%2A/%7Bid%7D/%C3%B6%24", "/%2A%2A/%7Bid%7D/%C3%B6%24");
        check("/a/../b", "", "/a/../b");
        check("*", "", "%2A");
    }
}
