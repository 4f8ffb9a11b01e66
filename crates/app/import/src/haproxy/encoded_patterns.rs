//! The patterns with `%` or `+` that keep their meaning in a rule.
//!
//! HAProxy compares the path and the query as the client sent them, and rules compare them decoded.
//! This is an allowlist. Any other pattern is known only for requests that have nothing to decode.

use std::sync::LazyLock;

use go_compat::go_regex::GoRegex;
use regex::Regex;

use crate::condition::{Condition, UnknownCondition, escape_regex};

/// The part of a request target that a pattern is compared with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetPart {
    /// Rules see the escapes of reserved characters, and a plus is a plus.
    Path,
    /// Rules see no escapes, and a plus is a space.
    Parameter,
}

/// Converts a regex for the raw text to one for the text that rules see. Returns `None` unless each
/// `%` and `+` that it matches has a known form.
pub(super) fn decode_regex(regex: &str, part: TargetPart) -> Option<String> {
    let (mut decoded, mut copied) = (String::new(), 0);
    for token in TOKENS.find_iter(regex) {
        decoded.push_str(&regex[copied..token.start()]);
        decoded.push_str(&decode_token(token.as_str(), part)?);
        copied = token.end();
    }
    Some(decoded + &regex[copied..])
}

/// Returns a condition that is `matcher` for requests with nothing to decode, and unknown for those
/// that match `is_encoded`.
pub(super) fn unless_encoded(matcher: &Condition, is_encoded: &Condition) -> Condition {
    let unknown = Condition::Unknown(UnknownCondition::Other);
    Condition::any([matcher.and(&is_encoded.clone().negate()), is_encoded.and(&unknown)])
}

fn decode_token(token: &str, part: TargetPart) -> Option<String> {
    match (token, part) {
        _ if token.starts_with('%') => decode_escapes(token, part),
        // A class with `%` matches the start of any escape.
        _ if token.contains('%') || token.contains(r"\x25") => None,
        (_, TargetPart::Path) => Some(token.to_owned()),
        (r"\+", TargetPart::Parameter) => Some(" ".to_owned()),
        (_, TargetPart::Parameter) => {
            let regex = GoRegex::new(token).ok()?;
            (regex.is_match("+") == regex.is_match(" ")).then(|| token.to_owned())
        }
    }
}

/// Decodes whole escapes of UTF-8 text. Rules cannot tell `%2e` from a dot, so the escapes of
/// unreserved characters are not known: a rule against them must not match every dot.
fn decode_escapes(escapes: &str, part: TargetPart) -> Option<String> {
    let is_unreserved = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~".contains(byte);
    let bytes = util::percent::decode_strict(escapes.as_bytes()).ok()?;
    let is_repeated = escapes.ends_with(['*', '+', '?', '{']);
    if is_repeated || bytes.iter().any(is_unreserved) {
        return None;
    }
    let literal = |character: char| match character {
        _ if part == TargetPart::Path && RESERVED.contains(character) => {
            format!("%{:02X}", u32::from(character))
        }
        _ if character.is_ascii_control() => format!(r"\x{:02x}", u32::from(character)),
        _ => escape_regex(&character.to_string()),
    };
    Some(std::str::from_utf8(&bytes).ok()?.chars().map(literal).collect())
}

/// The characters whose escapes rules see in a path.
pub(super) const RESERVED: &str = ":/?#[]@!$&'()*+,;=%";

/// Matches the parts of a regex that may stand for `%`, a plus or a space.
static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
    let escapes = "(%[0-9A-Fa-f]{2})+[*+?{]?";
    let class = r"\[\^?\]?(\[:\^?[a-z]+:\]|\\.|[^\]])*\]";
    Regex::new(&format!(r"{escapes}|{class}|\\x25|\\.|[% ]")).expect("the regex is valid")
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_forms_are_decoded() {
        let check = |regex: &str, in_path: Option<&str>, in_parameter: Option<&str>| {
            assert_eq!(decode_regex(regex, TargetPart::Path).as_deref(), in_path, "{regex}");
            let found = decode_regex(regex, TargetPart::Parameter);
            assert_eq!(found.as_deref(), in_parameter, "{regex}");
        };
        for plain in [r"^[0-9]+\.\w*$", "[^a-z]", "[+ ]"] {
            check(plain, Some(plain), Some(plain));
        }
        check("a%20%c3%a9", Some("a é"), Some("a é"));
        check("%2f|%2B", Some("%2F|%2B"), Some(r"/|\+"));
        check(r"a\+b", Some(r"a\+b"), Some("a b"));
        for plus_or_space in ["[^+]", "[a-z+]", "[!-/]", r"\S", r"\s", "a b", r"\x2b"] {
            check(plus_or_space, Some(plus_or_space), None);
        }
        for unknown in ["%", "%2[ef]", "%2e", "%c0%af", "%20+", "[%]", "[^%]", r"\%20", r"\x2520"] {
            check(unknown, None, None);
        }
    }
}
