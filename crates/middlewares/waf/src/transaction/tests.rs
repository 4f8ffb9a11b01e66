use std::{net::Ipv4Addr, sync::Arc};

use super::{Transaction, TransactionLimits, TransactionReport};
use crate::{
    CompiledRules, ExclusionScope, PathPattern, RuleExclusion, RuleFileLoader, RuleSelector,
    RuleSetOptions, RuleSource,
};

struct Lists;

impl RuleFileLoader for Lists {
    fn load_includes(&self, pattern: &str, _from: &str) -> Result<Vec<RuleSource>, String> {
        Err(format!("no file {pattern}"))
    }

    fn load_list(&self, name: &str, _from: &str) -> Result<String, String> {
        Err(format!("no file {name}"))
    }
}

fn rules(text: &str) -> Arc<CompiledRules> {
    let source = RuleSource { name: "test.conf".into(), text: text.into() };
    Arc::new(
        CompiledRules::load(&[source], &Lists, &RuleSetOptions::default())
            .expect("rules that can be read"),
    )
}

fn get(text: &str, target: &str) -> TransactionReport {
    send(text, "GET", target, &[("Host", "localhost")], b"")
}

fn send(
    text: &str,
    method: &str,
    target: &str,
    fields: &[(&str, &str)],
    body: &[u8],
) -> TransactionReport {
    let mut transaction = Transaction::new(
        rules(text),
        TransactionLimits::default(),
        false,
        Ipv4Addr::LOCALHOST.into(),
        "1",
    );
    transaction.set_request_line(method, target.as_bytes(), "HTTP/1.1");
    for (name, value) in fields {
        transaction.add_request_header(name, value.as_bytes());
    }
    transaction.on_request_head();
    transaction.on_request_body(body);
    transaction.finish()
}

#[track_caller]
fn check(text: &str, target: &str, expected: &[(u32, &str)]) {
    let found: Vec<_> = get(text, target)
        .findings
        .into_iter()
        .map(|finding| (finding.id, finding.variable))
        .collect();
    let expected: Vec<_> = expected.iter().map(|(id, place)| (*id, place.to_string())).collect();
    assert_eq!(found, expected);
}

#[test]
fn finding_names_the_matched_variable() {
    check(
        "SecRule ARGS \"@rx (?i)select\" \"id:1,t:urlDecodeUni\"",
        "/?a=x&b=SEL%2565ct",
        &[(1, "ARGS:b")],
    );
}

#[test]
fn chain_matches_only_if_all_its_rules_match() {
    let text = "SecRule ARGS \"@rx ^(.)\" \"id:1,capture,chain\"\nSecRule TX:1 \"@streq b\" \"setvar:tx.n=+1\"\nSecRule TX:n \"@eq 1\" id:2";
    check(text, "/?q=a", &[]);
    check(text, "/?q=b", &[(1, "ARGS:q"), (2, "TX:N")]);
}

#[test]
fn skip_after_jumps_to_marker() {
    let text = "SecRule ARGS:a \"@eq 1\" \"id:1,nolog,skipAfter:END\"\nSecAction id:2\nSecMarker END\nSecAction id:3";
    check(text, "/?a=1", &[(3, "")]);
    check(text, "/?a=2", &[(2, ""), (3, "")]);
}

const ATTACK: &str = "SecRule ARGS|ARGS_NAMES|XML:/* \"@contains attack\" id:1";

/// Wherever a server may find an argument, the rules find it too.
#[test]
fn query_args_cannot_evade_inspection() {
    check(ATTACK, "http://a.test?q=attack", &[(1, "ARGS:q")]);
    check(ATTACK, "http://a.test?x=/&q=attack", &[(1, "ARGS:q")]);
    check(ATTACK, "/?q=1#attack", &[(1, "ARGS:q")]);
    let mut transaction = Transaction::new(
        rules(ATTACK),
        TransactionLimits::default(),
        false,
        Ipv4Addr::LOCALHOST.into(),
        "1",
    );
    transaction.set_request_line("GET", b"/?a=attack;b=1;attack", "HTTP/1.1");
    transaction.add_upstream_query(b"a=attack&b=1&attack");
    transaction.on_request_head();
    transaction.on_request_body(b"");
    let found = transaction.finish().findings;
    let found: Vec<&str> = found.iter().map(|finding| &*finding.variable).collect();
    assert_eq!(found, ["ARGS:a", "ARGS:a", "ARGS_NAMES:attack"]);
    let many = format!("/?{}q=attack", "a&".repeat(2000));
    check(ATTACK, &many, &[(200_002, "ARGS_GET")]);
    let cookies = "a;".repeat(2001);
    let found = send(ATTACK, "GET", "/", &[("Cookie", &cookies)], b"").findings;
    assert_eq!(found[0].id, 200_002);
}

#[test]
fn body_is_inspected_regardless_of_content_type() {
    let check = |method: &str, fields: &[(&str, &str)], body: &str, expected: &[u32]| {
        let found = send(ATTACK, method, "/", fields, body.as_bytes()).findings;
        let found: Vec<u32> = found.iter().map(|finding| finding.id).collect();
        assert_eq!(found, expected, "{fields:?} {body}");
    };
    const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");
    const JSON: (&str, &str) = ("content-type", "application/json");
    let json = "{\"a\": \"attack\"}";
    check("POST", &[FORM], "q=attack", &[1]);
    check("POST", &[JSON], json, &[1]);
    check("POST", &[], json, &[1]);
    check("POST", &[("Content-Type", "text/plain")], json, &[1]);
    check("POST", &[], "<a>attack</a>", &[1]);
    check("PUT", &[], json, &[]);
    check("POST", &[FORM, JSON], "q=attack", &[200_003]);
    check("POST", &[FORM, ("Content-Type", "text/plain")], "q=attack", &[200_003]);
    let escaped = "{\"a\": \"\\u0061ttack\"}";
    check("POST", &[FORM], escaped, &[1]);
    check("PUT", &[FORM], escaped, &[1]);
    check("POST", &[FORM], "<a>&#97;ttack</a>", &[1]);
    check("POST", &[FORM], "[a]=1", &[]);
    check("POST", &[], &format!("\u{feff}{json}"), &[1]);
    check("POST", &[], "[NaN, \"\t\", \"attack\"]", &[1]);
    check("POST", &[], &format!("[{}\"attack\"]", "1,".repeat(2000)), &[200_002]);
    check("POST", &[], "<!DOCTYPE a [<!ENTITY b 'att'>]><a>&b;ack</a>", &[200_003]);
    check("POST", &[], "<!DOCTYPE html><p>a&nbsp;b", &[]);
    check("POST", &[FORM, ("Content-Encoding", "gzip")], "q=attack", &[200_002]);
    check("POST", &[FORM, ("Content-Encoding", "identity")], "q=attack", &[1]);
}

/// Where such a path leads is up to the server.
#[test]
fn path_exclusion_does_not_apply_to_other_paths() {
    let source = RuleSource { name: "test.conf".into(), text: ATTACK.into() };
    let exclusions = vec![RuleExclusion {
        rules: RuleSelector::Id(1),
        target: "ARGS:q".into(),
        scope: ExclusionScope {
            path: Some(PathPattern::from_prefix("/search")),
            ..Default::default()
        },
    }];
    let rules =
        CompiledRules::load(&[source], &Lists, &RuleSetOptions { exclusions }).expect("good rules");
    let rules = Arc::new(rules);
    let check = |path: &str, is_allowed: bool| {
        let limits = TransactionLimits::default();
        let client = Ipv4Addr::LOCALHOST.into();
        let mut transaction = Transaction::new(rules.clone(), limits, true, client, "1");
        transaction.set_request_line("GET", format!("{path}?q=attack").as_bytes(), "HTTP/1.1");
        transaction.on_request_head();
        transaction.on_request_body(b"");
        assert_eq!(transaction.finish().findings.is_empty(), is_allowed, "{path}");
    };
    check("/search", true);
    check("/search/all.html", true);
    check("/%73earch", true);
    for path in [
        "/searching",
        "/search/../admin",
        "/search/%2e%2e/admin",
        "/search/%252e%252e/admin",
        "/search/..;/admin",
        "/search/..%5cadmin",
        "/search\\..\\admin",
        "//search",
        "/Search",
    ] {
        check(path, false);
    }
}

/// Such as those for forbidden header fields.
#[test]
fn chained_rule_matching_a_tx_copy_reports_the_original_request_variable() {
    let text = "SecRule ARGS_NAMES \"@rx ^.*$\" \"id:1,capture,t:lowercase,setvar:'tx.found_%{tx.0}=/%{tx.0}/',chain\"\n\
                SecRule TX:/^found_/ \"@within /bad/ /worse/\" t:none";
    check(text, "/?good=1&Bad=1&fine=1", &[(1, "ARGS_NAMES:Bad")]);
    check(text, "/?good=1", &[]);
}
