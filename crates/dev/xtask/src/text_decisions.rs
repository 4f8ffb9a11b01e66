//! Finds the most common ways to decide on the text of a message or a rule, or on `Debug` output.

use std::path::Path;

/// Returns the problem with a line of product code, if any.
pub(crate) fn check(line: &str) -> Option<&'static str> {
    if searches_message(line) {
        return Some("searches a message for a phrase; decide on a typed cause");
    }
    let is_identity =
        line.contains(":?}") && DEBUG_IDENTITY_PATTERNS.iter().any(|text| line.contains(text));
    is_identity.then_some("uses Debug output as an identity; use Eq, Hash or StableEncode")
}

/// Returns `true` if a line of product code searches or splits a router's rule.
pub(crate) fn searches_rule(path: &Path, line: &str) -> bool {
    let mut calls = RULE_ACCESSORS.iter().flat_map(|rule| line.split(rule).skip(1));
    let is_search = |call: &str| {
        let method = call.split(['(', ':']).next().unwrap_or_default();
        // A compiled rule has `matches` too, which takes no literal.
        let counts_text = call.starts_with("matches(\"") || call.starts_with("matches('");
        SEARCH_METHODS.contains(&method) || OTHER_TEXT_METHODS.contains(&method) || counts_text
    };
    calls.any(is_search) && !RULE_TEXT_READERS.iter().any(|it| path.to_string_lossy().contains(it))
}

fn searches_message(line: &str) -> bool {
    let calls = MESSAGE_ACCESSORS.iter().flat_map(|message| line.split(message).skip(1));
    calls
        .filter_map(|call| call.split_once("(\""))
        .any(|(method, _)| SEARCH_METHODS.contains(&method))
}

const MESSAGE_ACCESSORS: [&str; 4] =
    [".message.", ".message.to_lowercase().", "hint.", "error.to_string()."];
const SEARCH_METHODS: [&str; 6] =
    ["contains", "ends_with", "split_once", "starts_with", "strip_prefix", "strip_suffix"];
const OTHER_TEXT_METHODS: [&str; 7] = [
    "find",
    "rfind",
    "rsplit_once",
    "split",
    "to_ascii_lowercase",
    "to_lowercase",
    "match_indices",
];
const RULE_ACCESSORS: [&str; 2] = ["rule.", "rule.text()."];
/// The code whose subject is the text itself.
const RULE_TEXT_READERS: [&str; 3] = [
    // The parser, and its hints for rules that do not parse.
    "rule_language/src/",
    // It rewrites the rules of a later release.
    "wire_format/rule_widening.rs",
    // It recognizes the exact text that the site form writes.
    "control/src/sites/",
];
const DEBUG_IDENTITY_PATTERNS: [&str; 6] = [
    "hash(&format!",
    "digest(",
    ".update(format!",
    "key = format!",
    ".get_or_create_state(&format!",
    "\").contains(",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lint_flags_searches_in_rules_outside_the_parser() {
        let finds = |path: &str, line: &str, expected: bool| {
            assert_eq!(searches_rule(Path::new(path), line), expected, "{line}");
        };
        finds("lint.rs", r#"router.rule.contains("ClientIP")"#, true);
        finds("lint.rs", r#"entry.rule.text().to_ascii_lowercase().contains("clientip")"#, true);
        finds("lint.rs", r#"rule.matches("&&").count()"#, true);
        finds("lint.rs", "entry.rule.matches(&view)", false);
        finds("rule_language/src/lint.rs", "rule.contains('{')", false);
    }

    #[test]
    fn lint_flags_matching_on_message_text_but_not_formatting() {
        let finds =
            |line: &str, expected: bool| assert_eq!(check(line).is_some(), expected, "{line}");
        finds(r#"found.message.contains("cannot be empty")"#, true);
        finds(r#"hint.strip_prefix("did you mean")"#, true);
        finds(r#"hash(&format!("{settings:?}"))"#, true);
        finds(r#"found.message.push_str("; it is skipped")"#, false);
        finds(r#"Err(format!("unknown key {key:?}"))"#, false);
    }
}
