//! Pages whose file changes between opening and the first edit.

use serde_json::json;
use testkit::certificates::TestPki;

use super::{Desk, SHOP};

#[test]
fn text_editor_asks_before_it_overwrites_a_newer_file() {
    let Some(mut desk) = Desk::start(json!({}), SHOP) else { return };
    desk.begin();
    desk.open("editor/files/r.yml?line=7&column=18");
    desk.browser.wait_for_text("Line 7, column 18");
    let by_hand = SHOP.replace("shop.test", "store.test");
    desk.site.apply_file("r.yml", &by_hand);
    desk.browser.type_text("0");
    desk.press("Save");
    desk.browser.wait_for_text("r.yml was changed elsewhere.");
    assert_eq!(desk.file("r.yml"), by_hand);
    desk.press("Save");
    desk.browser.wait_for_text("Saved.");
    assert_eq!(desk.file("r.yml"), SHOP.replace("priority: 7", "priority: 70"));
}

#[test]
fn object_form_does_not_restore_a_removed_list_entry() {
    let file = "\
http:
  routers: {r: {rule: 'Host(`shop.test`)', service: noop@internal}}
  middlewares: {m: {ipAllowList: {sourceRange: [10.0.0.1, 10.0.0.2]}}}
";
    let Some(mut desk) = Desk::start(json!({}), file) else { return };
    desk.begin();
    desk.open("editor/http/middlewares/m%40file");
    desk.browser.wait_for("Boolean(document.querySelector('.texts input'))");
    let by_hand = file.replace(", 10.0.0.2", "");
    desk.site.apply_file("r.yml", &by_hand);
    desk.browser.evaluate("document.querySelector('.texts input:last-child').focus()");
    desk.browser.type_text("10.0.0.3");
    desk.press("Save");
    desk.browser.wait_for_text("Middleware m was changed elsewhere");
    assert_eq!(desk.file("r.yml"), by_hand);
}

#[test]
fn certificate_list_does_not_remove_by_an_outdated_position() {
    let Some(mut desk) = Desk::start(json!({}), SHOP) else { return };
    let mut pki = TestPki::new(desk.site.directory().path());
    let entries = ["a.test", "b.test"].map(|name| {
        let issued = pki.issue(name).expect("a certificate");
        let [certificate, key] =
            [&issued.certificate_path, &issued.key_path].map(|it| it.display());
        format!("    - certFile: {certificate}\n      keyFile: {key}\n")
    });
    let file = |entries: &[String]| format!("tls:\n  certificates:\n{}", entries.concat());
    desk.site.apply_file("c.yml", &file(&entries));
    desk.begin();
    desk.open("editor/tls/certificates");
    desk.browser.wait_for("Boolean(document.querySelector('td .check input'))");
    let by_hand = file(&entries[1..]);
    desk.site.apply_file("c.yml", &by_hand);
    desk.click_on("td .check input");
    desk.press("Save");
    desk.browser.wait_for_text("The list of certificates was changed elsewhere");
    assert_eq!(desk.file("c.yml"), by_hand);
}
