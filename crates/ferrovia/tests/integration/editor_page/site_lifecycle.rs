//! A site from its first certificate to its deletion and return, and redirects to it.

use serde_json::json;
use testkit::browser::Browser;
use testkit::ports::ReservedPort;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use super::sites::start;
use super::{Desk, SHOP};
use crate::binary::ferrovia;
use crate::pebble::Authority;

impl Desk {
    fn create_site(&mut self, host: &str) {
        self.open("editor");
        self.browser.wait_for_text("Enter a domain name.");
        self.fill("Domain names", host);
        self.fill("Upstream", "127.0.0.1:1");
    }

    fn undo(&mut self, number: u32) {
        self.open("editor/history");
        let link = format!("document.querySelector(\"[href$='history/{number}']:not([hidden])\")");
        self.browser.wait_for(&format!("{link} && ({link}.click(), true)"));
        self.press("Undo");
        self.browser.wait_for("location.hash.endsWith('/history')");
    }

    fn redirect(&mut self, destination: &str) {
        self.click_on("[name=target][value=redirect]");
        self.fill("Redirect to", destination);
    }
}

#[test]
fn first_site_gets_its_certificate_from_pebble() {
    let Some(authority) = Authority::start("first-site", 3600, 0) else { return };
    let Some(browser) = Browser::start() else { return };
    let spec = UpstreamSpec { name: "photos".into(), ..UpstreamSpec::default() };
    let upstream =
        MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    let acme = json!({
        "caServer": format!("https://127.0.0.1:{}/dir", authority.port.number()),
        "caCertificates": [authority.directory.join("ca.ca.pem")],
        "storage": authority.directory.join("acme.json"),
        "keyType": "EC256",
        "tlsChallenge": {},
    });
    let site = ferrovia()
        .with_data_dir()
        .api(json!({"editor": {}}))
        .entry_point("websecure", json!({"address": authority.websecure.address()}))
        .settings(json!({"certificatesResolvers": {"pebble": {"acme": acme}}}))
        .routes(SHOP)
        .start();
    let mut desk = Desk { site, browser };
    desk.begin();
    desk.type_in(&["photos.localhost", &upstream.address().to_string()]);
    desk.browser.wait_for("document.querySelector('[name=https]').value === 'resolver:pebble'");
    desk.save_site();
    eventually("the certificate", || authority.served_certificate("photos.localhost").is_some());
    desk.open("certificates");
    desk.browser.wait_for_text("photos.localhost");
    // Pebble's root is new on every start.
    desk.browser.call("Security.setIgnoreCertificateErrors", json!({"ignore": true}));
    desk.browser.navigate(&format!("https://photos.localhost:{}/", authority.websecure.number()));
    desk.browser.wait_for_page("photos");
}

#[test]
fn deleted_site_returns_beside_a_new_one_and_each_undo_can_be_undone() {
    let Some(mut desk) = start(SHOP) else { return };
    let statuses =
        |desk: &Desk| ["wiki.localhost", "news.localhost"].map(|it| desk.site.get(it, "/").0);
    desk.create_site("wiki.localhost");
    desk.click_on("[name=login]");
    desk.fill("Username", "kim");
    desk.fill("Password", "correct horse");
    desk.save_site();
    let created = desk.file("editor.yml");
    desk.reopen_site("wiki");
    desk.press("Delete…");
    desk.press("Delete");
    desk.browser.wait_for("location.hash === '#/sites'");
    desk.create_site("news.localhost");
    desk.save_site();
    desk.undo(2);
    assert_eq!(statuses(&desk), ["401", "502"]);
    assert!(created.lines().all(|line| desk.file("editor.yml").contains(line)));
    desk.undo(4);
    assert_eq!(statuses(&desk), ["404", "502"]);
    desk.undo(2);
    assert_eq!(statuses(&desk), ["401", "502"]);

    desk.reopen_site("wiki");
    desk.fill("Domain names", "docs.localhost");
    desk.save_site();
    assert!(desk.file("editor.yml").contains("realm: docs.localhost"));
    desk.open("editor/history/1");
    desk.browser.wait_for(r"/After the undo\s+\(removed\)\s+Saved meanwhile[^]*docs.localhost/.test(document.body.innerText)");
}

#[test]
fn redirect_to_a_site_without_https_arrives_and_its_end_is_guarded() {
    let port = ReservedPort::reserve().expect("a free port");
    let builder = ferrovia().entry_point("websecure", json!({"address": port.address()}));
    let Some(mut desk) = Desk::start_with(builder.routes(&SHOP.replace(".test", ".localhost")))
    else {
        return;
    };
    desk.begin();
    desk.fill("Domain names", "www.shop.localhost");
    desk.redirect("https://shop.localhost");
    desk.browser.wait_for_text("which no site here would serve");
    desk.save_site();
    desk.browser.wait_for_text("redirects to https://shop.localhost/, which no router serves");
    desk.reopen_site("shop");
    desk.fill("Redirect to", "shop.localhost");
    desk.save_site();
    assert!(desk.file("editor.yml").contains("http://shop.localhost/"));

    desk.reopen_site("r");
    desk.fill("Domain names", "store.localhost");
    desk.browser.wait_for_text("A redirect would not arrive");
    desk.press("Delete…");
    desk.browser.wait_for_text("Delete this site?");
    desk.browser.wait_for_text("A redirect would not arrive");
    desk.reopen_site("r");
    desk.redirect("www.shop.localhost");
    desk.browser.wait_for_text("redirects in a loop, back to");
    desk.save_site();
    desk.browser.wait_for_text("http://shop.localhost/ redirects in a loop.");
}

#[test]
fn what_the_form_keeps_or_limits_on_purpose_raises_no_warning() {
    let Some(mut desk) = start(SHOP) else { return };
    let switches = ["from", "maintenance", "outage"].map(|name| format!("[name={name}]"));
    desk.reopen_site("r");
    switches.iter().for_each(|switch| desk.click_on(switch));
    desk.fill("Allowed IP ranges", "127.0.0.1");
    for name in ["maintenance", "outage"] {
        desk.browser.evaluate(&format!("document.querySelector('[name={name}-body]').select()"));
        desk.browser.type_text("Back at nine");
    }
    desk.save_site();
    let switched_on = desk.file("r.yml");
    for expected in ["502", "503"] {
        desk.reopen_site("r");
        switches.iter().for_each(|switch| desk.click_on(switch));
        desk.browser.wait_for_text("Preview:");
        assert_eq!(
            desk.browser.evaluate("document.querySelector('.findings')?.innerText"),
            json!(null)
        );
        desk.save_site();
        assert_eq!(desk.site.get("shop.localhost", "/").0, expected);
    }
    assert_eq!(desk.file("r.yml"), switched_on);

    desk.create_site("api.localhost");
    desk.click_on("[name=limit]");
    desk.fill("Requests per client", "3");
    desk.browser.wait_for_text("Preview:");
    assert_eq!(
        desk.browser.evaluate("document.querySelector('.findings')?.innerText"),
        json!(null)
    );
    desk.save_site();
    assert_eq!(
        ["/", "/a", "/b/c", "/"].map(|it| desk.site.get("api.localhost", it).0),
        ["502", "502", "502", "429"]
    );
    desk.reopen_site("api");
    desk.fill("Limited paths", "/");
    desk.browser.wait_for_text("No unsaved changes.");
}
