use proptest::prelude::*;

use super::*;

fn hello<'a>(server_name: &'a str, protocol: &'a str) -> TcpConnectionView<'a> {
    let alpn_protocols = if protocol.is_empty() { Vec::new() } else { vec![protocol.as_bytes()] };
    TcpConnectionView { client: [192, 0, 2, 7].into(), server_name, alpn_protocols }
}

fn check_in(syntax: RuleSyntax, rule: &str, taken: &[&str], left: &[&str]) {
    let parsed = ConnectionRule::parse(rule, syntax).expect("a good rule");
    for (names, expected) in [(taken, true), (left, false)] {
        for name in names {
            assert_eq!(parsed.matches(&hello(name, "")), expected, "{rule}: {name:?}");
            assert_eq!(
                parsed.explain_mismatch(&hello(name, "")).is_none(),
                expected,
                "{rule}: {name:?}"
            );
        }
    }
}

fn check(rule: &str, taken: &[&str], left: &[&str]) {
    check_in(RuleSyntax::V3, rule, taken, left);
}

#[test]
fn host_sni_matches_exact_wildcard_and_regex() {
    check("HostSNI(`*`)", &["", "a.org"], &[]);
    check("HostSNI(`A.org`)", &["a.org", "a.org."], &["", "b.a.org", "org"]);
    check("HostSNI(`a.org.`)", &["a.org"], &["b.org"]);
    check("HostSNI(`*.a.org`)", &["b.a.org"], &["a.org", "c.b.a.org", ""]);
    check("HostSNIRegexp(`^[a-c]\\.org$`)", &["a.org", "c.org"], &["d.org", ""]);
    check("!HostSNI(`a.org`)", &["b.org", ""], &["a.org"]);
}

#[test]
fn tcp_rule_matches_by_client_ip_range_and_alpn_protocol() {
    check("ClientIP(`192.0.2.0/24`)", &["", "a.org"], &[]);
    check("ClientIP(`192.0.2.8`) || HostSNI(`a.org`)", &["a.org"], &[""]);
    let rule = ConnectionRule::parse("ALPN(`imap`)", RuleSyntax::V3).expect("a good rule");
    assert!(rule.matches(&hello("", "imap")));
    assert_eq!(
        rule.explain_mismatch(&hello("", "h2")).expect("a refusal").to_string(),
        "ALPN(`imap`) does not match protocol \"h2\""
    );
}

#[test]
fn v2_rules_accept_multiple_values_and_placeholders() {
    check_in(RuleSyntax::V2, "HostSNI(`a.org`, `b.org`)", &["a.org", "b.org"], &["c.org", ""]);
    check_in(RuleSyntax::V2, "HostSNI(`*`, `a.org`)", &["a.org", ""], &[]);
    check_in(
        RuleSyntax::V2,
        "HostSNIRegexp(`{any:[a-z]+}.org`)",
        &["a.org"],
        &["1.org", "a.org.uk"],
    );
    check_in(RuleSyntax::V2, "ClientIP(`::1`, `192.0.2.7`)", &[""], &[]);
}

#[test]
fn v2_placeholders_in_v3_rules_are_reported() {
    let templates = |rule, syntax| {
        let faults = ConnectionRule::parse(rule, syntax).expect("good").lints();
        faults.into_iter().map(|fault| fault.matcher).collect::<Vec<_>>()
    };
    let rule = "HostSNIRegexp(`{any:[a-z]+}.org`) || HostSNIRegexp(`^[a-z]{3}[.]org$`)";
    assert_eq!(templates(rule, RuleSyntax::V3), ["HostSNIRegexp(`{any:[a-z]+}.org`)"]);
    assert!(templates(rule, RuleSyntax::V2).is_empty());
}

#[test]
fn certificate_names_exclude_negated_and_catch_all_sni() {
    let names =
        |rule| ConnectionRule::parse(rule, RuleSyntax::V3).expect("good").certificate_names();
    assert_eq!(names("HostSNI(`B.org`) || HostSNI(`a.org`)"), ["b.org", "a.org"]);
    assert_eq!(names("HostSNI(`a.org`) && !HostSNI(`b.org`)"), ["a.org"]);
    assert!(names("HostSNI(`*`)").is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    /// Whatever a user writes is a rule or has a reason, and a name that is asked for is found.
    #[test]
    fn arbitrary_rules_do_not_panic(text in ".{0,40}", name in "[a-z]{1,8}(\\.[a-z]{1,8}){0,3}") {
        let _ = ConnectionRule::parse(&text, RuleSyntax::V3);
        let _ = ConnectionRule::parse(&text, RuleSyntax::V2);
        let rule = ConnectionRule::parse(&format!("HostSNI(`{name}`)"), RuleSyntax::V3).expect("good");
        prop_assert!(rule.matches(&hello(&name, "")));
    }
}
