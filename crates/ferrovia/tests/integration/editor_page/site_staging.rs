//! Staging and limits in the site form, and the figures on a site's page.

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::running_proxy::status_and_body;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use super::sites::start;
use super::{Desk, SHOP};
use crate::binary::ferrovia;

const HOST: &str = "shop.localhost";

/// Starts an upstream that returns its name. `/slow` fails after a while.
fn release(name: &str) -> MockUpstream {
    let slow = MockReply {
        path: Some("/slow".into()),
        status: Some(500),
        delay_ms: 1000,
        ..Default::default()
    };
    let page =
        MockReply { headers: vec!["Cache-Control: max-age=300".into()], ..Default::default() };
    let spec = UpstreamSpec { name: name.into(), reply: vec![slow, page], ..Default::default() };
    MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
}

impl Desk {
    /// Serves and caches `production`, and leaves the form open with staging turned on.
    fn begin_staging(&mut self, production: &MockUpstream, staging: &str) {
        self.reopen_site("r");
        self.fill("Upstream", &production.address().to_string());
        self.click_on("[name=cache]");
        self.save_site();
        assert_eq!(self.visit("/", "").0, "old");
        self.reopen_site("r");
        self.click_on("[name=staging]");
        self.fill("Staging upstream", staging);
    }

    fn end_staging(&mut self, action: &str, button: &str) {
        self.open("sites/shop.localhost");
        self.click_on(&format!(".site-staging [href$={action}]"));
        self.press(button);
        self.browser.wait_for_text("Daily totals");
        assert!(!self.file("r.yml").contains("Staging"), "{}", self.file("r.yml"));
    }

    /// Returns the body, and the cookie that the response sets.
    fn visit(&self, path: &str, cookie: &str) -> (String, String) {
        let mut connection = self.site.connect();
        connection.send(
            format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\nCookie: {cookie}\r\n\r\n").as_bytes(),
        );
        let response = connection.read_raw_response("GET", b"", b"");
        let cookie =
            response.head.as_ref().and_then(|it| it.header("Set-Cookie")?.split(';').next());
        (status_and_body(&response).1, cookie.unwrap_or_default().to_owned())
    }

    fn wait_for_match(&mut self, selector: &str, regex: &str) {
        self.browser
            .wait_for(&format!("/{regex}/.test(document.querySelector('{selector}')?.innerText)"));
    }
}

#[test]
fn share_of_users_stays_on_staging_until_go_back() {
    let Some(mut desk) = start(SHOP) else { return };
    let (old, new) = (release("old"), release("new"));
    desk.begin_staging(&old, &new.address().to_string());
    desk.save_site();
    let users = Vec::from_iter((0..20).map(|_| desk.visit("/", "")));
    let testers = Vec::from_iter(users.iter().filter(|(body, _)| body == "new"));
    assert_eq!(testers.len(), 2);
    users.iter().for_each(|(body, cookie)| assert_eq!(desk.visit("/", cookie).0, *body));

    desk.visit("/slow", &testers[0].1);
    desk.open("sites/shop.localhost");
    desk.wait_for_match(".site-staging", r"10 % of the users[^]*5xx errors\s+0 %\s+\d\d %");
    desk.wait_for_match(".site-timings", r"Servers[^]*Slowest paths[^]*\/slow\s+1\s+100 % 5xx");
    desk.visit("/later", &testers[0].1);
    desk.click_on(&format!(".server-name[href*='{}']", new.address().port()));
    desk.browser.wait_for_text("5 requests in memory");
    desk.wait_for_match(".request-table tbody tr", r"\d s$");
    desk.fill("Slower than", "1h");
    desk.browser.wait_for_text("No matching requests.");

    desk.end_staging("go-back", "Go back");
    users.iter().for_each(|(_, cookie)| assert_eq!(desk.visit("/", cookie).0, "old"));
}

#[test]
fn promote_warns_of_a_release_that_fails_before_any_user_has_met_it() {
    let Some(mut desk) = start(SHOP) else { return };
    let reply = vec![MockReply { status: Some(500), ..Default::default() }];
    let spec = UpstreamSpec { reply, ..Default::default() };
    let broken = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    let old = release("old");
    desk.begin_staging(&old, &broken.address().to_string());
    desk.save_site();
    desk.open("editor/sites/r%40file/promote");
    desk.wait_for_match(".notice", r"Staging is failing[^]*status 500");
}

#[test]
fn promote_runs_the_health_check_of_production_on_the_new_servers() {
    let Some(mut desk) = start(SHOP) else { return };
    let missing =
        MockReply { path: Some("/health".into()), status: Some(404), ..Default::default() };
    let spec = UpstreamSpec { reply: vec![missing], ..Default::default() };
    let new = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    let old = release("old");
    desk.begin_staging(&old, &new.address().to_string());
    desk.click_on("[name=health]");
    desk.fill("Path to check", "/health");
    desk.click_on("[name=staging-health]");
    desk.save_site();
    desk.open("editor/sites/r%40file/promote");
    desk.wait_for_match(".outage", r"The new health check fails[^]*404");
    assert_eq!(desk.browser.evaluate("document.querySelector('.panel .main').disabled"), true);
    desk.click_on("[name=confirm-health-check]");
    desk.browser.wait_for("!document.querySelector('.panel .main').disabled");
}

#[test]
fn listed_address_gets_production_while_staging_is_down_and_promote_moves_all() {
    let Some(mut desk) = start(SHOP) else { return };
    let (old, new) = (release("old"), release("new"));
    let closed = ReservedPort::reserve().expect("a free port");
    desk.begin_staging(&old, &closed.address().to_string());
    desk.browser.evaluate("document.querySelector('[name=staging-for]').value = 'addresses'");
    desk.click_on("[name=staging-health]");
    desk.fill("Client addresses", "127.0.0.1");
    desk.browser.wait_for_text("refuses connections.");
    desk.save_site();
    eventually("production", || desk.visit("/", "").0 == "old");
    desk.open("editor/sites/r%40file/promote");
    desk.browser.wait_for_text("Staging is failing");
    desk.browser.wait_for("document.querySelector('.panel .main').disabled");
    desk.click_on("[name=confirm-failing]");
    desk.browser.wait_for_text("Preview: promoted staging of shop.localhost.");

    desk.reopen_site("r");
    desk.browser.wait_for("document.querySelector('.fold [href$=\"r%40file/promote\"]')");
    desk.fill("Staging upstream", &new.address().to_string());
    desk.save_site();
    eventually("staging", || desk.visit("/", "").0 == "new");
    desk.end_staging("promote", "Promote");
    assert_eq!(desk.visit("/", "").0, "new");
    assert!(!desk.file("r.yml").contains(&old.address().to_string()));
}

#[test]
fn site_form_limits_a_path_and_the_bandwidth_and_blocks_addresses() {
    let Some(mut desk) = start(SHOP) else { return };
    let statuses = |desk: &Desk| ["/login", "/login/a", "/"].map(|it| desk.site.get(HOST, it).0);
    desk.reopen_site("r");
    desk.click_on("[name=limit]");
    desk.fill("Limited paths", "/login");
    desk.fill("Requests per client", "1");
    desk.click_on("[name=bandwidth]");
    desk.fill("Download, in bytes per second", "2M");
    desk.save_site();
    assert_eq!(statuses(&desk), ["502", "429", "502"]);
    assert!(desk.file("r.yml").contains("2M"));
    desk.reopen_site("r");
    desk.click_on("[name=blocked]");
    desk.fill("Blocked IP ranges", "127.0.0.0/8");
    desk.save_site();
    assert_eq!(statuses(&desk), ["403"; 3]);
}

#[test]
fn public_ca_is_not_preselected_for_a_private_name() {
    let port = ReservedPort::reserve().expect("a free port");
    // No router uses the resolver, so it sends no request.
    let resolvers = json!({"public": {"acme": {"tlsChallenge": {}}}});
    let builder = ferrovia().entry_point("websecure", json!({"address": port.address()}));
    let builder = builder.settings(json!({"certificatesResolvers": resolvers})).routes(SHOP);
    let Some(mut desk) = Desk::start_with(builder) else { return };
    desk.begin();
    for (name, expected) in [("nas.home.arpa", "own"), ("example.org", "resolver:public")] {
        desk.fill("Domain names", name);
        desk.browser
            .wait_for(&format!("document.querySelector('[name=https]').value === '{expected}'"));
    }
}
