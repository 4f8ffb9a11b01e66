//! The Users page, and the actions that each role is offered.

use serde_json::{Value, json};

use super::Desk;
use crate::editor::accounts::{TOTP_SECRET, code};

const SITES: &str = "\
http:
  routers:
    r: {rule: Host(`shop.test`), service: shop}
    blog: {rule: Host(`blog.test`), service: blog}
  services:
    shop: {loadBalancer: {servers: [{url: 'http://127.0.0.1:1'}, {url: 'http://127.0.0.1:3'}]}}
    blog: {loadBalancer: {servers: [{url: 'http://127.0.0.1:1'}, {url: 'http://127.0.0.1:2'}]}}
";

impl Desk {
    /// Calls the editor as the browser's user, as another tab would. Returns the status.
    fn post_as_user(&mut self, path: &str, body: Value) -> Value {
        self.browser.evaluate(&format!(
            "fetch('../api/edit/{path}', {{method: 'POST', body: JSON.stringify({body}),
                headers: {{'content-type': 'application/json', 'x-ferrovia-edit': '1'}}}})
                .then((response) => response.status)"
        ))
    }

    fn edit_user(&mut self, name: &str, role: &str) {
        self.browser.click_when_present(&format!("[aria-label='Edit {name}']"));
        self.browser.wait_for_text(&format!("Edit {name}"));
        self.browser.evaluate(&format!(
            "document.activeElement.value = '{role}';
             document.activeElement.dispatchEvent(new Event('change', {{bubbles: true}}))"
        ));
    }

    /// Expects the visible buttons of a page among those that change something.
    #[track_caller]
    fn check_offers(&mut self, page: &str, text: &str, expected: &[&str]) {
        self.open(page);
        self.browser.wait_for_text(text);
        self.browser.wait_for(&format!(
            "JSON.stringify(['Check now', 'Drain', 'Drain machine', 'Edit', 'Mute', 'New site'].filter((text) =>
                [...document.querySelectorAll('main .button')].some((one) =>
                    one.textContent === text && one.checkVisibility()))) === '{}'",
            json!(expected)
        ));
    }
}

#[test]
fn owner_changes_users_in_a_form() {
    let Some(mut desk) = Desk::start(json!({}), SITES) else { return };
    desk.begin();
    desk.post_as_user("users", json!({"name": "kim", "password": "correct battery"}));
    desk.open("settings");

    // A viewer never becomes an unlimited editor by default.
    desk.edit_user("kim", "editor");
    desk.press("Save user");
    desk.browser.wait_for_text("Enter a host, or select");
    desk.fill("Allowed hosts", "*");
    desk.press("Save user");
    desk.browser.wait_for_text("to allow all hosts, set no limit");
    desk.fill("Allowed hosts", "https://blog.test/ bücher.test");
    desk.press("Save user");
    desk.browser.wait_for_text("User kim saved.");
    desk.browser.wait_for_text("changed from viewer to editor of blog.test, xn--bcher-kva.test");

    desk.edit_user("kim", "owner");
    desk.press("Cancel");
    desk.edit_user("kim", "owner");
    desk.press("Save user");
    desk.browser.wait_for_text("To allow backups, edit the user");
    desk.edit_user("kim", "owner");
    desk.fill("Your password", "wrong horse");
    desk.press("Save user");
    desk.browser.wait_for_text("Your current password is wrong");
    desk.fill("Your password", "correct horse");
    desk.press("Save user");
    desk.browser.wait_for_text("confirmed for backups");

    desk.edit_user("kim", "viewer");
    desk.fill("New password", "another battery");
    assert_eq!(desk.post_as_user("users", json!({"name": "kim", "remove": true})), 200);
    desk.press("Save user");
    desk.browser.wait_for_text("the account may have been removed");
    desk.browser.wait_for("document.querySelectorAll('.users tbody tr').length === 1");
}

#[test]
fn owner_disables_a_lost_authenticator() {
    let Some(mut desk) = Desk::start(json!({}), SITES) else { return };
    desk.begin();
    let kim = json!({"name": "kim", "password": "correct battery"});
    desk.post_as_user("users", kim.clone());
    desk.post_as_user("login", kim.clone());
    let (secret, code) = (TOTP_SECRET, code(0));
    let factor = json!({"password": "correct battery", "secret": secret, "code": code});
    assert_eq!(desk.post_as_user("factor", factor), 200);
    desk.post_as_user("login", json!({"name": "ann", "password": "correct horse"}));
    desk.open("settings");
    desk.edit_user("kim", "viewer");
    desk.browser.click_when_present("[name=removeFactor]");
    desk.fill("Your password", "correct horse");
    desk.press("Save user");
    desk.browser.wait_for_text("kim: two-factor authentication disabled");
    assert_eq!(desk.post_as_user("login", kim), 200);
}

#[test]
fn roles_are_offered_only_what_they_may_do() {
    let Some(mut desk) = Desk::start(json!({}), SITES) else { return };
    desk.begin();
    let password = "correct battery";
    desk.post_as_user("users", json!({"name": "tom", "password": password}));
    let kim =
        json!({"name": "kim", "password": password, "role": "editor", "hosts": ["blog.test"]});
    desk.post_as_user("users", kim);
    desk.check_offers("sites/shop.test", "Monitoring", &["Check now", "Edit", "Mute"]);
    let switch_to = |desk: &mut Desk, name: &str| {
        desk.press("Log out");
        desk.browser.wait_for("document.body?.innerText.includes('Recent events')");
        desk.open("editor");
        desk.log_in_as(name, password);
        desk.browser.wait_for_text("Log out");
    };

    switch_to(&mut desk, "kim");
    desk.check_offers("sites/blog.test", "Mute", &["Check now", "Edit", "Mute"]);
    desk.check_offers("sites/shop.test", "Host(`shop.test`)", &[]);
    desk.check_offers("http/services/blog%40file", "127.0.0.1:2", &["Drain", "Edit"]);
    desk.check_offers("http/services/shop%40file", "127.0.0.1:3", &[]);
    for page in ["sites/r%40file", "http/services/shop%40file", "files/editor.yml"] {
        desk.check_offers("sites/shop.test", "Host(`shop.test`)", &[]);
        desk.open(&format!("editor/{page}"));
        desk.browser.wait_for_text("You have read-only access.");
    }
    desk.reopen_site("blog");

    switch_to(&mut desk, "tom");
    desk.check_offers("sites", "blog.test", &[]);
    desk.check_offers("sites/blog.test", "Host(`blog.test`)", &[]);
    desk.check_offers("http/services/blog%40file", "127.0.0.1:2", &[]);
}
