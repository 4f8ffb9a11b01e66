//! The dashboard's editor pages in a real browser.

mod access_changes;
mod accounts_and_files;
mod machine_drain;
mod navigation;
mod notifications;
mod recorded_sites;
mod settings;
mod site_fields;
mod site_history;
mod site_lifecycle;
mod site_options;
mod site_routing;
mod site_staging;
mod sites;
mod stale_pages;
mod unsaved_input;
mod users;
mod waf_allow;

use std::fs;

use serde_json::{Value, json};
use testkit::browser::{self, Browser};
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::ports::ReservedPort;
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::{RunningProxy, get, status_and_body};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use self::accounts_and_files::EDITOR;
use crate::binary::{ferrovia, start_proxy};

/// A site whose files can be changed, and somebody who has a browser.
struct Desk {
    site: RunningProxy,
    browser: Browser,
}

impl Desk {
    /// Starts them. `None` without a browser on this machine.
    fn start(editor: Value, routes: &str) -> Option<Self> {
        Self::start_with(ferrovia().api(json!({"editor": editor})).routes(routes))
    }

    fn start_with(builder: ProxyBuilder) -> Option<Self> {
        let browser = Browser::start()?;
        Some(Self { site: builder.with_data_dir().api(json!({"editor": {}})).start(), browser })
    }

    fn open(&mut self, page: &str) {
        self.browser.navigate(&format!("http://{}/dashboard/#/{page}", self.site.api()));
    }

    /// Follows the link in the log, and becomes the first owner.
    fn begin(&mut self) {
        self.open(&format!("editor?first={}", setup_key(&self.site)));
        self.browser.wait_for_text("Create admin account");
        self.type_in(&["ann", "correct horse"]);
        self.browser.press_key("Enter");
        self.browser.wait_for_text("Access control");
        // Whoever is not logged in is told so with a 401, which browsers complain about.
        self.browser.take_page_errors();
    }

    /// Sessions are for one host and port.
    fn log_in(&mut self) {
        self.log_in_as("ann", "correct horse");
    }

    fn log_in_as(&mut self, name: &str, password: &str) {
        self.browser.wait_for(
            "document.querySelector('[autocomplete=current-password]')?.checkVisibility()",
        );
        self.type_in(&[name, password]);
        self.browser.press_key("Enter");
    }

    /// Writes into one field after the other, beginning where the cursor is.
    fn type_in(&mut self, texts: &[&str]) {
        for (index, text) in texts.iter().enumerate() {
            if index > 0 {
                self.browser.press_key("Tab");
            }
            self.browser.type_text(text);
        }
    }

    /// Replaces the text of the field with this label.
    fn fill(&mut self, label: &str, text: &str) {
        let field = format!(
            "[...document.querySelectorAll('main .field')].find((one) =>
                one.querySelector('span, legend').textContent === {})?.querySelector('input, textarea')",
            json!(label)
        );
        self.browser.wait_for(&format!("Boolean({field})"));
        self.browser.evaluate(&format!("{field}.closest('.fold')?.setAttribute('open', '')"));
        self.browser.evaluate(&format!("{field}.select()"));
        match text {
            "" => {
                self.browser.evaluate("document.execCommand('delete')");
            }
            text => self.browser.type_text(text),
        }
    }

    /// Presses a button as soon as it can be pressed.
    fn press(&mut self, text: &str) {
        let button = format!(
            "[...document.querySelectorAll('button')].find((one) =>
                one.textContent === {} && !one.disabled && one.checkVisibility())",
            json!(text)
        );
        self.browser.wait_for(&format!("Boolean({button})"));
        self.browser.evaluate(&format!("{button}.click()"));
    }

    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.site.dynamic_dir().join(name)).unwrap_or_default()
    }
}

/// Returns the key of the setup link in the log.
fn setup_key(proxy: &RunningProxy) -> String {
    eventually("the setup link", || proxy.log().contains("editor?first="));
    let log = proxy.log();
    let key = log.split("editor?first=").nth(1).expect("a link in the log");
    key.chars().take_while(|it| it.is_ascii_alphanumeric() || "-_".contains(*it)).collect()
}

const SHOP: &str = "\
# Ask Tom before you change this.
http:
  routers:
    r:
      rule: Host(`shop.test`)   # since 2021
      service: s
      priority: 7
  services:
    s:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:1
";

#[test]
fn https_site_with_basic_auth_can_be_created_by_keyboard() {
    let directory = TempDir::new("test");
    let mut certificates = TestPki::new(directory.path());
    let issued = certificates.issue("*.home.localhost").expect("a certificate");
    let paths = [&issued.certificate_path, &issued.key_path].map(|path| path.display());
    let file = format!(
        "{SHOP}tls: {{certificates: [{{certFile: {}, keyFile: {}}}]}}\n",
        paths[0], paths[1]
    );
    let port = ReservedPort::reserve().expect("a free port");
    let builder = ferrovia().entry_point("websecure", json!({"address": port.address()}));
    let Some(mut desk) = Desk::start_with(builder.directory(directory).routes(&file)) else {
        return;
    };
    desk.begin();

    desk.type_in(&["photos.home.localhost", "127.0.0.1:1"]);
    // The certificate that fits is chosen.
    desk.browser.wait_for("document.activeElement.form.elements.https.value === 'own'");
    for key in ["Tab"; 6].into_iter().chain(["Enter", "Tab", " ", "Tab"]) {
        desk.browser.press_key(key);
    }
    desk.type_in(&["kim", "correct horse"]);
    desk.browser.press_key("Enter");
    desk.browser.wait_for_text("Site https://photos.home.localhost saved.");

    let written = desk.file("editor.yml");
    let hash = written.lines().find_map(|line| line.split("kim:").nth(1)).expect("a login");
    assert!(hash.starts_with("$2"), "{hash}");
    let expected = include_str!("editor_page/photos.yml").replace("HASH", hash);
    assert_eq!(written, expected);
    let (status, _) = desk.site.get("photos.home.localhost", "/");
    assert_eq!(status, "301");
    let ask = |fields: &str| {
        let options =
            TlsOptions { sni: Some("photos.home.localhost".to_owned()), ..TlsOptions::default() };
        let address = ([127, 0, 0, 1], port.number()).into();
        let mut connection = RawClientConnection::connect_tls(address, &options)
            .expect("a client")
            .expect("a handshake");
        let request = format!("GET / HTTP/1.1\r\nHost: photos.home.localhost\r\n{fields}\r\n");
        connection.send(request.as_bytes());
        status_and_body(&connection.read_raw_response("GET", b"", b"")).0
    };
    assert_eq!(ask(""), "401");
    // Nobody listens there, but that is where the request goes.
    assert_eq!(ask("Authorization: Basic a2ltOmNvcnJlY3QgaG9yc2U=\r\n"), "502");
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());
}

#[test]
fn form_edit_changes_one_line_and_can_be_undone() {
    let Some(mut desk) = Desk::start(json!({}), SHOP) else { return };
    desk.begin();
    desk.open("http/routers/r%40file");
    desk.browser.wait_for("[...document.querySelectorAll('a')].find((one) => one.textContent === 'Edit')?.click() ?? true");
    desk.open("editor/http/routers/r%40file");
    desk.fill("Rule", "Host(`store.test`)");
    desk.browser.wait_for_text("store.test → new");
    desk.press("Save");
    desk.browser.wait_for_text("No unsaved changes.");
    assert_eq!(desk.file("r.yml"), SHOP.replace("shop.test", "store.test"));

    // An empty field is an option that is not there.
    desk.fill("Priority", "");
    desk.press("Save");
    eventually("the line has gone", || !desk.file("r.yml").contains("priority"));

    // What is wrong is not written.
    desk.browser.wait_for_text("No unsaved changes.");
    let before = desk.file("r.yml");
    desk.fill("Service", "nope");
    desk.browser.wait_for_text("does not exist");
    desk.browser.wait_for("document.querySelector('.panel .main').disabled");
    assert_eq!(desk.file("r.yml"), before);

    desk.open("editor/history");
    desk.browser.wait_for("document.querySelectorAll('.history > li').length === 2");
    desk.browser.wait_for_text("Changed the settings of store.test; changed router");
    desk.click_on("[href$='history/2']");
    desk.press("Undo");
    desk.browser.wait_for_text("Reverted change 2");
    desk.click_on("[href$='history/3']");
    desk.press("Undo");
    desk.browser.wait_for_text("Reverted change 3");
}

#[test]
fn owner_adds_a_user_who_can_create_sites_only_for_allowed_hosts() {
    let directory = TempDir::new("test");
    let port = ReservedPort::reserve().expect("a free port");
    let builder = ferrovia().entry_point("websecure", json!({"address": port.address()}));
    let Some(mut desk) = Desk::start_with(builder.directory(directory).routes(SHOP)) else {
        return;
    };
    desk.begin();
    desk.open("editor/users");
    desk.fill("Allowed hosts", "*.lab.localhost");
    desk.fill("Username", "kim");
    desk.browser.press_key("Tab");
    desk.browser.type_text("correct battery");
    desk.press("Add user");
    desk.browser.wait_for_text("User kim saved.");
    desk.press("Log out");
    desk.browser.wait_for("document.body?.innerText.includes('Recent events')");
    desk.open("editor");
    desk.log_in_as("kim", "correct battery");

    desk.browser.wait_for_text("Access control");
    desk.fill("Domain names", "payroll.test");
    desk.fill("Upstream", "127.0.0.1:1");
    for key in ["Tab", "Tab", "Tab", "ArrowUp"] {
        desk.browser.press_key(key);
    }
    desk.browser.wait_for_text("Cannot save these changes.");
    desk.fill("Domain names", "photos.lab.localhost");
    desk.browser.wait_for_text("photos.lab.localhost → new");
    desk.press("Save");
    desk.browser.wait_for_text("Site https://photos.lab.localhost saved.");
    assert_eq!(desk.site.get("photos.lab.localhost", "/").0, "301");
    assert!(!desk.file("editor.yml").contains("payroll"));
}

#[test]
fn form_edits_a_list_that_is_written_as_a_string() {
    let file = "\
http:
  routers: {r: {rule: 'Host(`shop.test`)', service: noop@internal}}
  middlewares:
    m:
      ipAllowList:
        sourceRange: 10.0.0.1, 10.0.0.2
    login:
      basicAuth:
        users: ann:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=,kim:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=
";
    let Some(mut desk) = Desk::start(json!({}), file) else { return };
    desk.begin();
    desk.open("editor/http/middlewares/m%40file");
    desk.browser.wait_for("document.querySelectorAll('.texts input').length === 3");
    desk.browser.evaluate("document.querySelector('.texts input:last-child').focus()");
    desk.browser.type_text("10.0.0.3");
    desk.press("Save");
    eventually("the new entry", || desk.file("r.yml").contains("- 10.0.0.3"));
    assert!(desk.file("r.yml").contains("- 10.0.0.2"));

    // A string with masks stays one field.
    desk.browser.wait_for_text("No unsaved changes.");
    desk.open("editor/http/middlewares/login%40file");
    desk.browser.wait_for("document.querySelector('.field[title=\"basicAuth.users\"]')?.tagName");
    desk.browser.wait_for("!document.querySelector('.texts')");
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());
}

#[test]
fn save_does_not_overwrite_a_concurrent_change() {
    let Some(mut desk) = Desk::start(json!({}), SHOP) else { return };
    desk.begin();
    desk.open("editor/http/routers/r%40file");
    desk.fill("Priority", "8");
    desk.browser.wait_for("document.querySelector('.row.added')");
    let by_hand = SHOP.replace("Ask Tom", "Ask Kim");
    desk.site.replace_file("r.yml", &by_hand);
    desk.press("Save");
    desk.browser.wait_for_text("No unsaved changes.");
    assert_eq!(desk.file("r.yml"), by_hand.replace("priority: 7", "priority: 8"));
}

/// A dashboard that people reach by a router of their own.
const OWN_WAY: &str = "\
http:
  routers:
    r: {rule: 'Host(`shop.test`)', service: noop@internal}
    api:
      rule: Host(`127.0.0.1`)
      service: api@internal
";

/// Changes the router of the dashboard, so that the browser does not get there any more.
fn close_own_way(desk: &mut Desk) {
    desk.begin();
    let web = desk.site.web();
    desk.browser.navigate(&format!("http://{web}/dashboard/#/editor/http/routers/api%40file"));
    desk.log_in();
    desk.fill("Rule", "Host(`elsewhere.test`)");
    desk.browser.wait_for_text("This change may lock you out");
    desk.press("Save");
    desk.browser.wait_for_text("it will be rolled back in");
}

#[test]
fn unconfirmed_lockout_is_rolled_back() {
    let Some(mut desk) = Desk::start(json!({"confirm": "3s"}), OWN_WAY) else { return };
    close_own_way(&mut desk);
    desk.browser.wait_for_text("The change was not confirmed and has been rolled back.");
    eventually("the rollback", || desk.file("r.yml") == OWN_WAY);
    desk.fill("Rule", "Host(`127.0.0.1`) && PathPrefix(`/`)");
    desk.browser.wait_for_text("No routes are affected.");
}

#[test]
fn edit_that_breaks_the_current_dashboard_url_is_confirmed_from_another_url() {
    let Some(mut desk) = Desk::start(json!({"confirm": "1h"}), OWN_WAY) else { return };
    close_own_way(&mut desk);
    desk.press("Confirm change");
    desk.browser.wait_for_text("Cannot confirm from here.");
    desk.open("editor/history");
    desk.log_in();
    desk.press("Confirm change");
    desk.browser.wait_for_text("Change confirmed.");
    assert_eq!(desk.file("r.yml"), OWN_WAY.replace("127.0.0.1", "elsewhere.test"));
}

#[test]
fn lockout_can_be_confirmed_in_a_browser_whose_clock_is_ahead() {
    let Some(mut desk) = Desk::start(json!({"confirm": "1h"}), OWN_WAY) else { return };
    close_own_way(&mut desk);
    desk.open("editor/history");
    desk.browser.evaluate("{ const now = Date.now; Date.now = () => now() + 7_200_000; true }");
    desk.log_in();
    desk.browser.wait_for_text("Awaiting confirmation");
    desk.press("Confirm change");
    desk.browser.wait_for_text("Change confirmed.");
}

#[test]
fn deleted_router_leaves_the_objects_that_others_use_indirectly() {
    let routes = "\
http:
  routers:
    r: {rule: Path(`/r`), service: blue, middlewares: [shared, private]}
    other: {rule: Path(`/other`), service: split, middlewares: [all]}
  middlewares:
    shared: {addPrefix: {prefix: /a}}
    private: {addPrefix: {prefix: /b}}
    all: {chain: {middlewares: [shared]}}
  services:
    blue: {answer: {status: 200}}
    split: {weighted: {services: [{name: blue}]}}
";
    let Some(mut desk) = Desk::start(json!({}), routes) else { return };
    desk.begin();
    desk.open("editor/http/routers/r%40file");
    desk.press("Delete…");
    desk.browser.wait_for_text("Also delete these objects");
    let offered = "[...document.querySelectorAll('.sheet .check')].map((one) => one.textContent)";
    assert_eq!(desk.browser.evaluate(offered), json!(["Middleware private"]));
}

#[test]
fn router_page_shows_a_failover_that_lacks_its_fallback() {
    let routes = SHOP.replace("service: s\n", "service: f\n") + "    f: {failover: {service: s}}\n";
    let Some(mut desk) = Desk::start(json!({}), &routes) else { return };
    desk.begin();
    desk.open("http/routers/r%40file");
    desk.browser.wait_for_text("http://127.0.0.1:1");
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());
}

#[test]
fn yaml_anchor_edit_opens_the_text_editor_at_its_line() {
    let file = SHOP
        .replace("      service: s\n", "      service: &s s\n")
        .replace("    s:\n", "    *s :\n");
    let Some(mut desk) = Desk::start(json!({}), &file) else { return };
    desk.begin();
    desk.open("editor/http/routers/r%40file");
    desk.fill("Service", "other");
    desk.browser.wait_for("[...document.querySelectorAll('a')].find((one) => one.textContent.includes('r.yml as text'))");
    desk.browser.evaluate("[...document.querySelectorAll('a')].find((one) => one.textContent.includes('r.yml as text')).click()");
    desk.browser.wait_for_text("Line 8, column ");
    desk.browser.type_text(" # here");
    desk.browser
        .wait_for("document.querySelector('.row.added') || document.querySelector('.refusal')");
    // What was typed is still there after a look at something else.
    desk.open("editor/history");
    desk.browser.wait_for_text("No edits yet.");
    desk.open("editor/files/r.yml");
    desk.browser.wait_for(&format!("{EDITOR}?.textContent.includes('# here')"));
}

#[test]
fn editor_page_is_disabled_by_default() {
    let Some(mut browser) = Browser::start() else { return };
    let site = start_proxy(SHOP);
    for path in ["editor.js", "edit.css", "link.js"] {
        let path = format!("/dashboard/pages/edit/{path}");
        assert_eq!(get(site.api(), "x", &path).0, "404", "{path}");
    }
    browser.navigate(&format!("http://{}/dashboard/#/http/routers/r%40file", site.api()));
    browser.wait_for_text("Host(`shop.test`)");
    browser.wait_for("document.querySelector('#version').textContent");
    assert_eq!(browser.take_page_errors(), Vec::<String>::new());
    let ways = "[...document.querySelectorAll('a, button')].filter((one) => /edit|change$/i.test(one.textContent)).length";
    assert_eq!(browser.evaluate(ways), 0);
    browser.evaluate("location.hash = '/editor'");
    browser.wait_for_text("Page not found");
}

/// A name that would be a script, if it were ever taken for markup.
const HOSTILE: &str = "<img src=x onerror=document.title=name>";

/// Files with names that are not nice, and something for every page.
fn hostile_file() -> String {
    format!(
        "http:
  routers:
    r: {{rule: 'PathPrefix(`/`)', service: s, middlewares: [users, {HOSTILE:?}]}}
    {HOSTILE:?}: {{rule: 'Host(`h`) && Header(`x`, `{HOSTILE}`)', service: s}}
  middlewares:
    users: {{basicAuth: {{users: ['me:$2y$05$c0R5A9dOdUYEjRpdEvBqh.L5xLmhC0Bn3Tj6SpR4yOBc2BMuS1ZB6']}}}}
    {HOSTILE:?}: {{headers: {{customRequestHeaders: {{X-A: {HOSTILE:?}}}}}}}
  services:
    s: {{loadBalancer: {{servers: [{{url: 'http://127.0.0.1:9'}}]}}}}
"
    )
}

/// Every page, as what follows the `#/` of its address, and a text that it shows.
fn pages() -> Vec<(String, &'static str)> {
    let hostile = "%3Cimg%20src%3Dx%20onerror%3Ddocument.title%3Dname%3E%40file";
    vec![
        ("editor".to_owned(), "Access control"),
        ("sites".to_owned(), "1 site"),
        ("sites/h".to_owned(), "View requests"),
        ("editor/sites/r%40file".to_owned(), "Basic authentication"),
        (format!("editor/sites/{hostile}"), "custom rule"),
        ("editor/files".to_owned(), "r.yml"),
        ("editor/files/r.yml?line=3&column=5".to_owned(), "Line 3, column 5"),
        ("editor/history".to_owned(), "Undo"),
        ("editor/history/1".to_owned(), "Preview: changed the text"),
        ("address-lists".to_owned(), "No address lists."),
        ("settings".to_owned(), "Allowed hosts"),
        ("settings/certificates".to_owned(), "No DNS providers yet."),
        ("settings/backup".to_owned(), "Your password"),
        ("settings/account".to_owned(), "authentication is disabled"),
        ("help".to_owned(), "Everyday changes"),
        (format!("editor/http/routers/{hostile}"), "Defined in r.yml"),
        (format!("editor/http/middlewares/{hostile}"), "Defined in r.yml"),
        ("editor/http/middlewares/users%40file".to_owned(), "Add a user"),
        ("editor/http/services/s%40file".to_owned(), "Server 2"),
        ("editor/http/middlewares".to_owned(), "Select a type"),
        ("editor/tcp/routers".to_owned(), "New TCP router"),
        ("editor/tls/certificates".to_owned(), "No custom certificates yet."),
    ]
}

#[test]
fn every_page_fits_a_phone_is_accessible_and_escapes_html() {
    let axe = browser::require_axe_core();
    let Some(mut desk) = Desk::start(json!({}), &hostile_file()) else { return };
    desk.begin();
    desk.open("editor/files/r.yml");
    desk.browser.wait_for(&format!("Boolean({EDITOR})"));
    desk.browser.evaluate(&format!("{EDITOR}.focus()"));
    desk.browser.type_text(&format!("# {HOSTILE}\n"));
    desk.press("Save");
    desk.browser.wait_for_text("Saved.");
    desk.browser.resize(375, 812);
    for (page, text) in pages() {
        desk.open(&page);
        desk.browser.wait_for_text(text);
        desk.browser.wait_for("!document.querySelector('[aria-busy=true]')");
        let seen = desk.browser.evaluate(
            "({ images: document.querySelectorAll('main img').length,
                isRun: !document.title.endsWith(' · Ferrovia'),
                isWider: document.documentElement.scrollWidth > 375,
                hash: document.body.innerText.includes('$2y$') })",
        );
        let expected = json!({"images": 0, "isRun": false, "isWider": false, "hash": false});
        assert_eq!(seen, expected, "{page}");
    }
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());

    let Some(axe) = axe else { return };
    // The page itself would not let anything else in.
    desk.browser.call("Page.setBypassCSP", json!({"enabled": true}));
    for colours in ["light", "dark"] {
        desk.browser.set_color_scheme(colours);
        desk.browser.navigate("about:blank");
        desk.open("editor");
        desk.browser.evaluate(&axe);
        for (page, text) in pages() {
            desk.open(&page);
            desk.browser.wait_for_text(text);
            desk.browser.wait_for("!document.querySelector('[aria-busy=true]')");
            desk.browser
                .evaluate("document.querySelectorAll('.fold').forEach((one) => one.open = true)");
            let found = desk.browser.evaluate(
                "axe.run({ resultTypes: ['violations'] }).then(({ violations }) => violations
                    .filter(({ impact }) => impact === 'serious' || impact === 'critical')
                    .map(({ id, nodes }) => [id, nodes.map(({ html, failureSummary }) => [html, failureSummary])]))",
            );
            assert_eq!(found, json!([]), "{page}, {colours}: {found:#}");
        }
    }
}

/// Objects with something of everything: lists, maps, sections, texts of several lines, what no form knows.
const VARIED: &str = "
http:
  routers:
    r: {rule: PathPrefix(`/`), service: s, middlewares: [a, b], tls: {domains: [{main: a.test, sans: [b.test]}]}}
    t: {rule: Host(`t`), service: s, priority: 7, tls: {}, observability: {metrics: false}}
  middlewares:
    a: {headers: {customResponseHeaders: {X-A: '1', X-B: '', X-C: ' c '}, accessControlAllowOriginList: ['*'], stsSeconds: 5}}
    b: {compress: {}}
    c: {rateLimit: {average: '100', period: 1m, sourceCriterion: {ipStrategy: {depth: 1}}}}
    d: {basicAuth: {users: ['ann:{SHA}x', 'kim:{SHA}y'], removeHeader: yes}}
  services:
    s:
      loadBalancer:
        passHostHeader: false
        sticky: {cookie: {}}
        servers: [{url: 'http://127.0.0.1:1', weight: 2}, {url: 'http://127.0.0.1:2'}]
    w: {weighted: {services: [{name: s, weight: 1}, {name: x}]}}
    x:
      answer:
        status: 200
        body: |
          two
          lines
";

#[test]
fn form_changes_only_the_edited_field() {
    let Some(mut desk) = Desk::start(json!({}), VARIED) else { return };
    desk.begin();
    // Each field of each form is changed once.
    let found = desk.browser.evaluate(
        "(async () => {
            const { form } = await import('./pages/edit/form.js');
            const { schema, ask } = await import('./pages/edit/calls.js');
            const options = await schema();
            const { value: file } = await ask(['files'], { file: 'r.yml' });
            const wrong = [];
            let edits = 0;
            for (const [kind, objects] of Object.entries(file.http)) {
                for (const [name, value] of Object.entries(objects)) {
                    const make = () => form({ value, options, always: [], lists: {}, changed() {}, prefix: `http.${kind}.<name>` });
                    const controls = ({ node }) => [...node.querySelectorAll('input:not([name=option]), textarea, select')];
                    const untouched = make();
                    if (untouched.changes().length) wrong.push([name, untouched.changes()]);
                    for (const index of controls(untouched).keys()) {
                        const touched = make();
                        const control = controls(touched)[index];
                        if (control.type === 'checkbox') control.checked = !control.checked;
                        else if (control.tagName === 'SELECT') control.value = control.value === 'true' ? 'false' : 'true';
                        else control.value += control.tagName === 'TEXTAREA' ? '\\nX-New: 1' : '1';
                        edits += 1;
                        if (touched.changes().length !== 1) wrong.push([name, control.value, touched.changes()]);
                    }
                }
            }
            return { wrong, isMuch: edits > 30 };
        })()",
    );
    assert_eq!(found, json!({"wrong": [], "isMuch": true}), "{found:#}");
}
