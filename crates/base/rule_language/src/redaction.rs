//! Redaction of the values that `Header` and `Query` matchers compare.
//!
//! This scans text instead of parsing a rule, because a broken rule has the same secrets, and so
//! has a message or a line of a file that quotes one.

use std::borrow::Cow;
use std::ops::Range;

use util::secret_names::{MASK, is_secret_header, is_secret_name};

/// Returns a rule, or a text that quotes one, with `***` for the values of secret headers and query
/// parameters.
pub fn redacted_rule(text: &str) -> Cow<'_, str> {
    let (mut shown, mut copied, mut position) = (String::new(), 0, 0);
    while let Some(offset) = text[position..].find('(') {
        let before = text[..position + offset].trim_end();
        position += offset + 1;
        let name = before.rsplit(|it: char| !it.is_ascii_alphabetic()).next().unwrap_or_default();
        let is_any = |names: &[&str]| names.iter().any(|it| it.eq_ignore_ascii_case(name));
        let is_query = is_any(&QUERY_MATCHERS);
        if !is_query && !is_any(&HEADER_MATCHERS) {
            continue;
        }
        let is_secret: fn(&str) -> bool = if is_query { is_secret_name } else { is_secret_header };
        // Traefik 2 takes several pairs of headers, and writes a query parameter as `name=value`.
        let mut pending_name = None;
        while let Some((content, end)) = next_string(text, position) {
            position = end;
            let argument = &text[content.clone()];
            let start = match (pending_name.take(), argument.split_once('=')) {
                (Some(name), _) if is_cookie_switch(name, argument) => continue,
                (Some(name), _) if is_secret(name) => content.start,
                (_, Some((name, _))) if is_query && is_secret(name) => {
                    content.start + name.len() + 1
                }
                (None, None) => {
                    pending_name = Some(argument);
                    continue;
                }
                _ => continue,
            };
            if start < content.end {
                shown.extend([&text[copied..start], MASK]);
                copied = content.end;
            }
        }
    }
    if shown.is_empty() { Cow::Borrowed(text) } else { Cow::Owned(shown + &text[copied..]) }
}

/// Returns `true` for a cookie such as `canary=always`, also inside a regex.
fn is_cookie_switch(header: &str, value: &str) -> bool {
    let Some((_, rest)) = value.split_once('=') else { return false };
    let word = rest.trim_end_matches(|it: char| !it.is_alphanumeric());
    header.eq_ignore_ascii_case("cookie") && SWITCH_VALUES.contains(&word)
}

/// Returns the content and the end of the argument at `position`. One that is not closed takes the
/// rest of the text.
fn next_string(text: &str, position: usize) -> Option<(Range<usize>, usize)> {
    let rest = text[position..].trim_start_matches(|it: char| it == ',' || it.is_whitespace());
    let quote = QUOTES.into_iter().find(|quote| rest.starts_with(quote))?;
    let start = text.len() - rest.len() + quote.len();
    let is_escaped = |at: usize| {
        let backslashes = text[start..at].bytes().rev().take_while(|byte| *byte == b'\\').count();
        match quote {
            "\"" => !backslashes.is_multiple_of(2),
            // The message has doubled each backslash of the rule.
            "\\\"" => !backslashes.is_multiple_of(4),
            _ => false,
        }
    };
    let mut ends = text[start..].match_indices(quote).map(|(offset, _)| start + offset);
    Some(match ends.find(|at| !is_escaped(*at)) {
        Some(end) => (start..end, end + quote.len()),
        None => (start..text.len(), text.len()),
    })
}

const HEADER_MATCHERS: [&str; 4] = ["Header", "HeaderRegexp", "Headers", "HeadersRegexp"];
const QUERY_MATCHERS: [&str; 2] = ["Query", "QueryRegexp"];
const SWITCH_VALUES: [&str; 6] = ["always", "never", "true", "false", "yes", "no"];
/// Go's two quotes, one of them inside a quoted message, and a common mistake.
const QUOTES: [&str; 4] = ["`", "\"", "\\\"", "'"];

#[cfg(test)]
mod tests {
    use super::*;

    /// `§` marks the secret values.
    fn check(template: &str) {
        assert_eq!(redacted_rule(&template.replace('§', "a=(b),c")), template.replace('§', MASK));
    }

    #[test]
    fn values_of_secret_headers_and_parameters_are_masked() {
        check("Host(`a`) && Header(`Authorization`, `§`) || !Query(`token`, `§`)");
        check(r#"headerregexp ("Cookie","§") && QueryRegexp(`api_key`, `§`)"#);
        check("Headers(`X-Beta`, `yes`, `X-Api-Key`, `§`) && Query(`a=b`, `token=§`)");
    }

    #[test]
    fn other_values_stay() {
        check(
            "Header(`X-Beta`, `token`) && Query(`page`, `2`) && Query(`token`) && Path(`/token`)",
        );
        check("Header(`Authorization`, ``) && Query(`token=`)");
        check(r"HeaderRegexp(`Cookie`, `(^|;\s*)canary=always(;|$)`)");
    }

    #[test]
    fn broken_and_quoted_rules_are_masked() {
        check("Header(`Authorization`, `§");
        check("Header('Authorization' '§') &&");
        check(r#"invalid rule "Header(\"X-A\", \"b\\\\\") && Header(\"X-Token\", \"§\")""#);
        assert_eq!(redacted_rule(r#"Query("token", "a\"b")"#), r#"Query("token", "***")"#);
    }
}
