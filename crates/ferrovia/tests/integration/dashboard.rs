//! The dashboard in a real browser.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Stdio};

use serde_json::json;
use testkit::browser::{self, Browser};
use testkit::certificates::TestPki;
use testkit::ports::ReservedPort;
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir::TempDir;

use crate::binary::{ferrovia, ferrovia_command, start_proxy};

/// `ferrovia quickstart` in a directory of its own.
struct QuickStart {
    process: Child,
    directory: TempDir,
    web: SocketAddr,
    dashboard: String,
    _port: ReservedPort,
}

impl QuickStart {
    fn start() -> Self {
        let port = ReservedPort::reserve().expect("a free port");
        let directory = TempDir::new("test");
        let mut process = ferrovia_command()
            .args(["quickstart", &format!("--port={}", port.number())])
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("ferrovia starts");
        let output = process.stdout.take().expect("piped");
        let mut lines = BufReader::new(output).lines().map(|line| line.expect("text"));
        let told = lines
            .find_map(|line| line.trim().strip_prefix("The dashboard is at ").map(str::to_owned));
        // What else it writes has to go somewhere.
        std::thread::spawn(move || lines.for_each(drop));
        let dashboard = told.expect("the dashboard's address is printed");
        let web = port.address();
        Self { process, directory, web, dashboard, _port: port }
    }

    fn change(&self, from: &str, to: &str) {
        let file = self.directory.join("quickstart/routes.yml");
        let text = fs::read_to_string(&file).expect("the routes");
        assert!(text.contains(from), "{from:?} stands in the routes");
        fs::write(file, text.replace(from, to)).expect("a written file");
    }
}

impl Drop for QuickStart {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn quickstart_dashboard_shows_traffic_and_config_errors() {
    let Some(mut browser) = Browser::start() else { return };
    let quick_start = QuickStart::start();
    browser.navigate(&quick_start.dashboard);
    browser.wait_for_text("No issues detected.");

    // The traffic they send shows up, and leads to the way it takes.
    assert_eq!(get(quick_start.web, "localhost", "/hello").0, "200");
    browser.wait_for(r#"document.querySelector("tbody a[href$='hello%40file']")"#);
    browser.evaluate(r#"document.querySelector("tbody a[href$='hello%40file']").click()"#);
    browser.wait_for_text("PathPrefix(`/`)");
    browser.wait_for_text("Defined in quickstart/routes.yml:4:5");
    browser.wait_for(r#"document.querySelectorAll(".branches .station.idle").length === 2"#);
    browser.evaluate("history.back()");

    // The file they break shows up with its line, and requests are answered as before.
    quick_start.change("rule: PathPrefix(`/`)", "rul: PathPrefix(`/`)");
    browser.wait_for_text("quickstart/routes.yml:5:7");
    browser.wait_for_text("rul: PathPrefix(`/`)");
    browser.wait_for_text("did you mean \"rule\"?");
    assert_eq!(get(quick_start.web, "localhost", "/hello").0, "200");

    // Mending it clears it.
    quick_start.change("rul: PathPrefix(`/`)", "rule: PathPrefix(`/`)");
    browser.wait_for_text("No issues detected.");
    assert_eq!(browser.take_page_errors(), Vec::<String>::new());
}

/// A name that would be a script, if it were ever taken for markup.
const HOSTILE: &str = "<img src=x onerror=document.title=name>";

/// A site with something on every page, and names that are not nice.
fn busy_site() -> RunningProxy {
    let file = format!(
        "http:
  routers:
    r: {{rule: 'PathPrefix(`/`)', service: s, middlewares: [users, {HOSTILE:?}]}}
    {HOSTILE:?}: {{rule: 'Host(`h`) && Header(`x`, `{HOSTILE}`)', service: {HOSTILE:?}}}
    broken: {{rule: 'Hots(`{HOSTILE}`)', service: s}}
  middlewares:
    users: {{basicAuth: {{users: ['me:$2y$05$c0R5A9dOdUYEjRpdEvBqh.L5xLmhC0Bn3Tj6SpR4yOBc2BMuS1ZB6']}}}}
    {HOSTILE:?}: {{headers: {{customRequestHeaders: {{X-A: {HOSTILE:?}}}}}}}
  services:
    s: {{weighted: {{services: [{{name: {HOSTILE:?}, weight: 2}}]}}}}
    {HOSTILE:?}: {{loadBalancer: {{servers: [{{url: 'http://127.0.0.1:9'}}], healthCheck: {{path: /h}}}}}}
tcp:
  routers: {{r: {{entryPoints: [web], rule: 'HostSNI(`db`)', service: db, tls: {{}}}}}}
  services: {{db: {{loadBalancer: {{servers: [{{address: '127.0.0.1:9'}}]}}}}}}
udp:
  routers: {{dns: {{entryPoints: [dns], service: a-resolver}}}}
  services: {{a-resolver: {{loadBalancer: {{servers: [{{address: '127.0.0.100:10053'}}]}}}}}}
"
    );
    ferrovia().entry_point("dns", json!({"address": "127.0.0.1:0/udp"})).routes(&file).start()
}

/// Every page, as what follows the `#` of its address, and a text that it shows.
fn pages() -> Vec<(String, &'static str)> {
    let hostile = "%3Cimg%20src%3Dx%20onerror%3Ddocument.title%3Dname%3E%40file";
    vec![
        ("/".to_owned(), "Recent events"),
        ("/http/routers".to_owned(), "broken@file"),
        ("/http/routers/r%40file".to_owned(), "http://127.0.0.1:9"),
        (format!("/http/routers/{hostile}"), "http://127.0.0.1:9"),
        ("/http/services".to_owned(), "loadbalancer"),
        (format!("/http/services/{hostile}"), "flushInterval"),
        ("/http/middlewares".to_owned(), "basicAuth"),
        ("/http/middlewares/users%40file".to_owned(), "redacted"),
        ("/servers".to_owned(), "http://127.0.0.1:9"),
        ("/tcp/servers".to_owned(), "db@file"),
        ("/tcp/services/db%40file".to_owned(), "127.0.0.1:9"),
        ("/udp/services/a-resolver%40file".to_owned(), "Sessions"),
        ("/certificates".to_owned(), "No certificates configured."),
        ("/diagnostics".to_owned(), "Hots"),
        ("/diagnostics/unknown-key".to_owned(), "is unknown at this position"),
        ("/requests?router=%3Cb%3E".to_owned(), "Router: <b>"),
        ("/changes".to_owned(), " applied"),
        ("/explain?url=http%3A%2F%2Fh%2F".to_owned(), "Entry point"),
    ]
}

#[test]
fn every_page_fits_a_phone_and_escapes_html_in_names() {
    let Some(mut browser) = Browser::start() else { return };
    let site = busy_site();
    browser.resize(375, 812);
    for (page, text) in pages() {
        browser.navigate(&format!("http://{}/dashboard/#{page}", site.api()));
        browser.wait_for_text(text);
        let seen = browser.evaluate(
            "({ images: document.querySelectorAll('main img').length, title: document.title,
                isWider: document.documentElement.scrollWidth > innerWidth,
                hash: document.body.innerText.includes('$2y$') })",
        );
        let title = seen["title"].as_str().expect("a title");
        assert!(title.ends_with(" · Ferrovia"), "{page}: a name was run: {title}");
        let expected = json!({"images": 0, "title": title, "isWider": false, "hash": false});
        assert_eq!(seen, expected, "{page}");
    }
    assert_eq!(browser.take_page_errors(), Vec::<String>::new());
}

#[test]
fn no_page_has_serious_accessibility_violations() {
    let Some(axe) = browser::require_axe_core() else { return };
    let Some(mut browser) = Browser::start() else { return };
    let site = busy_site();
    // The page itself would not let anything else in.
    browser.call("Page.setBypassCSP", json!({"enabled": true}));
    for colours in ["light", "dark"] {
        browser.set_color_scheme(colours);
        browser.navigate("about:blank");
        browser.navigate(&format!("http://{}/dashboard/", site.api()));
        browser.evaluate(&axe);
        for (page, text) in pages() {
            browser.evaluate(&format!("location.hash = {}", json!(page)));
            browser.wait_for_text(text);
            let found = browser.evaluate(
                "axe.run({ resultTypes: ['violations'] }).then(({ violations }) => violations
                    .filter(({ impact }) => impact === 'serious' || impact === 'critical')
                    .map(({ id, nodes }) => [id, nodes.map(({ html, failureSummary }) => [html, failureSummary])]))",
            );
            assert_eq!(found, json!([]), "{page}, {colours}: {found:#}");
        }
    }
}

#[test]
fn ten_thousand_routers_are_paginated_and_searchable() {
    let Some(mut browser) = Browser::start() else { return };
    let site = busy_site();
    browser.navigate(&format!("http://{}/dashboard/#/http/routers", site.api()));
    browser.wait_for_text("broken@file");
    // The page sees them come.
    let mut file = "http:\n  routers:\n".to_owned();
    for number in 0..10_000 {
        let _ = writeln!(file, "    r{number}: {{rule: 'Host(`r{number}.org`)', service: s}}");
    }
    site.replace_file("many.yml", &file);
    browser.wait_for_text("1–50 of 10,00");

    // Opened anew, it gets no more than what is seen.
    browser.navigate("about:blank");
    let (before, _) = browser.transfer_stats();
    browser.navigate(&format!("http://{}/dashboard/#/http/routers", site.api()));
    browser.wait_for_text("1–50 of 10,00");
    let (after, requests) = browser.transfer_stats();
    assert!(after - before < 200_000, "{} bytes, {requests} requests in all", after - before);
    let elements = browser.evaluate("document.querySelectorAll('*').length");
    assert!(elements.as_u64().expect("a number") < 2_000, "{elements} elements");

    // Search finds one of them by its rule, without a pointer.
    browser.press_key("/");
    browser.wait_for("document.querySelector('#search').open");
    browser.type_text("r9876.org");
    browser.wait_for("document.querySelectorAll('.results a').length === 1");
    browser.press_key("Enter");
    browser.wait_for(r#"document.querySelector("h1").textContent === "r9876@file""#);
}

#[test]
fn connection_warning_is_shown_while_offline() {
    let Some(mut browser) = Browser::start() else { return };
    let site = busy_site();
    browser.navigate(&format!("http://{}/dashboard/", site.api()));
    browser.wait_for_text("Recent events");
    let network = |offline: bool| json!({"offline": offline, "latency": 0, "downloadThroughput": -1, "uploadThroughput": -1});
    browser.call("Network.emulateNetworkConditions", network(true));
    browser.wait_for_text("Cannot connect to Ferrovia.");
    browser.call("Network.emulateNetworkConditions", network(false));
    browser.wait_for("!document.body.innerText.includes('Cannot connect to Ferrovia.')");
}

#[test]
fn failing_upstream_and_expired_certificate_are_shown_as_errors() {
    let Some(mut browser) = Browser::start() else { return };
    let directory = TempDir::new("test");
    let mut certificates = TestPki::new(directory.path());
    let issued = certificates.issue_with_validity("b.test", -10, -2).expect("a certificate");
    let file = format!(
        "http:
  routers:
    r: {{rule: 'PathPrefix(`/`)', service: s}}
    secure: {{rule: 'Host(`b.test`)', service: s, tls: {{}}}}
  services: {{s: {{loadBalancer: {{servers: [{{url: 'http://127.0.0.1:1'}}]}}}}}}
tls: {{certificates: [{{certFile: {}, keyFile: {}}}]}}
",
        issued.certificate_path.display(),
        issued.key_path.display()
    );
    let site = ferrovia().directory(directory).routes(&file).start();
    assert_eq!(site.get("a.org", "/").0, "502");
    let page = |page: &str| format!("http://{}/dashboard/#{page}", site.api());
    browser.resize(390, 844);
    browser.navigate(&page("/servers"));
    browser.wait_for_text("last failure");
    // A phone has no room for the column, but for the service.
    browser.wait_for("document.querySelector('tbody .only-narrow a').checkVisibility()");
    browser.wait_for("document.querySelector('#findings:not(.of-warnings):not([hidden])')");
    browser.evaluate("location.hash = '/http/routers/r%40file'");
    browser.wait_for("document.querySelector('.branches .station.error')");

    // A URL in the search leads to its explanation.
    browser.press_key("/");
    browser.wait_for("document.querySelector('#search').open");
    browser.type_text("http://a.org/x");
    browser.wait_for("document.querySelector('.results a[href*=explain]')");
    browser.press_key("Enter");
    browser.wait_for("document.querySelector('.verdict.warning')");
    browser.wait_for_text("but a request failed");
    browser.evaluate("location.hash = '/explain?url=https%3A%2F%2Fb.test%2F'");
    browser.wait_for("document.querySelector('.verdict.error')");
    browser.wait_for_text("Certificate expired on ");
    browser.press_key("/");
    browser.wait_for("document.querySelector('#search').open");
    browser.evaluate("history.back()");
    browser.wait_for("!document.querySelector('#search').open");
    assert_eq!(browser.take_page_errors(), Vec::<String>::new());
}

/// The routers have the same name, and only that for TCP has a fault. The HTTP service has one too.
const BOTH_PROTOCOLS: &str = "
http:
  routers:
    r: {rule: 'Host(`a.org`)', service: good}
    other: {rule: 'Host(`b.org`)', service: odd}
  services:
    good: {loadBalancer: {servers: [{url: 'http://127.0.0.1:9'}]}}
    odd: {loadBalancer: {serversTransport: none, servers: [{url: 'http://127.0.0.1:9'}]}}
tcp:
  routers:
    r: {entryPoints: [web], rule: 'HostSNI(`a.org`)', service: none, tls: {}}
    db: {entryPoints: [web], rule: 'HostSNI(`db`)', service: db, tls: {}}
  services:
    db: {loadBalancer: {healthCheck: {interval: 100ms}, servers: [{address: '127.0.0.1:1'}]}}
";

#[test]
fn tcp_errors_are_shown_and_not_attributed_to_http_objects() {
    let Some(mut browser) = Browser::start() else { return };
    let site = start_proxy(BOTH_PROTOCOLS);
    let found = get(site.api(), "x", "/api/search?search=127.0.0.1:1").1;
    assert!(found.contains("\"protocol\":\"tcp\""), "{found}");
    let mut open = |page: &str, script: &str| {
        browser.navigate("about:blank");
        browser.navigate(&format!("http://{}/dashboard/#{page}", site.api()));
        browser.wait_for(script);
    };
    let down = "document.querySelector('.attention-list a[href=\"#/tcp/services/db%40file\"]')";
    open("/", down);
    open("/", "document.querySelector('.changes a[href=\"#/tcp/services/db%40file\"]')");
    open("/tcp/servers?status=DOWN", "document.querySelectorAll('tbody tr').length === 1");
    // The way of a request is drawn after the findings.
    let is_broken =
        "document.querySelector('.findings .finding') && document.querySelector('.line')";
    open("/tcp/routers/r%40file", is_broken);
    let is_clean = "document.querySelector('.branches') && !document.querySelector('.finding')";
    open("/http/routers/r%40file", is_clean);
    let text = "document.body.innerText.includes('Its servers receive no requests')";
    open("/http/services/odd%40file", text);
    // The page of the TCP router asks for its service, and the browser logs every 404.
    let mut complaints = browser.take_page_errors();
    complaints.retain(|it| !it.contains("/api/tcp/services/none%40file"));
    assert_eq!(complaints, Vec::<String>::new());
}
