//! The path patterns of the options `allow` and `bodyLimits`.

use memchr::memmem;
use util::percent;

/// Matches decoded paths, segment by segment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PathPattern {
    /// The first is the empty one before the leading slash.
    segments: Vec<Segment>,
    rest: Rest,
}

/// Which spellings of a segment match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    /// Only those that every upstream reads alike. For entries that relax the WAF.
    Exact,
    /// Also those that only some upstreams accept. For entries that restrict requests.
    Any,
}

/// What may follow the segments of a pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Rest {
    Nothing,
    Subpaths,
    /// Subpaths with this last segment.
    File(Segment),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Segment {
    /// The text around the wildcards. A literal has one piece.
    pieces: Vec<Vec<u8>>,
    /// The only wildcard is `{id}`: text that has a digit or is long, unlike an endpoint's name.
    is_id: bool,
}

impl PathPattern {
    /// Matches a percent-encoded path and its subpaths.
    pub fn from_prefix(path: &str) -> Self {
        let path = percent::decode(path.as_bytes());
        let segments = path.strip_suffix(b"/").unwrap_or(&path).split(|byte| *byte == b'/');
        let segments = segments.map(|it| Segment { pieces: vec![it.to_vec()], is_id: false });
        Self { segments: segments.collect(), rest: Rest::Subpaths }
    }

    /// Parses a percent-encoded path with `*` and `{id}`. It may end in `/**` or `/**/name`.
    ///
    /// # Errors
    /// If the pattern is relative, or has an unknown or misplaced wildcard.
    pub fn parse(pattern: &str) -> Result<Self, String> {
        if !pattern.starts_with('/') {
            return Err(format!("{pattern:?} does not start with a slash"));
        }
        // Paths are decoded before they are split.
        let text = pattern.replace("%2F", "/").replace("%2f", "/");
        let (start, rest) = match text.split_once("/**") {
            None => (text.as_str(), Some(Rest::Nothing)),
            Some((start, "")) => (start, Some(Rest::Subpaths)),
            Some((start, end)) => {
                let name = end.strip_prefix('/').filter(|it| !it.is_empty() && !it.contains('/'));
                (start, name.and_then(Segment::parse).map(Rest::File))
            }
        };
        let segments: Option<Vec<Segment>> = start.split('/').map(Segment::parse).collect();
        segments.zip(rest).map(|(segments, rest)| Self { segments, rest }).ok_or_else(|| {
            format!(
                "{pattern:?}: a segment may have * or one {{id}}, and at most one may follow /**"
            )
        })
    }

    /// Returns `true` if a decoded path matches, and no upstream resolves it to another one.
    pub fn matches(&self, path: &[u8]) -> bool {
        let is_ambiguous = path.iter().any(|byte| matches!(byte, b'%' | b'\\' | 0))
            || memmem::find(path, b"/..").is_some();
        !is_ambiguous && self.matches_segments(path.split(|byte| *byte == b'/'), Spelling::Exact)
    }

    /// Returns `true` if one reading of a path matches. Its first segment is empty.
    pub fn matches_segments<'a>(
        &self,
        mut path: impl Iterator<Item = &'a [u8]>,
        spelling: Spelling,
    ) -> bool {
        self.segments.iter().all(|own| path.next().is_some_and(|it| own.matches(it, spelling)))
            && match &self.rest {
                Rest::Nothing => path.next().is_none(),
                Rest::Subpaths => true,
                Rest::File(name) => path.last().is_some_and(|it| name.matches(it, spelling)),
            }
    }

    /// Returns the number of segments before `/**`, including the empty first one.
    pub fn depth(&self) -> usize {
        self.segments.len()
    }

    /// Returns a key that orders patterns from the least to the most specific.
    pub fn specificity(&self) -> (usize, usize, usize) {
        let literal = self.segments.iter().flat_map(|it| &it.pieces).map(Vec::len).sum();
        (self.depth(), literal, self.segments.iter().filter(|it| it.is_id).count())
    }
}

impl Segment {
    fn parse(text: &str) -> Option<Self> {
        let literal = |text: &str| {
            (!text.contains(['*', '{', '}'])).then(|| percent::decode(text.as_bytes()).to_vec())
        };
        match text.split_once("{id}") {
            Some((start, end)) => {
                Some(Self { pieces: vec![literal(start)?, literal(end)?], is_id: true })
            }
            None if text.contains("**") => None,
            None => {
                let pieces = text.split('*').map(literal).collect::<Option<_>>()?;
                Some(Self { pieces, is_id: false })
            }
        }
    }

    fn matches(&self, segment: &[u8], spelling: Spelling) -> bool {
        let is_same = |own: &[u8], other: &[u8]| match spelling {
            Spelling::Exact => own == other,
            Spelling::Any => own.eq_ignore_ascii_case(other),
        };
        let [first, inner @ .., last] = self.pieces.as_slice() else {
            return self.pieces.first().is_some_and(|text| is_same(text, segment));
        };
        let Some(length) = segment.len().checked_sub(first.len() + last.len()) else {
            return false;
        };
        let (start, rest) = segment.split_at(first.len());
        let (middle, end) = rest.split_at(length);
        // Java servers drop everything after a semicolon. `*.git` means repositories, not `.git`.
        let is_doubtful =
            segment.contains(&b';') || first.is_empty() && length == 0 && end.starts_with(b".");
        let after_inner = inner.iter().try_fold(middle, |rest, piece| {
            let at = rest.windows(piece.len()).position(|window| is_same(piece, window))?;
            Some(&rest[at + piece.len()..])
        });
        // Upstreams drop an empty segment and `.`.
        !matches!(segment, b"" | b".")
            && (spelling == Spelling::Any || !is_doubtful)
            && is_same(first, start)
            && is_same(last, end)
            && after_inner.is_some()
            && (!self.is_id || length >= ID_LETTERS_MIN || middle.iter().any(u8::is_ascii_digit))
    }
}

/// The length from which text without a digit counts as an ID.
const ID_LETTERS_MIN: usize = 24;

#[cfg(test)]
mod tests {
    use super::*;

    /// Both lists are separated by spaces, and percent-encoded.
    #[track_caller]
    fn check(pattern: &str, covered: &str, others: &str) {
        let pattern = PathPattern::parse(pattern).expect("a valid pattern");
        let all = covered.split(' ').chain(others.split(' '));
        let found: Vec<_> =
            all.filter(|path| pattern.matches(&percent::decode(path.as_bytes()))).collect();
        assert_eq!(found.join(" "), covered);
    }

    #[test]
    fn patterns_match_whole_paths() {
        check("/", "/", "/a // ");
        check("/a/{id}", "/a/1 /a/v1.2", "/a/admin /a/1/b /a/ /a/admin;1");
        check("/a/t-{id}.sh", "/a/t-1.0.sh", "/a/t-.sh /a/t-1.sql /a/u-1.sh");
        check("/a*b*bc", "/abbc /a1b2bc", "/abc /abbcd /Abbc");
        check("/%2A/%7Bid%7D", "/*/{id}", "/a/1");
        check("/a%2Fb", "/a/b /a%2fb", "/a");
    }

    #[test]
    fn double_star_matches_any_depth_with_optional_file_name_pattern() {
        check("/*/b/**", "/a/b /a/b/c/d", "/a/bc /b");
        let others = "/a /a.sql /a/.sql /a/b.sql/c.bak /a/b.sql/ /a/b.bak;.sql /a/b.bak%00.sql";
        check("/a/**/*.sql", "/a/b.sql /a/b/c/d.sql", others);
    }

    #[test]
    fn obfuscated_paths_do_not_match_wildcard_pattern() {
        let others = "/a/.git/config /a/%2egit/config //b.git/c /./b.git/c /%2e/b.git/c \
            /a/b.git/../c /a/b.git/%2e%2e/c /a/b.git/%252e%252e/c /a/b.git/..;/c /a/b.git/..%2fc \
            /a/b.git/c%5c..%5c..%5cd /a;/b.git/c /a/c;.git/d /a/c%3b.git/d /a/c%00.git/d \
            /a/b.git;/c /a/b.GIT/c /a/b/c.git/d";
        check("/*/*.git/**", "/a/b.git /a/b%2egit/c /a/.github.git/info/refs", others);
    }

    #[test]
    fn unknown_wildcards_are_rejected() {
        for pattern in "a /**/a/b /**/ /**/** /**a /a** /*{id} /{name} /{id}-{id}".split(' ') {
            assert!(PathPattern::parse(pattern).is_err(), "{pattern}");
        }
    }
}
