//! Search, Explain, and the links and tags that lead to an answer.

use serde_json::json;
use testkit::certificates::TestPki;
use testkit::ports::ReservedPort;
use testkit::temp_dir::TempDir;

use super::Desk;
use crate::binary::ferrovia;

const ROUTES: &str = r"
http:
  routers:
    r: {rule: Host(`shop.home.test`), service: s, tls: {}, entryPoints: [websecure], middlewares: [both]}
    tools: {rule: 'HostRegexp(`^(www\.)?[a-z0-9-]+\.tools\.test$`)', service: s, entryPoints: [web]}
    closed: {rule: Host(`closed.test`), service: s, middlewares: [closed]}
    paused: {rule: Host(`paused.test`), service: s, middlewares: [paused]}
    trial: {rule: Host(`trial.test`), service: split}
    docs: {rule: Host(`docs.test`) && Path(`/a`), service: s}
{{ range $i := until 120 }}
    app{{ $i }}: {rule: Host(`application-number-{{ $i }}.example.test`), service: s}
    a-app{{ $i }}: {rule: Host(`alias-{{ $i }}.example.test`), service: s}
{{ end }}
  middlewares:
    both: {chain: {middlewares: [limit, block]}}
    limit: {rateLimit: {average: 100}}
    block: {denyip: {ipDenyList: [192.0.2.1]}}
    closed: {respond: {status: 403}}
    paused: {respond: {status: 503}}
  services:
    s: {answer: {status: 200}}
    new: {answer: {status: 200}}
    split: {description: Staging of a site., weighted: {services: [{name: s}, {name: new}]}}
";

fn start() -> Option<Desk> {
    let directory = TempDir::new("test");
    let mut certificates = TestPki::new(directory.path());
    let issued = certificates.issue("*.home.test").expect("a certificate");
    let [certificate, key] = [&issued.certificate_path, &issued.key_path].map(|it| it.display());
    let file =
        format!("{ROUTES}tls: {{certificates: [{{certFile: {certificate}, keyFile: {key}}}]}}\n");
    let port = ReservedPort::reserve().expect("a free port");
    let builder = ferrovia().entry_point("websecure", json!({"address": port.address()}));
    Desk::start_with(builder.directory(directory).routes(&file))
}

#[test]
fn links_and_search_lead_to_the_answer() {
    let Some(mut desk) = start() else { return };
    desk.open("http/routers/r%40file");
    desk.browser.wait_for("!!document.querySelector('.line [href=\"#/sites/shop.home.test\"]')");
    desk.browser.wait_for("!!document.querySelector('.line [href$=\"limit%40file\"]')");
    desk.browser.click_when_present(".line [href^='#/certificates']");
    desk.browser.wait_for_text("*.home.test");
    desk.open("http/middlewares/both%40file");
    desk.browser.click_when_present("main [href$='block%40file']");
    desk.browser.wait_for_text("192.0.2.1");

    for name in ["app1", "app33"] {
        desk.browser.click_when_present("#find");
        desk.browser.type_text(name);
        desk.browser.press_key("Enter");
        desk.browser.wait_for(&format!("location.hash === '#/http/routers/{name}%40file'"));
    }

    desk.open("http/routers/tools%40file");
    desk.browser.click_when_present("main [href^='#/explain']");
    desk.browser.wait_for_text("GET http://example.tools.test/");
    desk.browser.wait_for_text("matches the request");
    desk.open("explain?url=http://shop.home.test/&entryPoint=web");
    desk.browser.wait_for_text("matches this request over TLS on entry point \"websecure\"");
    desk.open("explain?url=http://docs.test/b&entryPoint=web");
    desk.browser.wait_for_text("router \"docs@file\" has this hostname, but");
    desk.browser.wait_for("document.querySelector('.considered a').textContent === 'docs@file'");
    desk.open("explain?url=docs.test");
    desk.browser.wait_for_text("Invalid request");
}

#[test]
fn site_list_shows_limits_and_tells_disabled_from_maintenance() {
    let Some(mut desk) = start() else { return };
    for (hostname, texts) in [
        ("shop.home.test", &["Rate limit", "Blocked addresses"][..]),
        ("trial.test", &["Staging"][..]),
        ("closed.test", &["Disabled"][..]),
        ("paused.test", &["Maintenance"][..]),
    ] {
        desk.open(&format!("sites?search={hostname}"));
        texts.iter().for_each(|text| desk.browser.wait_for_text(text));
    }
    desk.open("sites/deleted.test");
    desk.browser
        .wait_for("document.querySelector('main').innerText.split('No such site').length === 2");
    desk.browser.wait_for("!document.querySelector('main').innerText.includes('Outages')");
}
