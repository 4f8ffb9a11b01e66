//! Hints for invalid rules, such as the replacement for a Traefik v2 matcher.

use go_compat::go_expression::{self, GoExpression, GoSyntaxErrorKind, GoTokenKind};

use crate::punycode;
use crate::rule::RuleSyntax;
use crate::rule::language::is_accepted_spelling;

/// Returns the fix for a common mistake in a rule that failed to parse.
pub(crate) fn syntax_hint(rule: &str, syntax: RuleSyntax) -> Option<&'static str> {
    match go_expression::syntax_error_kind(rule) {
        None => expression_hint(&go_expression::parse(rule).ok()?, syntax),
        Some(GoSyntaxErrorKind::RuneLiteral) => Some(BACKTICKS_HINT),
        Some(GoSyntaxErrorKind::TrailingToken(token)) if token.is_operator(":") => {
            Some("write Host(`example.org`); Host:example.org is Traefik v1 syntax")
        }
        Some(GoSyntaxErrorKind::TrailingToken(_)) => Some("join matchers with && or ||"),
        Some(GoSyntaxErrorKind::Other) => {
            (rule.contains('(') && !rule.contains(['`', '"'])).then_some(BACKTICKS_HINT)
        }
    }
}

/// Returns the fix for a rule with internationalized hostnames.
pub(crate) fn punycode_hint(rule: &str) -> Option<String> {
    let expression = go_expression::parse(rule).ok()?;
    let names = non_ascii_hosts(&expression);
    // Regexes have no Punycode form, and browsers normalize combining marks first.
    let is_plain = |name: &&str| name.chars().all(|it| it.is_alphanumeric() || "*.-_".contains(it));
    if !names.iter().all(is_plain) {
        return Some(PUNYCODE_HINT.to_owned());
    }
    let encoded: Vec<String> = names.into_iter().map(punycode::to_ascii).collect();
    (!encoded.is_empty()).then(|| format!("{PUNYCODE_HINT}: {}", encoded.join(", ")))
}

/// Returns the non-ASCII arguments of `Host`, `HostSNI` and their variants.
fn non_ascii_hosts<'a>(expression: &GoExpression<'a>) -> Vec<&'a str> {
    match expression {
        GoExpression::Parenthesised(inner) | GoExpression::Unary(_, inner) => {
            non_ascii_hosts(inner)
        }
        GoExpression::Chain(first, rest) => {
            let rest = rest.iter().map(|(_, operand)| operand);
            std::iter::once(&**first).chain(rest).flat_map(non_ascii_hosts).collect()
        }
        GoExpression::Call(function, arguments) => match **function {
            GoExpression::Identifier(name) if name.to_ascii_lowercase().starts_with("host") => {
                arguments.iter().flat_map(non_ascii_hosts).collect()
            }
            _ => Vec::new(),
        },
        GoExpression::Literal(token) if !token.text.is_ascii() => {
            vec![token.text.trim_matches(['`', '"'])]
        }
        _ => Vec::new(),
    }
}

fn expression_hint(expression: &GoExpression<'_>, syntax: RuleSyntax) -> Option<&'static str> {
    let hint = |inner| expression_hint(inner, syntax);
    match expression {
        GoExpression::Parenthesised(inner) | GoExpression::Unary(_, inner) => hint(inner.as_ref()),
        GoExpression::Chain(first, rest) => {
            hint(first.as_ref()).or_else(|| rest.iter().find_map(|(_, operand)| hint(operand)))
        }
        GoExpression::Call(_, arguments) if arguments.iter().any(is_unquoted) => {
            Some(BACKTICKS_HINT)
        }
        GoExpression::Call(function, arguments) if syntax == RuleSyntax::V3 => {
            let GoExpression::Identifier(name) = **function else { return None };
            let single_value = SINGLE_VALUE_HINTS.iter().filter(|_| arguments.len() > 1);
            let mut hints = RENAMED_MATCHER_HINTS.iter().chain(single_value);
            hints.find(|(matcher, _)| is_accepted_spelling(name, matcher)).map(|(_, hint)| *hint)
        }
        other => is_unquoted(other).then_some(BACKTICKS_HINT),
    }
}

/// Returns `true` for the expressions that `shop`, `shop.example`, `my-shop` and `'a'` parse as.
fn is_unquoted(value: &GoExpression<'_>) -> bool {
    matches!(
        value,
        GoExpression::Identifier(_) | GoExpression::Selector(..) | GoExpression::Chain(..)
    ) || matches!(value, GoExpression::Literal(token) if token.kind == GoTokenKind::Character)
}

const PUNYCODE_HINT: &str = "write hostnames in Punycode";
const BACKTICKS_HINT: &str = "enclose values in backticks: Host(`example.org`)";
const RENAMED_MATCHER_HINTS: [(&str, &str); 3] = [
    ("HeadersRegexp", "use HeaderRegexp in v3 rules"),
    ("Headers", "use Header in v3 rules"),
    ("HostHeader", "use Host in v3 rules"),
];
const SINGLE_VALUE_HINTS: [(&str, &str); 4] = [
    ("Host", "write Host(`a`) || Host(`b`)"),
    ("Path", "write Path(`/a`) || Path(`/b`)"),
    ("PathPrefix", "write PathPrefix(`/a`) || PathPrefix(`/b`)"),
    ("Method", "write Method(`GET`) || Method(`POST`)"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internationalized_hostnames_get_their_punycode_form() {
        let check = |rule, expected: Option<&str>| {
            let expected = expected.map(|names| format!("{PUNYCODE_HINT}{names}"));
            assert_eq!(punycode_hint(rule), expected, "{rule}");
        };
        check("Host(`MÜNCHEN.test`) && Path(`/ü`)", Some(": xn--mnchen-3ya.test"));
        check("HostSNI(`a`) || !(HostSNI(\"*.köln.test\"))", Some(": *.xn--kln-sna.test"));
        check("HostRegexp(`^köln$`)", Some(""));
        check("Host(`ko\u{308}ln`)", Some(""));
        check("Host(`a`) && Path(`ü`)", None);
    }

    #[test]
    fn common_syntax_errors_get_specific_hints() {
        let check =
            |rule, expected| assert_eq!(syntax_hint(rule, RuleSyntax::V3), expected, "{rule}");
        check("Path(`/`) && !Headers(`a`, `b`)", Some("use Header in v3 rules"));
        check("(host(`a`, `b`))", Some("write Host(`a`) || Host(`b`)"));
        for rule in
            ["Host('a.test')", "Host('a')", "Host(`a`) && !Path('/')", "Host(‘a’)", "Path(/a)"]
        {
            check(rule, Some(BACKTICKS_HINT));
        }
        check("Host(my-shop.test)", Some(BACKTICKS_HINT));
        check("Host(`a`) Path(`/`)", Some("join matchers with && or ||"));
        check("Host:a", Some("write Host(`example.org`); Host:example.org is Traefik v1 syntax"));
        check("Host(`a`", None);
        check("Hots(`is not defined`)", None);
    }
}
