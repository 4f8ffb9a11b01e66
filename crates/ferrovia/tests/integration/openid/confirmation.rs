//! Sessions without a refresh token.

use std::time::{Duration, Instant};

use serde_json::json;
use testkit::running_proxy::RunningProxy;
use testkit::wait::eventually_within;

use super::browser::{Browser, field};
use super::{Provider, server};

const EXPIRY: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(30);
/// In Chromium, for a page or a frame.
const FORWARDED_BY_SERVICE_WORKER: &str =
    "Accept: text/html\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: empty\r\n";

#[test]
fn navigation_confirms_a_session_and_an_unconfirmed_one_ends() {
    let Some(mut site) = Site::log_in() else { return };
    site.wait_until_due();
    assert_eq!(fetch(&mut site.browser, &site.url), 200);
    let mut unconfirmed = site.browser.clone();
    // A login form would be submitted as another user.
    assert!(site.browser.open(&site.url, "bob").body.contains("ann@example.org"));
    assert_eq!(site.browser.get(&site.url).status, 200);
    eventually_within("the end of the unconfirmed session", TIMEOUT, || {
        assert_eq!(fetch(&mut site.browser, &site.url), 200);
        fetch(&mut unconfirmed, &site.url) == 401
    });
    assert!(site.started_at.elapsed() + Duration::from_secs(1) >= 2 * EXPIRY);
}

#[test]
fn denied_confirmation_ends_the_session() {
    let Some(mut site) = Site::log_in() else { return };
    site.wait_until_due();
    let interaction = format!("{}/interaction", site.provider.issuer());
    site.browser.cookies(&interaction).clear();
    let (form, _) = site.browser.open_until(&site.url, "ann", &interaction);
    assert_eq!(site.browser.open(&format!("{form}/abort"), "ann").status, 403);
    assert_eq!(fetch(&mut site.browser, &site.url), 401);
}

#[test]
fn navigation_that_may_be_a_frame_confirms_without_a_login_form() {
    let Some(mut site) = Site::log_in() else { return };
    site.wait_until_due();
    // A frame does not send the cookies of a provider on another site.
    let mut frame = site.browser.clone();
    frame.cookies(&format!("{}/", site.provider.issuer())).clear();
    for browser in [&mut frame, &mut site.browser] {
        let redirect = browser.ask("GET", &site.url, "", FORWARDED_BY_SERVICE_WORKER);
        let provider_url = field(&redirect, "Location").expect("a redirect");
        assert!(provider_url.contains("&prompt=none"), "{provider_url}");
        let (callback, _) = browser.open_until(provider_url, "bob", &site.url);
        assert_eq!(field(&browser.get(&callback), "Location"), Some("/"));
        let page = browser.ask("GET", &site.url, "", FORWARDED_BY_SERVICE_WORKER);
        assert!(page.body.contains("ann@example.org"), "{page:?}");
        assert!(!page.body.contains("postponed"), "{page:?}");
    }
    assert_eq!(site.browser.get(&site.url).status, 200, "it is confirmed");
    assert_eq!(frame.get(&site.url).status, 302, "a page can still confirm it");
    eventually_within("the end of the unconfirmed session", TIMEOUT, || {
        fetch(&mut frame, &site.url) == 401
    });
}

#[test]
fn unconfirmed_session_continues_during_an_outage() {
    let Some(mut site) = Site::log_in() else { return };
    site.provider.kill();
    let outage_start = Instant::now();
    eventually_within("an overdue session", TIMEOUT, || {
        let is_overdue = outage_start.elapsed() > 2 * EXPIRY;
        assert_eq!(site.browser.get(&site.url).status, 200);
        is_overdue
    });
}

struct Site {
    provider: Provider,
    _proxy: RunningProxy,
    url: String,
    browser: Browser,
    started_at: Instant,
}

impl Site {
    fn log_in() -> Option<Self> {
        let (provider, proxy) = Provider::start()?;
        let servers = json!([{"url": format!("http://{}", server())}]);
        let routes = json!({"http": {
            "routers": {"r": {"rule": "PathPrefix(`/`)", "service": "s", "middlewares": ["login"]}},
            "services": {"s": {"loadBalancer": {"servers": servers}}},
            "middlewares": {"login": {"oidc": {
                "issuer": provider.issuer(),
                "clientId": "plain",
                "clientSecret": "a secret of the client",
                "redirectUrl": "/callback",
                "scopes": ["openid", "email"],
                "forwardHeaders": {"X-User": "email"},
                "session": {"secret": "a secret of the session", "expiry": EXPIRY.as_secs()},
            }}},
        }});
        let proxy = proxy.routes(&format!("{routes:#}")).start();
        let url = format!("http://{}/", proxy.web());
        let (mut browser, started_at) = (Browser::default(), Instant::now());
        assert_eq!(browser.open(&url, "ann").status, 200);
        Some(Self { provider, _proxy: proxy, url, browser, started_at })
    }

    fn wait_until_due(&mut self) {
        eventually_within("a redirect", TIMEOUT, || self.browser.get(&self.url).status == 302);
        // Session times are whole seconds.
        assert!(self.started_at.elapsed() + Duration::from_secs(1) >= EXPIRY);
    }
}

/// Sends a request that is not a page navigation.
fn fetch(browser: &mut Browser, url: &str) -> u16 {
    browser.ask("GET", url, "", "Accept: application/json\r\n").status
}
