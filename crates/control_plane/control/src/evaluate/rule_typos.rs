//! Tells a typo from another rule or name. Only the texts are available.

use config::suggest;

/// Returns `true` if the rules differ in their quotes, in a dangling `||`, or in one character that
/// is neither a negation nor in an argument.
pub(super) fn is_typo_of_rule(written: &str, meant: &str) -> bool {
    let [own, other] = [written, meant].map(|text| text.replace(['`', '"', '\'', ' '], ""));
    // The operand may be a template that has produced nothing, and it would have excluded requests.
    let lacks_condition = own.starts_with('&') || own.ends_with('&');
    let has_one_wrong_character = suggest::is_within_edits(&own, &other, 1)
        && has_same_arguments(written, meant)
        && written.matches('!').eq(meant.matches('!'));
    !lacks_condition && (own.trim_matches('|') == other || has_one_wrong_character)
}

/// Returns `true` if the rules have the same quoted values.
pub(super) fn has_same_arguments(written: &str, meant: &str) -> bool {
    let [own, other] = [written, meant].map(|text| text.split(['`', '"']).skip(1).step_by(2));
    own.eq(other)
}

/// Names in a series, such as `chain-1` and `chain-2`, are no typos of each other. Nor are `chain-auth`
/// and `chain-noauth`.
pub(super) fn is_typo_of(written: &str, meant: &str) -> bool {
    suggest::is_within_edits(written, meant, 1)
        && written.matches(char::is_numeric).eq(meant.matches(char::is_numeric))
}
