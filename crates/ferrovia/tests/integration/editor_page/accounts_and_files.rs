//! The login for reading, two-factor setup, and the text editor.

use serde_json::json;

use super::{Desk, SHOP};

/// The text editor's content, which is in a shadow root.
pub(super) const EDITOR: &str =
    "document.querySelector('.code-editor')?.shadowRoot.querySelector('.cm-content')";

#[test]
fn dashboard_deep_link_opens_after_login() {
    let Some(mut desk) = Desk::start(json!({"requireLogin": false}), SHOP) else { return };
    desk.site.reload_with(json!({"api": {"editor": {"requireLogin": true}}}));
    desk.begin();
    let port = desk.site.api().port();
    desk.browser
        .navigate(&format!("http://proxy.localhost:{port}/dashboard/#/http/routers/r%40file"));
    desk.log_in();
    desk.browser.wait_for_text("Host(`shop.test`)");
    desk.browser.wait_for_text("Log out");
}

#[test]
fn the_text_editor_shows_errors_inline_and_keeps_line_ends() {
    let text = SHOP.replace('\n', "\r\n");
    let Some(mut desk) = Desk::start(json!({}), &text) else { return };
    desk.begin();
    desk.open("editor/files/r.yml?line=7&column=18");
    desk.browser.wait_for_text("Line 7, column 18");
    desk.browser.type_text("0");
    desk.press("Save");
    desk.browser.wait_for_text("Saved.");
    assert_eq!(desk.file("r.yml"), text.replace("priority: 7", "priority: 70"));
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());

    desk.open("editor/files/r.yml?line=7&column=8");
    desk.browser.wait_for_text("Line 7, column 8");
    desk.browser.type_text("x");
    let above = format!("{EDITOR}.querySelector('.problem.error')?.previousSibling.textContent");
    assert_eq!(desk.browser.wait_for(&above), "      pxriority: 70");
}

#[test]
fn allowed_hosts_are_rejected_for_an_owner() {
    let Some(mut desk) = Desk::start(json!({}), SHOP) else { return };
    desk.begin();
    desk.open("editor/users");
    desk.fill("Allowed hosts", "shop.test");
    desk.fill("Username", "tom");
    desk.fill("Password", "battery staple");
    desk.browser.evaluate("document.querySelector('form [name=role]').value = 'owner'");
    desk.press("Add user");
    desk.browser.wait_for_text("Allowed hosts limit only editors.");
}

#[test]
fn two_factor_setup_shows_a_qr_code() {
    let Some(mut desk) = Desk::start(json!({}), SHOP) else { return };
    desk.begin();
    desk.open("settings/account");
    desk.browser.wait_for_text("Two-factor authentication is disabled.");
    desk.browser
        .evaluate("document.querySelectorAll('[autocomplete=current-password]')[1].focus()");
    desk.browser.type_text("correct horse");
    desk.press("Enable two-factor authentication");
    desk.browser.wait_for("document.querySelector('.qr-code path')?.getBBox().width >= 21");
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());
}
