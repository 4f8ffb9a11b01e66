//! The patterns with `%` or `+` that keep their meaning in a rule.
//!
//! HAProxy compares the path and the query as the client sent them, and rules compare them decoded.
//! This is an allowlist. Any other pattern is unknown for the requests whose spelling may decide it.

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
    replace_tokens(regex, |token| decode_token(token, part))
}

/// Spells the escapes of a regex as Ferrovia spells those of a path before any rule sees it: in
/// uppercase, or decoded for unreserved characters. Returns `None` unless all escapes are whole.
pub(super) fn normalize_escapes(regex: &str) -> Option<String> {
    let spell = |byte: u8| match is_unreserved(byte) {
        true => escape_regex(&char::from(byte).to_string()),
        false => util::percent::encode_byte(byte).to_owned(),
    };
    replace_tokens(regex, |token| match token.starts_with('%') {
        true => Some(parse_escapes(token)?.into_iter().map(spell).collect()),
        false => decode_token(token, TargetPart::Path),
    })
}

/// Matches the requests with an escape in their path.
pub(super) fn has_encoded_path() -> Condition {
    Condition::from_matcher("URIRegexp", "^[^?]*%")
}

/// Returns a condition that is `matcher` for requests with nothing to decode, and unknown for those
/// that match `is_encoded`.
pub(super) fn unless_encoded(matcher: &Condition, is_encoded: &Condition) -> Condition {
    let unknown = Condition::Unknown(UnknownCondition::Other);
    Condition::any([matcher.and(&is_encoded.clone().negate()), is_encoded.and(&unknown)])
}

fn replace_tokens(regex: &str, replace: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (mut replaced, mut copied) = (String::new(), 0);
    for token in TOKENS.find_iter(regex) {
        replaced.push_str(&regex[copied..token.start()]);
        replaced.push_str(&replace(token.as_str())?);
        copied = token.end();
    }
    Some(replaced + &regex[copied..])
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
/// unreserved characters are not known.
fn decode_escapes(escapes: &str, part: TargetPart) -> Option<String> {
    let bytes = parse_escapes(escapes).filter(|bytes| !bytes.iter().copied().any(is_unreserved))?;
    let literal = |character: char| match character {
        _ if part == TargetPart::Path && RESERVED.contains(character) => {
            util::percent::encode(&character.to_string())
        }
        _ if character.is_ascii_control() => format!(r"\x{:02x}", u32::from(character)),
        _ => escape_regex(&character.to_string()),
    };
    Some(std::str::from_utf8(&bytes).ok()?.chars().map(literal).collect())
}

/// Returns the bytes of a run of escapes, unless it is incomplete or a quantifier follows it.
fn parse_escapes(escapes: &str) -> Option<Vec<u8>> {
    let is_repeated = escapes.ends_with(['*', '+', '?', '{']);
    let bytes = util::percent::decode_strict(escapes.as_bytes()).ok()?;
    (!is_repeated).then(|| bytes.into_owned())
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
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
