//! Finds the most common ways to decide on a message's text, or on `Debug` output.

/// Returns the problem with a line of product code, if any.
pub(crate) fn check(line: &str) -> Option<&'static str> {
    if searches_message(line) {
        return Some("searches a message for a phrase; decide on a typed cause");
    }
    let is_identity =
        line.contains(":?}") && DEBUG_IDENTITY_PATTERNS.iter().any(|text| line.contains(text));
    is_identity.then_some("uses Debug output as an identity; use Eq, Hash or StableEncode")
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
