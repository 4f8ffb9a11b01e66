//! Selects the body limit of a request by its path.
//!
//! A client must not reach a laxer limit by spelling a path differently. An entry therefore relaxes
//! the limit only for a path that every upstream reads alike, but restricts it for every spelling.

use std::iter::once;

use config::dynamic::WafBodyLimit;
use percent_encoding::percent_decode;
use waf::{BodyLimit, BodyLimitAction, PathPattern, Spelling};

/// The entries of `bodyLimits`, most specific first.
pub(super) struct BodyLimits(Vec<PathLimit>);

struct PathLimit {
    pattern: PathPattern,
    bytes_max: Option<usize>,
    action: Option<BodyLimitAction>,
}

/// ModSecurity's hard limit.
const BYTES_MAX: usize = 1 << 30;
/// Assumed maximum number of times that proxies and upstreams decode a path.
const DECODINGS_MAX: usize = 4;
/// The segment before the leading slash.
const ROOT_SEGMENT: &[u8] = b"";

impl BodyLimits {
    pub(super) fn new(settings: &[WafBodyLimit]) -> Result<Self, String> {
        let mut entries: Vec<PathLimit> = Vec::new();
        for (index, written) in settings.iter().enumerate() {
            let at = |message| format!("waf.bodyLimits[{index}].{message}");
            let entry = PathLimit::new(written).map_err(at)?;
            if entries.iter().any(|known| known.pattern == entry.pattern) {
                return Err(at(format!("path: {:?} already has a limit", written.path)));
            }
            entries.push(entry);
        }
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.pattern.specificity()));
        Ok(Self(entries))
    }

    /// Returns the limit for a path, as the client sent it, and whether an entry sets its size.
    pub(super) fn for_path(&self, path: &[u8], default: BodyLimit) -> (BodyLimit, bool) {
        if self.0.is_empty() {
            return (default, false);
        }
        // Clients choose the number of segments, and entries have few.
        let depth = self.0[0].pattern.depth();
        let decoded = decode_path(path);
        let written: Vec<&[u8]> = decoded.split(|byte| *byte == b'/').take(depth).collect();
        // Only some upstreams take `%2F` for a slash.
        let split: Vec<_> =
            path.split(|byte| *byte == b'/').take(depth).map(self::decode_path).collect();
        let split: Vec<&[u8]> = split.iter().map(Vec::as_slice).collect();
        let is_certain = |entry: &PathLimit| {
            entry.pattern.depth() == 1
                || entry.covers(&split, Spelling::Exact)
                    && entry.pattern.matches(&decoded)
                    && !decoded.contains(&b';')
        };
        let best = self.0.iter().position(is_certain).unwrap_or(self.0.len());
        let certain = self.0.get(best).map_or(default, |entry| entry.limit(default));
        let lenient = decode_leniently(&decoded);
        let readings = [
            written,
            split,
            once(ROOT_SEGMENT).chain(segments(&lenient)).take(depth).collect(),
            once(ROOT_SEGMENT).chain(resolve_dot_segments(segments(&lenient), depth)).collect(),
        ];
        let is_possible = |entry: &&PathLimit| {
            readings.iter().any(|reading| entry.covers(reading, Spelling::Any))
        };
        let possible = self.0[..best].iter().filter(is_possible);
        let limit = possible.map(|entry| entry.limit(default)).fold(certain, stricter_limit);
        (limit, self.0.get(best).is_some_and(|entry| entry.bytes_max.is_some()))
    }
}

fn stricter_limit(one: BodyLimit, other: BodyLimit) -> BodyLimit {
    use BodyLimitAction::{ProcessPartial, Reject};
    match (one.action, other.action) {
        (ProcessPartial, ProcessPartial) if other.bytes > one.bytes => other,
        (Reject, Reject) if other.bytes < one.bytes => other,
        (ProcessPartial, Reject) => other,
        _ => one,
    }
}

impl PathLimit {
    fn new(settings: &WafBodyLimit) -> Result<Self, String> {
        let WafBodyLimit { path, max_bytes, action } = settings;
        let pattern =
            parse_pattern(path).map_err(|error| format!("path: invalid value {error}"))?;
        let Some(bytes_max) = usize::try_from(*max_bytes).ok().filter(|it| *it <= BYTES_MAX) else {
            return Err(format!(
                "maxBytes: invalid value {max_bytes}: expected 1 to {BYTES_MAX}; \
                 use action: pass for larger bodies"
            ));
        };
        let action = match action.to_ascii_lowercase().as_str() {
            "" => None,
            "reject" => Some(BodyLimitAction::Reject),
            "pass" => Some(BodyLimitAction::ProcessPartial),
            _ => return Err(format!("action: invalid value {action:?}: expected reject or pass")),
        };
        Ok(Self { pattern, bytes_max: (bytes_max > 0).then_some(bytes_max), action })
    }

    fn covers(&self, path: &[&[u8]], spelling: Spelling) -> bool {
        self.pattern.matches_segments(path.iter().copied(), spelling)
    }

    fn limit(&self, default: BodyLimit) -> BodyLimit {
        BodyLimit {
            bytes: self.bytes_max.unwrap_or(default.bytes),
            action: self.action.unwrap_or(default.action),
        }
    }
}

/// Parses the `path` of an entry. It rejects text that no reading of a request's path has.
pub(super) fn parse_pattern(path: &str) -> Result<PathPattern, String> {
    let path = path.strip_suffix('/').unwrap_or(path);
    let decoded = decode_path(path.as_bytes());
    let mut segments = decoded.split(|byte| *byte == b'/');
    let is_valid = |segment: &[u8]| {
        !matches!(segment, b"" | b"." | [b'.', b'.', ..])
            && !segment.iter().any(|byte| matches!(byte, b'%' | b'\\' | b';' | 0))
    };
    let is_path =
        segments.next() == Some(ROOT_SEGMENT) && segments.all(is_valid) && !path.contains('?');
    PathPattern::parse(&format!("{path}/**")).ok().filter(|_| is_path).ok_or_else(|| {
        format!(
            "{path:?}: expected a path such as /upload, /*/files or /posts/{{id}}, \
             without a query, dot segments, **, ;, \\ or an encoded %"
        )
    })
}

fn decode_path(path: &[u8]) -> Vec<u8> {
    percent_decode(path).collect()
}

/// Returns a path as the most lenient upstream reads it.
fn decode_leniently(path: &[u8]) -> Vec<u8> {
    (1..DECODINGS_MAX).fold(path.to_vec(), |path, _| decode_path(&path))
}

/// Splits a path at both kinds of slash, and drops path parameters and segments without meaning.
fn segments(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| matches!(byte, b'/' | b'\\'))
        .filter_map(|segment| segment.split(|byte| matches!(byte, b';' | 0)).next())
        .filter(|segment| !matches!(*segment, b"" | b"."))
}

/// Resolves `..`, and returns the first `depth` segments.
fn resolve_dot_segments<'a>(
    segments: impl Iterator<Item = &'a [u8]>,
    depth: usize,
) -> Vec<&'a [u8]> {
    let (mut resolved, mut length) = (Vec::new(), 0_usize);
    for segment in segments {
        length = if segment == b".." { length.saturating_sub(1) } else { length + 1 };
        resolved.push(segment);
        resolved.truncate(length.min(depth));
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: BodyLimit = BodyLimit { bytes: 100, action: BodyLimitAction::Reject };

    fn limits(entries: &[(&str, i64, &str)]) -> Result<BodyLimits, String> {
        let entry = |&(path, max_bytes, action): &(&str, i64, &str)| WafBodyLimit {
            path: path.to_owned(),
            max_bytes,
            action: action.to_owned(),
        };
        BodyLimits::new(&entries.iter().map(entry).collect::<Vec<_>>())
    }

    /// Expects this size and whether the rest passes, for each of the space-separated paths.
    #[track_caller]
    fn check(entries: &[(&str, i64, &str)], paths: &str, expected: (usize, bool)) {
        let limits = limits(entries).expect("valid entries");
        for path in paths.split_whitespace() {
            let (limit, _) = limits.for_path(path.as_bytes(), DEFAULT);
            assert_eq!((limit.bytes, limit.action != BodyLimitAction::Reject), expected, "{path}");
        }
    }

    #[test]
    fn body_limit_of_most_specific_matching_path_applies() {
        let entries = [("", 1, ""), ("/a/", 2, "pass"), ("/a/*", 3, ""), ("/a/b*c*d", 0, "Pass")];
        check(&entries, "/ /ab /x/a *", (1, false));
        check(&entries, "/a /a/ /%61", (2, true));
        check(&entries, "/a/b /a/bd /a/bcde/f", (3, false));
        check(&entries, "/a/bcd /a/b1c2d/e", (100, true));
        let entries = [("/a/*", 1, ""), ("/a/{id}", 2, "")];
        check(&entries, "/a/batch", (1, false));
        check(&entries, "/a/7/b", (2, false));
    }

    #[test]
    fn obfuscated_paths_cannot_gain_a_lax_limit() {
        let entries = [("/upload", 5000, ""), ("/*/*.git/git-receive-pack", 10, "pass")];
        check(&entries, "/upload/a", (5000, false));
        check(&entries, "/ann/app.git/git-receive-pack", (10, true));
        let paths = "/upload/../login /upload/%2e%2e/login /upload/%252e%252e/login /UPLOAD \
                     /upload/..;/login /upload/a%5c..%5c..%5clogin /upload%00/a /uploads /upload%2fa \
                     //a.git/git-receive-pack /./a.git/git-receive-pack /a/b/c.git/git-receive-pack \
                     /a/.git/git-receive-pack \
                     /login;/a.git/git-receive-pack /a/a.git/git-receive-pack/../../../login";
        check(&entries, paths, (100, false));
    }

    #[test]
    fn obfuscated_paths_cannot_evade_a_strict_limit() {
        let entries = [("/", 10, "pass"), ("/api/login", 50, "reject")];
        check(&entries, "/files/100%25.txt /files/a;b /api/logins", (10, true));
        let paths = "/api/login /API/Login //api//login /api/./login /x/../api/login \
                     /api;a/login;b /api%5clogin /%2561pi/login /api%2flogin /api/login/../x";
        check(&entries, paths, (50, false));
    }

    #[test]
    fn body_limit_with_invalid_path_size_or_action_is_rejected() {
        for (entry, expected) in [
            (("upload", 0, ""), "[1].path: invalid"),
            (("/a/../b", 0, ""), "[1].path: invalid"),
            (("/**/b", 0, ""), "[1].path: invalid"),
            (("/b/**", 0, ""), "[1].path: invalid"),
            (("/{name}", 0, ""), "[1].path: invalid"),
            (("/a?b", 0, ""), "[1].path: invalid"),
            (("/%61/", 0, ""), "already has a limit"),
            (("/b", -1, ""), "[1].maxBytes: invalid"),
            (("/b", 1 << 31, ""), "[1].maxBytes: invalid"),
            (("/b", 0, "allow"), "[1].action: invalid"),
        ] {
            let error = limits(&[("/a", 0, ""), entry]).err().unwrap_or_default();
            assert!(error.contains(expected), "{entry:?}: {error}");
        }
    }
}
