//! The Allow button of WAF findings.

use serde_json::json;
use testkit::browser::{self, Browser};
use testkit::running_proxy::RunningProxy;

use super::Desk;
use crate::binary::start_proxy;

const FILE: &str = r#"
http:
  routers:
    r: {rule: "PathPrefix(`/`)", service: noop@internal, middlewares: [shield]}
  middlewares:
    shield:
      waf:
        rules: ""
        mode: block
        directives:
          - SecRule ARGS "@contains <script>" "id:1,phase:2,deny,msg:'Script'"
          - SecRule ARGS "@contains alert(" "id:2,phase:2,deny,msg:'Function'"
          - SecRule REQUEST_METHOD "!@streq GET" "id:3,phase:1,deny,msg:'Method'"
"#;
/// The status of `noop@internal`.
const PASSED: u16 = 418;
/// Markup, a template and a second target in one argument name.
const NAME: &str = "%3Cb%3E%7B%7Benv%7D%7D%22%7CARGS";

fn send(site: &RunningProxy, request: &str) -> (u16, String) {
    let mut connection = site.connect();
    connection.send(format!("{request} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes());
    let response = connection.read_response().expect("a response");
    (response.status, response.body)
}

#[test]
fn allow_button_adds_a_narrow_waf_exclusion() {
    let Some(mut desk) = Desk::start(json!({}), FILE) else { return };
    desk.begin();
    let (_, page) =
        send(&desk.site, &format!("PUT /posts/1?a[0]=<script>alert(1)&{NAME}=<script>"));
    send(&desk.site, "GET /admin?a[0]=<script>");

    desk.browser.evaluate("document.querySelector('.find').click()");
    desk.browser.type_text(page.split_whitespace().last().expect("a request ID"));
    desk.browser.wait_for_text("WAF findings");
    desk.browser.press_key("Enter");
    desk.press("Allow");
    desk.browser.wait_for_text("Also allow the 3 other findings");
    desk.browser.evaluate("document.querySelector('.allow [type=checkbox]').click()");
    desk.press("Save");
    desk.browser.wait_for_text("Allowed");
    desk.press("Allow these 3 findings");
    desk.press("Save");
    desk.browser.wait_for("document.querySelectorAll('.waf .mark.good').length === 4");

    let check = |request: &str, status: u16| {
        assert_eq!(send(&desk.site, request).0, status, "{request}\n{}", desk.file("r.yml"));
    };
    check(&format!("PUT /posts/25?a[7]=<script>alert(2)&{NAME}=<script>"), PASSED);
    check("DELETE /posts/1", 403);
    check("PUT /posts/new", 403);
    check("PUT /posts/1?other=<script>", 403);
    check(&format!("PUT /posts/1?{NAME}=alert(1)"), 403);
    check("GET /admin?a[0]=<script>", 403);
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());
}

#[test]
fn allow_button_shows_a_waf_exclusion_snippet_if_the_editor_is_disabled() {
    let Some(axe) = browser::require_axe_core() else { return };
    let Some(mut browser) = Browser::start() else { return };
    let site = start_proxy(FILE);
    send(&site, &format!("GET /wiki/{}?q=<script><img/src=x>", "page".repeat(60)));
    browser.call("Page.setBypassCSP", json!({"enabled": true}));
    browser.resize(1366, 768);
    browser.navigate(&format!("http://{}/dashboard/#/http/middlewares/shield@file", site.api()));
    browser.wait_for_text("Latest request");
    let fits =
        "[...document.querySelectorAll('.scroll')].every((it) => it.scrollWidth <= it.clientWidth)";
    assert_eq!(browser.evaluate(fits), true);
    browser.evaluate(&axe);
    let violations = "axe.run().then(({ violations }) => violations
        .filter(({ impact }) => ['serious', 'critical'].includes(impact)).map(({ id }) => id))";
    assert_eq!(browser.evaluate(violations), json!([]));

    browser.evaluate("document.querySelector('.waf .button').click()");
    browser.wait_for_text(r#"{id: 1, in: "ARGS:q", path: "/wiki/"#);
    browser.evaluate(
        "const select = document.querySelector('dialog.allow select');
         select.value = '/wiki/**';
         select.dispatchEvent(new Event('input', { bubbles: true }))",
    );
    browser.wait_for_text(r#"{id: 1, in: "ARGS:q", path: "/wiki"}"#);
    assert_eq!(browser.evaluate(violations), json!([]));
}
