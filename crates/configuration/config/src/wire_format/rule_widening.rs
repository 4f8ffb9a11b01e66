//! Rules with matchers that a data node does not know.
//!
//! Such a router cannot be closed as it is, because its rule does not compile. It is closed with a
//! wider rule: the one that remains if every unknown term matches.

use serde_json::Value;

/// The names of the matchers in a rule.
pub fn matcher_names(rule: &str) -> impl Iterator<Item = &str> {
    let calls = unquoted_chars(rule).filter(|(_, character)| *character == '(');
    let names = calls.map(|(at, _)| {
        let before = rule[..at].trim_end();
        &before[before.trim_end_matches(|it: char| it.is_alphanumeric() || it == '_').len()..]
    });
    names.filter(|name| !name.is_empty())
}

/// Widens the rule of a router until it has only known matchers, and keeps its priority. Returns
/// `false` if no condition remains: closing the router would close the whole entry point.
pub fn widen_router(router: &mut Value, is_known: &mut dyn FnMut(&str) -> bool) -> bool {
    let rule = router["rule"].as_str().unwrap_or_default().to_owned();
    let Some(wider) = widen_rule(&rule, is_known, 0) else { return false };
    if wider != rule.trim() {
        if router["priority"].as_i64().unwrap_or_default() == 0 {
            router["priority"] = rule.len().into();
        }
        router["rule"] = wider.into();
    }
    true
}

/// Returns `None` if the rule may match anything.
fn widen_rule(rule: &str, is_known: &mut dyn FnMut(&str) -> bool, depth: usize) -> Option<String> {
    let rule = rule.trim();
    if matcher_names(rule).all(&mut *is_known) {
        return Some(rule.to_owned()).filter(|rule| !rule.is_empty());
    }
    if depth == DEPTH_MAX {
        return None;
    }
    let mut part = |part: &str| widen_rule(part, is_known, depth + 1).map(|it| format!("({it})"));
    let alternatives = split_top_level(rule, "||");
    if alternatives.len() > 1 {
        let all: Option<Vec<String>> = alternatives.into_iter().map(part).collect();
        return Some(all?.join(" || "));
    }
    let conditions = split_top_level(rule, "&&");
    if conditions.len() > 1 {
        let known: Vec<String> = conditions.into_iter().filter_map(part).collect();
        return Some(known.join(" && ")).filter(|rule| !rule.is_empty());
    }
    // A call or a negation has no known part.
    part(rule.strip_prefix('(')?.strip_suffix(')')?)
}

/// Splits a rule at an operator outside of parentheses.
fn split_top_level<'a>(rule: &'a str, operator: &str) -> Vec<&'a str> {
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (at, character) in unquoted_chars(rule) {
        match character {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ if depth == 0 && at >= start && rule[at..].starts_with(operator) => {
                parts.push(&rule[start..at]);
                start = at + operator.len();
            }
            _ => {}
        }
    }
    parts.push(&rule[start..]);
    parts
}

fn unquoted_chars(rule: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut quote, mut is_escaped) = (None, false);
    rule.char_indices().filter(move |&(_, character)| {
        let Some(open) = quote else {
            quote = Some(character).filter(|it| matches!(it, '`' | '"'));
            return quote.is_none();
        };
        if character == open && !is_escaped {
            quote = None;
        }
        is_escaped = open == '"' && character == '\\' && !is_escaped;
        false
    })
}

/// Bounds the recursion, and the work to this multiple of the rule's length.
const DEPTH_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rule: &str, expected: Option<&str>) {
        assert_eq!(widen_rule(rule, &mut |name| name != "New", 0).as_deref(), expected, "{rule}");
    }

    #[test]
    fn unknown_matcher_is_dropped_so_that_the_rule_matches_more_requests() {
        check("Host(`a`)", Some("Host(`a`)"));
        check("Path(`/New(`) && Path(\"\\\"New(\")", Some("Path(`/New(`) && Path(\"\\\"New(\")"));
        check("Host(`a`) && New(`x`)", Some("(Host(`a`))"));
        check("Host(`a&&`) && !New (`x`)", Some("(Host(`a&&`))"));
        check("Host(`a`) && !(Path(`/`) && New(`x`))", Some("(Host(`a`))"));
        check("Host(`a`) || Host(`b`) && New(`x`)", Some("(Host(`a`)) || ((Host(`b`)))"));
        check("Host(`a`) || New(`x`)", None);
        check("New(`x`)", None);
    }

    #[test]
    fn random_rules_never_panic_or_keep_unknown_matchers() {
        let pieces = ["New(", "Host(", "(", ")", "`", "\"", "\\", "&&", "||", "|", "!", "é", " "];
        let mut seed = 61_u64;
        for _ in 0..5000 {
            let mut piece = || {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                pieces[(seed >> 33) as usize % pieces.len()]
            };
            let rule: String = (0..9).map(|_| piece()).collect();
            let wider = widen_rule(&rule, &mut |name| name != "New", 0).unwrap_or_default();
            assert!(matcher_names(&wider).all(|name| name != "New"), "{rule} became {wider}");
        }
    }
}
