//! Compatibility tests against the results of Traefik 3.7.15 for the same rules and requests.

use exchange::{Authority, ClientConnectionInfo, Request};
use http::{HeaderName, HeaderValue, Method};

use crate::rule::{RequestMatching, RequestView, Rule, RuleSyntax, default_priority};

/// A request as the data plane hands it over: `GET http://a.b/path?query` and what is changed.
struct Asked {
    request: Request,
    peer: &'static str,
}

fn get(host: &str, target: &str) -> Asked {
    let authority = Authority::new(HeaderValue::from_str(host).expect("a good host"));
    let target = target.parse().expect("a good target");
    Asked { request: Request::new(Method::GET, target, authority), peer: "127.0.0.1:9" }
}

fn with(fields: &[(&str, &[u8])]) -> Asked {
    let mut asked = get("a.b", "/");
    for (name, value) in fields {
        let name: HeaderName = name.parse().expect("a good name");
        asked.request.headers.append(name, HeaderValue::from_bytes(value).expect("a good value"));
    }
    asked
}

fn from(peer: &'static str) -> Asked {
    Asked { peer, ..get("a.b", "/") }
}

fn is_match(rule: &str, syntax: RuleSyntax, asked: &Asked) -> bool {
    let local = "127.0.0.1:80".parse().expect("a good address");
    let peer = asked.peer.parse().expect("a good address");
    let connection = ClientConnectionInfo::new(peer, local, "web".into(), None);
    let rule = Rule::parse(rule, syntax).expect("a good rule");
    let view = RequestView::new(&asked.request, &connection);
    let is_match = rule.matches(&view);
    assert_eq!(rule.explain_mismatch(&view).is_none(), is_match, "{rule:?} says why it refuses");
    is_match
}

fn matches(rule: &str, asked: Asked) {
    assert!(is_match(rule, RuleSyntax::V3, &asked), "{rule} should match");
}

fn rejects(rule: &str, asked: Asked) {
    assert!(!is_match(rule, RuleSyntax::V3, &asked), "{rule} should not match");
}

fn matches_v2(rule: &str, asked: Asked) {
    assert!(is_match(rule, RuleSyntax::V2, &asked), "{rule} should match");
}

fn rejects_v2(rule: &str, asked: Asked) {
    assert!(!is_match(rule, RuleSyntax::V2, &asked), "{rule} should not match");
}

#[test]
fn host_is_compared_without_case_and_port() {
    matches("Host(`A.B`)", get("a.b:8080", "/"));
    matches("Host(`a.b`)", get("A.b", "/"));
    matches("Host(`::1`)", get("[::1]:80", "/"));
    matches("Host(`::1`)", get("[::1]", "/"));
    rejects("Host(`[::1]`)", get("[::1]", "/"));
    rejects("Host(`a`)", get("", "/"));
    matches("!Host(`a`)", get("", "/"));
}

#[test]
fn host_ignores_one_trailing_dot() {
    matches("Host(`a.b`)", get("a.b.", "/"));
    matches("Host(`a.b.`)", get("a.b", "/"));
    matches("Host(`a.b.`)", get("a.b.", "/"));
    matches("Host(`a.b.`)", get("a.b..", "/"));
    rejects("Host(`a.b`)", get("a.b..", "/"));
}

#[test]
fn host_wildcard_matches_exactly_one_label() {
    matches("Host(`*.B`)", get("a.b", "/"));
    matches("Host(`*.b`)", get("a.b.", "/"));
    matches("Host(`*.b.`)", get("a.b", "/"));
    matches("Host(`*.b`)", get(".b", "/"));
    rejects("Host(`*.b`)", get("x.a.b", "/"));
    rejects("Host(`*.b`)", get("b", "/"));
    matches("Host(`*.`)", get("a", "/"));
    matches("Host(`*.`)", get("a.", "/"));
    rejects("Host(`*b`)", get("ab", "/"));
    rejects("Host(`**.b`)", get("x.a.b", "/"));
    matches("Host(`*`)", get("a", "/"));
    matches("Host(`*`)", get("", "/"));
}

#[test]
fn host_regexp_matches_lowercased_hostname() {
    matches(r"HostRegexp(`^a\.b$`)", get("A.B:80", "/"));
    rejects("HostRegexp(`A`)", get("a.b", "/"));
    rejects("HostRegexp(`^x+$`)", get("a.b", "/"));
    rejects("HostRegexp(`a`)", get("", "/"));
}

#[test]
fn host_regexp_matching_empty_string_matches_any_host() {
    matches("HostRegexp(`^$`)", get("a.b", "/"));
    matches("HostRegexp(`^(x)?$`)", get("a.b", "/"));
}

#[test]
fn path_is_percent_decoded_except_reserved_characters() {
    matches("Path(`/foo bar`)", get("a.b", "/foo%20bar"));
    rejects("Path(`/a/b`)", get("a.b", "/a%2Fb"));
    matches("Path(`/a%2Fb`)", get("a.b", "/a%2Fb"));
    matches("Path(`/a%2Fb`)", get("a.b", "/a%2fb"));
    rejects("Path(`/a%2fb`)", get("a.b", "/a%2fb"));
    matches("Path(`/é`)", get("a.b", "/%c3%a9"));
    matches("Path(`/[a]`)", get("a.b", "/[a]"));
    rejects("Path(`/[a]`)", get("a.b", "/%5Ba%5D"));
    matches("Path(`/a%25b`)", get("a.b", "/a%25b"));
    rejects("Path(`/a%`)", get("a.b", "/a%25"));
    matches("Path(`/`)", get("a.b", "/?x"));
    rejects("Path(`/a`)", get("a.b", "/a/"));
    matches("Path(\"/\\xff\")", get("a.b", "/%FF"));
}

#[test]
fn path_prefix_ignores_segment_boundaries() {
    matches("PathPrefix(`/a`)", get("a.b", "/ab"));
    matches("PathPrefix(`/`)", get("a.b", "/"));
    rejects("PathPrefix(`/ab`)", get("a.b", "/a"));
    matches("PathPrefix(\"/\\xff\")", get("a.b", "/%FFa"));
}

#[test]
fn path_regexp_treats_each_invalid_utf8_byte_as_one_char() {
    matches("PathRegexp(`b`)", get("a.b", "/abc"));
    matches("PathRegexp(`^/.$`)", get("a.b", "/%ff"));
    matches("PathRegexp(`^/..$`)", get("a.b", "/%e2%82"));
    rejects("PathRegexp(`^/.$`)", get("a.b", "/%e2%82"));
}

#[test]
fn method_argument_is_uppercased() {
    matches("Method(`get`)", get("a.b", "/"));
    rejects("Method(`POST`)", get("a.b", "/"));
}

#[test]
fn query_matches_any_value_of_repeated_parameter() {
    matches("Query(`a`,`1`)", get("a.b", "/?a=2&a=1"));
    matches("Query(`a`,`1`)", get("a.b", "/?a=2;a=1"));
    rejects("Query(`a`,`1`)", get("a.b", "/?A=1"));
    matches("Query(`a`,`1=2`)", get("a.b", "/?a=1=2"));
    matches("Query(`a`,`1;b=2`)", get("a.b", "/?a=1%3Bb=2"));
    matches("QueryRegexp(`a`,`^1`)", get("a.b", "/?a=2&a=12"));
    rejects("QueryRegexp(`a`,`^1`)", get("a.b", "/?a=2"));
    matches("QueryRegexp(`a`,`^.$`)", get("a.b", "/?a=%ff"));
}

#[test]
fn uri_regexp_matches_raw_path_and_query() {
    matches("URIRegexp(`^/a%2Fb\\?x=1$`)", get("a.b", "/a%2Fb?x=1"));
    matches("URIRegexp(`\\?.*union`)", get("a.b", "/?a=2&b=union"));
    rejects("URIRegexp(`\\?.*union`)", get("a.b", "/union"));
}

#[test]
fn authority_regexp_matches_raw_host_and_port() {
    matches("AuthorityRegexp(`^A\\.b:81$`)", get("A.b:81", "/"));
    rejects("AuthorityRegexp(`^a\\.b$`)", get("a.b:81", "/"));
    rejects("AuthorityRegexp(`^a\\.b$`)", get("A.b", "/"));
}

#[test]
fn path_matchers_use_normalized_routing_target() {
    let resolved = || {
        let mut asked = get("a.b", "/x/..%2Fstaff%2Fc%2B%2B");
        let target = Some("/staff/c%2B%2B".parse().expect("a target"));
        let details = exchange::ClientDetails { routing_target: target, ..Default::default() };
        asked.request.client =
            exchange::ClientRequest::with_details(asked.request.target.clone(), "", details);
        asked
    };
    matches("PathPrefix(`/staff/c++`)", resolved());
    matches("PathRegexp(`^/staff/c[+]+$`)", resolved());
    rejects("PathPrefix(`/x`)", resolved());
    matches("URIRegexp(`^/x/`)", resolved());
    let mut stripped = resolved();
    stripped.request.apply_routing_target();
    assert_eq!(stripped.request.path(), "/staff/c%2B%2B");
}

#[test]
fn a_query_parameter_without_value_is_empty() {
    matches("Query(`a`)", get("a.b", "/?a"));
    matches("Query(`a`)", get("a.b", "/?a="));
    rejects("Query(`a`)", get("a.b", "/?a=1"));
    rejects("Query(`a`)", get("a.b", "/"));
    matches("QueryRegexp(`a`)", get("a.b", "/?a"));
    rejects("QueryRegexp(`a`)", get("a.b", "/?a=1"));
}

#[test]
fn queries_are_decoded_and_bad_escapes_dropped() {
    matches("Query(`a`,`x y`)", get("a.b", "/?a=x+y"));
    matches("Query(`a`,`x y`)", get("a.b", "/?a=x%20y"));
    matches("Query(`a`,`x+y`)", get("a.b", "/?a=x%2By"));
    matches("Query(`a b`,`1`)", get("a.b", "/?a+b=1"));
    rejects("Query(`a`,`%zz`)", get("a.b", "/?a=%zz"));
    matches("Query(`b`,`1`)", get("a.b", "/?a=%zz&b=1"));
    rejects("Query(`a`,`b%3Bc`)", get("a.b", "/?a=b%3Bc"));
}

#[test]
fn query_over_parameter_limit_never_matches() {
    let query = |count: usize| format!("/?{}a=1", "x&".repeat(count));
    matches("Query(`a`,`1`)", get("a.b", &query(9_999)));
    rejects("Query(`a`,`1`)", get("a.b", &query(10_000)));
}

#[test]
fn header_matches_any_value_of_repeated_header() {
    matches("Header(`x-a`,`1`)", with(&[("X-A", b"2"), ("x-a", b"1")]));
    rejects("Header(`x-a`,`A`)", with(&[("X-A", b"a")]));
    matches("Header(`x-a`,`a,b`)", with(&[("X-A", b"a,b")]));
    rejects("Header(`x a`,`A`)", with(&[]));
    rejects("Header(`Host`,`a.b`)", with(&[]));
    matches("HeaderRegexp(`x-a`,`b`)", with(&[("X-A", b"abc")]));
    rejects("HeaderRegexp(`x-a`,`^b`)", with(&[("X-A", b"abc")]));
    matches("HeaderRegexp(`x-a`,`^..$`)", with(&[("X-A", b"\xff\xfe")]));
}

#[test]
fn peer_ip_ignores_forwarded_client_ip() {
    let address = "10.0.0.1:9".parse().expect("an address");
    let direct = ClientConnectionInfo::new(address, address, "web".into(), None);
    let named = direct.with_client_ip("1.2.3.4".parse().expect("an address"));
    let asked = get("a.b", "/");
    let check = |rule: &str, connection: &ClientConnectionInfo, expected: bool| {
        let rule = Rule::parse(rule, RuleSyntax::V3).expect("a good rule");
        assert_eq!(
            rule.matches(&RequestView::new(&asked.request, connection)),
            expected,
            "{rule:?}"
        );
    };
    check("PeerIP(`10.0.0.0/8`)", &direct, true);
    check("PeerIP(`10.0.0.0/8`)", &named, true);
    check("PeerIP(`1.2.3.4`)", &named, false);
    check("ClientIP(`1.2.3.4`)", &named, true);
}

#[test]
fn client_ip_matches_connection_address_by_cidr() {
    matches("ClientIP(`127.0.0.1`)", from("127.0.0.1:9"));
    matches("ClientIP(`127.0.0.1`)", from("[::ffff:127.0.0.1]:9"));
    matches("ClientIP(`127.0.0.9/08`)", from("127.0.0.1:9"));
    matches("ClientIP(`0.0.0.0/0`)", from("127.0.0.1:9"));
    rejects("ClientIP(`::/0`)", from("127.0.0.1:9"));
    matches("ClientIP(`::/0`)", from("[::1]:9"));
    matches("ClientIP(`::ffff:127.0.0.1`)", from("127.0.0.1:9"));
    matches("ClientIP(`::ffff:127.0.0.0/104`)", from("127.0.0.1:9"));
    matches("ClientIP(`fe80::/10`)", from("[fe80::1]:9"));
    rejects("ClientIP(`10.0.0.0/8`)", from("127.0.0.1:9"));
}

#[test]
fn negation_binds_tighter_than_conjunction_and_conjunction_than_disjunction() {
    matches("Host(`x`) && Host(`y`) || Host(`a.b`)", get("a.b", "/"));
    matches("Host(`a.b`) || Host(`x`) && Host(`y`)", get("a.b", "/"));
    rejects("(Host(`a.b`) || Host(`x`)) && Host(`y`)", get("a.b", "/"));
    matches("!Host(`x`) && !!Host(`a.b`)", get("a.b", "/"));
    rejects("!(Host(`x`) || Host(`a.b`))", get("a.b", "/"));
    matches("!(Host(`x`) && Host(`a.b`))", get("a.b", "/"));
    matches("Host(`a.b`) && // why\n  PathPrefix(\"\\x2f\") /* really */", get("a.b", "/"));
}

#[test]
fn v2_host_takes_multiple_names_without_wildcards() {
    matches_v2("Host(`x`,`A.b`)", get("a.b", "/"));
    matches_v2("HostHeader(`a.b`)", get("a.b.", "/"));
    rejects_v2("Host(`*.b`)", get("a.b", "/"));
    rejects_v2("Host(`*`)", get("a.b", "/"));
}

#[test]
fn v2_host_regexp_is_an_anchored_template() {
    matches_v2("HostRegexp(`{x:[a-z]+}.b`)", get("a.b", "/"));
    matches_v2("HostRegexp(`{x}.b`)", get("A.B:80", "/"));
    matches_v2("HostRegexp(`{x:[A-Z]}.b`)", get("a.b", "/"));
    rejects_v2("HostRegexp(`a.b`)", get("axb", "/"));
    rejects_v2("HostRegexp(`a.b`)", get("a.b.", "/"));
    matches_v2("HostRegexp(`[::1]`)", get("[::1]", "/"));
    matches_v2("HostRegexp(`::1`)", get("[::1]:80", "/"));
    rejects_v2("HostRegexp(`::1`)", get("[::1]", "/"));
}

#[test]
fn v2_path_supports_placeholders() {
    matches_v2("Path(`/{x}`)", get("a.b", "/abc"));
    rejects_v2("Path(`/{x}`)", get("a.b", "/abc/d"));
    rejects_v2("!Path(`/{x}`)", get("a.b", "/abc"));
    matches_v2("Path(`/{x:[0-9]{2}}/e`)", get("a.b", "/12/e"));
    matches_v2("PathPrefix(`/{x:[0-9]+}`)", get("a.b", "/12ab"));
    matches_v2("PathPrefix(`/a`,`/b`)", get("a.b", "/bc"));
    rejects_v2("Path(`/a.c`)", get("a.b", "/abc"));
    matches_v2("Path(`/a(`)", get("a.b", "/a("));
    rejects_v2("Path(`/a%28`)", get("a.b", "/a("));
    matches_v2("Path(`/a b`)", get("a.b", "/a%20b"));
}

#[test]
fn v2_headers_requires_all_pairs() {
    matches_v2("Headers(`x-a`,`1`)", with(&[("X-A", b"1")]));
    rejects_v2("Headers(`x-a`,`1`,`x-b`,`2`)", with(&[("X-A", b"1"), ("X-B", b"3")]));
    matches_v2("Headers(`x-a`,`1`,`x-a`,`2`)", with(&[("X-A", b"2")]));
    rejects_v2("Headers(`x-a`,`1`,`X-A`,`2`)", with(&[("X-A", b"2")]));
    matches_v2("HeadersRegexp(`x-a`,`^b`)", with(&[("X-A", b"bc")]));
    matches_v2("Method(`post`,`get`)", with(&[]));
    matches_v2("ClientIP(`10.0.0.0/8`,`127.0.0.1`)", with(&[]));
}

#[test]
fn v2_query_matches_template_against_first_value() {
    matches_v2("Query(`a=b`)", get("a.b", "/?a=b&a=c"));
    rejects_v2("Query(`a=b`)", get("a.b", "/?a=c&a=b"));
    matches_v2("Query(`a`,`b`)", get("a.b", "/?a=b"));
    matches_v2("Query(`a=`)", get("a.b", "/?a=xyz"));
    matches_v2("Query(`a=`)", get("a.b", "/?a"));
    rejects_v2("Query(`a=`)", get("a.b", "/?b=xyz"));
    matches_v2("Query(`a={x}`)", get("a.b", "/?a=q"));
    rejects_v2("Query(`a={x:[0-9]+}`)", get("a.b", "/?a=q"));
    rejects_v2("Query(`a=b`,`c=d`)", get("a.b", "/?a=b&c=e"));
    matches_v2("Query(`a=b`,`c=d`)", get("a.b", "/?a=b&c=d"));
    matches_v2("Query(`a=b=c`)", get("a.b", "/?a=b=c"));
    rejects_v2("Query(`{k}=v`)", get("a.b", "/?k=v"));
    matches_v2("Query(`=v`)", get("a.b", "/?=v"));
    rejects_v2("Query(`=`)", get("a.b", "/"));
    matches_v2("Query(`{a=b:.*}`)", get("a.b", "/?a=b"));
}

#[test]
fn host_arguments_lists_every_host_matcher_value() {
    let hosts = |rule: &str, syntax| {
        Rule::parse(rule, syntax).expect("a good rule").host_arguments().to_vec()
    };
    let rule = "(Host(`A.b`) || !host(`*.c`)) && HostRegexp(`d`) && Host(`a.b`)";
    assert_eq!(hosts(rule, RuleSyntax::V3), ["a.b", "*.c", "a.b"]);
    assert_eq!(hosts("Host(`a`,`B`) && HostHeader(`c`)", RuleSyntax::V2), ["a", "b"]);
}

#[test]
fn default_priority_is_rule_length_in_bytes() {
    assert_eq!(default_priority("PathPrefix(`/`)"), 15);
    assert_eq!(default_priority("Host(`é`)"), 10);
}
