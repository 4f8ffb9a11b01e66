//! Matches non-normalized forms of a path. nginx decodes escapes and merges slashes before it
//! selects a location, whereas Ferrovia preserves them for upstreams.

use crate::ingress::spec::PathType;
use crate::names::escape_regex;

/// Returns a regex that matches a path with any escapes and repeated slashes, or `None` if no
/// broader path could take them.
pub(super) fn unnormalized_path_regex(
    (path_type, path): (PathType, &str),
    is_pattern: bool,
) -> Option<String> {
    if is_pattern {
        return Some(format!("(?i)^{}", widen_regex(path)));
    }
    let is_exact = path_type == PathType::Exact;
    if path == "/" && !is_exact {
        return None;
    }
    let spellings = |letter: char| match letter {
        '/' => SLASHES.to_owned(),
        letter if ":?#[]@!$&'()*+,;=%".contains(letter) => {
            format!("(?:{}|%{:02X})", escape_regex(&letter.to_string()), u32::from(letter))
        }
        letter => escape_regex(&letter.to_string()),
    };
    let start: String = match is_exact {
        true => path.chars().map(spellings).collect(),
        false => path.strip_suffix('/').unwrap_or(path).chars().map(spellings).collect(),
    };
    Some(format!("^{start}{}", if is_exact { "$" } else { "(?:/|%2F|$)" }))
}

/// Matches one or more slashes, encoded or not.
pub(super) const SLASHES: &str = "(?:(?:/|%2F)+)";

/// Matches paths that may not be normalized.
pub(super) const UNNORMALIZED_PATH_RULE: &str = "PathRegexp(\"%|//\")";

/// Rewrites a path regex so that it also matches encoded and repeated slashes.
fn widen_regex(pattern: &str) -> String {
    let mut respelled = String::new();
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '/' => respelled.push_str(SLASHES),
            '@' | '&' | ';' | '\'' => {
                respelled.push_str(&format!("(?:{letter}|%{:02X})", u32::from(letter)));
            }
            '.' if !matches!(letters.peek(), Some('*' | '+')) => respelled.push_str("(?:%..|.)"),
            '[' => respelled.push_str(&widen_char_class(&mut letters)),
            '\\' => match letters.next() {
                Some('/') => respelled.push_str(SLASHES),
                next => respelled.extend(std::iter::once(letter).chain(next)),
            },
            letter => respelled.push(letter),
        }
    }
    respelled
}

/// Rewrites a character class, starting after its `[`. It matches an encoded slash exactly if it
/// matches a slash.
fn widen_char_class(chars: &mut impl Iterator<Item = char>) -> String {
    let (mut class, mut has_slash) = (String::new(), false);
    while let Some(letter) = chars.next() {
        // `]` is a literal if it is the first character of a class.
        if letter == ']' && !matches!(class.as_str(), "" | "^") {
            break;
        }
        class.push(letter);
        let escaped = if letter == '\\' { chars.next() } else { None };
        has_slash |= letter == '/' || escaped == Some('/');
        class.extend(escaped);
    }
    match (has_slash, class.starts_with('^')) {
        (false, _) => format!("[{class}]"),
        (true, false) => format!("(?:[{class}]|%2F)"),
        (true, true) => format!("(?:[{class}%]|%(?:[013-9A-F].|2[0-9A-E]))"),
    }
}

#[cfg(test)]
mod tests {
    use go_compat::go_regex::GoRegex;

    use super::*;

    fn check(pattern: &str, path: &str, expected: bool) {
        let respelled = unnormalized_path_regex((PathType::ImplementationSpecific, pattern), true);
        let expression = GoRegex::new(&respelled.expect("an expression")).expect("it is valid");
        assert_eq!(expression.is_match(path), expected, "{pattern} {path}");
    }

    #[test]
    fn path_regexes_match_encoded_and_repeated_slashes() {
        check("/admin(/|$)(.*)", "/admin%2Fx", true);
        check("/admin(/|$)(.*)", "//admin", true);
        check("/admin(/|$)(.*)", "/administrator", false);
        check("/a[^/]+/x", "/admin/x", true);
        check("/a[^/]+/x", "/a%20b%2Fx", true);
        // A slash is one, however it is written.
        check("/a[^/]+/x", "/admin%2Fsecret/x", false);
        check("/a[/.]b", "/a%2Fb", true);
        check("/a[]/]b", "/a%2Fb", true);
        check(r"/a[^\/]b", "/a%2Fb", false);
        check("/a.b$", "/a%20b", true);
        check("/a.b$", "/a%2Fxb", false);
    }
}
