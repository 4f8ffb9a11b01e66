//! Matches non-normalized forms of a path. nginx decodes escapes and merges slashes before it
//! selects a location, whereas Ferrovia preserves them for upstreams.

use go_compat::go_regex::GoRegex;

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
    let start: String = match is_exact {
        true => path.chars().map(spellings).collect(),
        false => path.strip_suffix('/').unwrap_or(path).chars().map(spellings).collect(),
    };
    Some(format!("^{start}{}", if is_exact { "$" } else { "(?:/|%2F|$)" }))
}

/// Returns a regex for a literal character, encoded or not.
fn spellings(letter: char) -> String {
    let literal = escape_regex(&letter.to_string());
    match letter {
        '/' => SLASHES.to_owned(),
        letter if RESERVED.contains(letter) => format!("(?:{literal}|%{:02X})", u32::from(letter)),
        _ => literal,
    }
}

/// The characters besides `/` that rules see encoded if the client sent them so.
const RESERVED: &str = ":?#[]@!$&'()*+,;=%";

/// Matches one or more slashes, encoded or not.
pub(super) const SLASHES: &str = "(?:(?:/|%2F)+)";

/// Matches paths that may not be normalized.
pub(super) const UNNORMALIZED_PATH_RULE: &str = "PathRegexp(\"%|//\")";

/// Rewrites a path regex so that it also matches encoded characters and repeated slashes.
fn widen_regex(pattern: &str) -> String {
    let mut respelled = String::new();
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '/' | ':' | '#' | '@' | '!' | '&' | '\'' | ',' | ';' | '=' => {
                respelled.push_str(&spellings(letter));
            }
            // The punctuation in `(?i:` and `{1,2}` is syntax.
            '(' if letters.next_if_eq(&'?').is_some() => {
                respelled.push_str("(?");
                let is_flag = |next: &char| next.is_ascii_alphabetic() || "-<".contains(*next);
                respelled.extend(std::iter::from_fn(|| letters.next_if(is_flag)));
                respelled.extend(letters.next_if(|next| ":=!".contains(*next)));
            }
            '{' => {
                respelled.push(letter);
                let is_count = |next: &char| next.is_ascii_digit() || *next == ',';
                respelled.extend(std::iter::from_fn(|| letters.next_if(is_count)));
            }
            '.' if !matches!(letters.peek(), Some('*' | '+')) => respelled.push_str("(?:%..|.)"),
            '[' => respelled.push_str(&widen_char_class(&mut letters)),
            '\\' => match letters.next() {
                Some(next) if next == '/' || RESERVED.contains(next) => {
                    respelled.push_str(&spellings(next));
                }
                next => respelled.extend(std::iter::once(letter).chain(next)),
            },
            letter => respelled.push(letter),
        }
    }
    respelled
}

/// Rewrites a character class, starting after its `[`. It matches an encoded slash exactly if it
/// matches a slash, and the encoded forms of the other characters that it lists.
fn widen_char_class(chars: &mut impl Iterator<Item = char>) -> String {
    let (mut class, mut has_slash) = (String::new(), false);
    while let Some(letter) = chars.next() {
        // `]` is a literal if it is the first character of a class, and also ends `[:alpha:]`.
        let ends_named_class =
            class.ends_with(':') && class.matches("[:").count() > class.matches(":]").count();
        if letter == ']' && !matches!(class.as_str(), "" | "^") && !ends_named_class {
            break;
        }
        class.push(letter);
        let escaped = if letter == '\\' { chars.next() } else { None };
        has_slash |= letter == '/' || escaped == Some('/');
        class.extend(escaped);
    }
    match (has_slash, class.starts_with('^')) {
        (_, false) => add_encoded_members(format!("[{class}]")),
        (false, true) => format!("[{class}]"),
        (true, true) => format!("(?:[{class}%]|%(?:[013-9A-F].|2[0-9A-E]))"),
    }
}

/// Returns a regex for a character class and the encoded forms of its members.
fn add_encoded_members(class: String) -> String {
    let Ok(regex) = GoRegex::new(&class) else { return class };
    let members = RESERVED.chars().chain(['/']).filter(|it| regex.is_match(&it.to_string()));
    let escapes: Vec<String> = members.map(|it| format!("%{:02X}", u32::from(it))).collect();
    if escapes.is_empty() { class } else { format!("(?:{class}|{})", escapes.join("|")) }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn path_regexes_match_encoded_reserved_characters() {
        check("/users:purge", "/users%3Apurge", true);
        check("/a=b,c!", "/a%3Db%2Cc%21", true);
        check(r"/odata/\$batch\(a\+b\)", "/odata/%24batch%28a%2Bb%29", true);
        check("/[a-z@]+/admin", "/a%40b/admin", true);
        check("/[a-z@]+/admin", "/a%3Ab/admin", false);
        check("/[[:alpha:]@]+/x", "/a%40b/x", true);
        check("/[[:alpha:]]+/x", "/a%3Ab/x", false);
        check("/(?:a|b){1,2}(?i::c)(?P<id>=d)$", "/ab%3Ac%3Dd", true);
    }
}
