use config::dynamic::{MatchRank, Router};
use proptest::prelude::*;

use super::*;
use crate::index::tests::{connection, entry, request};
use crate::index::{ClaimingRouter, flatten_claims};
use crate::rule::{Rule, RuleSyntax};

/// A router that matches every request for `a.test`. `order` is its host rank and its rank there.
fn route(namespace: &str, priority: i64, order: Option<(u8, Option<i64>)>) -> Router {
    let order = order.map(|(host, position)| {
        let within_host = position.map(|position| MatchRank { position, ..MatchRank::default() });
        ApiOrder { host, within_host }
    });
    let rule = match order.as_ref().map(|order| order.host) {
        Some(WILDCARD) => "Host(`*.test`)",
        Some(0) => "PathPrefix(`/`)",
        _ => "Host(`a.test`)",
    };
    let claim = Some(Arc::new(RouteClaim { namespace: namespace.to_owned(), order }));
    Router { rule: rule.to_owned(), priority, claim, ..Router::default() }
}

const WILDCARD: u8 = 2;
const PREFIX: Option<(u8, Option<i64>)> = Some((ApiOrder::EXACT_HOST, Some(0)));
const EXACT: Option<(u8, Option<i64>)> = Some((ApiOrder::EXACT_HOST, Some(1)));

type Routers = [(String, Router)];

fn winner_among(routers: &Routers, accepts: impl Fn(&IndexedRouter) -> bool) -> Option<String> {
    let entries = routers.iter().map(|(name, router)| IndexedRouter {
        placement: Placement::new(router),
        ..entry(name, &router.rule, Some(router.priority))
    });
    let index = RouterIndex::build(entries.collect());
    let (request, connection) = (request("a.test", "/"), connection());
    let winner = index.select_among(&RequestView::new(&request, &connection), accepts);
    winner.map(|router| router.route.name.to_string())
}

fn winner(routers: &Routers) -> String {
    winner_among(routers, |_| true).expect("a router")
}

fn as_data_node_gets_them(routers: &Routers) -> Vec<(String, Router)> {
    let parse = |router: &Router| Rule::parse(&router.rule, RuleSyntax::V3).expect("a rule");
    let rules = Vec::from_iter(routers.iter().map(|(_, router)| parse(router)));
    let claiming = routers.iter().zip(&rules).map(|((name, settings), rule)| ClaimingRouter {
        provider: provider_of(name),
        settings,
        rule,
    });
    let mut sent = routers.to_vec();
    sent.iter_mut().for_each(|(_, router)| router.claim = None);
    for (index, router) in flatten_claims(&Vec::from_iter(claiming)) {
        sent[index].1 = router;
    }
    sent
}

#[track_caller]
fn check(routers: &[(&str, Router)], expected: &str) {
    let routers = Vec::from_iter(routers.iter().map(|(name, it)| (name.to_string(), it.clone())));
    assert_eq!(winner(&routers), expected);
    assert_eq!(winner(&as_data_node_gets_them(&routers)), expected, "on a data node");
}

#[test]
fn api_order_precedes_priority_only_within_a_provider() {
    let prefix = ("prefix@ingress", route("guest", 50, PREFIX));
    check(&[prefix.clone(), ("exact@ingress", route("shop", 30, EXACT))], "exact@ingress");
    check(&[prefix, ("exact@nginx", route("shop", 30, EXACT))], "prefix@ingress");
}

#[test]
fn api_order_holds_among_routes_without_a_hostname() {
    let first = ("first@ingress", route("shop", 100, Some((0, Some(30)))));
    check(&[first, ("second@ingress", route("shop", 110, Some((0, Some(1)))))], "first@ingress");
}

#[test]
fn route_inherits_a_priority_only_from_its_own_namespace_and_hostname() {
    let with = |behind: Router, expected| {
        let exact = ("exact@ingress", route("shop", 30, EXACT));
        check(
            &[("behind@ingress", behind), ("rival@crd", route("ops", 40, None)), exact],
            expected,
        );
    };
    with(route("shop", 50, PREFIX), "exact@ingress");
    with(route("guest", 50, PREFIX), "rival@crd");
    with(route("shop", 50, Some((WILDCARD, Some(0)))), "rival@crd");
}

#[test]
fn fields_of_an_earlier_release_keep_their_order() {
    let sent = |priority, host_rank, own_priority| Router {
        host_rank,
        own_priority,
        host_namespace: if host_rank == 0 { "" } else { "shop" }.to_owned(),
        claim: None,
        ..route("", priority, None)
    };
    let first = |routers: &[Router]| {
        let names = ["a@ingress", "b@ingress", "c@crd"].map(str::to_owned);
        winner(&Vec::from_iter(names.into_iter().zip(routers.iter().cloned())))
    };
    assert_eq!(first(&[sent(50, WILDCARD, 0), sent(30, 255, 0)]), "b@ingress");
    assert_eq!(first(&[sent(49, 255, 0), sent(50, 255, 30)]), "b@ingress");
    assert_eq!(first(&[sent(49, 0, 0), sent(50, 0, 30)]), "b@ingress");
    assert_eq!(first(&[sent(49, 0, 0), sent(50, 0, 30), sent(40, 0, 0)]), "c@crd");
}

#[test]
fn routers_whose_priorities_agree_with_their_order_travel_unchanged() {
    let routers =
        [("a@ingress", route("shop", 50, EXACT)), ("b@ingress", route("shop", 30, PREFIX))];
    let routers = routers.map(|(name, router)| (name.to_owned(), router));
    let sent = as_data_node_gets_them(&routers);
    assert!(sent.iter().all(|(_, it)| it.host_namespace.is_empty() && it.host_rank == 0));
}

#[test]
fn data_node_knows_the_namespaces_that_meet_on_a_hostname() {
    let check = |guest_rule: &str, expected: [&str; 2]| {
        let guest = Router { rule: guest_rule.to_owned(), ..route("guest", 30, None) };
        let routers = [("a@crd".to_owned(), route("shop", 50, None)), ("b@crd".to_owned(), guest)];
        let sent = as_data_node_gets_them(&routers);
        assert_eq!([0, 1].map(|it| sent[it].1.host_namespace.as_str()), expected, "{guest_rule}");
    };
    for rule in ["Host(`a.test`) && PathPrefix(`/admin/u`)", "Host(`*.test`)", "Path(`/admin/u`)"] {
        check(rule, ["shop", "guest"]);
    }
    check("Host(`b.test`)", ["", ""]);
}

/// Priorities have gaps and ranks differ, because a raise by one must not decide a tie.
fn routers() -> impl Strategy<Value = Vec<(String, Router)>> {
    let host = prop::sample::select(vec![0, WILDCARD, ApiOrder::EXACT_HOST, ApiOrder::EXACT_HOST]);
    let order = prop::option::weighted(0.8, (host, prop::option::weighted(0.8, 0..4_i64)));
    let namespace = prop::sample::select(vec!["shop", "guest", "ops"]);
    let provider = prop::sample::select(vec!["ingress", "ingress", "nginx"]);
    prop::collection::vec((namespace, provider, 1..8_i64, order), 1..7).prop_map(|drawn| {
        let routers = (0..).zip(drawn).map(|(number, (namespace, provider, priority, order))| {
            let order = order.map(|(host, rank)| (host, rank.map(|rank| rank * 10 + number)));
            (format!("{number}@{provider}"), route(namespace, priority * 100 + number * 10, order))
        });
        routers.collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn neighbor_cannot_move_a_request_between_the_routes_of_a_namespace(routers in routers()) {
        let winner = winner(&routers);
        let (_, router) = routers.iter().find(|(name, _)| *name == winner).expect("the winner");
        let namespace = &router.claim.as_ref().expect("a claim").namespace;
        prop_assert_eq!(winner_among(&routers, |it| it.namespace() == namespace), Some(winner));
    }

    #[test]
    fn data_node_chooses_as_its_control_node(routers in routers()) {
        prop_assert_eq!(winner(&as_data_node_gets_them(&routers)), winner(&routers));
    }

    #[test]
    fn router_that_is_not_accepted_plays_no_part(routers in routers()) {
        let without_first = winner_among(&routers, |it| *it.route.name != *routers[0].0);
        prop_assert_eq!(without_first, winner_among(&routers[1..], |_| true));
    }
}
