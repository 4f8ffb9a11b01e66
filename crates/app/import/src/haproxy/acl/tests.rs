use std::path::Path;

use super::*;
use crate::condition::RuleProtocol;
use crate::haproxy::parse::parse;

fn check(text: &str, expected: Option<&str>) {
    let files = RefCell::new(SourceFiles::new(Path::new("/"), BTreeMap::new()));
    let mut parse_errors = Vec::new();
    let text = format!("frontend f\n {}", text.replace(" / ", "\n "));
    let (sections, _) = parse(&"f".into(), &text, &mut files.borrow_mut(), &mut parse_errors);
    let entry = BindAddress { port: "443".to_owned(), is_tls: true, ..BindAddress::default() };
    let mut conditions = AclContext::new(&entry, &files);
    conditions.define(sections[0].lines.iter());
    let last = sections[0].lines.last().expect("a line");
    let condition = conditions.translate_condition(last);
    let rule = condition.is_translatable().then(|| condition.to_rule(RuleProtocol::Http));
    assert_eq!(rule.as_deref(), expected, "{text}");
}

#[test]
fn implicit_and_binds_tighter_than_or() {
    check(
        "use if { path /a } { method GET } or { path /b }",
        Some("Path(`/a`) && Method(`GET`) || Path(`/b`)"),
    );
    check("use unless { path /a } || { path /b }", Some("!(Path(`/a`) || Path(`/b`))"));
    check("use if !{ path_beg /a }", Some("!PathPrefix(`/a`)"));
    check("use if ! { path_beg /a }", Some("!PathPrefix(`/a`)"));
}

#[test]
fn acls_with_the_same_name_are_joined_with_or() {
    check(
        "acl a hdr(host) -i A.org b.org / acl a path_end .php / use if a",
        Some(r"Host(`a.org`) || Host(`b.org`) || PathRegexp(`\.php$`)"),
    );
}

#[test]
fn pattern_in_the_other_case_does_not_match_a_converted_sample() {
    check("use if { path,lower -m beg /A }", Some("!PathPrefix(`/`)"));
    check("use if { path,lower -m beg /A /b }", Some("PathRegexp(`(?i)^/b`)"));
    check("use if { path,lower,upper -m beg /A /b }", Some("PathRegexp(`(?i)^/A`)"));
    check("use if { path,lower -i -m beg /A }", Some("PathRegexp(`(?i)^/A`)"));
    check("use if { hdr(X-A),lower B }", Some("!PathPrefix(`/`)"));
    check("use if { path,lower -m reg ^/a[a-zA-Z] }", Some("PathRegexp(`(?i)^/a[a-zA-Z]`)"));
    check("use if { path,lower -m reg ^/(A|b) }", Some("PathRegexp(`(?i)^/(b)`)"));
    check("use if { path,lower -m reg ^/[A-Z0-9a-z] }", Some("PathRegexp(`(?i)^/[A-Z0-9a-z]`)"));
    check("use if { path,lower -m reg ^/[^/a-z] }", Some("PathRegexp(`(?i)^/[^/a-z]`)"));
    check("use if { path,lower -m reg ^/a{b }", Some("PathRegexp(`(?i)^/a{b`)"));
    check("use if { path,lower -m reg ^/[A-Z] }", Some("!PathPrefix(`/`)"));
    check("use if { path,lower -m reg ^/[0-9A-F]+$ }", Some("PathRegexp(`(?i)^/[0-9]+$`)"));
    check("use if { path,lower -m reg ^/(a|[A-Z]{3}) }", Some("PathRegexp(`(?i)^/(a)`)"));
    check("use if { path,lower -m reg ^/(?i:Admin) }", Some("PathRegexp(`(?i)^/(?i:Admin)`)"));
    check("use if { path,lower -m reg (?-i)^/a }", None);
    check("use if { cook(a) -m reg ^(b$|c$) }", None);
    check("use if { path,lower -m reg ^/[^A-Z] }", Some("PathRegexp(`(?i)^/(?s:.)`)"));
    check("use if { path,lower -m reg (?s)^/A }", Some("!PathPrefix(`/`)"));
    check("use if { path,lower -m reg ^/A+ }", Some("!PathPrefix(`/`)"));
    check("use if { path,lower -m reg (?i)^/A }", Some("PathRegexp(`(?i)(?i)^/A`)"));
    check("use if { path,lower,url_dec -m beg /A }", None);
    check("use if { path,lower,url_dec -i -m beg /A }", Some("PathRegexp(`(?i)^/A`)"));
}

#[test]
fn sample_fetches_become_rule_matchers() {
    check("use if { hdr_beg(host) -i blog. }", Some(r"HostRegexp(`^blog\.`)"));
    check("use if { req.hdr(host),lower -m end .a.org }", Some(r"HostRegexp(`\.a\.org$`)"));
    check("use if { path_beg -i /A }", Some("PathRegexp(`(?i)^/A`)"));
    check("use if { hdr(X-A) b }", Some(r"HeaderRegexp(`X-A`, `(^|,)\s*b\s*(,|$)`)"));
    check("use if { fhdr(X-A) b }", Some("Header(`X-A`, `b`)"));
    check("use if { hdr_reg(X-A) -i a|^b }", Some(r"HeaderRegexp(`X-A`, `(?i)a|(^|,)\s*b`)"));
    check("use if { hdr_reg(X-A) (^a) }", None);
    check("use if { path,url_dec -m beg /a }", Some("PathPrefix(`/a`)"));
    check("use if { path,url_dec /a/b }", Some("PathRegexp(`^/a(/|%2F)b$`)"));
    check("use if { url_param(user) -m int 2 }", Some("Query(`user`, `2`)"));
    check("use if { hdr(X-A) -m found }", Some("HeaderRegexp(`X-A`, `.*`)"));
    check("use if { src 10.0.0.0/8 } METH_POST", Some("ClientIP(`10.0.0.0/8`) && Method(`POST`)"));
    check("use if { ssl_fc } { dst_port 443 }", Some("PathPrefix(`/`)"));
    check("use if { dst_port gt 443 }", Some("!PathPrefix(`/`)"));
    check("use if { lua.check }", None);
    check("use if { path_reg (?=x) }", None);
    check("use if { src -f /no/such/file }", None);
    check("use if nobody_defined_it", None);
}
