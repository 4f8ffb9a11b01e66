//! Pages whose file changes while they are open.

use serde_json::{Value, json};
use testkit::certificates::TestPki;

use super::sites::start;
use super::{Desk, EDITOR, SHOP};

impl Desk {
    /// Saves a site's form as another user would, without touching the open page.
    fn save_elsewhere(&mut self, router: &str, entered: Value) {
        self.browser.evaluate(&format!(
            "(async () => {{
                const changes = await plannedChanges(await openForm('{router}'), {entered});
                await (await editorModule('calls')).call(['apply'], {{ changes }}, undefined, []);
            }})()"
        ));
    }

    fn type_at(&mut self, line: u32, column: u32, text: &str) {
        self.open(&format!("editor/files/r.yml?line={line}&column={column}"));
        self.browser.wait_for_text(&format!("Line {line}, column {column}"));
        self.browser.type_text(text);
    }
}

#[test]
fn text_survives_other_pages_and_merges_with_later_changes() {
    let Some(mut desk) = Desk::start(json!({}), SHOP) else { return };
    desk.begin();
    desk.type_at(7, 18, "0 # mine");
    let theirs =
        SHOP.replace("  services:", "    news: {rule: Host(`news`), service: s}\n  services:");
    desk.site.apply_file("r.yml", &theirs);
    desk.open("editor/history");
    desk.browser.wait_for_text("External edit");
    desk.open("editor/files/r.yml");
    desk.browser.wait_for(&format!("{EDITOR}?.textContent.includes('70 # mine')"));
    desk.press("Save");
    desk.browser.wait_for_text("Saved.");
    let both = theirs.replace("priority: 7", "priority: 70 # mine");
    assert_eq!(desk.file("r.yml"), both);

    desk.type_at(7, 19, "1");
    let theirs = both.replace("70", "8").replace("`news`", "`blog`");
    desk.site.apply_file("r.yml", &theirs);
    desk.browser.evaluate("document.querySelector('.panel .main').click()");
    desk.browser.wait_for(
        r"/priority\s+Yours\s+701\s+Saved meanwhile\s+8\s/.test(document.body.innerText)",
    );
    assert_eq!(desk.file("r.yml"), theirs);
    desk.press("Keep mine");
    desk.press("Save");
    desk.browser.wait_for_text("Saved.");
    assert_eq!(desk.file("r.yml"), theirs.replace(": 8", ": 701"));
}

#[test]
fn file_with_a_password_and_a_syntax_error_is_marked_and_can_be_repaired() {
    let login = "  middlewares:\n    m:\n      basicAuth:\n        users:\n          - kim:{SHA}nkJodvVJaGQeFTymJqcWXaiNKHk=\n";
    let good = format!("{SHOP}{login}").replace("priority: 7", "middlewares: [m]");
    let Some(mut desk) = Desk::start(json!({}), &good) else { return };
    desk.begin();
    desk.site.replace_file("r.yml", &good.replace("[m]", "[m"));
    desk.browser
        .wait_for("document.querySelector('#findings:not([hidden], .of-warnings)')?.tagName");
    desk.open("editor/files");
    desk.browser.wait_for_text("Syntax error");
    desk.type_at(7, 22, "]");
    assert_eq!(desk.browser.evaluate(&format!("{EDITOR}.textContent.includes('SHA')")), false);
    desk.press("Save");
    desk.browser.wait_for_text("Saved.");
    assert_eq!(desk.file("r.yml"), good);
}

#[test]
fn two_site_forms_conflict_only_in_the_same_field() {
    let Some(mut desk) = start(SHOP) else { return };
    desk.browser.evaluate(include_str!("recorded-sites.js"));
    // Both fields write the router's middlewares, and a path moves them to another router.
    desk.reopen_site("r");
    desk.click_on("[name=login]");
    desk.fill("Username", "kim");
    desk.fill("Password", "first password");
    desk.save_elsewhere(
        "r",
        json!({"cache": "on", "path-0": "/api", "path-server-0": "127.0.0.1:2"}),
    );
    desk.save_site();
    assert_eq!(["/", "/api"].map(|path| desk.site.get("shop.localhost", path).0), ["401"; 2]);
    assert!(desk.file("r.yml").contains("httpCache"));

    // A row is the same one at another position.
    desk.save_elsewhere("r", json!({"server-1": "127.0.0.1:3", "weight-1": "1"}));
    desk.reopen_site("r");
    desk.browser.evaluate("document.querySelector('[name=weight-1]').select()");
    desk.browser.type_text("5");
    desk.save_elsewhere("r", json!({"server": null, "weight-0": null}));
    desk.save_site();
    let file = desk.file("r.yml");
    assert!(file.contains("weight: 5") && !file.contains("0.1:1"), "{file}");

    desk.reopen_site("r");
    desk.fill("Upstream", "127.0.0.1:4");
    desk.fill("Username", "kim");
    desk.fill("Password", "my password");
    desk.click_on("[name=hsts]");
    desk.browser.wait_for_text("turned on HSTS");
    desk.save_elsewhere(
        "r",
        json!({"server": "127.0.0.1:5", "user": "kim", "password": "their password"}),
    );
    let theirs = desk.file("r.yml");
    desk.press("Save");
    desk.browser.wait_for(
        r"/Upstream\s+Yours\s+127.0.0.1:4\s+Saved meanwhile\s+http:..127.0.0.1:5\s+Password/.test(document.body.innerText)",
    );
    assert_eq!(desk.file("r.yml"), theirs);
    desk.press("Keep theirs");
    desk.save_site();
    let (file, account) = (desk.file("r.yml"), theirs.lines().find(|it| it.contains("kim:")));
    assert!(file.contains("0.1:5") && file.contains("stsSeconds"), "{file}");
    assert!(file.contains(account.expect("an account")), "{file}");

    // A setting is not dropped with the switch above it.
    desk.reopen_site("r");
    desk.fill("Username", "tom");
    desk.fill("Password", "tom's password");
    desk.save_elsewhere("r", json!({"login": ""}));
    desk.browser.evaluate("document.querySelector('.panel .main').click()");
    desk.browser.wait_for(r"/Basic authentication\s+Yours\s+on\s+Saved meanwhile\s+off/.test(document.body.innerText)");
}

#[test]
fn object_forms_merge_the_entries_of_a_list() {
    let file = "\
http:
  routers: {r: {rule: 'Host(`shop.test`)', service: noop@internal}}
  middlewares: {m: {ipAllowList: {sourceRange: [10.0.0.1, 10.0.0.2]}}}
";
    let Some(mut desk) = Desk::start(json!({}), file) else { return };
    desk.begin();
    desk.open("editor/http/middlewares/m%40file");
    desk.browser.wait_for("Boolean(document.querySelector('.texts input'))");
    desk.site.apply_file("r.yml", &file.replace(", 10.0.0.2", ""));
    desk.browser.evaluate("document.querySelector('.texts input:last-child').focus()");
    desk.browser.type_text("10.0.0.3");
    desk.press("Save");
    desk.browser.wait_for_text("No unsaved changes.");
    assert_eq!(desk.file("r.yml"), file.replace("10.0.0.2", "10.0.0.3"));

    let mut pki = TestPki::new(desk.site.directory().path());
    let entries = ["a.test", "b.test", "c.test"].map(|name| {
        let issued = pki.issue(name).expect("a certificate");
        let [certificate, key] =
            [&issued.certificate_path, &issued.key_path].map(|it| it.display());
        format!("    - certFile: {certificate}\n      keyFile: {key}\n")
    });
    let file = |entries: &[String]| format!("tls:\n  certificates:\n{}", entries.concat());
    desk.site.apply_file("c.yml", &file(&entries));
    desk.open("editor/tls/certificates");
    desk.browser.wait_for("Boolean(document.querySelector('td .check input'))");
    // The position that the page knows now belongs to another certificate.
    desk.site.apply_file("c.yml", &file(&entries[1..]));
    desk.click_on("tr:nth-child(2) .check input");
    desk.press("Save");
    desk.browser.wait_for("document.querySelectorAll('td .check input').length === 1");
    assert_eq!(desk.file("c.yml"), file(&entries[2..]));
}
