//! Converts ACL patterns to matchers for hosts, paths and list-valued headers.

use crate::condition::{Condition, UnknownCondition, escape_regex};
use crate::haproxy::acl_match_args::AclComparison;
use crate::haproxy::encoded_patterns::{
    RESERVED, TargetPart, decode_regex, has_encoded_path, normalize_escapes, unless_encoded,
};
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

/// Whether an earlier rule may have changed the path. `URIRegexp` sees only the client's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PathState {
    AsSent,
    Rewritten,
}

/// Converts a pattern for the raw path.
pub(super) fn path_condition(
    value: &str,
    test: &AclComparison,
    state: PathState,
) -> Option<Condition> {
    if !value.contains(['%', '\\']) {
        return plain_path_condition(value, test);
    }
    let raw = test.to_regex(value)?;
    match decode_regex(&raw, TargetPart::Path) {
        Some(decoded) if decoded == raw => return plain_path_condition(value, test),
        Some(decoded) => return Some(Condition::from_matcher("PathRegexp", decoded)),
        None => {}
    }
    let is_uncertain = match normalize_escapes(&raw) {
        Some(normalized) => match decode_regex(&normalized, TargetPart::Path) {
            // A path with `..` may have been sent as `%2e%2e`.
            Some(decoded) => Condition::from_matcher("PathRegexp", decoded),
            // The bytes are not UTF-8. A match in the path is one in the URI, unless it needs the end.
            None if state == PathState::AsSent && !raw.contains('$') && !raw.contains(r"\z") => {
                Condition::from_matcher("URIRegexp", normalized)
            }
            None => has_encoded_path(),
        },
        None => has_encoded_path(),
    };
    Some(unless_encoded(&Condition::from_matcher("PathRegexp", raw), &is_uncertain))
}

/// Converts a pattern for the raw path and query. Only the escapes of the path are normalized.
pub(super) fn url_condition(value: &str, test: &AclComparison) -> Option<Condition> {
    let raw = test.to_regex(value)?;
    let unknown = Condition::Unknown(UnknownCondition::Other);
    let in_path = match normalize_escapes(&raw) {
        Some(normalized) if normalized.eq_ignore_ascii_case(&raw) => {
            Condition::from_matcher("URIRegexp", normalized)
        }
        Some(normalized) => Condition::from_matcher("URIRegexp", normalized).and(&unknown),
        None => has_encoded_path().and(&unknown),
    };
    Some(Condition::any([Condition::from_matcher("URIRegexp", raw), in_path]))
}

/// Converts a pattern that needs no decoding.
fn plain_path_condition(value: &str, test: &AclComparison) -> Option<Condition> {
    if value.starts_with('/') && !test.ignores_case {
        match test.method.as_str() {
            "" | "str" => return Some(Condition::from_matcher("Path", value)),
            "beg" => return Some(Condition::from_matcher("PathPrefix", value)),
            _ => {}
        }
    }
    test.to_regex(value).map(|pattern| Condition::from_matcher("PathRegexp", pattern))
}

/// Converts the patterns for the raw value of a query parameter.
pub(super) fn parameter_condition(name: &str, test: &AclComparison) -> Option<Condition> {
    // Rules decode names too. A comma starts further arguments, such as another delimiter.
    if name.is_empty() || name.contains(['%', '+', ',']) {
        return None;
    }
    let matcher = |kind, value: String| Condition::Is(kind, vec![name.to_owned(), value]);
    if test.is_presence_test() {
        return Some(matcher("QueryRegexp", ".*".to_owned()));
    }
    test.any_value(&|value| {
        let raw = test.to_regex(value)?;
        Some(match decode_regex(&raw, TargetPart::Parameter) {
            Some(_) if test.is_exact() => {
                matcher("Query", util::percent::decode_form_lossy(value).into_owned())
            }
            Some(decoded) => matcher("QueryRegexp", decoded),
            None => {
                let encoded_value = format!("[?&;]{}=[^&;]*[%+]", escape_regex(name));
                let is_encoded = Condition::from_matcher("URIRegexp", encoded_value);
                unless_encoded(&matcher("QueryRegexp", raw), &is_encoded)
            }
        })
    })
}

/// Converts a pattern for `base`, the `Host` header followed by the path.
pub(super) fn base_condition(
    value: &str,
    test: &AclComparison,
    state: PathState,
) -> Option<Condition> {
    ["", "str", "beg"].contains(&test.method.as_str()).then_some(())?;
    let authority =
        |test: &AclComparison, host| Some(Condition::header_regexp("Host", &test.to_regex(host)?));
    match value.find('/').map(|at| value.split_at(at)) {
        Some((host, path)) => {
            let exact = AclComparison { method: String::new(), ..test.copy() };
            Some(authority(&exact, host)?.and(&path_condition(path, test, state)?))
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
        return plain_path_condition(value, test);
    }
    if !["", "str", "beg", "end", "sub"].contains(&test.method.as_str()) {
        let is_encoded = Condition::from_matcher("PathRegexp", "%");
        return Some(unless_encoded(&plain_path_condition(value, test)?, &is_encoded));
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
