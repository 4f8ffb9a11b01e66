//! Converts ACL patterns to matchers for hosts, paths and list-valued headers.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::condition::{Condition, UnknownCondition, escape_regex};
use crate::haproxy::acl_match_args::AclComparison;
use crate::ip_allowlist::parse_ip_range;
use crate::ip_family::covers_ipv4_mapped;

/// Converts an address range. HAProxy converts the client's address to the family of the range.
pub(super) fn ip_condition(matcher: &'static str, value: &str) -> Option<Condition> {
    let other_family: &[&str] = match parse_ip_range(value)? {
        range if covers_ipv4_mapped(range) => &["0.0.0.0/0"],
        // IPv4-compatible addresses, which include `::1`, and 6to4.
        range if range.prefix_len() == 0 => &["::/96", "2002::/16"],
        _ => &[],
    };
    Some(Condition::any(
        [value].iter().chain(other_family).map(|it| Condition::from_matcher(matcher, *it)),
    ))
}

/// Converts a host pattern. Names are lowercased, as Ferrovia compares them.
pub(super) fn host_condition(
    value: &str,
    test: &AclComparison,
    exact: &'static str,
    regexp: &'static str,
) -> Option<Condition> {
    let value = if test.method == "reg" { value.to_owned() } else { value.to_lowercase() };
    let name = value.split_once(':').map_or(value.as_str(), |(name, _)| name);
    match test.method.as_str() {
        "" | "str" => Some(Condition::from_matcher(exact, name)),
        "found" => None,
        _ => {
            let is_word = test.method != "reg";
            let test = AclComparison { ignores_case: test.ignores_case && !is_word, ..test.copy() };
            test.to_regex(&value).map(|pattern| Condition::from_matcher(regexp, pattern))
        }
    }
}

pub(super) fn path_condition(value: &str, test: &AclComparison) -> Option<Condition> {
    if value.contains('%') {
        let raw = test.to_regex(value)?;
        // A pattern such as `%[0-9A-F]` looks for any escape, which rules may see decoded.
        if ESCAPES.replace_all(&raw, "").contains('%') {
            let is_decoded = Condition::from_matcher("PathRegexp", DECODED_CHARACTER);
            let uncertain = is_decoded.and(&Condition::Unknown(UnknownCondition::Other));
            let certain = Condition::from_matcher("PathRegexp", raw).and(&is_decoded.negate());
            return Some(Condition::any([certain, uncertain]));
        }
        let decoded = decode_escapes(&raw, |byte| RESERVED.contains(char::from(byte)));
        if decoded != raw {
            return Some(Condition::from_matcher("PathRegexp", decoded));
        }
    }
    if value.starts_with('/') && !test.ignores_case {
        match test.method.as_str() {
            "" | "str" => return Some(Condition::from_matcher("Path", value)),
            "beg" => return Some(Condition::from_matcher("PathPrefix", value)),
            _ => {}
        }
    }
    test.to_regex(value).map(|pattern| Condition::from_matcher("PathRegexp", pattern))
}

/// Matches a query parameter with exactly this raw value.
pub(super) fn query_condition(name: &str, value: &str) -> Condition {
    let value = util::percent::decode_form_lossy(value).into_owned();
    Condition::Is("Query", vec![name.to_owned(), value])
}

/// Matches a query parameter against a regex for its raw value.
pub(super) fn query_regexp_condition(name: &str, pattern: &str) -> Condition {
    let decoded = decode_escapes(&decode_pluses(pattern), |_| false);
    Condition::Is("QueryRegexp", vec![name.to_owned(), decoded])
}

/// Makes a regex match a space wherever it matches a plus, which encodes a space in a query.
fn decode_pluses(pattern: &str) -> String {
    let decode = |found: &Captures<'_>| -> String {
        let item = &found[0];
        let Ok(regex) = Regex::new(item) else { return item.to_owned() };
        match (item, regex.is_match("+"), regex.is_match(" ")) {
            (r"\+", ..) => " ".to_owned(),
            (_, true, false) => format!("(?:{item}| )"),
            _ => item.to_owned(),
        }
    };
    ESCAPES_AND_CLASSES.replace_all(pattern, decode).into_owned()
}

/// Converts a regex for raw text to one for the text that rules see, which `keeps` only some
/// escapes. Those of unreserved characters stay too: a rule against `%2e` must not match every dot.
fn decode_escapes(pattern: &str, keeps: fn(u8) -> bool) -> String {
    let stays = |byte: u8| keeps(byte) || byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let literal = |c: char| match c.is_ascii_control() {
        true => format!(r"\x{:02x}", u32::from(c)),
        false => escape_regex(&c.to_string()),
    };
    let decode = |found: &Captures<'_>| -> String {
        let bytes = util::percent::decode_except(found[0].as_bytes(), stays);
        String::from_utf8_lossy(&bytes).chars().map(literal).collect()
    };
    ESCAPES.replace_all(pattern, decode).into_owned()
}

/// Converts a pattern for `base`, the `Host` header followed by the path.
pub(super) fn base_condition(value: &str, test: &AclComparison) -> Option<Condition> {
    ["", "str", "beg"].contains(&test.method.as_str()).then_some(())?;
    let authority =
        |test: &AclComparison, host| Some(Condition::header_regexp("Host", &test.to_regex(host)?));
    match value.find('/').map(|at| value.split_at(at)) {
        Some((host, path)) => {
            let exact = AclComparison { method: String::new(), ..test.copy() };
            Some(authority(&exact, host)?.and(&path_condition(path, test)?))
        }
        None if test.method == "beg" => authority(test, value),
        None => Some(Condition::Never),
    }
}

/// Converts a pattern for the fully percent-decoded path. Rules still see reserved characters
/// encoded.
pub(super) fn decoded_path_condition(value: &str, test: &AclComparison) -> Option<Condition> {
    let is_reserved = |c: char| RESERVED.contains(c);
    let is_plain = !value.chars().skip(1).any(is_reserved);
    if is_plain && ["", "str", "beg"].contains(&test.method.as_str()) {
        return path_condition(value, test);
    }
    if !["", "str", "beg", "end", "sub"].contains(&test.method.as_str()) {
        let is_encoded = Condition::from_matcher("PathRegexp", "%");
        let uncertain = is_encoded.and(&Condition::Unknown(UnknownCondition::Other));
        return Some(Condition::any([
            path_condition(value, test)?.and(&is_encoded.negate()),
            uncertain,
        ]));
    }
    let is_anchored = !["end", "sub"].contains(&test.method.as_str());
    let mut text = String::new();
    for (index, c) in value.chars().enumerate() {
        match is_reserved(c) && (index > 0 || !is_anchored) {
            true => text += &format!("({}|%{:02X})", escape_regex(&c.to_string()), u32::from(c)),
            false => text += &escape_regex(&c.to_string()),
        }
    }
    let pattern = match test.method.as_str() {
        "" | "str" => format!("^{text}$"),
        "beg" => format!("^{text}"),
        "end" => format!("{text}$"),
        _ => text,
    };
    let pattern = if test.ignores_case { format!("(?i){pattern}") } else { pattern };
    Some(Condition::from_matcher("PathRegexp", pattern))
}

/// Converts a regex for one element of a comma-separated list to a regex for the whole value.
/// Returns `None` if it has nested anchors.
pub(super) fn list_element_regex(pattern: &str) -> Option<String> {
    let (flags, inner) = match pattern.strip_prefix("(?i)") {
        Some(inner) => ("(?i)", inner),
        None => ("", pattern),
    };
    let mut alternatives = vec![String::new()];
    let (mut depth, mut is_in_class, mut is_escaped) = (0_usize, false, false);
    for c in inner.chars() {
        match c {
            _ if is_escaped => {}
            '[' => is_in_class = true,
            ']' => is_in_class = false,
            '(' if !is_in_class => depth += 1,
            ')' if !is_in_class => depth = depth.saturating_sub(1),
            '|' if !is_in_class && depth == 0 => {
                alternatives.push(String::new());
                continue;
            }
            '^' | '$' if !is_in_class && depth > 0 => return None,
            _ => {}
        }
        is_escaped = c == '\\' && !is_escaped;
        if let Some(last) = alternatives.last_mut() {
            last.push(c);
        }
    }
    let one = |text: String| {
        let (start, text) = match text.strip_prefix('^') {
            Some(rest) => (r"(^|,)\s*", rest.to_owned()),
            None => ("", text),
        };
        match text.strip_suffix('$').filter(|rest| !rest.ends_with('\\')) {
            Some(rest) => format!(r"{start}{rest}\s*(,|$)"),
            None => format!("{start}{text}"),
        }
    };
    let alternatives: Vec<String> = alternatives.into_iter().map(one).collect();
    Some(format!("{flags}{}", alternatives.join("|")))
}

/// Matches the raw `Host` header where `Host` and `HostRegexp` would miss a port or uppercase
/// letter.
pub(super) fn raw_host_condition(value: &str, test: &AclComparison) -> Option<Condition> {
    let has_port = value.replace("(?:", "").contains(':');
    let has_capital =
        test.method == "reg" && !test.ignores_case && value.contains(char::is_uppercase);
    match has_port || has_capital {
        true => test.to_regex(value).map(|pattern| Condition::header_regexp("Host", &pattern)),
        false => host_condition(value, test, "Host", "HostRegexp"),
    }
}

static ESCAPES: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("(%[0-9A-Fa-f]{2})+").expect("the regex is valid"));
/// Matches the parts of a regex that can stand for a plus: a backslash escape or a character class.
static ESCAPES_AND_CLASSES: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\\.|\[\^?\]?(\[:\^?[a-z]+:\]|\\.|[^\]])*\]").expect("the regex is valid")
});
/// Matches a character that clients send as an escape, and rules see decoded.
const DECODED_CHARACTER: &str = r"[^A-Za-z0-9._~:/?#\[\]@!$&'()*+,;=%-]";
/// The characters whose escapes rules see in a path.
const RESERVED: &str = ":/?#[]@!$&'()*+,;=%";
