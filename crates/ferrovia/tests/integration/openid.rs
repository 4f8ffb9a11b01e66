//! OpenID Connect login against a real identity provider, npm's `oidc-provider`.

mod browser;
mod confirmation;

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::{RunningProxy, get};
use testkit::wait::eventually;

use crate::binary::ferrovia;
use crate::openid::browser::{Browser, field};

/// A running provider.
struct Provider {
    process: Child,
    port: ReservedPort,
}

impl Provider {
    /// Returns a provider, and the proxy whose callback it accepts, or `None` if it is not installed.
    ///
    /// The provider comes first. Otherwise the proxy's discovery would fail, and the first request
    /// of a test could share that result.
    fn start() -> Option<(Self, ProxyBuilder)> {
        let [port, web] = [(); 2].map(|()| ReservedPort::reserve().expect("a free port"));
        let provider = Self::start_at(port, &format!("http://{}/callback", web.address()))?;
        Some((provider, ferrovia().web_port(web)))
    }

    fn start_at(port: ReservedPort, callback: &str) -> Option<Self> {
        let folder = installed()?;
        let script =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/openid/provider.mjs");
        let process = Command::new("node")
            .arg(script)
            .args([folder.to_str().expect("text"), &port.number().to_string(), callback])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let mut process = process.expect("node starts");
        let output = process.stdout.take().expect("its output");
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        assert!(lines.any(|line| line == "ready"), "the provider starts");
        // Who writes into a pipe that nobody reads waits in the end.
        thread::spawn(move || lines.for_each(drop));
        Some(Self { process, port })
    }

    fn issuer(&self) -> String {
        format!("http://127.0.0.1:{}", self.port.number())
    }

    /// Ends it, and keeps its port.
    fn end(mut self) -> ReservedPort {
        self.kill();
        let Self { port, .. } = &mut self;
        std::mem::replace(port, ReservedPort::reserve().expect("a free port"))
    }

    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.kill();
    }
}

fn installed() -> Option<PathBuf> {
    let tools = std::env::var_os("OIDC_PROVIDER").map_or_else(testkit::tools_dir, PathBuf::from);
    let is_installed = tools.join("node_modules/oidc-provider").is_dir();
    testkit::require_condition("oidc-provider", is_installed).then_some(tools)
}

/// A server that tells what it gets.
fn server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(stream).ok());
        }
    });
    address
}

fn serve(mut stream: TcpStream) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{head}", head.len())?;
    }
}

/// A site whose pages need a login, as `options` say it.
fn site(proxy: ProxyBuilder, issuer: &str, options: &str) -> RunningProxy {
    let server = server();
    let routes = format!(
        "http:\n  routers:\n    r: {{rule: \"PathPrefix(`/`)\", service: s, middlewares: [login]}}\n  \
         services:\n    s: {{loadBalancer: {{servers: [{{url: \"http://{server}\"}}]}}}}\n  \
         middlewares:\n    login:\n      oidc:\n        issuer: {issuer}\n        \
         clientSecret: a secret of the client\n        redirectUrl: /callback\n        \
         logoutUrl: /logout\n        scopes: [openid, profile, email]\n        \
         forwardHeaders: {{X-User: email, X-Groups: groups}}\n        \
         session: {{secret: a secret of the session}}\n{options}"
    );
    proxy.routes(&routes).start()
}

/// Starts a provider, and a site that uses it.
fn both(options: &str) -> Option<(Provider, RunningProxy)> {
    let (provider, proxy) = Provider::start()?;
    let site = site(proxy, &provider.issuer(), options);
    Some((provider, site))
}

const SHOP: &str = "        clientId: shop\n";

#[test]
fn login_returns_to_the_original_url_and_sets_user_headers() {
    let Some((provider, site)) = both(SHOP) else { return };
    let url = format!("http://{}/page?x=1", site.web());
    let mut ann = Browser::default();
    let page = ann.open(&url, "ann");
    assert_eq!(page.status, 200, "{page:?}");
    assert!(page.body.starts_with("GET /page?x=1 "), "{}", page.body);
    let body = page.body.to_ascii_lowercase();
    assert!(body.contains("x-user: ann@example.org\r\n"), "{body}");
    assert!(body.contains("x-groups: admins,staff\r\n") && !body.contains("cookie:"), "{body}");
    // Nobody names himself, and programs are refused.
    let forged = ann.ask("GET", &url, "", "X-User: root\r\nX_User: root\r\n").body;
    assert!(!forged.contains("root"), "{forged}");
    let program = Browser::default().ask("GET", &url, "", "Accept: application/json\r\n");
    assert_eq!(program.status, 401);
    // The provider is not needed any more, and has nothing to say in the log.
    drop(provider);
    assert_eq!(ann.get(&url).status, 200);
    for secret in ["code=", "state=", "a secret of"] {
        assert!(!site.log().contains(secret), "{}", site.log());
    }
}

#[test]
fn session_is_shared_by_middlewares_with_different_scopes() {
    let Some((provider, proxy)) = Provider::start() else { return };
    let login = |scopes: &str| {
        format!(
            "{{issuer: \"{}\", clientId: shop, clientSecret: a secret of the client, \
             redirectUrl: /callback, session: {{secret: a secret of the session}}, scopes: [{scopes}]",
            provider.issuer()
        )
    };
    let routes = format!(
        "http:\n  routers:\n    r: {{rule: \"PathPrefix(`/`)\", service: s, middlewares: [all]}}\n    \
         admins: {{rule: \"PathPrefix(`/admins`)\", service: s, middlewares: [admins]}}\n  \
         services:\n    s: {{loadBalancer: {{servers: [{{url: \"http://{}\"}}]}}}}\n  \
         middlewares:\n    all: {{oidc: {}}}}}\n    \
         admins: {{oidc: {}, claims: \"Contains(`groups`, `admins`)\"}}}}\n",
        server(),
        login("openid"),
        login("openid, profile"),
    );
    let site = proxy.routes(&routes).start();
    let url = format!("http://{}/", site.web());
    let (mut ann, mut bob) = (Browser::default(), Browser::default());
    assert_eq!((ann.open(&url, "ann").status, bob.open(&url, "bob").status), (200, 200));
    let admins = format!("{url}admins");
    assert_eq!((ann.get(&admins).status, bob.get(&admins).status), (200, 403));
}

#[test]
fn callback_is_valid_only_in_the_browser_that_started_the_login() {
    let Some((_provider, site)) = both(SHOP) else { return };
    let url = format!("http://{}/", site.web());
    let callback = format!("{url}callback");
    let (mut eve, mut bob) = (Browser::default(), Browser::default());
    let (planted, _) = eve.open_until(&url, "eve", &callback);
    let answer = bob.get(&planted);
    assert_eq!(answer.status, 302, "bob begins a login of his own: {answer:?}");
    let location = field(&answer, "Location").expect("a location");
    assert!(!location.contains(&planted), "{location}");
    assert_ne!(bob.get(&url).status, 200);
    // What was changed is no session, and eve's own login goes on.
    assert_eq!(eve.open(&planted, "eve").status, 200);
    for value in eve.cookies(&url).values_mut() {
        let last = value.pop().expect("a value");
        value.push(if last == 'A' { 'B' } else { 'A' });
    }
    assert_eq!(eve.get(&url).status, 302);
    assert_eq!(bob.get(&format!("{callback}?state=x&code=y")).status, 400);
}

#[test]
fn session_holds_many_groups_and_claims_control_access() {
    let options = format!("{SHOP}        claims: \"!Contains(`groups`, `staff`)\"\n");
    let Some((_provider, site)) = both(&options) else { return };
    let url = format!("http://{}/", site.web());
    let page = Browser::default().open(&url, "carl");
    assert!(page.status == 200 && page.body.contains("department-number-249-of-many"), "{page:?}");
    assert_eq!(Browser::default().open(&url, "bob").status, 403);
}

#[test]
fn token_refresh_does_not_reuse_a_refresh_token() {
    let Some((_provider, site)) = both("        clientId: brief\n") else { return };
    let url = format!("http://{}/", site.web());
    let mut ann = Browser::default();
    assert_eq!(ann.open(&url, "ann").status, 200);
    // A second use of a refresh token would end the session at this provider.
    for _ in 0..2 {
        let before = ann.cookies(&url).clone();
        eventually("the session has new tokens", || {
            ann.get(&url).status == 200 && *ann.cookies(&url) != before
        });
        let mut others: Vec<Browser> = vec![ann.clone(); 6];
        let asked = others.iter_mut().map(|browser| browser.get(&url).status);
        assert!(asked.into_iter().all(|status| status == 200));
    }
}

#[test]
fn logout_invalidates_copied_session_cookies() {
    let options = format!("{SHOP}        postLogoutRedirectUrl: /bye\n");
    let Some((provider, site)) = both(&options) else { return };
    let url = format!("http://{}/", site.web());
    let mut ann = Browser::default();
    assert_eq!(ann.open(&url, "ann").status, 200);
    let mut copied = ann.clone();
    let (back, _) = ann.open_until(&format!("{url}logout"), "ann", &format!("{url}bye"));
    assert!(back.starts_with(&format!("{url}bye")), "{back}");
    assert_eq!(ann.get(&url).status, 302);
    eventually("the copied cookies are worth nothing", || copied.get(&url).status == 302);
    drop(provider);
}

#[test]
fn bearer_token_identifies_the_user_on_public_paths() {
    let options = "        publicPaths: [/open]\n        \
                   headers: [{name: X-Token, value: \"{{ .idToken }}\"}]\n";
    let Some((_provider, site)) = both(&format!("{SHOP}{options}")) else { return };
    let url = format!("http://{}/", site.web());
    let mut ann = Browser::default();
    let page = ann.open(&url, "ann").body;
    let mut fields = page.lines().filter_map(|line| line.split_once(": "));
    let token = fields.find(|(name, _)| name.eq_ignore_ascii_case("x-token"));
    let authorization = format!("Authorization: Bearer {}\r\n", token.expect("a token").1);
    let open = format!("{url}open");
    let program = Browser::default().ask("GET", &open, "", &authorization);
    assert!(program.body.to_ascii_lowercase().contains("x-user: ann@"), "{program:?}");
    assert!(!Browser::default().get(&open).body.to_ascii_lowercase().contains("x-user"));
    for (path, status) in [("a%2Fb;c", 200), ("..%2Fadmin", 302), ("..;/admin", 302)] {
        assert_eq!(Browser::default().get(&format!("{open}/{path}")).status, status, "{path}");
    }
    // The provider takes people where they asked to be.
    let bye = format!("{url}bye");
    let (back, _) = ann.open_until(&format!("{url}logout?redirect_uri=/bye"), "ann", &bye);
    assert!(back.starts_with(&bye), "{back}");
}

#[test]
fn introspection_denies_revoked_tokens() {
    let options = "        introspection: true\n        \
                   headers: [{name: X-Token, value: \"{{ .accessToken }}\"}]\n";
    let Some((provider, site)) = both(&format!("{SHOP}{options}")) else { return };
    let url = format!("http://{}/", site.web());
    let (mut ann, mut bob) = (Browser::default(), Browser::default());
    let page = ann.open(&url, "ann").body;
    let mut fields = page.lines().filter_map(|line| line.split_once(": "));
    let token = fields.find(|(name, _)| name.eq_ignore_ascii_case("x-token"));
    assert_eq!((ann.get(&url).status, bob.open(&url, "bob").status), (200, 200));
    let client = STANDARD.encode("shop:a+secret+of+the+client");
    let revoked = Browser::default().ask(
        "POST",
        &format!("{}/token/revocation", provider.issuer()),
        &format!("token={}", token.expect("a token").1),
        &format!("Authorization: Basic {client}\r\n"),
    );
    assert_eq!(revoked.status, 200, "{revoked:?}");
    eventually("her old cookie is worth nothing", || ann.get(&url).status == 302);
    assert_eq!(bob.get(&url).status, 200);
    drop(provider);
    eventually("nobody vouches for him", || bob.get(&url).status == 503);
}

#[test]
fn provider_outage_after_discovery_is_reported() {
    let Some((provider, site)) = both(SHOP) else { return };
    let url = format!("http://{}/", site.web());
    assert_eq!(Browser::default().get(&url).status, 302);
    let findings = || get(site.api(), "api.test", "/api/diagnostics").1;
    eventually("the provider is well", || !findings().contains("is unavailable"));
    drop(provider);
    eventually("a login fails", || Browser::default().get(&url).status == 503);
    eventually("somebody says so", || findings().contains("is unavailable"));
}

#[test]
fn login_recovers_when_the_provider_starts_late() {
    let Some((provider, proxy)) = Provider::start() else { return };
    let issuer = provider.issuer();
    let port = provider.end();
    let site = site(proxy, &issuer, SHOP);
    let url = format!("http://{}/", site.web());
    let answer = Browser::default().get(&url);
    assert_eq!((answer.status, field(&answer, "Retry-After")), (503, Some("5")), "{answer:?}");
    let _provider = Provider::start_at(port, &format!("{url}callback")).expect("it is installed");
    eventually("the login works", || Browser::default().get(&url).status == 302);
    assert_eq!(Browser::default().open(&url, "ann").status, 200);
}

#[test]
fn enterprise_login_and_introspection_use_the_provider_of_their_source() {
    let Some((provider, proxy)) = Provider::start() else { return };
    let issuer = provider.issuer();
    let secret = "a secret of the client";
    let sources = json!({
        "login": {"oidc": {"issuer": issuer, "clientID": "shop", "clientSecret": secret}},
        "tokens": {"oAuthIntrospection": {
            "url": format!("{issuer}/token/introspection"),
            "authorizationHeader": format!("Basic {}", STANDARD.encode(format!("shop:{secret}"))),
        }},
    });
    let routes = json!({"http": {
        "routers": {
            "r": {"rule": "PathPrefix(`/`)", "service": "s@traefikee", "middlewares": ["login"]},
            "api": {"rule": "PathPrefix(`/api`)", "service": "s", "middlewares": ["tokens"]},
        },
        "services": {"s": {"loadBalancer": {"servers": [{"url": format!("http://{}", server())}]}}},
        "middlewares": {
            "tokens": {"plugin": {"oAuthIntrospection": {"source": "tokens"}}},
            "login": {"plugin": {"oidcAuth": {
                "source": "login",
                "redirectUrl": "/callback",
                "scopes": ["openid", "profile"],
                "claims": "Contains(`groups`, `admins`)",
                "session": {"name": "%s-session", "secret": "sixteen-letters!"},
                "headers": [{"name": "X-Token", "value": "{{ .accessToken }}"}],
            }}},
        },
    }});
    let settings = json!({"authSources": sources});
    let site = proxy.settings(settings).routes(&format!("{routes:#}")).start();
    let url = format!("http://{}/", site.web());
    assert_eq!(Browser::default().open(&url, "bob").status, 403, "{}", site.log());
    let page = Browser::default().open(&url, "ann").body;
    let mut headers = page.lines().filter_map(|line| line.split_once(": "));
    let token = headers.find(|(name, _)| name.eq_ignore_ascii_case("x-token")).expect("a token").1;
    for (token, expected) in [(token, 200), ("unknown", 401)] {
        let header = format!("Authorization: Bearer {token}\r\n");
        let response = Browser::default().ask("GET", &format!("{url}api"), "", &header);
        assert_eq!(response.status, expected);
    }
}
