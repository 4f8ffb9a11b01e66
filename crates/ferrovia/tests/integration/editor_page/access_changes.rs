//! No form opens access unannounced, or because a field was emptied.

use serde_json::json;
use testkit::client::RawClientConnection;

use super::sites::start;
use super::{Desk, SHOP};
use crate::binary::ferrovia;

const ROUTES: &str = "\
http:
  routers:
    r: {rule: Host(`shop.test`), service: s, middlewares: [staff], entryPoints: [web]}
    open: {rule: Host(`shop.test`) && Path(`/login`), service: s, priority: 1}
    portal: {rule: Host(`portal.test`), service: portal, middlewares: [portal-sso]}
  middlewares:
    staff: {basicAuth: {users: ['kim:x']}}
    directory: {ldap: {url: 'ldap://127.0.0.1:1', baseDN: dc=a, allowedUsers: [kim]}}
    hosts: {headers: {frameDeny: true, allowedHosts: [shop]}}
    portal-sso:
      oidc:
        issuer: http://127.0.0.1:1
        clientId: a
        redirectUrl: /oidc/callback
        claims: Equals(`sub`, `kim`)
  services:
    s: {answer: {status: 200}}
    portal: {loadBalancer: {servers: [{url: 'http://127.0.0.1:1'}]}}
";

#[test]
fn lost_guard_is_shown_before_it_can_be_saved() {
    let Some(mut desk) = start(ROUTES) else { return };
    desk.open("editor/http/routers/open%40file");
    desk.browser.wait_for_text("Priority");
    desk.hold_requests("edit/preview");
    desk.fill("Priority", "100");
    desk.press("Save");
    desk.browser.evaluate("release()");
    desk.browser.wait_for_text("Not saved yet.");
    let port = desk.site.web().port();
    desk.browser.wait_for_text(&format!("GET http://shop.localhost:{port}/login"));
    desk.browser.wait_for_text("serves it without staff@file (basicAuth)");
    assert_eq!(desk.site.get("shop.localhost", "/login").0, "401");
    desk.save_object();
    assert_eq!(desk.site.get("shop.localhost", "/login").0, "200");
}

#[test]
fn emptied_allowlist_is_written_empty_and_an_unset_one_stays_unset() {
    let Some(mut desk) = start(ROUTES) else { return };
    desk.clear_option("middlewares/directory", "ldap.allowedUsers");
    desk.save_object();
    desk.clear_option("middlewares/staff", "basicAuth.users");
    desk.browser.wait_for_text("Cannot save these changes.");
    let file = desk.file("r.yml");
    assert!(file.contains("allowedUsers: []"), "{file}");
    assert!(!file.contains("allowedGroups"), "{file}");
    assert_eq!(desk.site.get("shop.localhost", "/").0, "401");
}

#[test]
fn emptied_option_that_then_allows_all_needs_a_confirmation() {
    let Some(mut desk) = start(ROUTES) else { return };
    for (object, option) in [
        ("routers/r", "entryPoints"),
        ("middlewares/hosts", "headers.allowedHosts"),
        ("routers/r", "middlewares"),
    ] {
        desk.clear_option(object, option);
        desk.confirm_lifted_limit();
        desk.save_object();
    }
    assert_eq!(desk.site.get("shop.localhost", "/").0, "200");

    desk.reopen_site("portal");
    desk.fill("Allowed users", "");
    desk.confirm_lifted_limit();
    desk.save_site();
    assert!(!desk.file("r.yml").contains("claims"));
}

#[test]
fn user_keeps_their_last_host_unless_all_hosts_are_chosen() {
    let Some(mut desk) = start(ROUTES) else { return };
    desk.open("settings");
    desk.browser.wait_for_text("New user");
    desk.fill("Username", "kim");
    desk.fill("Password", "correct horse");
    desk.fill("Allowed hosts", "shop.test");
    desk.press("Add user");
    desk.browser.wait_for_text("User kim saved.");
    desk.press("Edit");
    desk.fill("Allowed hosts", "");
    desk.press("Save user");
    desk.browser.wait_for_text("Enter a host, or select");
    let is_limited = "document.querySelector('.users').textContent.includes('shop.test')";
    assert_eq!(desk.browser.evaluate(is_limited), json!(true));
    desk.browser.click_when_present("[name=all]");
    desk.press("Save user");
    desk.browser.wait_for(&format!("!{is_limited}"));
}

#[test]
fn added_users_and_new_passwords_are_saved_with_the_other_edits() {
    let routes = ROUTES.replace("['kim:x']", "['kim:x', 'lee:old', 'max:kept'], realm: a");
    let Some(mut desk) = start(&routes) else { return };
    desk.clear_option("middlewares/staff", "basicAuth.users");
    for name in ["lee", "ned", "oli"] {
        desk.fill("Username", name);
        desk.fill("Password", "correct horse");
        desk.press("Add user");
        desk.browser.wait_for(&format!(
            "[...document.querySelectorAll('.texts input')]
                .some((one) => one.value.startsWith('{name}:$2'))"
        ));
    }
    desk.fill("Realm", "office");
    desk.save_object();
    let file = desk.file("r.yml");
    for text in ["lee:$2", "max:kept", "ned:$2", "oli:$2", "office"] {
        assert!(file.contains(text), "{text}: {file}");
    }
    assert!(!file.contains("kim:x") && !file.contains("lee:old"), "{file}");
}

#[test]
fn snippet_for_another_provider_needs_the_same_confirmation() {
    let builder =
        ferrovia().routes(SHOP).settings(json!({"providers": {"rest": {"insecure": true}}}));
    let Some(mut desk) = Desk::start_with(builder) else { return };
    let headers = json!({"frameDeny": true, "allowedHosts": ["shop"]});
    let body = json!({"http": {"middlewares": {"hosts": {"headers": headers}}}}).to_string();
    let head = "PUT /api/providers/rest HTTP/1.1\r\nHost: localhost\r\nContent-Length";
    let mut connection = RawClientConnection::connect(desk.site.api()).expect("a connection");
    connection.send(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes());
    desk.site.wait_for_config(&["hosts@rest"], &[]);
    desk.begin();
    desk.open("editor/http/middlewares/hosts%40rest");
    desk.fill("Allowed hosts", "");
    desk.browser.wait_for("document.querySelector('pre.options').textContent === ''");
    desk.click_on("[name=confirm-lifted-limits]");
    desk.browser.wait_for_text("frameDeny: true");
}

impl Desk {
    fn clear_option(&mut self, object: &str, option: &str) {
        self.open(&format!("editor/http/{object}%40file"));
        let input = format!("document.querySelector('[title=\"{option}\"] input')");
        self.browser.wait_for(&format!("Boolean({input})"));
        self.browser.evaluate(&format!("{input}.select(), document.execCommand('delete')"));
    }

    fn confirm_lifted_limit(&mut self) {
        self.browser.wait_for_text("An empty field restricts nothing");
        self.browser.wait_for("document.querySelector('.panel .main').disabled");
        self.browser.click_when_present("[name=confirm-lifted-limits]");
    }

    fn save_object(&mut self) {
        self.press("Save");
        self.browser.wait_for_text("No unsaved changes.");
    }
}
