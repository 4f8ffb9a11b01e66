use exchange::{Authority, ClientConnectionInfo, Request};
use http::{HeaderValue, Method};

use crate::rule::{RequestMatching, RequestView, Rule, RuleSyntax};

/// Expects what a rule says to `GET http://www.example.com/a%2fb?q=1` with `X-A: 1` from 10.0.0.1.
fn check_in(syntax: RuleSyntax, rule: &str, expected: &str) {
    let authority = Authority::new(HeaderValue::from_static("www.example.com"));
    let target = "/a%2fb?q=1".parse().expect("a good target");
    let mut request = Request::new(Method::GET, target, authority);
    request.headers.insert("x-a", HeaderValue::from_static("1"));
    let address = "10.0.0.1:1".parse().expect("an address");
    let connection = ClientConnectionInfo::new(address, address, "web".into(), None);
    let rule = Rule::parse(rule, syntax).expect("a good rule");
    let refusal = rule.explain_mismatch(&RequestView::new(&request, &connection));
    assert_eq!(refusal.map(|refusal| refusal.to_string()).unwrap_or_default(), expected);
}

fn check(rule: &str, expected: &str) {
    check_in(RuleSyntax::V3, rule, expected);
}

#[test]
fn mismatch_message_includes_the_actual_value() {
    check("Host(`a.b`)", "Host(`a.b`) does not match host \"www.example.com\"");
    check("HostRegexp(`^a`)", "HostRegexp(`^a`) does not match host \"www.example.com\"");
    check("Path(`/a`)", "Path(`/a`) does not match path \"/a%2Fb\"");
    check("PathPrefix(`/b`)", "PathPrefix(`/b`) does not match path \"/a%2Fb\"");
    check("Method(`POST`)", "Method(`POST`) does not match method \"GET\"");
    check("Header(`X-A`, `2`)", "Header(`X-A`, `2`) does not match header X-A \"1\"");
    check(
        "HeaderRegexp(`X-B`, `2`)",
        "HeaderRegexp(`X-B`, `2`) does not match: the request has no header X-B",
    );
    check("Query(`q`, `2`)", "Query(`q`, `2`) does not match query parameter q \"1\"");
    check(
        "ClientIP(`10.1.0.0/16`)",
        "ClientIP(`10.1.0.0/16`) does not match client address \"10.0.0.1\"",
    );
}

#[test]
fn mismatch_message_lists_only_matchers_that_made_the_rule_fail() {
    check("Host(`www.example.com`) && PathPrefix(`/a`)", "");
    check(
        "Host(`www.example.com`) && (Method(`PUT`) || Method(`POST`)) && Path(`/x`)",
        "Method(`PUT`), Method(`POST`) do not match method \"GET\"",
    );
    check(
        "(Path(`/x`) || Method(`GET`)) && !PathPrefix(`/a`)",
        "!PathPrefix(`/a`) does not match path \"/a%2Fb\"",
    );
    check("!(Method(`GET`) || Path(`/x`))", "!Method(`GET`) does not match method \"GET\"");
    check(
        "Path(`/x`) || Method(`PUT`) || Path(`/y`)",
        "Path(`/x`), Path(`/y`) do not match path \"/a%2Fb\"; \
         Method(`PUT`) does not match method \"GET\"",
    );
    let many: Vec<String> = (0..9).map(|number| format!("Host(`{number}`)")).collect();
    check(
        &many.join(" || "),
        "Host(`0`), Host(`1`), Host(`2`) and 6 more do not match host \
         \"www.example.com\"",
    );
}

#[test]
fn v2_matchers_explain_mismatches() {
    check_in(
        RuleSyntax::V2,
        "Host(`a.b`, `c.d`)",
        "Host(`a.b`, `c.d`) does not match host \"www.example.com\"",
    );
    check_in(
        RuleSyntax::V2,
        "Headers(`X-A`, `2`)",
        "Headers(`X-A`, `2`) does not match listed headers \"X-A: 1\"",
    );
    check_in(RuleSyntax::V2, "Query(`q=2`)", "Query(`q=2`) does not match query \"q=1\"");
}
