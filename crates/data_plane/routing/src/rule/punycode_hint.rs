//! The hint for a rule with internationalized hostnames.

use go_compat::go_expression::{self, GoExpression};

use crate::punycode;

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

const PUNYCODE_HINT: &str = "write hostnames in Punycode";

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
}
