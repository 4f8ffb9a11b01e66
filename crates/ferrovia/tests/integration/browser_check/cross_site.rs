//! What an upstream learns about the initiator of a navigation that a challenge interrupted.

use std::time::Duration;

use serde_json::json;
use testkit::browser::Browser;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::browser_check::{Checked, FIREFOX, field, options};

/// Headers that would undo or break the sandbox.
const POLICY: &str = ", policy: {headers: {contentSecurityPolicy: \"default-src 'self'\", \
    referrerPolicy: unsafe-url, customResponseHeaders: {Cross-Origin-Opener-Policy: same-origin}}}";
const OWN: &str = "app.site.localhost";
const CROSS_SITE: &str = "cross-site lax";

/// Follows a link on the host `from`, with a Lax and a Strict cookie and without a pass.
fn follow_link(browser: &mut Browser, site: &Checked, from: &str) {
    let port = site.site.web().port();
    let url = format!("http://{OWN}:{port}/act?a=b");
    browser.call("Network.clearBrowserCookies", json!({}));
    browser.call("Network.setCacheDisabled", json!({"cacheDisabled": true}));
    for (name, mode) in [("lax", "Lax"), ("strict", "Strict")] {
        browser.call(
            "Network.setCookie",
            json!({"url": url, "name": name, "value": "1", "sameSite": mode}),
        );
    }
    // `open` may return on the load event of an earlier page, so wait for new text.
    browser.evaluate("document.body?.replaceChildren()");
    browser.navigate(&format!("http://{from}:{port}/open"));
    browser.wait_for_page(" ");
    site.served(0);
    browser.evaluate(&format!(
        "document.body.innerHTML = '<a href=\"{url}\">link</a>'; document.links[0].click()"
    ));
}

/// Returns `Sec-Fetch-Site`, and which of the cookies and of the site's own `Referer` arrived.
fn arrival(browser: &mut Browser, site: &Checked) -> String {
    browser.wait_for_page("the application");
    let received = site.received.wait_and_take(1, Duration::from_secs(10));
    assert_eq!((received.len(), &*received[0].request_line), (1, "GET /act?a=b HTTP/1.1"));
    let header = |name: &str| {
        let found = received[0].headers.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
        found.map_or("", |(_, value)| value.as_str())
    };
    let mut words = vec![header("sec-fetch-site")];
    words.extend(["lax", "strict"].into_iter().filter(|name| header("cookie").contains(name)));
    words.extend(header("referer").contains(OWN).then_some("referer"));
    words.join(" ")
}

fn mock(body: &str) -> MockUpstream {
    let headers = vec!["Content-Type: text/html".into()];
    let reply = vec![MockReply { headers, body: Some(body.into()), ..MockReply::default() }];
    let spec = UpstreamSpec { name: "mock".to_owned(), reply, ..UpstreamSpec::default() };
    MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
}

#[test]
fn challenge_does_not_turn_a_cross_site_navigation_into_same_origin() {
    let Some(mut browser) = Browser::start() else { return };
    let site = Checked::start(&options(&json!({"without": ["/open"]})), "policy, ", POLICY);
    for (from, expected) in [
        ("127.0.0.1", CROSS_SITE),
        ("blog.site.localhost", CROSS_SITE),
        (OWN, "same-origin lax strict referer"),
    ] {
        follow_link(&mut browser, &site, from);
        assert_eq!(arrival(&mut browser, &site), expected, "{from}");
        assert_eq!(browser.evaluate("location.search"), "?a=b");
    }
    // A URL from the address bar. Outside the sandbox, the site's referrer policy applies.
    browser.call("Network.deleteCookies", json!({"name": "ferrovia_check", "domain": OWN}));
    browser.evaluate("document.body.replaceChildren()");
    browser.navigate("about:blank");
    browser.navigate(&format!("http://{OWN}:{}/act?a=b", site.site.web().port()));
    assert_eq!(arrival(&mut browser, &site), "same-origin lax strict referer");
    browser.call("Emulation.setScriptExecutionDisabled", json!({"value": true}));
    follow_link(&mut browser, &site, "127.0.0.1");
    assert_eq!(arrival(&mut browser, &site), CROSS_SITE);
}

#[test]
fn browser_without_a_pass_cookie_is_forwarded_as_cross_site() {
    let Some(mut browser) = Browser::start() else { return };
    let more = ", none: {headers: {customResponseHeaders: {Set-Cookie: ''}}}";
    let site = Checked::start(&options(&json!({"without": ["/open"]})), "none, ", more);
    follow_link(&mut browser, &site, "127.0.0.1");
    assert_eq!(arrival(&mut browser, &site), CROSS_SITE);
}

fn captcha(decisions: &MockUpstream, provider: &MockUpstream) -> String {
    format!(
        ", captcha: {{crowdsec: {{enabled: true, crowdsecMode: live, crowdsecLapiKey: k, \
         crowdsecLapiHost: '{}', captchaProvider: custom, captchaSiteKey: a, captchaSecretKey: b, \
         captchaCustomJsURL: 'data:,', captchaCustomValidateURL: 'http://{}/', \
         captchaCustomKey: c, captchaCustomResponse: solution}}}}",
        decisions.address(),
        provider.address(),
    )
}

#[test]
fn captcha_solved_after_its_crowdsec_decision_ended_is_not_posted_upstream() {
    let Some(mut browser) = Browser::start() else { return };
    let decision =
        r#"[{"duration": "1h", "scope": "Ip", "type": "captcha", "value": "127.0.0.1"}]"#;
    let (decisions, none) = (mock(decision), mock("null"));
    let more = captcha(&decisions, &none);
    let site = Checked::start(&options(&json!({"when": "report"})), "captcha, ", &more);
    follow_link(&mut browser, &site, "127.0.0.1");
    browser.wait_for_page("Are you human?");
    let file = std::fs::read_to_string(site.site.dynamic_dir().join("r.yml")).expect("a file");
    let [old, new] = [&decisions, &none].map(|it| it.address().to_string());
    site.site.replace_file("r.yml", &file.replace(&old, &new));
    let status = || super::code(&site.ask("GET", "/", "Sec-Fetch-Dest: empty\r\n")).to_owned();
    eventually("the decision has ended", || status() == "200");
    site.served(1);
    browser.evaluate("solved()");
    assert_eq!(arrival(&mut browser, &site), CROSS_SITE);
}

#[test]
fn captcha_preserves_the_cross_site_status_of_a_navigation() {
    let Some(mut browser) = Browser::start() else { return };
    let decisions =
        mock(r#"[{"duration": "1h", "scope": "Ip", "type": "captcha", "value": "127.0.0.1"}]"#);
    let provider = mock(r#"{"success": true}"#);
    let more = captcha(&decisions, &provider);
    for (from, expected) in [("127.0.0.1", CROSS_SITE), (OWN, "same-origin lax strict referer")] {
        let site = Checked::start(&options(&json!({"when": "report"})), "captcha, ", &more);
        assert_eq!(super::code(&site.ask("GET", "/", "Sec-Fetch-Dest: empty\r\n")), "403");
        follow_link(&mut browser, &site, from);
        // The first attempt fails.
        for solution in ["", "right"] {
            browser.wait_for_page("Are you human?");
            browser.evaluate(&format!(
                "document.querySelector('h1').remove(); \
                 document.forms[0].innerHTML += '<input name=solution value=\"{solution}\">'; solved()"
            ));
        }
        assert_eq!(arrival(&mut browser, &site), expected, "{from}");
    }
}

#[test]
fn pages_are_sandboxed_unless_the_initiator_is_known_to_be_first_party() {
    let sablier = mock("starting");
    let more = format!(
        ", wake: {{sablier: {{sablierUrl: 'http://{}', names: app, dynamic: {{theme: ghost}}}}}}",
        sablier.address()
    );
    for before in ["", "wake, "] {
        let site = Checked::start(&options(&json!({})), before, &more);
        for (fields, expected) in [
            ("", true),
            ("Referer: http://a.test/page\r\n", false),
            ("Referer: http://a.test:81/\r\n", true),
            ("Referer: http://a.test.b.test/a.test\r\n", true),
            ("Sec-Fetch-Site: none\r\n", false),
            ("Sec-Fetch-Site: cross-site\r\nReferer: http://a.test/\r\n", true),
            ("Sec-Fetch-Site: same-origin\r\nSec-Fetch-Site: other\r\n", true),
        ] {
            let page = site.ask("GET", "/", &format!("{FIREFOX}{fields}"));
            let is_sandboxed = field(&page, "Content-Security-Policy").starts_with("sandbox ");
            assert_eq!(is_sandboxed, expected, "{before}{fields}");
            let hides_referer = field(&page, "Referrer-Policy") == "no-referrer";
            assert_eq!(hides_referer, expected || !fields.contains("Referer"), "{before}{fields}");
        }
    }
}
