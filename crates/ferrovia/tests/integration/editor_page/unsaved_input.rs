//! Input that meets the end of a session, a lost response, or a user who leaves.

use serde_json::json;

use super::sites::start;
use super::{Desk, EDITOR, SHOP};

const UPSTREAM: &str = "document.querySelector('[name=server]').value";

impl Desk {
    fn end_session(&mut self) {
        self.browser.call("Network.clearBrowserCookies", json!({}));
    }

    /// Fails the next `apply` in the browser, after or instead of sending it.
    fn break_next_save(&mut self, reaches_server: bool) {
        self.browser.evaluate(&format!(
            "{{ const send = fetch;
                globalThis.fetch = async (url, options) => {{
                    if (!String(url).endsWith('/apply')) return send(url, options);
                    globalThis.fetch = send;
                    if ({reaches_server}) await send(url, options);
                    throw new TypeError('Failed to fetch');
                }}; true }}"
        ));
    }
}

#[test]
fn input_stays_until_its_user_saves_or_discards_it() {
    let Some(mut desk) = Desk::start(json!({}), &SHOP.replace(".test", ".localhost")) else {
        return;
    };
    desk.site.reload_with(json!({"api": {"editor": {"requireLogin": true}}}));
    desk.begin();
    desk.reopen_site("r");
    desk.fill("Upstream", "127.0.0.1:2");
    desk.browser.wait_for_text("Preview:");

    desk.browser.accepts_dialogs = false;
    for leave in ["location.hash = '#/sites'", "history.back()", "location.reload()"] {
        desk.browser.evaluate(leave);
        desk.browser.wait_for_dialog();
        desk.browser.wait_for("location.hash.includes('editor/sites')");
        assert_eq!(desk.browser.evaluate(UPSTREAM), "127.0.0.1:2", "{leave}");
    }

    desk.end_session();
    desk.press("Save");
    desk.log_in();
    desk.browser.wait_for("!document.querySelector('.login-again')");
    desk.save_site();
    assert!(desk.file("r.yml").contains("127.0.0.1:2"));

    // No question follows a save.
    desk.open("editor/files/r.yml?line=1&column=1");
    desk.browser.wait_for_text("Line 1, column 1");
    desk.browser.type_text("# private note\n");
    desk.browser.wait_for_text("Preview:");
    desk.end_session();
    desk.open("editor/history");
    desk.log_in();
    desk.browser.wait_for_text("Undo…");
    desk.open("editor/files/r.yml");
    desk.browser.wait_for(&format!("{EDITOR}?.textContent.includes('private note')"));
    let stored = "JSON.stringify([localStorage, sessionStorage, document.cookie, history.state])";
    assert_eq!(desk.browser.evaluate(&format!("{stored}.includes('private')")), false);

    desk.browser.evaluate(
        "import('./pages/edit/calls.js').then(({ call }) =>
            call(['users'], { name: 'kim', password: 'correct battery', role: 'editor' }))",
    );
    desk.end_session();
    desk.press("Save");
    desk.log_in_as("kim", "correct battery");
    desk.browser.wait_for(&format!("{EDITOR}?.textContent.startsWith('# Ask Tom')"));
}

#[test]
fn form_finds_out_whether_a_save_without_a_response_has_succeeded() {
    let Some(mut desk) = start(SHOP) else { return };
    desk.type_in(&["wiki.localhost", "127.0.0.1:1"]);
    desk.break_next_save(false);
    desk.press("Save");
    desk.browser.wait_for_text("Cannot connect to Ferrovia.");
    desk.browser.wait_for("document.querySelector('.refusal')?.tagName");
    assert_eq!(desk.file("editor.yml"), "");
    desk.break_next_save(true);
    desk.press("Save");
    desk.browser.wait_for_text("Site http://wiki.localhost saved.");
    assert_eq!(desk.site.get("wiki.localhost", "/").0, "502");
}
