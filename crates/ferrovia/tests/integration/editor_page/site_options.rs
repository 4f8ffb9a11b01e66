//! Login exemptions, pinned certificates, headers, the default site, and cloning and disabling.

use std::time::Duration;

use serde_json::json;
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::ports::ReservedPort;
use testkit::running_proxy::{get, send_get, status_and_body};
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use super::site_routing::upstream;
use super::sites::start;
use super::{Desk, SHOP};
use crate::binary::ferrovia;

const HOST: &str = "shop.localhost";
const PROTECTED: &str = "\
http:
  routers:
    r: {rule: Host(`shop.localhost`), service: s, middlewares: [r-login]}
  middlewares:
    r-login: {basicAuth: {headerField: X-User, users: ['kim:{SHA}nkJodvVJaGQeFTymJqcWXaiNKHk=']}}
  services:
    s: {loadBalancer: {servers: [{url: 'http://127.0.0.1:1'}]}}
";
const NOT_EXEMPT: &str = r"/ /hookadmin /HOOK /hook.php /hook;a /hook%2fa /admin?/hook /admin/hook
    /hook/../admin /hook/%2e%2E/admin /hook/.%2e/admin /hook/..%2Fadmin /hook/%2e%2e%2fadmin
    /hook/..;/admin /hook/..\admin /hook/..%5cadmin /hook/%252e%252e/admin /hook/..%20/admin
    /hook/%c0%ae%c0%ae/admin /hook/.%09./admin /admin/..%2fhook /admin%2f%2e%2e%2fhook";

impl Desk {
    fn status_with_headers(&self, path: &str, headers: &str) -> String {
        let mut connection = self.site.connect();
        let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n\r\n");
        connection.send(request.as_bytes());
        status_and_body(&connection.read_raw_response("GET", b"", b"")).0
    }
}

/// Returns the headers of the first request for a path, in lowercase.
fn received_headers(log: &RequestLog, path: &str) -> String {
    let requests = log.wait_and_take(0, Duration::ZERO);
    let request = requests.iter().find(|request| request.path() == path).expect("a request");
    format!("{:?}", request.headers).to_lowercase()
}

#[test]
fn exemptions_skip_the_login_only_for_their_paths_and_networks() {
    let Some(mut desk) = start(PROTECTED) else { return };
    let (_server, address, log) = upstream();
    desk.reopen_site("r");
    desk.fill("Upstream", &address);
    desk.click_on("[name=open]");
    desk.fill("Public paths", "/hook");
    desk.click_on("[name=lan]");
    desk.browser.wait_for_text("Ferrovia sees you as 127.0.0.1");
    desk.browser.wait_for_text("Enter each network");
    desk.fill("Networks without login", "192.168.1.0/24");
    desk.save_site();

    let forged = "X-Forwarded-For: 192.168.1.2\r\nX-Real-Ip: 192.168.1.2\r\n\
        Forwarded: for=192.168.1.2\r\nX-Forwarded-Uri: /hook\r\nX-User: root\r\nx_user: root";
    assert_eq!(desk.status_with_headers("/", forged), "401");
    assert_eq!(desk.status_with_headers("/hook/forged", forged), "200");
    assert!(!received_headers(&log, "/hook/forged").contains("root"));
    for options in [json!({}), json!({"sanitizePath": false}), json!({"matchDecodedPath": true})] {
        let proxy = ferrovia().web(json!({"http": options})).routes(&desk.file("r.yml")).start();
        for path in ["/hook", "/hook/", "/hook/a%20%C3%BC.txt?next=..%2F;"] {
            assert_eq!(proxy.get(HOST, path).0, "200", "{path} with {options}");
        }
        for path in NOT_EXEMPT.split_whitespace() {
            assert_eq!(proxy.get(HOST, path).0, "401", "{path} with {options}");
        }
    }

    desk.reopen_site("r");
    desk.fill("Networks without login", "127.0.0.0/8");
    desk.save_site();
    assert_eq!(desk.site.get(HOST, "/").0, "200");
    desk.toggle_and_save("lan");
    assert_eq!(["/", "/hook"].map(|path| desk.site.get(HOST, path).0), ["401", "200"]);
}

#[test]
fn trust_certificate_button_accepts_only_that_upstream_certificate() {
    let Some(mut desk) = start(SHOP) else { return };
    let mut pki = TestPki::new(desk.site.directory().path());
    pki.issue_with_validity("old.lan", -9, -3).expect("a certificate");
    let [first, second, expired] = ["nas.lan", "nas.lan+new.lan", "old.lan"].map(|name| {
        let spec = UpstreamSpec { tls: Some(name.to_owned()), ..UpstreamSpec::default() };
        MockUpstream::start(spec, &mut pki, &RequestLog::default()).expect("a server")
    });
    for server in [&first, &second] {
        desk.reopen_site("r");
        desk.fill("Upstream", &format!("https://{}", server.address()));
        desk.save_site();
        assert_eq!(desk.site.get(HOST, "/").0, "500");
        desk.browser.wait_for_text("Test and trust the certificate");
        desk.reopen_site("r");
        desk.press("Test certificate");
        desk.press("Trust this certificate");
        desk.save_site();
        assert_eq!(desk.site.get(HOST, "/").0, "200");
        let file = desk.file("r.yml");
        assert_eq!(["BEGIN", "insecure"].map(|text| file.matches(text).count()), [1, 0], "{file}");
    }
    desk.reopen_site("r");
    desk.fill("Upstream", &format!("https://{}", expired.address()));
    desk.press("Test certificate");
    desk.browser.wait_for_text("certificate expired at");
    desk.press("Stop trusting");
    desk.save_site();
    assert!(!desk.file("r.yml").contains("serversTransport"));
}

#[test]
fn cloned_site_keeps_auth_and_headers_and_disabled_site_returns_403() {
    let port = ReservedPort::reserve().expect("a free port");
    let builder = ferrovia().entry_point("websecure", json!({"address": port.address()}));
    let routes = PROTECTED.replace("service: s,", "service: s, tls: {},");
    let Some(mut desk) = Desk::start_with(builder.routes(&routes)) else { return };
    let (_server, address, log) = upstream();
    let visit = |host: &str, path: &str| {
        let options = TlsOptions { sni: Some(host.to_owned()), ..TlsOptions::default() };
        let secure = ([127, 0, 0, 1], port.number()).into();
        let connection = RawClientConnection::connect_tls(secure, &options).expect("a client");
        send_get(&mut connection.expect("a handshake"), host, path)
    };
    desk.browser.resize(375, 812);
    desk.begin();
    desk.fill("Domain names", "*");
    desk.click_on("[value=not-found]");
    desk.browser.evaluate(
        "{ const https = document.querySelector('[name=https]');
           https.value = 'own'; https.dispatchEvent(new Event('input', { bubbles: true })); }",
    );
    let save = "document.elementFromPoint(40, innerHeight - 25).textContent";
    assert_eq!(desk.browser.evaluate(save), "Save");
    desk.save_site();
    assert!(status_and_body(&visit("copy.localhost", "/")).1.contains("There is no site"));

    desk.reopen_site("r");
    for control in ["hsts", "headers", "open"] {
        desk.click_on(&format!("[name={control}]"));
    }
    desk.fill("Public paths", "/hook");
    desk.fill("Response headers, for visitors", "X-Robots-Tag: none");
    desk.fill("Request headers, for the upstream", "X-Stage: live");
    desk.save_site();
    desk.reopen_site("r");
    desk.click_on("a[href$=clone]");
    desk.browser.wait_for_text("Both sites will share r-login");
    desk.fill("Domain names", HOST);
    desk.browser.wait_for_text("already belongs to another site");
    desk.fill("Domain names", "copy.localhost");
    desk.fill("Upstream", &address);
    desk.save_site();
    let denied = visit("copy.localhost", "/");
    assert_eq!(status_and_body(&denied).0, "401");
    let head = denied.head.expect("a head");
    assert_eq!(head.header("strict-transport-security"), Some("max-age=31536000"));
    let head = visit("copy.localhost", "/hook/a").head.expect("a head");
    assert_eq!(head.header("x-robots-tag"), Some("none"));
    assert!(received_headers(&log, "/hook/a").contains("x-stage"));

    let statuses = || [HOST, "copy.localhost"].map(|host| status_and_body(&visit(host, "/hook")).0);
    assert_eq!(statuses(), ["502", "200"]);
    let enabled = desk.file("r.yml");
    desk.toggle_and_save("disabled");
    assert_eq!(statuses(), ["403", "200"]);
    let default_site = get(desk.site.api(), "127.0.0.1", "/api/sites/*").1;
    assert!(default_site.contains("certificate-unchecked"), "{default_site}");
    desk.toggle_and_save("disabled");
    assert_eq!(desk.file("r.yml"), enabled);
}
