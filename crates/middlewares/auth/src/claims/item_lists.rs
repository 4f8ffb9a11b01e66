//! Claims that are lists, although some identity providers send them as one string.

/// Returns `true` if the string of a claim contains a value. In groups, roles, audiences and scopes,
/// only whole items count: `sysadmins` is not `admins`.
pub(super) fn contains(claim_name: &str, text: &str, value: &str) -> bool {
    let Some(separators) = separators(claim_name) else { return text.contains(value) };
    if let Ok(items) = serde_json::from_str::<Vec<String>>(text) {
        return items.iter().any(|item| item == value);
    }
    // Cognito writes the values of a SAML attribute as `[admins, staff]`.
    let in_brackets = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    // The value may span several items, as a distinguished name does.
    let wanted = split(value, separators);
    let has_value = |list| split(list, separators).windows(wanted.len()).any(|run| run == wanted);
    has_value(text) || in_brackets.is_some_and(has_value)
}

/// Returns what divides the items of a claim, or `None` if it is no list. Providers add their own
/// prefixes, as in `cognito:groups` and `https://example.org/roles`.
fn separators(claim_name: &str) -> Option<&'static [char]> {
    let name = claim_name.to_ascii_lowercase();
    let singular = name.strip_suffix('s').unwrap_or(&name);
    let ends_with = |words: &[&str]| words.iter().any(|word| singular.ends_with(word));
    if ends_with(&["group", "grp", "role", "memberof"]) {
        Some(&[','])
    } else if ends_with(&["scope", "scp"]) {
        Some(&[' '])
    } else if name == "aud" || ends_with(&["audience"]) {
        Some(&[])
    } else {
        None
    }
}

/// Returns at least one item.
fn split<'a>(text: &'a str, separators: &[char]) -> Vec<&'a str> {
    text.split(separators).map(str::trim).collect()
}
