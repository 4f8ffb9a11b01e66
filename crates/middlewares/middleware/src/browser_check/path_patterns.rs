//! Path lists that cannot be bypassed by path confusion (encoding, dot segments, path parameters).

use std::borrow::Cow;

use util::percent;

use crate::shared::go_path_escaping::clean;

/// A list of path prefixes and wildcard patterns.
#[derive(Debug, Default)]
pub(super) struct PathPatterns(Vec<Pattern>);

#[derive(Debug)]
enum Pattern {
    /// The path and everything below it.
    Below(String),
    /// Literal parts separated by `*` wildcards.
    Parts(Vec<String>),
}

impl PathPatterns {
    pub(super) fn new(option: &str, texts: &[String]) -> Result<Self, String> {
        let pattern = |text: &String| match text.as_str() {
            text if text.contains('*') => Ok(Pattern::Parts(text.split('*').map(escape).collect())),
            text if text.starts_with('/') => Ok(Pattern::Below(escape(text))),
            text => Err(format!("{option}: invalid path {text:?}: must start with / or contain *")),
        };
        texts.iter().map(pattern).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if an escaped path matches under every interpretation an upstream may apply:
    /// raw, decoded once or repeatedly, with dot segments resolved, and with `;` parameters
    /// removed.
    pub(super) fn matches_all_forms(&self, path: &str) -> bool {
        self.matches(path)
            && normalized_forms(path)
                .is_some_and(|all| all.iter().all(|reading| self.matches(reading)))
    }

    /// Returns `true` if an escaped path matches under any interpretation an upstream may apply.
    pub(super) fn matches_any_form(&self, path: &str) -> bool {
        self.matches(path)
            || normalized_forms(path)
                .is_none_or(|all| all.iter().any(|reading| self.matches(reading)))
    }

    fn matches(&self, path: &str) -> bool {
        let path = if path.bytes().all(|byte| byte.is_ascii_graphic()) {
            Cow::Borrowed(path)
        } else {
            Cow::Owned(escape(path))
        };
        self.0.iter().any(|pattern| pattern.matches(&path))
    }
}

/// Escapes spaces and non-ASCII characters as browsers do, so that a pattern has one spelling for
/// the raw and the decoded forms of a path.
fn escape(text: &str) -> String {
    percent::encode_except(text.as_bytes(), |byte| byte.is_ascii_graphic())
}

impl Pattern {
    fn matches(&self, path: &str) -> bool {
        match self {
            Self::Below(start) => path.strip_prefix(&**start).is_some_and(|rest| {
                rest.is_empty() || start.ends_with('/') || rest.starts_with('/')
            }),
            Self::Parts(parts) => {
                let [first, middle @ .., last] = parts.as_slice() else { return false };
                let rest = path.strip_prefix(&**first).and_then(|rest| rest.strip_suffix(&**last));
                let Some(mut rest) = rest else { return false };
                middle.iter().all(|part| match rest.find(&**part) {
                    Some(at) => {
                        rest = &rest[at + part.len()..];
                        true
                    }
                    None => false,
                })
            }
        }
    }
}

/// Returns the normalized forms that upstreams may derive from an escaped path, or `None` if they
/// cannot be determined.
fn normalized_forms(path: &str) -> Option<Vec<String>> {
    let (mut path, mut readings) = (path.to_owned(), Vec::new());
    for _ in 0..DECODE_ROUNDS_MAX {
        // Some servers truncate the path at these characters.
        if path.contains(['?', '#', '\0']) {
            return None;
        }
        let segments = path.split(['/', '\\']);
        let segments = segments.map(|it| it.split(';').next().unwrap_or_default());
        readings.push(clean(&segments.collect::<Vec<_>>().join("/")).into_owned());
        let decoded = String::from_utf8_lossy(&percent::decode(path.as_bytes())).into_owned();
        if decoded == path {
            return Some(readings);
        }
        path = decoded;
    }
    None
}

/// Maximum decoding rounds. Each server in a chain may decode the path once.
const DECODE_ROUNDS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(texts: &[&str]) -> PathPatterns {
        let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
        PathPatterns::new("without", &texts).expect("patterns")
    }

    fn check(patterns: &[&str], path: &str, expected: bool) {
        assert_eq!(paths(patterns).matches_all_forms(path), expected, "{patterns:?} {path}");
    }

    #[test]
    fn pattern_matches_path_and_its_subpaths() {
        check(&["/api"], "/api", true);
        check(&["/api"], "/api/x", true);
        check(&["/api"], "/apiary", false);
        check(&["/api"], "/API/x", false);
        check(&["/api/"], "/api/", true);
        check(&["/api/"], "/api/v4/projects/a%2Fb", true);
        check(&["/api/"], "/api", false);
        check(&["/api/"], "/api/100%25", true);
        check(&["/"], "/x", true);
        check(&[], "/", false);
    }

    #[test]
    fn pattern_may_have_spaces_and_non_ascii_characters() {
        check(&["/über"], "/%C3%BCber/x", true);
        check(&["/%C3%BCber"], "/%C3%BCber/x", true);
        check(&["/my files/*.zip"], "/my%20files/a.zip", true);
        check(&["/über"], "/%C3%BCber/..%2Fsecret", false);
        assert!(paths(&["/über"]).matches_any_form("/%c3%bcber"));
    }

    #[test]
    fn wildcard_matches_across_slashes() {
        check(&["*.rss"], "/a/b.rss", true);
        check(&["*.rss"], "/a/b.rss/c", false);
        check(&["*/info/refs"], "/a/b.git/info/refs", true);
        check(&["/files/*.zip"], "/files/a/b.zip", true);
        check(&["/files/*.zip"], "/x/files/a.zip", false);
        check(&["/a*b*c"], "/a--b--c", true);
        check(&["/a*b*c"], "/a--c", false);
        check(&["/a*a"], "/a", false);
        check(&["*"], "/anything", true);
    }

    #[test]
    fn encoded_or_traversal_paths_gain_no_exemption() {
        for path in [
            "/x%2Fapi/",
            "/x/..%2Fapi/",
            "/api/../secret",
            "/api/%2e%2e/secret",
            "/api/..%2Fsecret",
            "/api/..%2fsecret",
            "/api/..%252Fsecret",
            "/api/..%25252Fsecret",
            "/api/..%2525252525252Fsecret",
            "/api%2F..%2Fsecret",
            "/api/..%5Csecret",
            "/api/..\\secret",
            "/api/..;/secret",
            "/api/..;x=y/secret",
            "/api/..%3B/secret",
            "/api/..%2Fsecret%zz",
            "//api/x",
            "/API/",
        ] {
            check(&["/api/"], path, false);
        }
        for path in
            ["/secret;.rss", "/secret%3B.rss", "/secret%3F.rss", "/secret%00.rss", "/secret%23.rss"]
        {
            check(&["*.rss"], path, false);
        }
    }

    #[test]
    fn protected_pattern_matches_any_encoding_of_path() {
        let wiki = paths(&["/wiki"]);
        for path in ["/wiki/a", "/x/../wiki", "/%77iki/a", "/x%2F..%2Fwiki", "/%2577iki", "/x%3F"] {
            assert!(wiki.matches_any_form(path), "{path}");
        }
        assert!(!wiki.matches_any_form("/wikis") && !wiki.matches_any_form("/files/wiki"));
    }

    #[test]
    fn pattern_without_slash_or_wildcard_is_rejected() {
        let wrong = PathPatterns::new("without", &["api".to_owned()]).expect_err("no path");
        assert_eq!(wrong, "without: invalid path \"api\": must start with / or contain *");
    }
}
