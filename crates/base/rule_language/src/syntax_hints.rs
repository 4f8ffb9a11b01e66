//! Hints for invalid rules, such as the replacement for a Traefik v2 matcher.

use go_compat::go_expression::{self, GoExpression, GoSyntaxErrorKind, GoTokenKind};

use crate::RuleSyntax;
use crate::language::is_accepted_spelling;

/// Returns the fix for a common mistake in a rule that failed to parse.
pub fn syntax_hint(rule: &str, syntax: RuleSyntax) -> Option<&'static str> {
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
