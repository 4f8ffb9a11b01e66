use proptest::prelude::*;

use crate::rule::normal_form::NormalForm;
use crate::rule::{ExampleRequestValues, RequestMatching, Rule, RuleSyntax};

fn rule(text: &str) -> Rule {
    Rule::parse(text, RuleSyntax::V3).expect("a good rule")
}

/// Matchers over few values, so that rules meet.
fn matcher() -> impl Strategy<Value = String> {
    let matchers = [
        "Host(`a.x`)",
        "Host(`b.x`)",
        "Host(`*.x`)",
        "Host(`x`)",
        "HostRegexp(`^[ab]\\.x$`)",
        "HostRegexp(`.+`)",
        "HostRegexp(`^$`)",
        "Path(`/a`)",
        "Path(`/a/b`)",
        "PathPrefix(`/`)",
        "PathPrefix(`/a`)",
        "PathPrefix(`/a/b`)",
        "PathPrefix(`/b`)",
        "PathRegexp(`^/a`)",
        "PathRegexp(`^/a/[a-z]+$`)",
        "PathRegexp(`b`)",
        "Method(`GET`)",
        "Method(`POST`)",
        "Header(`X-A`, `1`)",
        "HeaderRegexp(`X-A`, `[12]`)",
        "Query(`q`, `1`)",
        "QueryRegexp(`q`, `.*`)",
        "ClientIP(`10.0.0.0/8`)",
        "ClientIP(`10.1.0.0/16`)",
    ];
    prop::sample::select(matchers.to_vec()).prop_map(str::to_owned)
}

fn rules() -> impl Strategy<Value = String> {
    matcher().prop_recursive(3, 6, 2, |inner| {
        prop_oneof![
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a}) && ({b})")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a}) || ({b})")),
            inner.prop_map(|a| format!("!({a})")),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn coverage_analysis_agrees_with_request_matching(first in rules(), second in rules()) {
        let (one, two) = (rule(&first), rule(&second));
        let (form, other) = (NormalForm::new(&one), NormalForm::new(&two));
        let covers = other.clauses().is_some_and(|clauses| clauses.iter().all(|clause| form.covers(clause)));
        for example in ExampleRequestValues::from_rules([&one, &two]).examples().take(400) {
            if covers && two.matches_example(&example) {
                prop_assert!(one.matches_example(&example), "{first} takes all of {second}, but {example:?}");
            }
            prop_assert!(!form.is_empty() || !one.matches_example(&example), "{first} takes {example:?}");
        }
        // Patterns aside, an example is found where there is one.
        let is_plain = !first.contains("Regexp") && !first.contains('!');
        let is_found = ExampleRequestValues::from_rules([&one]).examples().any(|example| one.matches_example(&example));
        prop_assert!(is_found || !is_plain || form.is_empty(), "none for {first}");
    }
}
