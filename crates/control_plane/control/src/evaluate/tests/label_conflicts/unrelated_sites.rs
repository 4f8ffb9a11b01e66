//! Unrelated containers whose routers or services have the same names.

use super::*;

const STAGING: &str = "http.routers.web.rule=Host(`staging`)";

#[test]
fn containers_whose_routers_conflict_share_no_service() {
    let file = "http: {routers: {f: {rule: Host(`f`), service: web@docker}}}";
    Cluster::with("{}", file).check(
        &[
            web("shop-1", ""),
            web("staging-1", STAGING),
            web("shop-2", ""),
            web("staging-2", STAGING),
        ],
        &[
            "f@file [] [shop-1 shop-2]",
            "web [] [shop-1 shop-2]",
            "web~staging [] [staging-1 staging-2]",
        ],
    );
}

#[test]
fn equal_router_reaches_all_containers_that_define_it() {
    let both = "http.routers.both.rule=Host(`both`) http.routers.both.service=web";
    Cluster::new().check(
        &[web("a", both), web("b", &format!("{both} {STAGING}"))],
        &["both [] [a b]", "web [] [a]", "web~b [] [b]"],
    );
}

/// Returns a container with a router of its own to the service `app`.
fn app(name: &str, labels: &str) -> Container {
    let own = format!(
        "http.routers.{name}.rule=Host(`{name}`) http.routers.{name}.service=app \
         http.services.app.loadbalancer.server.port=80"
    );
    (name.to_owned(), format!("{own} {labels}"))
}

#[test]
fn service_is_shared_only_if_it_is_equal() {
    let sticky = "http.services.app.loadbalancer.sticky.cookie=true";
    Cluster::new()
        .check(&[app("a", ""), app("b", "")], &["a [] [a b]", "b [] [a b]"])
        .check(&[app("a", sticky), app("b", "")], &["a [] [a]", "b [] [b]"])
        .check(&[app("a", ""), app("b", sticky)], &["a [] [a]", "b [] [b]"]);
}

#[test]
fn invalid_service_never_falls_back_to_another_container() {
    let broken = app("b", "http.services.app.loadbalancer.passhostheader=x");
    Cluster::new().check(&[app("a", ""), broken.clone()], &["a [] [a]"]).check(&[broken], &[]);
}

#[test]
fn tcp_and_udp_routers_on_different_entry_points_keep_their_own_servers() {
    let container = |name: &str, entry_point: &str| {
        let labels = ["tcp", "udp"].map(|section| {
            format!(
                "{section}.routers.db.entrypoints={entry_point} {section}.routers.db.service=db \
                 {section}.services.db.loadbalancer.server.port=80"
            )
        });
        (name.to_owned(), format!("tcp.routers.db.rule=HostSNI(`*`) {}", labels.join(" ")))
    };
    let mut cluster = Cluster::new();
    cluster.check(&[container("a", "other"), container("b", "web")], &["tcp:db~b [] [b]"]);
    let udp = &cluster.evaluated().configuration().udp;
    assert_eq!(udp.routers["db~b@docker"].service, "db~b");
    let servers = udp.services.values().flat_map(|it| &it.load_balancer).map(|it| it.servers.len());
    assert_eq!(Vec::from_iter(servers), [1, 1]);
}

#[test]
fn invalid_router_that_loses_its_name_still_claims_its_requests() {
    let broken = web("b", &format!("{STAGING} http.routers.web.midlewares=login"));
    let mut cluster = Cluster::new();
    cluster.check(&[web("a", ""), broken], &["web [] [a]"]);
    let claim = &cluster.evaluated().configuration().http.routers["web~b@docker"];
    assert_eq!(claim.rule, "Host(`staging`)");
}

#[test]
fn copied_label_publishes_no_container_under_its_default_rule() {
    Cluster::new().check(
        &[web("a", ""), site("b", "http.routers.web.service=b")],
        &["b [] [b]", "web [] [a]"],
    );
}

#[test]
fn broken_rule_closes_no_container_that_had_its_name() {
    let broken = web("staging", "http.routers.web.rule=Host('staging')");
    let mut cluster = Cluster::new();
    cluster.check(&[web("shop", "")], &["web [] [shop]"]);
    cluster.check(&[broken, web("shop", "")], &["web~shop [] [shop]"]);
    let index = &cluster.evaluated().compiled.snapshot.entry_points["web"].http;
    assert!(index.first_for_host("web").is_some_and(|router| !router.route.is_closed()));
}
