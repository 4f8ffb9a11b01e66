//! Translates the regexes of legacy filters such as `reqdeny`.

use crate::condition::Condition;
use crate::haproxy::sample::split_top_level;

/// Converts a filter's regex to a condition. Returns `None` if it may match more than one part of
/// the request.
pub(super) fn filter_condition(text: &str, flags: &str) -> Option<Condition> {
    let is_expression = |text: &str| go_compat::go_regex::GoRegex::new(text).is_ok();
    let alternatives = split_top_level(text, '|');
    if alternatives.len() > 1 {
        let all: Option<Vec<_>> =
            alternatives.iter().map(|it| filter_condition(it, flags)).collect();
        return all.map(Condition::any);
    }
    let inner = text.strip_prefix('^')?;
    // `^[^ :]* /path` tests the path for any method.
    let any =
        ANY_METHOD.iter().find_map(|it| Some((*it, inner.strip_prefix(it)?.strip_prefix(' ')?)));
    let parts = any.or_else(|| inner.split_once(' ').filter(|(it, _)| !it.ends_with(':')));
    if let Some((method, target)) = parts {
        let names = method.trim_matches(['(', ')']).split('|');
        let method = match ANY_METHOD.contains(&method) {
            true => Condition::Always,
            false if method.chars().all(|c| c.is_ascii_alphabetic() || "(|)".contains(c)) => {
                Condition::any(
                    names.map(|name| Condition::from_matcher("Method", name.to_uppercase())),
                )
            }
            false => return None,
        };
        let target = target.split_once(" HTTP/").map_or(target, |(target, _)| target);
        let target = target.trim_end_matches(".*");
        let is_path =
            (target.starts_with('/') || target.starts_with("(/") || target.starts_with(".*"))
                && !target.contains([' ', '?', '$', '%'])
                && !target.contains("[^");
        let pattern = format!("{flags}^{target}");
        let path = match target {
            "" | "/" => Condition::Always,
            _ => Condition::from_matcher("PathRegexp", pattern.clone()),
        };
        return (is_path && is_expression(&pattern)).then(|| method.and(&path));
    }
    let (name, value) = inner.split_once(':')?;
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if !is_name || name.is_empty() {
        return None;
    }
    // The value usually starts after a space that follows the colon.
    let value = match value.strip_prefix(".*") {
        Some(rest) => rest.to_owned(),
        None => format!(
            "^{}",
            value.trim_start_matches([' ', '*', '+', '?']).trim_start_matches("\\s*")
        ),
    };
    let pattern = format!("{flags}{value}");
    if !is_expression(&pattern) {
        return None;
    }
    Some(match name.eq_ignore_ascii_case("host") && !value.contains(':') {
        true => Condition::from_matcher("HostRegexp", value.to_lowercase()),
        false => Condition::header_regexp(name, &pattern),
    })
}

/// Common patterns for any method.
const ANY_METHOD: &[&str] = &[
    "[^ ]*", "[^ ]+", "([^ ]*)", "([^ ]+)", "[^: ]*", "[^ :]*", "([^: ]*)", "([^ :]*)", "[^: ]+",
    "[^ :]+", "([^: ]+)", "([^ :]+)", ".*", "[A-Z]+", "[A-Z]*", "([A-Z]+)", "\\w+", "\\S+",
];

/// Legacy keywords that remove a header.
pub(super) const DELETE_KEYWORDS: &[&str] = &["reqdel", "reqidel"];

/// Legacy keywords that replace a whole line of a request.
pub(super) const REPLACE_KEYWORDS: &[&str] = &["reqrep", "reqirep"];

/// Legacy filters, which test each line of a request in turn.
pub(super) const FILTER_KEYWORDS: &[&str] = &[
    "reqdeny",
    "reqideny",
    "reqtarpit",
    "reqitarpit",
    "reqallow",
    "reqiallow",
    "reqpass",
    "reqipass",
];
