use std::sync::Arc;

use exchange::{Authority, ClientConnectionInfo, Request};
use http::{HeaderValue, Method};
use proptest::prelude::*;

use super::*;
use crate::rule::{RuleSyntax, default_priority};
use crate::{DeniedEncodedPathCharacters, RouteTarget};

pub(super) fn entry(name: &str, rule: &str, priority: Option<i64>) -> IndexedRouter {
    IndexedRouter {
        placement: Placement::default(),
        access: RouterAccess::default(),
        rule: Arc::new(Rule::parse(rule, RuleSyntax::V3).expect("a good rule")),
        priority: priority.unwrap_or_else(|| default_priority(rule)),
        tie_breaker: (0, name.into()),
        route: Arc::new(Route {
            name: name.into(),
            rule: rule.into(),
            stages: Box::default(),
            identity_filter: None,
            target: RouteTarget::Children(RouterIndex::build(Vec::new())),
            tls_options: None,
            has_later_cache: false,
            has_gateway_listener: false,
            sampler: Arc::default(),
            next_copy_at: Default::default(),
            load: Default::default(),
            cert_resolver: None,
            denied_characters: DeniedEncodedPathCharacters::default(),
            service_name: name.into(),
            observability: Default::default(),
            timeouts: None,
        }),
    }
}

pub(super) fn index(rules: impl IntoIterator<Item = String>) -> RouterIndex {
    RouterIndex::build(rules.into_iter().map(|rule| entry(&rule, &rule, None)).collect())
}

pub(super) fn request(host: &str, target: &str) -> Request {
    let authority = Authority::new(HeaderValue::from_str(host).expect("a good host"));
    Request::new(Method::GET, target.parse().expect("a good target"), authority)
}

pub(super) fn connection() -> ClientConnectionInfo {
    let address = "127.0.0.1:1".parse().expect("a good address");
    ClientConnectionInfo::new(address, address, "web".into(), None)
}

/// Checks which router takes a request.
fn check(index: &RouterIndex, host: &str, target: &str, expected: &str) {
    let request = request(host, target);
    let connection = connection();
    let found = index.find(&request, &connection).map_or("", |route| &route.name);
    assert_eq!(found, expected, "{host}{target}");
    assert_eq!(found, scan(index, &request, &connection), "{host}{target} by scan");
    let view = RequestView::new(&request, &connection);
    let name = view.host().trim_end_matches('.');
    let near = index.candidate_routers(name, view.routing_path());
    let is_near = near.iter().any(|entry| *entry.route.name == *found);
    assert!(is_near || found.is_empty(), "{host}{target} leads near {found}");
    assert!(index.may_match_host(name) || near.is_empty(), "{host}{target}");
}

/// Asks every rule, as Traefik does.
fn scan<'a>(
    index: &'a RouterIndex,
    request: &Request,
    connection: &ClientConnectionInfo,
) -> &'a str {
    let view = RequestView::new(request, connection);
    let found = index.entries().find(|entry| entry.rule.matches(&view));
    found.map_or("", |entry| &entry.route.name)
}

fn evaluations(index: &RouterIndex, host: &str, target: &str) -> u32 {
    let request = request(host, target);
    let connection = connection();
    let view = RequestView::new(&request, &connection);
    let search = index.search_among(&view, |_| true);
    assert!(search.best_match.is_some(), "{host}{target} has a router");
    search.evaluation_count
}

/// Checks which router is the first that could take requests for a host.
fn check_first(rules: &[&str], host: &str, expected: &str) {
    let index = index(rules.iter().map(|&rule| rule.to_owned()));
    let found = index.first_for_host(host).map_or("", |entry| &entry.route.name);
    assert_eq!(found, expected, "{host}");
}

#[test]
fn host_lookup_returns_first_router_that_could_match() {
    let rules = [
        "Host(`a.org`) && PathPrefix(`/a/rather/long/path/that/goes/first`)",
        "HostRegexp(`^[a-z]+[.]shop[.]org$`) && !Host(`no.shop.org`)",
        "Host(`*.blog.org`) && Method(`GET`)",
        "PathPrefix(`/`)",
    ];
    check_first(&rules, "a.org", rules[0]);
    check_first(&rules, "x.shop.org", rules[1]);
    check_first(&rules, "no.shop.org", rules[3]);
    check_first(&rules, "x.blog.org", rules[2]);
    check_first(&rules, "x.y.blog.org", rules[3]);
    check_first(&rules[..3], "other.org", "");
}

#[test]
fn routers_sort_by_priority_then_tie_breaker_then_name() {
    let with = |name: &str, priority, tie| {
        let mut entry = entry(name, "PathPrefix(`/`)", Some(priority));
        entry.tie_breaker.0 = tie;
        entry
    };
    let names = |entries| {
        let index = RouterIndex::build(entries);
        index.entries().map(|entry| entry.route.name.to_string()).collect::<Vec<_>>()
    };
    let entries =
        vec![with("d", 1, 1), with("c", 1, 0), with("b", 1, 0), with("a", -1, 0), with("e", 2, 9)];
    assert_eq!(names(entries), ["e", "b", "c", "d", "a"]);
}

#[test]
fn longest_rule_wins_across_host_and_path_indexes() {
    let index = RouterIndex::build(vec![
        entry("everything", "PathPrefix(`/`)", None),
        entry("empty", "Path(`/empty`)", None),
        entry("wildcard", "Host(`*.example.org`)", None),
        entry("host", "Host(`a.example.org`)", Some(22)),
        entry("api", "Host(`a.example.org`) && PathPrefix(`/api`)", None),
        entry("post", "Host(`a.example.org`) && PathPrefix(`/api`) && Method(`POST`)", None),
    ]);
    check(&index, "x", "/empty", "everything");
    check(&index, "b.example.org", "/empty", "wildcard");
    check(&index, "a.example.org", "/", "host");
    check(&index, "A.example.org.:80", "/apis", "api");
    check(&index, "", "/", "everything");
    assert!(!index.is_empty());
    assert_eq!(index.len(), 6);
}

#[test]
fn deeply_nested_path_prefixes_match_longest() {
    let rules = (1..60).map(|depth| format!("PathPrefix(`{}`)", "/a".repeat(depth)));
    let index = index(rules);
    check(&index, "x", "/a", "PathPrefix(`/a`)");
    check(&index, "x", &"/a".repeat(40), &format!("PathPrefix(`{}`)", "/a".repeat(40)));
    check(&index, "x", "/b", "");
}

#[test]
fn shorter_prefixes_win_when_their_priority_is_higher() {
    let rule = |depth: usize| format!("PathPrefix(`{}`)", "/a".repeat(depth));
    let entries = (1..60).map(|depth| entry(&rule(depth), &rule(depth), Some(-(depth as i64))));
    let index = RouterIndex::build(entries.collect());
    check(&index, "x", &"/a".repeat(50), "PathPrefix(`/a`)");
}

#[test]
fn lookup_in_10000_routers_evaluates_at_most_one_rule() {
    let hosts = index((0..10_000).map(|i| format!("Host(`h{i}.example.org`)")));
    assert_eq!(evaluations(&hosts, "h7777.example.org", "/"), 0);
    let both = |i| format!("Host(`h{i}.example.org`) && PathPrefix(`/api`)");
    assert_eq!(evaluations(&index((0..10_000).map(both)), "h7777.example.org", "/api/x"), 0);
    let paths = |i| format!("Host(`example.org`) && PathPrefix(`/service-{i}/`)");
    assert_eq!(evaluations(&index((0..10_000).map(paths)), "example.org", "/service-7777/x"), 0);
    let methods = |i| format!("Host(`h{i}.example.org`) && Path(`/api`) && Method(`GET`)");
    assert_eq!(evaluations(&index((0..10_000).map(methods)), "h7777.example.org", "/api"), 1);
    let nested = |i| format!("Host(`example.org`) && PathPrefix(`/{}`)", "a".repeat(i));
    assert_eq!(evaluations(&index((0..2_000).map(nested)), "example.org", "/aaa"), 0);
}

#[test]
fn rules_with_same_index_key_are_evaluated_in_order() {
    let rule = |i| format!("Host(`a`) && PathPrefix(`/`) && Header(`x-version`, `{i}`)");
    let index = index((0..50).map(rule).chain(["Host(`a`)".to_owned()]));
    assert_eq!(evaluations(&index, "a", "/"), 50);
    check(&index, "a", "/", "Host(`a`)");
}

fn term() -> impl Strategy<Value = String> {
    let host = prop::sample::select(vec![
        "a", "b", "a.b", "b.b", "c.a.b", "*.b", "*.a.b", "*", "a.", "a.b.", "a..", "*.", "*.b.",
        ".", "*b",
    ]);
    let path = prop::sample::select(vec![
        "/", "/a", "/ab", "/abc", "/a/", "/a/b", "/b", "/a b", "/a%2Fb", "/é",
    ]);
    let other = prop::sample::select(vec![
        "Method(`GET`)",
        "Method(`POST`)",
        "Query(`x`,`1`)",
        "Query(`x`)",
        "HostRegexp(`^a`)",
        "HostRegexp(`^$`)",
        "PathRegexp(`^/a.`)",
        "PathRegexp(`^/ab*$`)",
        "PathRegexp(`b`)",
        "ClientIP(`127.0.0.0/8`)",
    ]);
    prop_oneof![
        4 => host.prop_map(|host| format!("Host(`{host}`)")),
        3 => path.clone().prop_map(|path| format!("PathPrefix(`{path}`)")),
        2 => path.prop_map(|path| format!("Path(`{path}`)")),
        2 => other.prop_map(str::to_owned),
    ]
}

fn rule() -> impl Strategy<Value = String> {
    term().prop_recursive(3, 12, 2, |inside| {
        prop_oneof![
            4 => (inside.clone(), inside.clone()).prop_map(|(a, b)| format!("{a} && {b}")),
            2 => (inside.clone(), inside.clone()).prop_map(|(a, b)| format!("({a} || {b})")),
            1 => inside.prop_map(|a| format!("!({a})")),
        ]
    })
}

fn router() -> impl Strategy<Value = (String, i64)> {
    // Few priorities, so that ties come up.
    (rule(), -1_i64..6)
}

fn asked() -> impl Strategy<Value = (String, String)> {
    let host = prop::sample::select(vec![
        "a", "b", "a.b", "b.b", "c.a.b", "d.c.a.b", "", "A.B:80", "a.", "a.b.", "a..", "a...",
        ".b", ".", "..", "x",
    ]);
    let target = prop::sample::select(vec![
        "/", "/a", "/ab", "/abc", "/abcd", "/a/", "/a/b", "/a/b/c", "/b?x=1", "/?x", "/a%20b",
        "/a%2fb", "/a%2Fb/", "/%C3%A9", "/%ff", "*",
    ]);
    (host.prop_map(str::to_owned), target.prop_map(str::to_owned))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn index_lookup_returns_same_router_as_linear_scan(
        routers in prop::collection::vec(router(), 0..40),
        requests in prop::collection::vec(asked(), 1..12),
    ) {
        let entries = routers.iter().enumerate().map(|(number, (rule, priority))| {
            entry(&format!("{number:02} {rule}"), rule, Some(*priority))
        });
        let index = RouterIndex::build(entries.collect());
        let connection = connection();
        for (host, target) in requests {
            let request = request(&host, &target);
            let found = index.find(&request, &connection).map_or("", |route| &route.name);
            prop_assert_eq!(found, scan(&index, &request, &connection), "{}{}", host, target);
            let view = RequestView::new(&request, &connection);
            for IndexedRouter { rule, .. } in index.entries().take(2) {
                let refusal = rule.explain_mismatch(&view);
                prop_assert_eq!(refusal.is_none(), rule.matches(&view), "{:?} {:?}", rule, refusal);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn incrementally_updated_index_matches_like_rebuilt_index(
        steps in prop::collection::vec(
            prop::collection::btree_map(0..40, prop::option::weighted(0.8, router()), 0..25),
            1..6,
        ),
        requests in prop::collection::vec(asked(), 12),
    ) {
        let mut routers = ObjectMap::default();
        let mut versions = vec![(RouterIndex::default(), RouterIndex::default())];
        for step in steps {
            let names: Vec<String> = step.keys().map(ToString::to_string).collect();
            for (name, router) in names.iter().zip(step.into_values()) {
                routers.set(name, router.map(|(rule, rank)| entry(name, &rule, Some(rank))));
            }
            let added = names.iter().filter_map(|name| routers.get(name).cloned()).collect();
            let patched = versions[versions.len() - 1].0.with_changes(&names, added);
            versions.push((patched, RouterIndex::build(routers.values().cloned().collect())));
        }
        for (patched, new) in &versions {
            prop_assert_eq!(patched.len(), new.len());
            prop_assert_eq!(patched.has_catch_all(), new.has_catch_all());
            for (host, target) in &requests {
                check(patched, host, target, scan(new, &request(host, target), &connection()));
                prop_assert_eq!(patched.may_match_host(host), new.may_match_host(host));
                let first = [patched, new].map(|it| it.first_for_host(host).map(IndexedRouter::sort_key));
                prop_assert_eq!(first[0], first[1]);
            }
        }
    }
}

#[test]
fn route_removed_by_incremental_index_update_stops_matching_and_is_freed() {
    let removed = entry("removed", "Host(`a`) || Host(`*.a`) || Path(`/`)", None);
    let route = Arc::downgrade(&removed.route);
    let mut index = RouterIndex::build(vec![removed, entry("kept", "Host(`a`)", None)]);
    check(&index, "a", "/", "removed");
    index = index.with_changes([&"removed".to_owned()], Vec::new());
    check(&index, "a", "/", "kept");
    assert_eq!(route.strong_count(), 0);
}

#[test]
fn substring_search_skips_unrelated_host_regexes() {
    let forms = [
        r"Host(`sN.test`) || HostRegexp(`^.+\.sN\.test$`)",
        r"HostRegexp(`(?i)^(www[.])?SN\.TEST$`) && PathPrefix(`/`)",
        r"HostRegexp(`^sN\..*test`) && !HostRegexp(`x`)",
        r"HostRegexp(`(a|www).sN.test`)",
    ];
    let rules = (100..200).flat_map(|number| {
        forms.iter().skip(number % 4).map(move |form| form.replace('N', &number.to_string()))
    });
    let index = index(rules.chain(["!Host(`s103.test`)".to_owned()]));
    let connection = connection();
    for number in 95..120 {
        for prefix in ["", "www.", "a.", "x.y."] {
            let request = request(&format!("{prefix}s{number}.test"), "/");
            let view = RequestView::new(&request, &connection);
            let search = index.search_by_substrings(&view);
            assert_eq!(
                search.best_match.map_or("", |entry| &entry.route.name),
                scan(&index, &request, &connection)
            );
            assert!(search.evaluation_count <= 6, "{}", search.evaluation_count);
        }
    }
}
