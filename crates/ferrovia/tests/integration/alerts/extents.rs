//! Alerts about a server, a route or a whole site.

use std::time::Duration;

use testkit::wait::eventually_within;

use super::*;

/// Waits for an alert, and compares the extents and states of all so far.
#[track_caller]
fn expect(hook: &HttpReceiver, expected: &[&str]) {
    eventually_within("the alerts arrive", TIMEOUT, || hook.alerts().len() >= expected.len());
    let summary =
        |alert: &Value| format!("{} {}", alert["extent"], alert["state"]).replace('"', "");
    assert_eq!(Vec::from_iter(hook.alerts().iter().map(summary)), expected);
}

fn site(name: &str, rule: &str, upstreams: &[&HttpReceiver]) -> String {
    let servers = Vec::from_iter(upstreams.iter().map(|it| json!({"url": it.url()})));
    let router = json!({"rule": rule, "service": name});
    let service = json!({"loadBalancer": {"servers": servers}});
    json!({"http": {"routers": {name: router}, "services": {name: service}}}).to_string()
}

#[test]
fn failing_staging_route_neither_is_nor_hides_an_outage_of_the_site() {
    let [upstream, staging, hook] = [(); 3].map(|()| HttpReceiver::start());
    let node = Node::start(&upstream, webhook(&hook), json!({}));
    node.wait_for("/api/sites", "responds with status 200");
    staging.respond_with(500);
    let rule = format!("{SHOP} && ClientIP(`127.0.0.9`)");
    node.directory.replace("dynamic/more.yml", site("staging", &rule, &[&staging]));
    let steps = ["route firing", "site firing", "site recovered", "route removed"];
    expect(&hook, &steps[..1]);
    assert!(hook.has_received("router `staging@file` was added") && hook.has_received("more.yml"));
    assert!(!hook.has_received("127.0.0.9"));
    upstream.respond_with(500);
    expect(&hook, &steps[..2]);
    upstream.respond_with(200);
    expect(&hook, &steps[..3]);
    node.directory.replace("dynamic/more.yml", site("other", "Host(`other`)", &[&upstream]));
    expect(&hook, &steps);
}

#[test]
fn failing_server_is_a_warning_that_a_destination_can_turn_off() {
    let [good, bad, hook, pager] = [(); 4].map(|()| HttpReceiver::start());
    let destinations =
        json!({"hook": {"url": hook.url()}, "pager": {"url": pager.url(), "warnings": false}});
    let node = Node::start(&good, destinations, json!({"siteChecks": null}));
    node.directory.replace("dynamic/r.yml", site("pair", SHOP, &[&good, &bad]));
    node.wait_for("/api/rawdata", "pair@file");
    let visit_until = |count| {
        eventually_within("an alert arrives", TIMEOUT, || {
            get(node.ports[0].address(), "shop.localhost", "/");
            hook.alerts().len() >= count
        })
    };
    bad.respond_with(500);
    visit_until(1);
    assert_eq!(hook.alerts()[0]["severity"], "warning");
    node.wait_for("/metrics", "ferrovia_alerts{kind=\"site\"} 0");
    let labels = format!("service=\"pair@file\",url=\"{}\"", bad.url());
    node.wait_for("/metrics", &format!("ferrovia_service_server_errors_total{{{labels}}} "));
    bad.respond_with(200);
    visit_until(2);
    node.directory.replace("dynamic/r.yml", site("pair", SHOP, &[]));
    expect(&hook, &["server firing", "server recovered", "site firing"]);
    pager.expect(&[DOWN]);
}

#[test]
fn empty_service_is_an_outage_only_if_it_lost_its_servers_even_after_a_restart() {
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let mut node = Node::start(&upstream, webhook(&hook), json!({}));
    node.directory.replace("dynamic/closed.yml", site("closed", "Host(`closed`)", &[]));
    node.directory.replace("dynamic/other.yml", site("other", "Path(`/`)", &[]));
    node.wait_for("/api/sites/closed", "The service has no servers");
    node.directory.replace("dynamic/r.yml", site("s", SHOP, &[]));
    expect(&hook, &["site firing"]);
    node.process.take().expect("a running node").stop().expect("a shutdown");
    node.restart();
    node.wait_for("/api/sites/shop.localhost", "has lost its servers");
    node.directory.replace("dynamic/r.yml", site("s", SHOP, &[&upstream]));
    expect(&hook, &["site firing", "site recovered"]);
    node.wait_for("/api/alerts", "[]");
}

#[test]
fn path_with_a_fixed_error_hides_no_outage_of_another_path() {
    let [upstream, api, hook] = [(); 3].map(|()| HttpReceiver::start());
    let node = Node::start(&upstream, webhook(&hook), json!({}));
    api.respond_with(HttpReceiver::BROKEN);
    let rule = "Host(`paths`) && PathPrefix(`/api/v2`)";
    let mut file: Value = site("api", rule, &[&api]).parse().expect("JSON");
    file["http"]["routers"]["old"] =
        json!({"rule": "Host(`paths`) && PathPrefix(`/old`)", "service": "retired"});
    file["http"]["services"]["retired"] = json!({"answer": {"status": 503}});
    file["http"]["services"]["api"]["loadBalancer"]["healthCheck"] =
        json!({"path": "/", "interval": "100ms"});
    node.directory.replace("dynamic/paths.yml", file.to_string());
    expect(&hook, &["site firing"]);
}

#[test]
fn failure_of_most_servers_is_an_error() {
    let [good, one, two, hook] = [(); 4].map(|()| HttpReceiver::start());
    let destinations = json!({"pager": {"url": hook.url(), "warnings": false}});
    let node = Node::start(&good, destinations, json!({"siteChecks": null}));
    one.respond_with(500);
    two.respond_with(500);
    node.directory.replace("dynamic/r.yml", site("three", SHOP, &[&good, &one, &two]));
    eventually_within("an alert arrives", TIMEOUT, || {
        get(node.ports[0].address(), "shop.localhost", "/");
        !hook.alerts().is_empty()
    });
    assert_eq!(hook.alerts()[0]["severity"], "error");
}

#[test]
fn standby_raises_no_warning_until_it_stops_responding() {
    let [primary, standby, hook] = [(); 3].map(|()| HttpReceiver::start());
    let node = Node::start(&primary, webhook(&hook), json!({"siteChecks": null}));
    standby.respond_with(503);
    let mut file: Value = site("pair", SHOP, &[&primary, &standby]).parse().expect("JSON");
    file["http"]["services"]["pair"]["loadBalancer"]["healthCheck"] =
        json!({"path": "/", "interval": "100ms", "allowStandby": true});
    node.directory.replace("dynamic/r.yml", file.to_string());
    node.wait_for("/api/sites/shop.localhost", "upstream-down");
    standby.respond_with(200);
    node.wait_for("/api/sites/shop.localhost", "\"state\":\"ok\"");
    primary.respond_with(503);
    node.wait_for("/api/sites/shop.localhost", "upstream-down");
    // By the end of another site's outage, a warning about the switchover would have arrived.
    node.directory.replace("dynamic/other.yml", site("other", "Host(`other`)", &[&standby]));
    node.wait_for("/api/rawdata", "other@file");
    node.directory.replace("dynamic/other.yml", site("other", "Host(`other`)", &[]));
    expect(&hook, &["site firing"]);
    node.directory.replace("dynamic/other.yml", site("other", "Host(`other`)", &[&standby]));
    expect(&hook, &["site firing", "site recovered"]);
    primary.respond_with(HttpReceiver::BROKEN);
    expect(&hook, &["site firing", "site recovered", "server firing"]);
}

#[test]
fn dead_server_of_a_status_fallback_raises_a_warning_while_the_primary_fails() {
    let [primary, working, dead, hook] = [(); 4].map(|()| HttpReceiver::start());
    let node = Node::start(&primary, webhook(&hook), json!({"siteChecks": null}));
    primary.respond_with(503);
    dead.respond_with(HttpReceiver::BROKEN);
    let mut file: Value = site("spare", SHOP, &[&working, &dead]).parse().expect("JSON");
    file["http"]["routers"]["spare"]["service"] = json!("both");
    let services = &mut file["http"]["services"];
    services["spare"]["loadBalancer"]["healthCheck"] = json!({"path": "/", "interval": "100ms"});
    services["main"] = json!({"loadBalancer": {"servers": [{"url": primary.url()}]}});
    services["both"] = json!({"failover": {
        "service": "main", "fallback": "spare", "errors": {"status": ["500-599"]},
    }});
    node.directory.replace("dynamic/r.yml", file.to_string());
    node.wait_for("/api/rawdata", "both@file");
    let address = dead.url().split('/').nth(2).expect("an address").to_owned();
    eventually_within("the warning", TIMEOUT, || {
        get(node.ports[0].address(), "shop.localhost", "/");
        hook.has_received(&address)
    });
}

#[test]
fn alert_about_a_certificate_hides_no_later_crash() {
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let node = Node::start(&upstream, webhook(&hook), json!({}));
    let mut pki = TestPki::new(node.directory.path());
    let expired = pki.issue_with_validity("shop.localhost", -90, -2).expect("a certificate");
    let mut file: Value = routes(&upstream).parse().expect("JSON");
    file["http"]["routers"]["r"]["tls"] = json!({});
    let pair = json!({"certFile": expired.certificate_path, "keyFile": expired.key_path});
    file["tls"] = json!({"certificates": [pair]});
    node.directory.replace("dynamic/r.yml", file.to_string());
    let causes = || {
        let alerts = hook.alerts().into_iter().filter(|alert| alert["kind"] == "site");
        Vec::from_iter(alerts.map(|alert| format!("{} {}", alert["state"], alert["cause"])))
    };
    eventually_within("the certificate is reported", TIMEOUT, || !causes().is_empty());
    upstream.respond_with(500);
    eventually_within("the crash is reported", TIMEOUT, || causes().len() > 1);
    let [first, second] = <[String; 2]>::try_from(causes()).expect("two alerts");
    assert!(first.contains("expired") && second.contains("firing"), "{first} {second}");
    assert!(second.contains("status 500"), "{second}");
}

const SHOP: &str = "Host(`shop.localhost`)";
const TIMEOUT: Duration = Duration::from_secs(60);
