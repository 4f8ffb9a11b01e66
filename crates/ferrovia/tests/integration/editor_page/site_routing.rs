//! Upstreams, paths and redirects in the site form, and saving while the API is slow.

use std::time::Duration;

use testkit::running_proxy::send_get;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use super::sites::start;
use super::{Desk, SHOP};

const HOST: &str = "shop.localhost";

/// Returns an upstream, its address and its requests.
pub(super) fn upstream() -> (MockUpstream, String, RequestLog) {
    let log = RequestLog::default();
    let server = MockUpstream::start_plaintext(UpstreamSpec::default(), &log).expect("a server");
    let address = server.address().to_string();
    (server, address, log)
}

fn take_count(log: &RequestLog, path: &str) -> usize {
    log.wait_and_take(0, Duration::ZERO).iter().filter(|it| it.path() == path).count()
}

impl Desk {
    pub(super) fn toggle_and_save(&mut self, control: &str) {
        self.reopen_site("r");
        self.click_on(&format!("[name={control}]"));
        self.save_site();
    }

    /// Delays the page's requests whose URL contains `part`, until it calls `release()`.
    pub(super) fn hold_requests(&mut self, part: &str) {
        self.browser.evaluate(&format!(
            "{{ const [send, gate] = [fetch, new Promise((open) => window.release = open)];
               window.fetch = async (url, options) => {{
                   if (String(url).includes('{part}')) await gate;
                   return send(url, options);
               }}; null }}"
        ));
    }
}

#[test]
fn site_form_weights_split_traffic_and_are_restored_after_draining() {
    let Some(mut desk) = start(SHOP) else { return };
    let (stable, canary) = (upstream(), upstream());
    let shares = |desk: &Desk| {
        (0..20).for_each(|_| assert_eq!(desk.site.get(HOST, "/page").0, "200"));
        [&stable.2, &canary.2].map(|log| take_count(log, "/page"))
    };
    desk.reopen_site("r");
    desk.press("Add upstream");
    desk.fill("Upstream", &stable.1);
    desk.fill("Upstream 2", &canary.1);
    desk.fill("Weight", "9");
    desk.browser.wait_for_text("10 % of requests");
    desk.save_site();
    assert_eq!(shares(&desk), [18, 2]);
    desk.toggle_and_save("drain-0");
    assert_eq!(shares(&desk), [0, 20]);
    desk.toggle_and_save("drain-0");
    assert_eq!(shares(&desk), [18, 2]);

    desk.reopen_site("r");
    desk.click_on("[name=health]");
    desk.fill("Path to check", "/health");
    desk.save_site();
    testkit::wait::eventually("a health check", || take_count(&canary.2, "/health") > 0);
    desk.open("sites/shop.localhost");
    desk.browser.wait_for_text("60 today");
    desk.browser.wait_for(
        "Boolean(document.querySelector('.plot path.line') && document.querySelector('.daily td'))",
    );
}

#[test]
fn path_added_in_the_site_form_uses_its_own_upstream_and_inherits_auth() {
    let Some(mut desk) = start(SHOP) else { return };
    let (_api, address, log) = upstream();
    let statuses = |desk: &Desk| ["/api/users", "/apiary"].map(|it| desk.site.get(HOST, it).0);
    desk.reopen_site("r");
    desk.click_on("[aria-label=Paths] summary");
    desk.press("Add path");
    desk.type_in(&["/api", &address]);
    desk.click_on("[name=path-strip-0]");
    desk.click_on("[name=outage]");
    desk.save_site();
    assert_eq!(statuses(&desk), ["200", "502"]);
    assert_eq!(take_count(&log, "/users"), 1);
    assert!(desk.site.get(HOST, "/").1.contains("<h1>Temporarily unavailable</h1>"));

    desk.reopen_site("r");
    desk.click_on("[name=login]");
    desk.fill("Username", "kim");
    desk.fill("Password", "correct horse");
    desk.save_site();
    assert_eq!(statuses(&desk), ["401", "401"]);

    desk.reopen_site("r");
    desk.click_on("[name=maintenance]");
    desk.fill("Message", "<b>{{ soon }}");
    desk.save_site();
    assert_eq!(statuses(&desk), ["503", "503"]);
    assert!(desk.site.get(HOST, "/api").1.ends_with("<p>&#60;b&#62;&#123;&#123; soon }}"));

    // The router's own form also changes the path. Maintenance is the first middleware.
    desk.open("editor/http/routers/r%40file");
    desk.fill("Middlewares", "");
    desk.press("Save");
    desk.browser.wait_for_text("No unsaved changes.");
    assert_eq!(statuses(&desk), ["401", "401"]);

    desk.reopen_site("r");
    desk.click_on("[title='Remove path']");
    desk.save_site();
    assert!(!desk.file("r.yml").contains("api"), "{}", desk.file("r.yml"));
    assert!(!desk.file("r.yml").contains("parentRefs"), "{}", desk.file("r.yml"));
    assert_eq!(statuses(&desk), ["401", "401"]);
}

const TOP_LEVEL_PATH: &str = "\
http:
  routers:
    r: {rule: Host(`shop.test`) && ClientIP(`127.0.0.0/8`), service: s, middlewares: [office, app]}
    r-path-api:
      rule: Host(`shop.test`) && (Path(`/api`) || PathPrefix(`/api/`))
      priority: 144
      entryPoints: [web]
      service: api
      middlewares: [own, app]
  middlewares:
    office: {ipAllowList: {sourceRange: [127.0.0.0/8]}}
    own: {basicAuth: {users: ['kim:{SHA}nkJodvVJaGQeFTymJqcWXaiNKHk=']}}
    app: {addPrefix: {prefix: /app}}
  services:
    s: {answer: {status: 200}}
    api: {answer: {status: 201}}
";

#[test]
fn saving_a_site_turns_path_routers_into_children_that_are_deleted_with_it() {
    let Some(mut desk) = start(TOP_LEVEL_PATH) else { return };
    desk.open("editor/sites/r-path-api%40file");
    desk.browser.wait_for_text("Saving turns these paths into child routers");
    desk.save_site();
    let file = desk.file("r.yml");
    assert_eq!(
        ["parentRefs", "Host(", "office"].map(|it| file.matches(it).count()),
        [2, 1, 2],
        "{file}"
    );
    assert_eq!(["/", "/api"].map(|it| desk.site.get(HOST, it).0), ["200", "401"]);

    desk.reopen_site("r");
    desk.press("Delete…");
    desk.browser.wait_for_text("r-other-paths");
    desk.press("Delete");
    desk.browser.wait_for_text("No sites yet.");
    assert!(!desk.file("r.yml").contains("parentRefs"));
}

#[test]
fn a_redirect_site_keeps_the_path_and_cannot_loop() {
    let Some(mut desk) = start(SHOP) else { return };
    let check = |desk: &Desk, path: &str, status: &str, location: &str| {
        let head = send_get(&mut desk.site.connect(), "old.localhost", path).head.expect("a head");
        assert_eq!(head.header("location"), Some(location));
        assert_eq!(desk.site.get("old.localhost", path).0, status);
    };
    desk.click_on("[name=target][value=redirect]");
    desk.fill("Domain names", "old.localhost/docs");
    desk.fill("Redirect to", "OLD.localhost/docs/new");
    desk.browser.wait_for_text("the redirect would loop");
    desk.fill("Redirect to", "new.localhost");
    desk.save_site();
    check(&desk, "/docs/a?b=1", "302", "https://new.localhost/a?b=1");
    check(&desk, "/docs.other.test", "302", "https://new.localhost/.other.test");

    desk.reopen_site("old-docs");
    desk.fill("Redirect to", "new.localhost/page");
    desk.save_site();
    for (rest, expected) in [("", ""), ("/", ""), ("/?b=1", "?b=1"), ("/a/", "/a/")] {
        let location = format!("https://new.localhost/page{expected}");
        check(&desk, &format!("/docs{rest}"), "302", &location);
    }

    desk.reopen_site("old-docs");
    desk.click_on("[name=permanent]");
    desk.click_on("[name=keep-path]");
    desk.save_site();
    check(&desk, "/docs/a?b=1", "301", "https://new.localhost/page");
    desk.open("sites");
    desk.browser.wait_for_text("14 today");
}

#[test]
fn save_completes_after_navigating_away_and_slow_page_shows_a_loading_state() {
    let Some(mut desk) = start(SHOP) else { return };
    for (upstream, outcome, status) in
        [("ftp://127.0.0.1:1", "was not saved", "502"), ("http://127.0.0.1:1", "was saved", "403")]
    {
        desk.reopen_site("r");
        desk.hold_requests("edit/preview");
        desk.click_on("[name=from]");
        desk.fill("Allowed IP ranges", "10.0.0.0/8");
        desk.fill("Upstream", upstream);
        desk.browser.wait_for_text("Checking your changes…");
        desk.press("Save");
        desk.open("sites");
        desk.browser.wait_for_text("Edit shop.localhost: saving…");
        desk.browser.evaluate("release()");
        desk.browser.wait_for_text(outcome);
        assert_eq!(desk.site.get(HOST, "/").0, status);
    }
    desk.hold_requests("edit/history");
    desk.open("editor/history");
    desk.browser.wait_for_text("Loading…");
    desk.browser.evaluate("release()");
    desk.browser.wait_for_text("Added an IP allowlist to shop.localhost.");
}
