use super::*;
use crate::testing::{built_in_services, parse_static_config, provider_update};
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
    let updates = [provider_update("kubernetes", text)];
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
fn inventory_is_supported_only_if_it_names_every_access_rule() {
    let is_supported = |json: serde_json::Value| {
        let inventory: ServedInventory = serde_json::from_value(json).expect("an inventory");
        inventory.is_from_supported_release()
    };
    let written = serde_json::to_value(ServedInventory::new(&state(GOOD))).expect("JSON");
    assert!(is_supported(written.clone()));
    for rule in ["closes_broken_routers", "orders_by_namespace", "applies_written_guards"] {
        let mut without = written.clone();
        let removed = without.as_object_mut().and_then(|fields| fields.remove(rule));
        assert_eq!(removed, Some(true.into()), "{rule}");
        assert!(!is_supported(without), "{rule}");
    }
}
