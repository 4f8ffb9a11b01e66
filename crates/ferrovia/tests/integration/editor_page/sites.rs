//! The Sites page, the site form and certificate upload.

use std::fs;

use serde_json::json;
use testkit::certificates::TestPki;

use super::{Desk, SHOP};

const TUNED: &str = include_str!("tuned.yml");

impl Desk {
    pub(super) fn click_on(&mut self, selector: &str) {
        let fold = format!("document.querySelector({})?.closest('.fold')", json!(selector));
        self.browser.click_when_present(selector);
        self.browser.evaluate(&format!("{fold}?.setAttribute('open', '')"));
    }

    pub(super) fn reopen_site(&mut self, name: &str) {
        self.open("sites");
        self.click_on(&format!("[aria-label='Edit {name}@file']"));
        self.browser.wait_for_text("No unsaved changes.");
    }

    pub(super) fn save_site(&mut self) {
        self.press("Save");
        // A change that removes access control is not saved before its preview is shown.
        let outcome = "document.body.innerText.match(/Add another|Not saved yet/)?.[0]";
        if self.browser.wait_for(outcome) == "Not saved yet" {
            self.press("Save");
        }
        self.browser.wait_for_text("Add another");
    }
}

/// Starts with one file, which has a router for the hostname `shop.test`.
pub(super) fn start(file: &str) -> Option<Desk> {
    let mut desk = Desk::start(json!({}), &local(file))?;
    desk.begin();
    Some(desk)
}

/// The check after a save sends no DNS query for these names.
fn local(text: &str) -> String {
    text.replace(".test`", ".localhost`")
}

#[test]
fn saving_the_site_form_preserves_manually_written_config() {
    let Some(mut desk) = start(TUNED) else { return };
    desk.reopen_site("r");
    desk.fill("Upstream", "127.0.0.1:2");
    desk.click_on("[name=waf]");
    desk.save_site();
    desk.browser.wait_for("Boolean(document.querySelector('[data-check=upstream] .mark.error'))");
    desk.reopen_site("r");
    desk.click_on("[name=waf]");
    desk.save_site();
    assert_eq!(desk.file("r.yml"), TUNED.replace("0.1:1", "0.1:2"));

    desk.reopen_site("r");
    desk.fill("Domain names", "shop.localhost, HTTPS://Bücher.localhost/?a,b SHOP.localhost.");
    for control in ["remove-user-0", "challenge", "from", "confirm-access"] {
        desk.click_on(&format!("[name={control}]"));
    }
    desk.save_site();
    let file = desk.file("r.yml");
    assert!(file.contains("[limit, r-from, r-login, r-challenge, r-waf, fast]"), "{file}");
    assert!(file.contains("kim:{SHA}nkJo") && !file.contains("tom:"), "{file}");
    assert_eq!(desk.site.get("xn--bcher-kva.localhost", "/").0, "401");
    // The longer rule has not overtaken the stricter router.
    assert_eq!(desk.site.get("shop.localhost", "/a").0, "403");

    desk.reopen_site("r");
    let by_hand = file.replace("[limit, ", "[limit, limit, ");
    desk.site.replace_file("r.yml", &by_hand);
    desk.click_on("[name=maintenance]");
    desk.browser.wait_for_text("They will keep serving during maintenance.");
    desk.click_on("[name=confirm-access]");
    desk.save_site();
    assert!(desk.file("r.yml").contains("[limit, limit, r-from, r-maintenance, r-login"));
}

#[test]
fn a_public_path_of_a_protected_site_needs_a_confirmation() {
    let Some(mut desk) = start(TUNED) else { return };
    desk.type_in(&["shop.localhost/files", "127.0.0.1:1/share"]);
    desk.browser.press_key("Enter");
    desk.click_on("fieldset:enabled + .panel:has(.main:disabled) [name=confirm-access]");
    assert_eq!(desk.site.get("shop.localhost", "/files").0, "401");
    desk.save_site();
    assert_eq!(desk.site.get("shop.localhost", "/files").0, "502");
    assert!(desk.file("editor.yml").contains("preservePath: true"));

    desk.open("editor/sites/admin%40file");
    desk.press("Delete…");
    desk.browser.wait_for_text("r@file will serve these requests");
}

#[test]
fn site_form_can_switch_a_php_site_to_static_then_maintenance_then_delete_it() {
    let Some(mut desk) = start(SHOP) else { return };
    let root = desk.site.directory().join("www");
    fs::create_dir(&root).expect("a directory");
    for name in ["a.txt", "config.php"] {
        fs::write(root.join(name), name).expect("a file");
    }
    desk.click_on("[name=target][value=php]");
    desk.fill("Directory", &root.display().to_string());
    desk.fill("php-fpm", "127.0.0.1:1");
    desk.fill("Domain names", "SHOP.localhost");
    desk.browser.wait_for_text("already belongs to another site");
    desk.fill("Domain names", "blog.localhost");
    desk.save_site();
    let statuses =
        |desk: &Desk| ["/a.txt", "/config.php"].map(|it| desk.site.get("blog.localhost", it).0);
    assert_eq!(statuses(&desk), ["200", "502"]);
    for (control, expected) in
        [("[value=directory]", ["200", "404"]), ("[name=maintenance]", ["503", "503"])]
    {
        desk.reopen_site("blog");
        desk.click_on(control);
        desk.save_site();
        assert_eq!(statuses(&desk), expected);
    }
    desk.reopen_site("blog");
    desk.press("Delete…");
    desk.press("Delete");
    desk.browser.wait_for_text("1 site");
    assert_eq!(desk.file("editor.yml").trim(), "{}");
}

#[test]
fn site_exposing_api_saves_after_confirmation_and_certificate_can_be_uploaded() {
    let Some(mut desk) = start(SHOP) else { return };
    desk.type_in(&["admin.localhost", &desk.site.api().to_string()]);
    desk.browser.press_key("Enter");
    desk.click_on("fieldset:enabled + .panel:has(.main:disabled) [name=confirm-open-api]");
    assert_eq!(desk.file("editor.yml"), "");
    desk.save_site();
    assert_eq!(desk.site.get("admin.localhost", "/api/rawdata").0, "200");

    let mut pki = TestPki::new(desk.site.directory().path());
    let issued = pki.issue("admin.localhost").expect("a certificate");
    desk.open("editor/tls/certificates");
    desk.browser.wait_for_text("No custom certificates yet.");
    for (name, path) in [("certificate", &issued.certificate_path), ("key", &issued.key_path)] {
        let expression = format!("document.querySelector('[name={name}-upload]')");
        let found = desk.browser.call("Runtime.evaluate", json!({"expression": expression}));
        let files = json!({"objectId": found["result"]["objectId"], "files": [path]});
        desk.browser.call("DOM.setFileInputFiles", files);
    }
    desk.browser.wait_for_text("admin.localhost: issued by");
    desk.press("Upload");
    desk.browser.wait_for_text("Certificate uploaded.");
    desk.open("certificates");
    desk.browser.wait_for_text("admin.localhost");
}
