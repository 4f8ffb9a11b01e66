//! Tests with the metadata of the service from "Traefik Active Load Balancer on Rancher".

use serde_json::{Value, json};

use super::*;

fn web_test(health: &Value, labels: &Value) -> Vec<Stack> {
    let container =
        |ip: &str, state: &str| json!({"primary_ip": ip, "state": state, "health_state": health});
    let containers = [container("10.42.0.1", "running"), container("10.42.0.2", "stopped")];
    let service = json!({
        "name": "web-test", "labels": labels, "containers": containers, "ports": ["80:8080/tcp"],
    });
    serde_json::from_value(json!([{"name": "Proxy-Test", "services": [service]}])).expect("stacks")
}

fn translate(stacks: &[Stack], aliases: &EntryPointAliases) -> UnmergedProviderConfig {
    let settings = Settings::default();
    let mut translator = StackTranslator::new(&settings, aliases).expect("settings");
    translator.translate(stacks)
}

/// Expects the rule of the only router, and the URLs of servers.
fn check(stacks: &[Stack], rule: Option<&str>, urls: &[&str]) {
    let delivery = translate(stacks, &EntryPointAliases::default());
    let decoded = delivery.sources.iter().filter_map(|source| source.content.as_ref().ok());
    let (mut rules, mut found) = (Vec::new(), Vec::new());
    for decoded in decoded {
        let http = &decoded.configuration.http;
        rules.extend(http.routers.values().map(|router| router.rule.clone()));
        let balancers = http.services.values().filter_map(|it| it.load_balancer.as_ref());
        found.extend(balancers.flat_map(|it| it.servers.iter().map(|it| it.url.clone())));
    }
    assert_eq!(rules.first().map(String::as_str), rule);
    assert_eq!(found, urls);
}

#[test]
fn traefik_v1_labels_create_a_router() {
    let labels = json!({
        "traefik.domain": "local", "traefik.port": "8080", "traefik.enable": "true",
        "io.rancher.container.hostname_override": "container_name",
    });
    let rule = Some("Host(`web-test.proxy-test.local`)");
    check(&web_test(&json!("healthy"), &labels), rule, &["http://10.42.0.1:8080"]);
    check(&web_test(&json!("unhealthy"), &labels), rule, &[]);
    // Without a health check there is a route, and nothing behind it.
    check(&web_test(&Value::Null, &labels), rule, &[]);
    let broken = json!({"traefik.domain": "local", "traefik.port": "http"});
    check(&web_test(&json!("healthy"), &broken), None, &[]);
    check(&web_test(&json!("healthy"), &json!({"traefik.enable": "false"})), None, &[]);
}

#[test]
fn traefik_v1_guards_apply_or_close_the_router() {
    let check = |guards: Value, expected: Option<&[&str]>| {
        let labels = testkit::json_merge::merge(json!({"traefik.port": "8080"}), guards);
        let delivery =
            translate(&web_test(&json!("healthy"), &labels), &EntryPointAliases::default());
        let http = &delivery.sources[0].content.as_ref().expect("labels").configuration.http;
        let kinds = http.routers.values().next().map(|router| {
            Vec::from_iter(router.middlewares.iter().map(|name| http.middlewares[name].kind()))
        });
        assert_eq!(kinds.as_deref(), expected, "{labels}");
    };
    let (user, office) = ("ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "192.0.2.0/24, 10.0.0.1");
    check(json!({"traefik.frontend.auth.basic": user}), Some(&["basicAuth"]));
    check(
        json!({"traefik.frontend.auth.basic.users": user, "traefik.frontend.whiteList.sourceRange": office}),
        Some(&["ipAllowList", "basicAuth"]),
    );
    check(json!({"traefik.frontend.auth.forward.address": "http://sso"}), Some(&["forwardAuth"]));
    check(json!({"traefik.frontend.auth.basic.removeHeader": "true"}), Some(&[]));
    check(json!({"traefik.frontend.whiteList.useXForwardedFor": "false"}), Some(&[]));
    check(json!({"traefik.frontend.whiteList.useXForwardedFor": "true"}), Some(&[]));
    check(json!({"traefik.admin.frontend.whiteList.sourceRange": "10.0.0.0/8"}), None);
    check(json!({"traefik.admin.frontend.auth.basic": user}), None);
    check(json!({"traefik.port": null, "traefik.frontend.auth.basic": user}), None);
    check(json!({"traefik.frontend.rule": "Host:a.org"}), Some(&[]));
    check(json!({"traefik.frontend.rule": "Host:a.org;Method:GET"}), None);
    check(json!({"traefik.admin.frontend.entryPoints": "office"}), None);
}

#[test]
fn traefik_v1_rule_limits_the_paths() {
    let host = "Host(`web-test.proxy-test`)";
    let limited = format!("({host}) && (PathPrefix(`/a`) || PathPrefix(`/b`))");
    for (matchers, expected) in [
        ("Host:a.org;PathPrefix:/", host),
        ("PathPrefixStrip:/api", host),
        ("Host:a.org; PathPrefix: /a,/b", limited.as_str()),
    ] {
        let labels = json!({"traefik.port": "8080", "traefik.frontend.rule": matchers});
        check(&web_test(&json!("healthy"), &labels), Some(expected), &["http://10.42.0.1:8080"]);
    }
}

#[test]
fn traefik_v1_entry_points_limit_the_router() {
    let check = |configured: &[&str], label: &str, expected: &[&str]| {
        let mut configuration = StaticConfiguration::default();
        for name in configured {
            let mut entry_point = config::static_config::EntryPoint::default();
            entry_point.http.tls = (*name == "websecure").then(Default::default);
            configuration.entry_points.insert((*name).to_owned(), entry_point);
        }
        let labels = json!({"traefik.port": "8080", "traefik.frontend.entryPoints": label});
        let stacks = web_test(&json!("healthy"), &labels);
        let delivery = translate(&stacks, &EntryPointAliases::new(&configuration));
        let http = &delivery.sources[0].content.as_ref().expect("labels").configuration.http;
        let router = http.routers.values().next().expect("a router");
        assert_eq!(router.entry_points, expected, "{configured:?} {label}");
    };
    check(&["web"], "office,vpn", &["office", "vpn"]);
    check(&["web", "websecure"], "http, https", &[]);
    check(&["web", "websecure"], "https,office", &["office", "websecure"]);
    check(&["web"], "https", &[]);
    check(&["http", "office"], "https", &["https"]);
}

#[test]
fn traefik_v3_labels_need_no_health_check() {
    let labels = json!({"traefik.http.routers.a.rule": "Path(`/`)"});
    check(&web_test(&Value::Null, &labels), Some("Path(`/`)"), &["http://10.42.0.1:8080"]);
    let rule = Some("Host(`web-test-Proxy-Test`)");
    check(&web_test(&Value::Null, &json!({})), rule, &["http://10.42.0.1:8080"]);
}

#[test]
fn traefik_v1_alias_and_path_labels_are_translated() {
    let labels = json!({
        "traefik.enable": "stack", "traefik.domain": "a.org, b.org", "traefik.port": "80",
        "traefik.alias": "www", "traefik.alias.fqdn": "c.org", "traefik.path.prefix": "/x",
    });
    let hosts = "Host(`proxy-test.a.org`) || Host(`www.a.org`) || Host(`proxy-test.b.org`) || \
                 Host(`www.b.org`) || Host(`c.org`)";
    let rule = format!("({hosts}) && PathPrefix(`/x`)");
    check(&web_test(&json!("healthy"), &labels), Some(&rule), &["http://10.42.0.1:80"]);
}
