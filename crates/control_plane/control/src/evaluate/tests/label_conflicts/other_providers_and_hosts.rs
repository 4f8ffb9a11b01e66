//! Conflicts that depend on another provider's objects, or on the hosts of containers.

use super::*;

const FILE: &str = "
http:
  middlewares:
    zip: {compress: {}}
    lan: {ipAllowList: {sourceRange: ['::1']}}
    bots: {blockpath: {regex: [x]}}
    open: {chain: {middlewares: [zip]}}
    closed: {chain: {middlewares: [zip, lan]}}
  services:
    open: {middlewares: [zip], answer: {status: 200}}
    guarded: {middlewares: [lan], answer: {status: 200}}
    nested: {weighted: {services: [{name: open}, {name: guarded}]}}
    denial: {answer: {status: 403}}
tls:
  options:
    modern: {minVersion: VersionTLS13}
    mtls: {clientAuth: {clientAuthType: RequireAnyClientCert}}
";

/// A router's option, and whether it is access control.
const PROTECTIONS: [(&str, bool); 12] = [
    ("middlewares=zip@file", false),
    ("middlewares=open@file", false),
    ("tls.options=modern@file", false),
    ("service=open@file", false),
    ("middlewares=lan@file", true),
    ("middlewares=bots@file", true),
    ("middlewares=closed@file", true),
    ("middlewares=missing@file", true),
    ("tls.options=mtls@file", true),
    ("service=guarded@file", true),
    ("service=nested@file", true),
    ("service=denial@file", true),
];

#[test]
fn conflicts_and_broken_routers_agree_on_what_is_access_control() {
    for (option, expected) in PROTECTIONS {
        let with_admin = |name: &str, more: &str| {
            let own = format!("rule=Host(`{name}`)&&Path(`/admin`) service={name} {option} {more}");
            let labels = own.split_whitespace().map(|label| format!("http.routers.admin.{label}"));
            site(name, &Vec::from_iter(labels).join(" "))
        };
        let mut cluster = Cluster::with("{}", FILE);
        cluster.run(&[with_admin("a", &format!("priority={}", i64::MAX)), with_admin("b", "")]);
        let routers = &cluster.evaluated().runtime.routers;
        assert_eq!(routers["admin@docker"].fails_closed, expected, "broken: {option}");
        assert_eq!(routers.contains_key("admin~b@docker"), expected, "loser: {option}");

        let routes = Cluster::with("{}", FILE)
            .run(&[web("a-1", ""), web("a-2", &format!("http.routers.web.{option}"))]);
        assert_eq!(routes[0].servers == ["a-1"], expected, "rolling update: {option}");
    }
}

/// Returns a container on a host, whose router uses the default service.
fn on_host(host: u8, router: &str, middlewares: &str) -> Container {
    let prefix = format!("http.routers.{router}");
    let labels = format!(
        "{prefix}.rule=Host(`{router}`) {prefix}.service=implicit {prefix}.middlewares={middlewares} \
         http.services.implicit.loadbalancer.server.port=80"
    );
    (format!("app-on-{host}"), labels)
}

#[test]
fn default_service_is_split_only_if_a_router_would_bypass_a_guard() {
    let router = "http:\n  routers: {f: {rule: Host(`f`), service: implicit@docker}}";
    let mut cluster = Cluster::with("{}", &FILE.replace("http:", router));
    cluster.check(
        &[on_host(1, "a", ""), on_host(2, "b", "lan@file"), on_host(3, "b", "lan@file")],
        &[
            "a [] [app-on-1]",
            "b [::1] [app-on-2 app-on-3]",
            "f@file [] [app-on-1 app-on-2 app-on-3]",
        ],
    );
    assert!(cluster.findings()[0].contains("another host"), "{:?}", cluster.findings());
    for [first, second] in [["", "zip@file"], ["lan@file", "closed@file"]] {
        let routes = cluster.run(&[on_host(1, "a", first), on_host(2, "b", second)]);
        assert!(routes.iter().all(|route| route.servers.len() == 2), "{routes:?}");
        assert_eq!(cluster.findings(), [""; 0]);
    }
}
