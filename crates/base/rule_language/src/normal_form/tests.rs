use super::*;
use crate::RuleSyntax;

fn rule(text: &str) -> Rule {
    Rule::parse(text, RuleSyntax::V3).expect("a good rule")
}

/// Checks whether the first rule is proven to take every request of the second.
fn check(first: &str, second: &str, expected: bool) {
    let (one, two) = (rule(first), rule(second));
    let (one, two) = (NormalForm::new(&one), NormalForm::new(&two));
    let covers =
        two.clauses().is_some_and(|clauses| clauses.iter().all(|clause| one.covers(clause)));
    assert_eq!(covers, expected, "{first} takes all of {second}");
}

#[test]
fn broader_rule_covers_narrower_rule() {
    check("PathPrefix(`/`)", "Host(`a`) && Method(`GET`)", true);
    check("Host(`a`)", "Host(`a`) && PathPrefix(`/b`)", true);
    check("Host(`a`) && PathPrefix(`/b`)", "Host(`a`)", false);
    check("Host(`*.b`)", "Host(`a.b`)", true);
    check("Host(`*.b`)", "Host(`a.a.b`)", false);
    check("PathPrefix(`/a`)", "Path(`/ab`)", true);
    check("Host(`a`) || Host(`b`)", "Host(`b`)", true);
    check("ClientIP(`10.0.0.0/8`)", "ClientIP(`10.1.0.0/16`)", true);
    check("ClientIP(`10.1.0.0/16`)", "ClientIP(`10.0.0.0/8`)", false);
}

#[test]
fn regex_matcher_covers_literals_it_matches() {
    check("HostRegexp(`.+`)", "Host(`a`)", true);
    check("HostRegexp(`.+`)", "PathPrefix(`/`)", false);
    check("HostRegexp(`^[a-z]+\\.b$`)", "Host(`a.b`)", true);
    check("HostRegexp(`^[a-z]+\\.b$`)", "Host(`1.b`)", false);
    check("PathRegexp(`^/api/`)", "PathPrefix(`/api/v1`)", true);
    check("PathRegexp(`^/api/v[0-9]`)", "PathPrefix(`/api/v1`)", false);
    check("PathRegexp(`^/api/v[0-9]`)", "Path(`/api/v1`)", true);
    check("PathPrefix(`/api`)", "PathRegexp(`^/api/v[0-9]`)", true);
    check("HeaderRegexp(`X`, `^a`)", "Header(`X`, `ab`)", true);
    check("QueryRegexp(`x`, `^a`)", "Query(`x`, `b`)", false);
}

#[test]
fn negated_long_path_prefix_is_superset_of_negated_short_one_but_not_vice_versa() {
    check("!Host(`b`)", "Host(`a`)", true);
    check("!PathPrefix(`/a`)", "!PathPrefix(`/`)", true);
    check("!PathPrefix(`/a/b`)", "!PathPrefix(`/a`)", true);
    check("!PathPrefix(`/a`)", "!PathPrefix(`/a/b`)", false);
    check("!Host(`a`)", "PathPrefix(`/`)", false);
}
