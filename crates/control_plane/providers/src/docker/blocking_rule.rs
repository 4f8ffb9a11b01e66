//! Derives the rule that blocks a denied router's requests on a limited host.

use std::collections::BTreeSet;

use config::host_limit::patterns_overlap;
use go_compat::go_expression::{self, GoExpression, GoOperand, go_string};
use provider_api::host_regexp;
use rule_language::{Rule, RuleSyntax};

/// Returns a rule for the requests that `text` matches within the limit, or `None` if there clearly
/// are none. A rule that had to change claims no hostname, so it conflicts with no other provider.
pub(super) fn blocking_rule(text: &str, syntax: &str, limit: &BTreeSet<String>) -> Option<String> {
    let is_listed = |name: &String| limit.iter().any(|pattern| patterns_overlap(pattern, name));
    let scope = host_regexp(limit, syntax);
    let condition = match Rule::parse(text, RuleSyntax::from_name(syntax)) {
        Ok(rule) if rule.is_limited_to(limit) => return Some(text.to_owned()),
        Ok(rule) => {
            let claimed = rule.claimed_hostnames();
            if rule.is_limited_to(&claimed) && !claimed.iter().any(is_listed) {
                return None;
            }
            without_claims(&go_expression::parse(text).ok()?, syntax)?
        }
        Err(_) if text.is_empty() => return None,
        Err(_) => {
            let words = text.split(is_separator).map(str::to_owned);
            let mentioned: Vec<String> = words.filter(is_listed).collect();
            if mentioned.is_empty() {
                // An empty or foreign hostname must not close the sites of other containers.
                let names_hostname = text.to_ascii_lowercase().contains("host");
                return (!names_hostname).then_some(scope);
            }
            host_regexp(&mentioned, syntax)
        }
    };
    Some(format!("{scope} && ({condition})"))
}

/// Prints a valid rule with `HostRegexp` in place of each matcher that claims hostnames.
fn without_claims(expression: &GoExpression<'_>, syntax: &str) -> Option<String> {
    Some(match expression {
        GoExpression::Parenthesised(inside) => format!("({})", without_claims(inside, syntax)?),
        GoExpression::Unary(operator, operand) => {
            format!("{operator}{}", without_claims(operand, syntax)?)
        }
        GoExpression::Chain(first, rest) => {
            let mut text = without_claims(first, syntax)?;
            for (operator, operand) in rest {
                text.push_str(&format!(" {operator} {}", without_claims(operand, syntax)?));
            }
            text
        }
        call => matcher_without_claims(call, syntax)?,
    })
}

fn matcher_without_claims(call: &GoExpression<'_>, syntax: &str) -> Option<String> {
    let GoOperand::Call { name, arguments } = go_expression::parse_operand(call).ok()? else {
        return None;
    };
    // Only v2 has several arguments to a host matcher. They are alternatives.
    let mut hostnames = Vec::new();
    let mut others = Vec::new();
    for argument in arguments {
        let GoOperand::Text(bytes) = go_expression::parse_operand(argument).ok()? else {
            return None;
        };
        let is_hostname = match name.to_ascii_lowercase().as_str() {
            "host" | "hostheader" => true,
            "hostregexp" => syntax == "v2" && !bytes.contains(&b'{'),
            _ => false,
        };
        if is_hostname {
            hostnames.push(String::from_utf8_lossy(&bytes).into_owned());
        } else {
            others.push(go_string::quote(&bytes));
        }
    }
    let unchanged = format!("{name}({})", others.join(", "));
    Some(match (hostnames.is_empty(), others.is_empty()) {
        (true, _) => unchanged,
        (false, true) => host_regexp(&hostnames, syntax),
        (false, false) => format!("({} || {unchanged})", host_regexp(&hostnames, syntax)),
    })
}

fn is_separator(letter: char) -> bool {
    !letter.is_ascii_alphanumeric() && !"-_.*".contains(letter)
}
