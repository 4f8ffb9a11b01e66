use provider_api::{ConfigFragment, SourceSet, UnmergedProviderConfig};

use super::*;
use crate::testing::{built_in_services, decode_config, parse_static_config, provider_update};
use crate::{ExportableEvaluation, evaluate};

/// Each router gets a copy per entry point, and the one for `guarded` needs the middleware `m`.
const SETTINGS: &str = "entryPoints: {web: {address: ':80'}, dns: {address: ':53/udp'}, \
    guarded: {address: ':81', http: {middlewares: [m@kubernetes]}}}";
const GOOD: &str = "
http:
  routers: {r: {rule: 'Path(`/`)', service: app}}
  services: {app: {answer: {status: 200}}, not-served: {answer: {status: 404}}}
  middlewares: {m: {ipAllowList: {sourceRange: [10.0.0.0/8]}}}
tcp:
  routers: {t: {rule: 'HostSNI(`*`)', service: db}}
  services: {db: {loadBalancer: {servers: [{address: '127.0.0.1:1'}]}}}
udp:
  routers: {u: {entryPoints: [dns], service: bind}}
  services: {bind: {loadBalancer: {servers: [{address: '127.0.0.1:1'}]}}}
";

fn state(text: &str) -> ControlPlaneState {
    state_of(provider_update("kubernetes", text))
}

fn state_of(update: MergedProviderConfig) -> ControlPlaneState {
    let updates = [update];
    let evaluated = evaluate(&parse_static_config(SETTINGS), &updates, &built_in_services());
    ControlPlaneState {
        runtime: Arc::clone(&evaluated.runtime),
        locator: evaluated.locator.clone(),
        updates: updates.map(Arc::new).into(),
        evaluated: ExportableEvaluation(Some(Arc::new(evaluated))),
        ..ControlPlaneState::default()
    }
}

/// Expects this many losses after a replacement, and none if the old process has it too.
#[track_caller]
fn check(old: &str, new: &str, expected: usize) {
    assert!(GOOD.contains(old));
    let next = state(&GOOD.replace(old, new));
    let losses = ServedInventory::new(&state(GOOD)).describe_losses(&next);
    assert_eq!(losses.len(), expected, "{losses:?}");
    assert_eq!(ServedInventory::new(&next).describe_losses(&next), [""; 0]);
}

#[test]
fn broken_http_tcp_and_udp_routers_are_reported_lost() {
    check("service: app", "service: typo", 2);
    check("service: db", "service: typo", 1);
    check("service: bind", "service: typo", 1);
}

#[test]
fn router_broken_on_one_entry_point_is_reported_lost() {
    check("10.0.0.0/8", "typo", 1);
}

#[test]
fn router_rejected_by_provider_is_reported_lost() {
    check("service: app", "service: app, priority: high", 2);
    check("service: app", "service: not-served", 2);
    check("routers: {t:", "ruoters: {t:", 1);
}

#[test]
fn deleted_router_is_not_reported_lost() {
    check("{r: {", "{other: {", 0);
    check("{r: {", "{other: {priority: high, ", 0);
}

#[test]
fn each_config_error_counts_as_possibly_lost_route_or_certificate() {
    let providers = ["kubernetes".to_owned()];
    let count =
        |text: &str| ServedInventory::describe_possible_losses(&state(text), &providers).len();
    assert_eq!(count(GOOD), 0);
    assert_eq!(count("tls: {certificates: [{certFile: gone.pem, keyFile: gone.key}]}"), 1);
    assert_eq!(count(&GOOD.replace("service: db", "service: typo")), 1);
    assert_eq!(count(&GOOD.replace("routers: {t:", "ruoters: {t:")), 1);
}

#[test]
fn inventory_in_first_format_decodes() {
    let json = r#"{"http": [], "udp": [], "hostnames": [], "issuers": [], "invalid": [],
        "later": 1, "tcp": [{"name": "t@kubernetes", "written": "t@kubernetes", "file": null}]}"#;
    let inventory: ServedInventory = serde_json::from_str(json).expect("an inventory");
    assert_eq!(
        inventory.describe_losses(&state(&GOOD.replace("service: db", "service: typo"))).len(),
        1
    );
}

#[test]
fn guard_that_only_the_earlier_order_applies_is_reported_lost() {
    let circle = |wildcard_guards: &str| {
        let text = format!(
            "http:
  routers:
    wildcard: {{rule: 'Host(`*.test`)', priority: 30, service: app, middlewares: [{wildcard_guards}]}}
    rival: {{rule: 'Host(`a.test`)', priority: 20, service: app}}
    exact: {{rule: 'Host(`a.test`)', priority: 10, service: app, middlewares: [login]}}
  services: {{app: {{answer: {{status: 200}}}}}}
  middlewares: {{m: {{compress: {{}}}}, login: {{ipAllowList: {{sourceRange: [10.0.0.0/8]}}}}}}"
        );
        let mut update = provider_update("kubernetes", &text);
        for (name, rank) in [("wildcard", 2), ("exact", u8::MAX)] {
            let router = update.configuration.http.routers.get_mut(name).expect("a router");
            Arc::make_mut(router).host_rank = rank;
        }
        let next = state_of(update);
        let mut earlier = ServedInventory::new(&next);
        assert_eq!(earlier.describe_losses(&next), [""; 0]);
        earlier.orders_by_namespace = false;
        earlier.describe_losses(&next)
    };
    assert!(matches!(&circle("login")[..], [loss] if loss.contains("a.test/ skips")));
    assert_eq!(circle(""), [""; 0]);
}

/// Returns what an upgrade from version 0.2 loses, if each file has these routers.
fn losses_from_0_2(routers_by_file: &[&str]) -> Vec<String> {
    let sources = routers_by_file.iter().enumerate().map(|(number, routers)| {
        let name = format!("{number}.yml");
        let text = format!(
            "http:
  routers: {{{routers}}}
  services:
    app: {{loadBalancer: {{servers: [{{url: 'http://app{number}'}}]}}}}
    console: {{middlewares: [gone], loadBalancer: {{servers: [{{url: 'http://console'}}]}}}}
  middlewares: {{login: {{ipAllowList: {{sourceRange: [10.0.0.0/8]}}}}}}"
        );
        ConfigFragment { name: name.as_str().into(), content: Ok(decode_config(&text, &name)) }
    });
    let delivery = UnmergedProviderConfig { sources: sources.collect(), ..Default::default() };
    let next = state_of(SourceSet::default().merge("file".into(), delivery));
    let current = ServedInventory::new(&next);
    ServedInventory { closes_broken_routers: false, orders_by_namespace: false, ..current }
        .describe_losses(&next)
}

const SITE: &str = "entryPoints: [web], rule: Host(`a`), service: app";

#[test]
fn second_router_of_a_name_is_reported_if_it_lacks_a_guard_of_the_first() {
    let first = format!("site: {{{SITE}, middlewares: [login]}}");
    let backup = |middlewares: &str| {
        format!(
            "site: {{entryPoints: [web], rule: Host(`old`), service: app, middlewares: [{middlewares}]}}"
        )
    };
    let losses = losses_from_0_2(&[&first, &backup("")]);
    assert!(matches!(&losses[..], [loss] if loss.contains("site~1@file")), "{losses:?}");
    assert_eq!(losses_from_0_2(&[&first, &backup("login")]), [""; 0]);
}

#[test]
fn router_of_an_absent_container_is_reported_unless_a_twin_takes_its_requests() {
    for condition in ["Path(`/beta`)", "!ClientIP(`10.0.0.0/8`)"] {
        let common = format!("entryPoints: [web], rule: 'Host(`a`) && {condition}'");
        let routers =
            format!("site: {{{SITE}}}, absent: {{{common}, priority: 100, service: gone@docker}}");
        let losses = losses_from_0_2(&[&routers]);
        assert!(matches!(&losses[..], [loss] if loss.contains("absent@file")), "{losses:?}");
        let with_twin = format!("{routers}, twin: {{{common}, priority: 99, service: app}}");
        assert_eq!(losses_from_0_2(&[&with_twin]), [""; 0], "{condition}");
    }
}

#[test]
fn broken_router_is_reported_if_it_wins_only_as_the_narrower_guard() {
    let losses = |site_rule: &str, leftover: &str| {
        losses_from_0_2(&[&format!(
            "site: {{entryPoints: [web], rule: '{site_rule}', service: app}}, \
             old: {{entryPoints: [web], {leftover}}}"
        )])
    };
    let long = "Host(`a`) || Host(`www.a`) || Host(`an-alias.example.org`)";
    for mistake in ["middlewares: [gone], service: app", "middlewares: [login], service: gone"] {
        let on_path = format!("rule: 'Host(`a`) && PathPrefix(`/x`)', {mistake}");
        for leftover in [&format!("rule: Host(`a`), {mistake}"), &on_path] {
            let found = losses(long, leftover);
            let names_both = |loss: &str| loss.contains("old@file") && loss.contains("site@file");
            assert!(matches!(&found[..], [loss] if names_both(loss)), "{leftover}: {found:?}");
        }
        // Version 0.2 closed this path too.
        assert_eq!(losses("Host(`a`)", &on_path), [""; 0], "{mistake}");
    }
    assert_eq!(losses(long, "rule: Host(`a`), service: gone"), [""; 0]);
    // The missing middleware is on the service.
    let found = losses(long, "rule: 'Host(`a`) && PathPrefix(`/x`)', service: console");
    assert!(matches!(&found[..], [loss] if loss.contains("site@file")), "{found:?}");
}
