//! Tests for replacing HAProxy's stats page with the dashboard, which reveals more.

use import::LineOutcome;

use crate::Translation;

fn translated(listen: &str) -> Translation {
    let text = format!("defaults\n mode http\nlisten stats\n{listen}");
    Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
}

#[test]
fn stats_page_without_auth_becomes_a_dashboard_with_a_generated_password() {
    let found = translated(" bind :8404\n stats enable\n stats uri /stats\n");
    found.line(5, LineOutcome::Close).line(6, LineOutcome::Close).has(&[
        "PathRegexp(`^/stats`)",
        "middlewares: [dashboard-password]",
        "service: api@internal",
        "users: [\"admin:$2y$10$unguessable\"]",
    ]);
    found.lacks("admin:unguessable");
    let secrets = found.import.files.iter().filter(|file| file.is_secret);
    let secrets: Vec<_> = secrets.map(|file| (file.path.as_str(), file.text.as_str())).collect();
    assert_eq!(secrets, [("dashboard-password", "admin:unguessable\n")]);
}

#[test]
fn every_dashboard_router_requires_the_password() {
    let found = translated(
        " bind :8404\n stats uri /\nfrontend web\n bind :80\n bind :81\n stats uri /\n default_backend shop\nbackend shop\n server a 10.0.0.1:80\n",
    );
    let ways = found.text.matches("service: api@internal").count();
    let locks = found.text.matches("middlewares: [dashboard-password]").count();
    assert!(ways > 0 && ways == locks, "{}", found.text);
}

#[test]
fn the_dashboard_keeps_the_realm() {
    let page = " bind :8404\n stats uri /\n stats auth ann:secret\n";
    translated(page).has(&["realm: ", "HAProxy Statistics"]);
    translated(&format!("{page} stats realm Staff\n")).has(&["realm: Staff"]);
}

#[test]
fn stats_on_loopback_need_no_password() {
    translated(" bind 127.0.0.1:8404\n stats uri /\n")
        .has(&["service: api@internal"])
        .lacks("basicAuth");
}
