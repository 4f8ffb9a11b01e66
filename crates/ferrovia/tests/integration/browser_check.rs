//! The bot challenge, as seen by browsers, API clients and scrapers.

mod chromium;
mod cross_site;
mod signed_crawlers;
mod waf;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Value, json};
use testkit::client::{RawResponse, status_code};
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, ReplyAction, RequestLog, UpstreamSpec};
use testkit::wait::eventually;
use testkit::websocket;

use crate::binary::{ferrovia, ferrovia_command, start_proxy};

/// A site behind a check.
struct Checked {
    site: RunningProxy,
    log: PathBuf,
    received: RequestLog,
    _app: MockUpstream,
}

const SECRET: &str = "a secret of the tests";
const FIREFOX: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:150.0) Gecko/20100101 Firefox/150.0\r\n\
                       Accept: text/html,application/xhtml+xml\r\n";

impl Checked {
    /// `options`: those of `browserCheck`. `before`: names of middlewares before it, which `more` has as members of JSON.
    fn start(options: &Value, before: &str, more: &str) -> Self {
        Self::start_with(ferrovia(), options, before, more)
    }

    /// The same with authorities in the place of the system's.
    fn start_trusting(authorities: &Path, options: &Value) -> Self {
        Self::start_with(ferrovia().env("SSL_CERT_FILE", authorities), options, "", "")
    }

    fn start_with(builder: ProxyBuilder, options: &Value, before: &str, more: &str) -> Self {
        let received = RequestLog::default();
        let reply = vec![
            MockReply {
                path: Some("/robots.txt".into()),
                status: Some(404),
                ..MockReply::default()
            },
            // Browsers ask for it when they like.
            MockReply { path: Some("/favicon.ico".into()), quiet: true, ..MockReply::default() },
            MockReply {
                headers: vec!["Content-Type: text/html".into(), "Cache-Control: max-age=60".into()],
                body: Some("<title>App</title><p>the application".into()),
                ..MockReply::default()
            },
        ];
        let spec = UpstreamSpec { name: "app".to_owned(), reply, ..UpstreamSpec::default() };
        let app = MockUpstream::start_plaintext(spec, &received).expect("an upstream");
        let directory = TempDir::new("test");
        let log = directory.join("access.log");
        let file = format!(
            "{{http: {{routers: {{r: {{rule: 'PathPrefix(`/`)', service: app, middlewares: [{before}humans]}}}}, \
             middlewares: {{humans: {{browserCheck: {options}}}{more}}}, services: {{\
             app: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}}}}}}}",
            app.address(),
        );
        let site = builder.directory(directory).access_log(&log).routes(&file).start();
        Self { site, log, received, _app: app }
    }

    fn ask(&self, method: &str, target: &str, fields: &str) -> RawResponse {
        self.ask_host("a.test", method, target, fields)
    }

    fn ask_host(&self, host: &str, method: &str, target: &str, fields: &str) -> RawResponse {
        let mut connection = self.site.connect();
        let request = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n");
        connection.send(request.as_bytes());
        connection.read_raw_response(method, b"", b"")
    }

    /// What servers got since the last call: path and query of each request.
    fn served(&self, count: usize) -> Vec<String> {
        let received = self.received.wait_and_take(count, Duration::from_secs(10));
        received.iter().map(|request| request.path().to_owned()).collect()
    }

    /// `BrowserCheck` and `Reason` of requests with a status, in the order in which they ended.
    fn logged(&self, count: usize) -> Vec<(String, String)> {
        let lines = || fs::read_to_string(&self.log).unwrap_or_default();
        eventually("all requests are in the log", || lines().lines().count() >= count);
        let word = |line: &Value, name: &str| line[name].as_str().unwrap_or_default().to_owned();
        let lines = lines();
        let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        lines.map(|line| (word(&line, "BrowserCheck"), word(&line, "Reason"))).collect()
    }
}

fn options(more: &Value) -> Value {
    let mut options = json!({"when": "always", "effort": 1, "secret": SECRET});
    let all = options.as_object_mut().expect("an object");
    all.extend(more.as_object().expect("an object").clone());
    options
}

fn code(response: &RawResponse) -> &str {
    response.head.as_ref().map_or("", status_code)
}

fn field<'a>(response: &'a RawResponse, name: &str) -> &'a str {
    response.head.as_ref().and_then(|head| head.header(name)).unwrap_or_default()
}

/// Computes what a browser would: the answer to the question of a page.
fn answer(page: &RawResponse) -> String {
    let text = String::from_utf8_lossy(&page.body.bytes);
    let question = text.split_once("name=\"ferrovia-check\" content=\"");
    let question = question.and_then(|(_, rest)| rest.split('"').next()).expect("a question");
    let (seed, effort) = question.split_once(' ').expect("a seed and an effort");
    let zeros = "0".repeat(effort.parse().expect("a number"));
    let is_answer = |number: &u64| {
        let hash = digest(&SHA256, format!("{seed}{number}").as_bytes());
        let hash: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        hash.starts_with(&zeros)
    };
    format!("{seed}.{}", (0..).find(is_answer).expect("a number"))
}

/// The cookie that a browser sends after an answer.
fn cookie(response: &RawResponse) -> String {
    let cookie = field(response, "Set-Cookie").split(';').next().unwrap_or_default();
    format!("{FIREFOX}Cookie: {cookie}\r\n")
}

#[test]
fn challenge_solution_is_valid_on_any_node() {
    let [one, other] = [(); 2].map(|()| Checked::start(&options(&json!({})), "", ""));
    for number in 0..20 {
        let (asked, told) = if number % 2 == 0 { (&one, &other) } else { (&other, &one) };
        let page = asked.ask("GET", &format!("/wiki?n={number}"), FIREFOX);
        assert_eq!((code(&page), field(&page, "Cache-Control")), ("200", "no-store"));
        let target = format!("/wiki?n={number}&ferrovia_check={}", answer(&page));
        let passed = told.ask("GET", &target, FIREFOX);
        assert_eq!(code(&passed), "303");
        assert_eq!(field(&passed, "Location"), format!("/wiki?n={number}"));
        let app = asked.ask("GET", "/wiki", &cookie(&passed));
        assert!(String::from_utf8_lossy(&app.body.bytes).contains("the application"));
        assert_eq!(asked.served(1), ["/wiki"]);
    }
    let logged = one.logged(30);
    let has = |word: &str, reason: &str| logged.contains(&(word.to_owned(), reason.to_owned()));
    assert!(has("page", "browser_check") && has("solved", "browser_check") && has("pass", ""));
}

#[test]
fn challenges_and_pass_cookies_survive_a_restart() {
    let data = TempDir::new("test");
    let start = || {
        let options = json!({"when": "always", "effort": 1});
        Checked::start_with(ferrovia().settings(json!({"dataDir": data.path()})), &options, "", "")
    };
    let before = start();
    let secret = data.path().join("sessions/secret.json");
    eventually("the secret is stored", || secret.exists());
    let (page, other) = (before.ask("GET", "/", FIREFOX), before.ask("GET", "/", FIREFOX));
    let passed = before.ask("GET", &format!("/?ferrovia_check={}", answer(&page)), FIREFOX);
    drop(before);
    let after = start();
    let app = after.ask("GET", "/", &cookie(&passed));
    assert!(String::from_utf8_lossy(&app.body.bytes).contains("the application"));
    let passed = after.ask("GET", &format!("/?ferrovia_check={}", answer(&other)), FIREFOX);
    assert_eq!(code(&passed), "303");
}

#[test]
fn forged_or_replayed_solutions_do_not_bypass_the_challenge() {
    let site = Checked::start(&options(&json!({"without": ["/api/"]})), "", "");
    let weak = Checked::start(&options(&json!({"effort": 2})), "", "");
    let page = site.ask("GET", "/", FIREFOX);
    let good = answer(&page);
    for target in [
        format!("/?ferrovia_check={good}0x"),
        format!("/?ferrovia_check={}", good.split('.').next().expect("a seed")),
        "/?ferrovia_check=1.1".to_owned(),
        "/api/../secret".to_owned(),
        "/x%2Fapi/".to_owned(),
        "/API/".to_owned(),
        "/api".to_owned(),
    ] {
        let page = site.ask("GET", &target, FIREFOX);
        let text = String::from_utf8_lossy(&page.body.bytes).into_owned();
        assert!(!text.contains("the application"), "{target}: {text}");
        assert_eq!(field(&page, "Set-Cookie"), "", "{target}");
    }
    // An answer or a pass of less effort does not count, nor does one for another host.
    let passed = site.ask("GET", &format!("/?ferrovia_check={good}"), FIREFOX);
    let target = format!("/?ferrovia_check={good}");
    for (fields, target) in [(cookie(&passed), "/"), (FIREFOX.to_owned(), &*target)] {
        assert_eq!(field(&weak.ask("GET", target, &fields), "Vary"), "Cookie");
    }
    let mut connection = site.site.connect();
    let elsewhere = format!("GET / HTTP/1.1\r\nHost: b.test\r\n{}\r\n", cookie(&passed));
    connection.send(elsewhere.as_bytes());
    assert_eq!(field(&connection.read_raw_response("GET", b"", b""), "Vary"), "Cookie");
    assert_eq!(site.served(0), [""; 0]);
}

#[test]
fn redirect_after_the_challenge_is_not_an_open_redirect() {
    let site = Checked::start(&options(&json!({})), "", "");
    for (target, expected) in [
        ("//evil.example/x?", "/evil.example/x"),
        ("/%2Fevil.example?", "/%2Fevil.example"),
        ("/\\evil.example?", "/%5Cevil.example"),
        ("/a?next=//evil.example&", "/a?next=//evil.example"),
        ("http://evil.example/a?", "/a"),
    ] {
        let page = site.ask("GET", target.trim_end_matches(['?', '&']), FIREFOX);
        let passed = site.ask("GET", &format!("{target}ferrovia_check={}", answer(&page)), FIREFOX);
        assert_eq!((code(&passed), field(&passed, "Location")), ("303", expected), "{target}");
    }
}

#[test]
fn non_browser_clients_and_uploads_are_not_challenged() {
    let site = Checked::start(&options(&json!({"refuse": ["ai-training"]})), "", "");
    for (method, target, fields) in [
        (
            "GET",
            "/a.git/info/refs?service=git-upload-pack",
            "User-Agent: git/2.50.1\r\nAccept: */*\r\n",
        ),
        ("POST", "/a.git/git-upload-pack", "User-Agent: git/2.50.1\r\nContent-Length: 0\r\n"),
        ("GET", "/", "User-Agent: curl/8.15.0\r\nAccept: */*\r\n"),
        ("GET", "/dists/stable/InRelease", "User-Agent: Debian APT-HTTP/1.3 (3.0.3)\r\n"),
        ("GET", "/v2/", "User-Agent: docker/28.3.2 go/go1.24.5\r\n"),
        ("GET", "/news.atom", "User-Agent: Miniflux/2.2.11\r\nAccept: application/atom+xml\r\n"),
        (
            "PROPFIND",
            "/calendars/ann/",
            "User-Agent: Mozilla/5.0 Thunderbird/140.0\r\nDepth: 1\r\n",
        ),
        ("PUT", "/upload", "User-Agent: Mozilla/5.0\r\nContent-Length: 0\r\n"),
        ("GET", "/film.mp4", "User-Agent: Mozilla/5.0\r\nSec-Fetch-Dest: video\r\n"),
    ] {
        let response = site.ask(method, target, fields);
        assert_eq!((code(&response), field(&response, "X-Robots-Tag")), ("200", ""), "{target}");
        assert_eq!(site.served(1), [target]);
    }
    let gptbot = "User-Agent: Mozilla/5.0 (compatible; GPTBot/1.2)\r\n";
    assert_eq!(code(&site.ask("GET", "/", gptbot)), "403");
    let robots = site.ask("GET", "/robots.txt", gptbot);
    assert!(String::from_utf8_lossy(&robots.body.bytes).contains("User-agent: GPTBot\n"));
    assert_eq!(code(&robots), "200");
}

#[test]
fn websocket_handshake_is_not_challenged() {
    let echo = websocket::start_echo().expect("a server");
    let file = format!(
        "{{http: {{routers: {{r: {{rule: 'PathPrefix(`/`)', service: s, middlewares: [humans]}}}}, \
         middlewares: {{humans: {{browserCheck: {{when: always}}}}}}, \
         services: {{s: {{loadBalancer: {{servers: [{{url: 'http://{echo}'}}]}}}}}}}}}}"
    );
    let site = start_proxy(&file);
    let mut browser = site.connect();
    let handshake = "GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                     Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    browser.send(format!("{handshake}{FIREFOX}\r\n").as_bytes());
    assert_eq!(code(&browser.read_raw_response("GET", b"", b"")), "101");
}

#[test]
fn challenge_page_is_unaffected_by_cache_and_headers_middlewares() {
    let more = ", cache: {httpCache: {defaultTtl: 1h}}, policy: {headers: {contentSecurityPolicy: \"default-src 'self'\", \
                customResponseHeaders: {Cache-Control: 'public, max-age=600'}}}";
    let site = Checked::start(&options(&json!({})), "cache, policy, ", more);
    for path in ["/one", "/two"] {
        let page = site.ask("GET", path, FIREFOX);
        assert_eq!(field(&page, "Cache-Control"), "no-store");
        assert!(!field(&page, "Content-Security-Policy").contains("default-src"));
        assert!(!answer(&page).is_empty());
        // Whoever need not be checked does not get what another one got.
        let app = site.ask("GET", path, "User-Agent: curl/8\r\n");
        assert!(String::from_utf8_lossy(&app.body.bytes).contains("the application"));
        assert_eq!(field(&app, "Cache-Control"), "public, max-age=600");
    }
    let head = site.ask("HEAD", "/three", FIREFOX);
    assert_eq!((code(&head), field(&head, "Vary")), ("200", "Cookie"));
    assert!(field(&head, "Content-Length").parse::<usize>().is_ok_and(|length| length > 1000));
}

#[test]
fn a_page_that_is_served_without_a_challenge_stays_cacheable() {
    let busy = options(&json!({"when": "busy", "load": 0}));
    let site = Checked::start(&busy, "cache, ", ", cache: {httpCache: {}}");
    for expected in ["MISS", "HIT"] {
        let page = site.ask("GET", "/", FIREFOX);
        assert_eq!((field(&page, "X-Cache-Status"), field(&page, "Set-Cookie")), (expected, ""));
    }
}

#[test]
fn report_mode_logs_without_challenging() {
    let report = json!({"when": "report", "busy": {"requests": 1}, "secret": SECRET});
    let site = Checked::start(&report, "", "");
    for count in 1..=3 {
        let app = site.ask("GET", "/", FIREFOX);
        assert!(String::from_utf8_lossy(&app.body.bytes).contains("the application"));
        // Each worker buffers its own lines, so a later request could be logged first.
        site.logged(count);
    }
    let words: Vec<String> = site.logged(3).into_iter().map(|(word, _)| word).collect();
    assert_eq!(words, ["quiet", "would_page", "would_page"]);
}

#[test]
fn saturated_service_triggers_challenges_for_all_networks() {
    let received = RequestLog::default();
    let slow = MockReply { action: Some(ReplyAction::Stall), ..MockReply::default() };
    let reply = vec![MockReply { path: Some("/slow".into()), ..slow }, MockReply::default()];
    let spec = UpstreamSpec { name: "app".to_owned(), reply, ..UpstreamSpec::default() };
    let app = MockUpstream::start_plaintext(spec, &received).expect("an upstream");
    let file = format!(
        "{{http: {{routers: {{r: {{rule: 'PathPrefix(`/`)', service: s, middlewares: [humans]}}}}, \
         middlewares: {{humans: {{browserCheck: {{load: 0.5}}}}}}, services: {{\
         s: {{loadBalancer: {{servers: [{{url: 'http://{}', maxConnections: 2}}]}}}}}}}}}}",
        app.address()
    );
    let site = start_proxy(&file);
    let ask = |path: &str| {
        let mut connection = site.connect();
        let request = format!("GET {path} HTTP/1.1\r\nHost: a.test\r\n{FIREFOX}\r\n");
        connection.send(request.as_bytes());
        connection
    };
    assert_eq!(ask("/").read_raw_response("GET", b"", b"").body.bytes, b"app");
    let _waiting = ask("/slow");
    received.wait_for_count(2, Duration::from_secs(10));
    assert!(!answer(&ask("/").read_raw_response("GET", b"", b"")).is_empty());
}

#[test]
fn explain_shows_whether_a_request_is_challenged() {
    let site = Checked::start(&options(&json!({})), "", "");
    let explain = |fields: &[&str]| {
        let mut command = ferrovia_command();
        let api = format!("http://{}", site.site.api());
        command.args(["explain", "http://a.test/", "--url", &api]).args(fields).env_clear();
        String::from_utf8(command.output().expect("it runs").stdout).expect("text")
    };
    let told = explain(&["--header", "User-Agent: Mozilla/5.0"]);
    assert!(told.contains("sends a bot challenge"), "{told}");
    assert!(told.contains("browser_check"), "{told}");
    let told = explain(&[]);
    assert!(told.contains("does not challenge clients"), "{told}");
}

#[test]
fn high_worker_load_triggers_challenges_for_all_networks() {
    let load = json!({"when": "busy", "load": 0.001, "busy": {"requests": 1_000_000}});
    let site = Checked::start(&options(&load), "", "");
    // Asking is what there is to do.
    eventually("somebody is checked", || field(&site.ask("GET", "/", FIREFOX), "Vary") == "Cookie");
}

#[test]
fn download_gets_the_file_or_403_instead_of_a_challenge_page_with_200() {
    let site = Checked::start(&options(&json!({})), "", "");
    let check = |more: &str, expected: (&str, bool)| {
        let fields = "User-Agent: Mozilla/5.0\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: empty";
        let response = site.ask("GET", "/app.apk", &format!("{fields}\r\n{more}"));
        let is_file = response.body.bytes.ends_with(b"the application");
        assert_eq!((code(&response), is_file), expected, "{more}");
    };
    check("", ("200", true));
    check("Accept: */*\r\n", ("200", true));
    check("Accept: text/html\r\n", ("403", false));
    // A page load through a service worker.
    check("Accept: text/html\r\nUpgrade-Insecure-Requests: 1\r\n", ("200", false));
}

#[test]
fn grpc_or_upgrade_headers_on_a_page_load_do_not_bypass_the_challenge() {
    let site = Checked::start(&options(&json!({})), "", "");
    for disguise in [
        "Content-Type: application/grpc",
        "Connection: Upgrade\r\nUpgrade: other",
        "Connection: Upgrade\r\nUpgrade: WebSocket",
    ] {
        let response = site.ask("GET", "/", &format!("{FIREFOX}{disguise}\r\n"));
        assert_eq!(field(&response, "X-Robots-Tag"), "noindex", "{disguise}");
    }
}
