use crate::{Rule, RuleSyntax, redacted_rule};

/// Checks the reasons of a whole table; see the head of the files.
fn check(table: &str, syntax: RuleSyntax) {
    let lines: Vec<_> = table.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(lines.len() > 40, "the table is there");
    for line in lines {
        let line = line.replace('␊', "\n").replace('␍', "\r").replace('␉', "\t").replace('␀', "\0");
        let (rule, outcome) = line.rsplit_once('\t').expect("a rule, a tab, an outcome");
        let found = match Rule::parse(rule, syntax) {
            Ok(parsed) => {
                assert_eq!(parsed.text(), rule);
                "ok".to_owned()
            }
            Err(message) => message,
        };
        let start = format!("error while parsing rule {rule}: ");
        let expected = match outcome.split_once(": ") {
            Some((step @ ("parsing" | "adding"), reason)) => {
                format!("{start}{step} rule {rule}: {reason}")
            }
            _ if outcome == "ok" => outcome.to_owned(),
            _ => format!("{start}{outcome}"),
        };
        assert_eq!(found, expected, "{rule}");
    }
}

#[test]
fn v3_parse_errors_match_traefik() {
    check(include_str!("v3.txt"), RuleSyntax::V3);
}

#[test]
fn v2_parse_errors_match_traefik() {
    check(include_str!("v2.txt"), RuleSyntax::V2);
}

fn refuses(rule: &str) -> String {
    Rule::parse(rule, RuleSyntax::V3).expect_err("a bad rule")
}

#[test]
fn matcher_errors_quote_no_secret() {
    for (rule, syntax) in [
        ("HeaderRegexp(`Cookie`, `(hunter2`)", RuleSyntax::V3),
        ("QueryRegexp(`token`, `[hunter2`)", RuleSyntax::V3),
        ("HeadersRegexp(`X-Api-Key`, `hunter2)`)", RuleSyntax::V2),
        ("Headers(`X-Api-Key`, `hunter2`, `X-Beta`)", RuleSyntax::V2),
        ("Query(`token={hunter2`)", RuleSyntax::V2),
    ] {
        let message = Rule::parse(rule, syntax).expect_err("a bad rule");
        assert!(!redacted_rule(&message).contains("hunter2"), "{message}");
    }
    assert!(refuses("HeaderRegexp(`X-Beta`, `(a`)").ends_with("missing closing ): `(a`"));
}

#[test]
fn go_types_and_composite_literals_are_rejected() {
    assert!(refuses("func(){}").ends_with("1:1: expected operand, found 'func'"));
    assert!(refuses("[]string{`a`}").ends_with("1:1: expected operand, found '['"));
    assert!(refuses("Host{`a`}").ends_with("1:5: expected 'EOF', found '{'"));
}

#[test]
fn deeply_nested_rule_is_rejected_but_long_flat_rule_parses() {
    let deep =
        |open: &str, close: &str| open.repeat(100_000) + "Host(`a`)" + &close.repeat(100_000);
    for rule in [deep("(", ")"), deep("!", ""), deep("", "()"), deep("", ".a"), deep("*", "")] {
        assert!(refuses(&rule).contains("exceeded max nesting depth"));
    }
    let long = vec!["Host(`a.example`)"; 20_000].join(" || ");
    let rule = Rule::parse(&long, RuleSyntax::V3).expect("a good rule");
    assert_eq!(rule.host_arguments().len(), 20_000);
    assert_eq!(rule.index_keys().len(), 20_000);
    let mixed = vec!["Host(`a`) && !Path(`/a`)"; 5_000].join(" || ");
    assert_eq!(Rule::parse(&mixed, RuleSyntax::V3).expect("a good rule").index_keys().len(), 5_000);
}

#[test]
fn error_output_is_capped_for_rule_with_many_errors() {
    let faults = refuses(&("Host(".to_owned() + &"`a` ".repeat(100_000)));
    assert!(
        faults.ends_with("1:10: missing ',' in argument list"),
        "{}",
        &faults[faults.len() - 90..]
    );
    assert!(
        refuses(&("Host(".to_owned() + &"`a`\n".repeat(1000))).ends_with("(and 10 more errors)")
    );
    assert!(refuses(&"@".repeat(1000)).ends_with("(and 999 more errors)"));
}
