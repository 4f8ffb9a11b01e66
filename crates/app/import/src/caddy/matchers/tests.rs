use super::*;
use crate::caddy::parse::parse_file;
use crate::condition::RuleProtocol;
use crate::source_files::SourceFiles;

#[test]
fn path_matcher_is_case_insensitive() {
    let check = |pattern: &str, expected: &str| {
        let found = path_condition(pattern).map(|it| it.to_rule(RuleProtocol::Http));
        assert_eq!(found.as_deref(), Some(expected), "{pattern}");
    };
    check("/api/*", "PathRegexp(`(?i)^/api/`)");
    check("/moved", "PathRegexp(`(?i)^/moved$`)");
    check("*.php", r"PathRegexp(`(?i)\.php$`)");
    check("/a/*/b", "PathRegexp(`(?i)^/a/[^/]*/b$`)");
    check("/*", "PathPrefix(`/`)");
    check("/1*", "PathPrefix(`/1`)");
    check("*/a/*", "PathRegexp(`(?i)/a/`)");
    check("/a/*/b*", "PathRegexp(`(?i)^/a/[^/]*/b[^/]*$`)");
    check("/?", "PathRegexp(`(?i)^/[^/]$`)");
    check(r"/(a|\.b)/[0-9]*$", r"PathRegexp(`(?i)^/\(a\|\.b\)/[0-9][^/]*\$$`)");
    // They are about what rules do not see.
    assert_eq!(["/a%2Fb", "//a", "/[a*b"].map(path_condition), [None, None, None]);
}

fn definition(text: &str, client_ip_source: ClientIpSource) -> Option<String> {
    let files =
        std::cell::RefCell::new(SourceFiles::new(std::path::Path::new("/"), BTreeMap::new()));
    let text = format!("http://a.org {{\n @x {{\n {}\n}}\n}}", text.replace(" / ", "\n"));
    let directives = parse_file(&"/f".into(), &text, &files.borrow(), &mut Vec::new());
    let mut matchers = NamedMatchers { client_ip_source, ..NamedMatchers::default() };
    matchers.define(directives[0].lines());
    let found = matchers.resolve("@x", &directives[0].span).condition;
    found.is_translatable().then(|| found.to_rule(RuleProtocol::Http))
}

#[test]
fn same_matchers_join_with_or_and_different_ones_with_and() {
    let check = |text: &str, expected: Option<&str>| {
        assert_eq!(definition(text, ClientIpSource::Sender).as_deref(), expected, "{text}");
    };
    check("path /1 / path /2", Some("Path(`/1`) || Path(`/2`)"));
    check("method GET / path /1", Some("Method(`GET`) && Path(`/1`)"));
    check("header A b / header A c", Some("Header(`A`, `b`) || Header(`A`, `c`)"));
    check("header A b / header B c", Some("Header(`A`, `b`) && Header(`B`, `c`)"));
    check("query a=1 b=2", Some("Query(`a`, `1`) && Query(`b`, `2`)"));
    check("not path /1 / not path /2", Some("!Path(`/1`) && !Path(`/2`)"));
    check("header A_B c", Some("!PathPrefix(`/`)"));
    check("path {http.vars.x}", None);
    check("remote_ip forwarded", None);
}

#[test]
fn behind_trusted_proxies_remote_ip_becomes_peer_ip_and_client_ip_stays_client_ip() {
    let check = |text: &str, client, expected: Option<&str>| {
        assert_eq!(definition(text, client).as_deref(), expected, "{text} {client:?}");
    };
    check("client_ip ::1", ClientIpSource::Sender, Some("ClientIP(`::1`)"));
    check("client_ip ::1", ClientIpSource::Named, Some("ClientIP(`::1`)"));
    check("client_ip ::1", ClientIpSource::Unknown, None);
    check("remote_ip ::1", ClientIpSource::Sender, Some("ClientIP(`::1`)"));
    check("remote_ip ::1", ClientIpSource::Named, Some("PeerIP(`::1`)"));
    check("remote_ip ::1", ClientIpSource::Unknown, Some("ClientIP(`::1`)"));
}

#[test]
fn header_matcher_supports_wildcards_and_negation() {
    let check = |arguments: &[&str], expected: &str| {
        let found = header_condition(arguments).map(|it| it.to_rule(RuleProtocol::Http));
        assert_eq!(found.as_deref(), Some(expected));
    };
    check(&["X-A", "b"], "Header(`X-A`, `b`)");
    check(&["X-A", "b*"], "HeaderRegexp(`X-A`, `^b`)");
    check(&["!X-A"], "!HeaderRegexp(`X-A`, `.*`)");
}
