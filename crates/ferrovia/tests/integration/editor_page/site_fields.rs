//! The site form's size, and its answers to wrong and unusual values.

use serde_json::json;
use testkit::temp_dir::TempDir;

use super::sites::start;
use super::{Desk, SHOP};
use crate::binary::ferrovia;

/// The switches that show a field, its name, and plausible values that are wrong.
const WRONG: [(&str, &str, [&str; 3]); 21] = [
    ("", "address", ["shop..localhost", "kim@shop.localhost", "a.localhost/x, b.localhost"]),
    ("", "server", ["3000", "127.0.0.1;3000", "ftp://127.0.0.1:21"]),
    ("", "server", ["nope@docker", "http//127.0.0.1:80", "127.0.0.1:99999"]),
    ("health", "health-path", ["http://127.0.0.1/up", "127.0.0.1:80/up", "/is up"]),
    ("login", "user", ["kim:secret", "a:", ":"]),
    ("sso", "sso-issuer", ["ftp://login.test", "my login", "kim@login.test"]),
    ("sso", "sso-claims", ["kim@example.org", "Equals(email, kim)", "Is(`email`, `kim`)"]),
    ("from", "from-sourceRange", ["office.example.org", "10.0.0.0/33", "10.0.0.9-10.0.0.1"]),
    ("blocked", "blocked-ipDenyList", ["192.0.2", "10.0.0.1 - 192.168.1.5", "010.0.0.1"]),
    ("login open", "open-paths", ["hook", "/*", "/a/../b"]),
    ("login lan", "lan-ranges", ["lan", "0.0.0.0-255.255.255.255", "10.0.0.0/0.0.0.0"]),
    ("staging", "staging-server", ["3001", "gone@file", "htp://127.0.0.1:2"]),
    ("staging", "staging-share", ["0", "100", "ten"]),
    ("staging staging-health", "staging-health-path", ["https://a/b", "/%zz", "a b"]),
    ("limit", "limit-paths", ["login", "//a", "/log*in"]),
    ("limit", "limit-average", ["10/min", "0", "1.5"]),
    ("bandwidth", "bandwidth-download", ["fast", "10Mb", "1,500k"]),
    ("bandwidth", "bandwidth-upload", ["-1", "1T", "1.5"]),
    ("waf", "waf-rules", ["/no/such/rules", "crs-4", "https://127.0.0.1/crs"]),
    ("headers", "headers-customResponseHeaders", ["X-A=1", "X A: 1", "nosniff"]),
    ("headers", "headers-customRequestHeaders", ["X-A", "\"X-A\": 1", "X-A: 1\nx-a: 2"]),
];

/// Right values for the fields that a switch requires.
const REQUIRED: [(&str, &str); 9] = [
    ("user", "kim"),
    ("password", "correct horse"),
    ("sso-issuer", "http://127.0.0.1:1"),
    ("sso-clientId", "shop"),
    ("open-paths", "/hook"),
    ("staging-server", "127.0.0.1:2"),
    ("limit-paths", "/login"),
    ("blocked-ipDenyList", "192.0.2.7"),
    ("lan-ranges", "10.0.0.0/8"),
];

impl Desk {
    fn set_value(&mut self, name: &str, value: &str) {
        self.browser.evaluate(&format!(
            "{{ const control = document.querySelector('[name={name}]');
               control.value = {};
               control.dispatchEvent(new Event('input', {{ bubbles: true }})); }}",
            json!(value)
        ));
    }
}

#[test]
fn wrong_value_gets_one_error_at_its_field() {
    let Some(mut desk) = start(SHOP) else { return };
    for (switches, name, values) in WRONG {
        desk.reopen_site("r");
        REQUIRED.iter().for_each(|(name, value)| desk.set_value(name, value));
        switches.split_whitespace().for_each(|it| desk.click_on(&format!("[name={it}]")));
        for value in values {
            desk.set_value(name, value);
            desk.browser.wait_for("!document.querySelector('.summary .busy')");
            let shown = desk.browser.evaluate(
                "[...document.querySelectorAll('.field-error, .finding.error, .refusal')].map((one) =>
                    one.checkVisibility() && one.previousElementSibling?.name || one.textContent)",
            );
            assert_eq!(shown, json!([name]), "{value}");
            assert_eq!(desk.browser.evaluate("document.querySelector('.main').disabled"), true);
        }
    }
}

#[test]
fn unambiguous_values_are_written_as_older_nodes_read_them() {
    let Some(mut desk) = start(SHOP) else { return };
    desk.reopen_site("r");
    desk.click_on("[name=from]");
    desk.set_value("from-sourceRange", "10.0.0.1-10.0.09");
    desk.browser.wait_for_text("“10.0.09” is not an IP address");
    desk.fill(
        "Allowed IP ranges",
        "127.0.0.1 - 127.0.0.4; 10.1.*.*, 10.2.0.0/255.255.255.0 ::e-::11",
    );
    desk.click_on("[name=bandwidth]");
    desk.fill("Download, in bytes per second", "1.5M");
    desk.fill("Upload, in bytes per second", "20 Mbit/s");
    desk.save_site();
    let file = desk.file("r.yml").replace(['"', '\''], "");
    let ranges = "127.0.0.1 127.0.0.2/31 127.0.0.4 10.1.0.0/16 10.2.0.0/24 ::e/127 ::10/127";
    let written = file.split("sourceRange:").nth(1).expect("an allowlist").lines().skip(1);
    let written = Vec::from_iter(written.map_while(|line| line.trim().strip_prefix("- ")));
    assert_eq!(written.join(" "), ranges);
    assert!(file.contains("download: 1500k") && file.contains("upload: 2500k"), "{file}");
    assert_eq!(desk.site.get("shop.localhost", "/").0, "502");
}

#[test]
fn new_site_fits_one_screen_and_sections_say_what_is_in_use() {
    let directory = TempDir::new("test");
    let office = directory.write("office.txt", "192.0.2.0/24\n198.51.100.7\n");
    let lists = json!({"office": {"files": [office]}, "gone": {"files": [directory.join("gone")]}});
    let builder = ferrovia().settings(json!({"addressLists": lists}));
    let Some(mut desk) = Desk::start_with(builder.routes(SHOP)) else { return };
    desk.begin();
    desk.browser.resize(1360, 900);
    desk.browser.wait_for("document.documentElement.scrollHeight <= 900");

    desk.type_in(&["wiki.localhost", "127.0.0.1:1"]);
    desk.click_on("[name=from]");
    desk.fill("Allowed IP ranges", "");
    desk.click_on("[name=from-sourceLists] ~ * [value=office]");
    desk.save_site();
    assert_eq!(desk.site.get("wiki.localhost", "/").0, "403");
    desk.reopen_site("wiki");
    let used =
        "[...document.querySelectorAll('.fold.used, .fold[open]')].map((one) => one.innerText)";
    assert_eq!(desk.browser.evaluate(used), json!(["Access control\nIP allowlist"]));

    desk.open("address-lists");
    desk.browser.wait_for(
        r"/gone[^]*failed to load[^]*0\s+Never\s+office\s+2\s+.* ago/.test(document.body.innerText)",
    );
}

#[test]
fn phone_shows_the_removal_of_access_control_before_it_saves() {
    let Some(mut desk) = start(SHOP) else { return };
    desk.reopen_site("r");
    desk.click_on("[name=from]");
    desk.fill("Allowed IP ranges", "192.0.2.7");
    desk.save_site();
    desk.reopen_site("r");
    desk.browser.resize(375, 600);
    desk.click_on("[name=from]");
    desk.browser.wait_for_text("This removes access control");
    desk.browser.evaluate("scrollTo(0, 0)");
    desk.press("Save");
    desk.browser.wait_for_text("Not saved yet.");
    assert_eq!(desk.site.get("shop.localhost", "/").0, "403");
    desk.press("Save");
    desk.browser.wait_for_text("Add another");
}

#[test]
fn new_address_keeps_the_meaning_of_a_scalar_tls_option() {
    for (written, expected) in [("true", "own"), ("false", "none"), ("", "none")] {
        let file = SHOP.replace("priority: 7", &format!("tls: {written}"));
        let Some(mut desk) = start(&file) else { return };
        desk.reopen_site("r");
        assert_eq!(desk.browser.evaluate("document.querySelector('[name=https]').value"), expected);
        desk.fill("Domain names", "store.localhost");
        desk.save_site();
        let file = desk.file("r.yml");
        assert!(file.contains("store.localhost"), "{file}");
        assert_eq!(file.contains("tls: {}"), expected == "own", "{file}");
    }
}
