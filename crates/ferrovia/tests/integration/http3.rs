//! HTTP/3 with an independent client: `http3/client.py` uses aioquic.
//!
//! `scripts/test --all` installs it.

pub(crate) mod client;
mod disruptions;

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::certificates::{LEAF_SERIAL, TestPki};
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{
    BodyFraming, MockReply, MockUpstream, ReceivedRequest, RequestLog, UpstreamSpec,
};
use testkit::wait::eventually;
use testkit::websocket;

use crate::binary::ferrovia;
use crate::http3::client::{Client, python};

const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn servers_get_the_same_requests_as_over_http2() {
    let Some(shop) = Shop::start(json!({})) else { return };
    // No HEAD: aioquic waits for a body as long as the answer says.
    let requests = [
        ("GET", "/a/../b//c?x=%20;y", "", vec![("cookie", "a=1"), ("x-forwarded-for", "1.2.3.4")]),
        ("POST", "/empty", "", vec![]),
        ("DELETE", "/empty", "", vec![]),
        ("PUT", "/body", "some text", vec![("content-length", "9")]),
        ("PATCH", "/body", "some text", vec![]),
        ("OPTIONS", "/", "", vec![("te", "trailers")]),
    ];
    for (method, path, body, headers) in requests {
        let headers = [vec![("accept", "*/*"), ("user-agent", "test")], headers].concat();
        let body: Vec<&str> = if body.is_empty() { vec![] } else { vec![body] };
        let host = format!("shop.test:{}", shop.port());
        let step = json!({
            "method": method, "path": path, "host": host, "headers": headers, "body": body,
        });
        let answer = shop.ask(json!([step]))["answers"][0].clone();
        let over_http3 = shop.received();
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sSk", "--http2", "--path-as-is", "--noproxy", "*", "-X", method]);
        curl.args(["-o", "/dev/null", "-w", "%{http_version} %{http_code}", "-H", "content-type:"]);
        headers.iter().for_each(|(name, value)| {
            curl.args(["-H", &format!("{name}: {value}")]);
        });
        let has_length = headers.iter().any(|(name, _)| *name == "content-length");
        match &body[..] {
            [] => {}
            [body] if has_length => _ = curl.args(["--data-binary", body]),
            // Without a length that is known before.
            [body] => _ = curl.args(["-H", "content-length:", "--data-binary", body]),
            _ => unreachable!("there is one piece"),
        }
        let output = curl.arg(format!("https://shop.test:{}{path}", shop.port()));
        let output = output.args(["--resolve", &format!("shop.test:{}:127.0.0.1", shop.port())]);
        let Ok(output) = output.output() else { return testkit::skip_test("curl") };
        let status = format!("2 {}", answer["status"]);
        assert_eq!(String::from_utf8_lossy(&output.stdout), status, "{method} {path}");
        let over_http2 = shop.received();
        // Whether a body without a length is whole when its request is sent on is a matter of luck.
        let is_steady = |name: &str| {
            has_length
                || !["Content-Length", "Transfer-Encoding"].contains(&name)
                || body.is_empty()
        };
        let seen = |it: &ReceivedRequest| {
            let fields = it.headers.iter().filter(|(name, _)| is_steady(name));
            (it.request_line.clone(), fields.cloned().collect::<Vec<_>>(), it.body.clone())
        };
        assert_eq!(seen(&over_http3), seen(&over_http2));
    }
}

#[test]
fn large_bodies_trailers_and_websockets_are_proxied_over_http3() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let steps = json!([
        {"path": "/large"},
        {"method": "POST", "path": "/up", "body": ["abc", 3_000_000, ""], "trailers": [["x-sum", "7"]]},
        {"path": "/ws", "websocket": "818000000000", "enough": 2, "headers": [["sec-websocket-version", "13"]]},
        {"path": "/none", "host": "other.test"},
        {"method": "POST", "path": "/call", "body": ["x"], "headers": [["te", "trailers"]]},
    ]);
    let said = shop.ask(steps);
    let answers = &said["answers"];
    assert_eq!((&answers[0]["status"], &answers[0]["length"]), (&json!(200), &json!(10 << 20)));
    assert!(
        answers[0]["headers"].as_array().is_some_and(|it| it.iter().all(|it| it[0] != "alt-svc"))
    );
    assert_eq!(answers[1]["status"], 200);
    assert_eq!(answers[2]["status"], 200);
    assert_eq!(answers[2]["body"], "\u{81}\0", "the echo is not masked");
    assert_eq!(answers[3]["status"], 404);
    let trailers = json!([["grpc-status", "0"], ["grpc-message", "fine"]]);
    assert_eq!((&answers[4]["body"], &answers[4]["trailers"]), (&json!("answer"), &trailers));
    let received = shop.log.wait_and_take(3, TIMEOUT);
    let [_large, upload, _call] = &received[..] else { panic!("{} requests", received.len()) };
    assert_eq!((upload.body.len(), upload.is_complete), (3_000_003, true));
    assert_eq!(upload.trailers, [("X-Sum".to_owned(), "7".to_owned())]);
}

#[test]
fn upload_after_an_early_response_is_discarded_to_its_end() {
    let Some(shop) = Shop::start(json!({})) else { return };
    // Both the size and the gap exceed the limits of HTTP/2.
    let step = json!({
        "method": "POST", "host": "other.test", "body": [2_000_000, 1], "gap": 0.5, "finish": true,
    });
    let answer = &shop.ask(json!([step]))["answers"][0];
    assert_eq!((&answer["status"], &answer["stopped"]), (&json!(404), &Value::Null), "{answer}");
    assert!(answer["reset"].is_null(), "{answer}");
}

#[test]
fn the_connection_limit_counts_tcp_and_quic_together() {
    let Some(shop) = Shop::start(json!({"transport": {"maxConnections": 2}})) else { return };
    let mut over_tcp = shop.site.connect();
    assert_eq!(over_tcp.get("shop.test", "/hello").expect("a response").status, 200);
    let hello = json!({"path": "/hello"});
    let mut over_quic = shop.begin(json!({"steps": [hello, {"pause": true}, hello]}));
    over_quic.wait_for_pause();
    let refused = shop.ask(json!([hello]));
    assert!(refused["error"].is_string(), "{refused}");
    over_quic.go_on();
    assert_eq!(over_quic.end()["answers"][2]["status"], 200);
    assert_eq!(shop.site.get("shop.test", "/hello").0, "200");
}

#[test]
fn a_stalled_upload_does_not_block_its_connection() {
    let Some(shop) = Shop::start(json!({})) else { return };
    // The upload exhausts the initial window, and the client sends its streams in turns.
    let steps = json!([
        {"method": "POST", "path": "/stalled", "body": [1_000_000], "leave": true},
        {"method": "POST", "path": "/up", "body": [1_000_000]},
    ]);
    let answers = &shop.ask(steps)["answers"];
    assert_eq!((&answers[0]["status"], &answers[1]["status"]), (&Value::Null, &json!(200)));
    assert_eq!(shop.received().body.len(), 1_000_000);
}

#[test]
fn new_request_succeeds_while_stalled_uploads_exceed_the_flow_control_budget() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let stalled = json!({"method": "POST", "path": "/stalled", "body": [300_000], "leave": true});
    let mut steps = vec![stalled; 12];
    // The first ones may still find credit.
    steps.extend(vec![json!({"path": "/hello"}); 3]);
    let answers = &shop.ask(steps.into())["answers"];
    assert_eq!(answers[14]["status"], 200);
    assert!(answers[0]["status"].is_null(), "it waited for the stalled uploads to fail");
}

/// Returns more bodies than the budget covers, and their uploads to a server that takes one at a time.
/// Without a length, each may fill its whole stream window.
fn queued_uploads() -> (Vec<String>, Value) {
    let body = |index| (0..40_000).map(|number| format!("{index}:{number} ")).collect();
    let bodies: Vec<String> = (0..12).map(body).collect();
    let step = |body| json!({"method": "POST", "path": "/queued", "body": [body], "wait": false});
    let steps = bodies.iter().map(step).collect();
    (bodies, steps)
}

#[test]
fn queued_uploads_beyond_the_memory_budget_all_arrive() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let (bodies, steps) = queued_uploads();
    let answers = &shop.ask(steps)["answers"];
    assert!((0..bodies.len()).all(|index| answers[index]["status"] == 200), "{answers}");
    let received = shop.log.wait_and_take(bodies.len(), TIMEOUT);
    for body in bodies {
        assert!(received.iter().any(|request| request.body == body.as_bytes()));
    }
}

#[test]
fn newest_queued_uploads_are_reset_without_a_temporary_directory() {
    let Some(shop) = Shop::start_with(ferrovia().env("TMPDIR", "/nonexistent")) else { return };
    let (_, mut steps) = queued_uploads();
    // Otherwise the first upload may finish before the later ones have used up the window.
    steps[0]["after_reset"] = true.into();
    let answers = &shop.ask(steps)["answers"];
    assert!((0..6).all(|index| answers[index]["status"] == 200), "{answers}");
    assert_eq!(answers[11]["reset"], 0x10c, "{answers}");
    eventually("the warning", || shop.site.log().contains("TMPDIR has no room"));
}

#[test]
fn alt_svc_advertises_http3_and_can_be_suppressed() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let told = |host: &str, scheme: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sSkI", "--noproxy", "*", "-H", &format!("Host: {host}")]);
        let output =
            curl.arg(format!("{scheme}://127.0.0.1:{}/hello", shop.port())).output().ok()?;
        let head = String::from_utf8_lossy(&output.stdout).to_lowercase();
        Some(head.lines().find_map(|line| line.strip_prefix("alt-svc: ")).map(str::to_owned))
    };
    let offer = format!("h3=\":{}\"; ma=2592000", shop.port());
    let Some(own) = told("shop.test", "https") else {
        return testkit::skip_test("curl");
    };
    assert_eq!(own, Some(offer.clone()));
    assert_eq!(told("unknown.test", "https"), Some(Some(offer)), "errors too");
    assert_eq!(told("quiet.test", "https"), Some(None));
    assert_eq!(told("shop.test", "http"), Some(None));
}

#[test]
fn protocol_errors_reset_the_stream_or_close_the_connection() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let over = |step: Value| {
        let said = shop.ask(json!([{"path": "/hello"}, step]));
        (said["answers"][1]["reset"].as_u64(), said["over"].as_u64())
    };
    // DATA before HEADERS, a reference to a dynamic table, a second control stream, a pushed stream.
    assert_eq!(over(json!({"raw": "000161"})), (None, Some(0x105)));
    assert_eq!(over(json!({"raw": "0103000080", "end": true})), (None, Some(0x200)));
    assert_eq!(over(json!({"raw": "00", "unidirectional": true})), (None, Some(0x103)));
    assert_eq!(over(json!({"raw": "01", "unidirectional": true})), (None, Some(0x103)));
    // No path, and a body that is not as long as announced: only these requests end.
    let (reset, over_with) = over(json!({"raw": "01050000d1d750", "end": true}));
    assert_eq!((reset, over_with.is_some()), (None, true), "a cut field section");
    let short = json!({"method": "PUT", "headers": [["content-length", "5"]], "body": ["abc"]});
    assert_eq!(over(short).0, Some(0x10e));
}

/// CVE-2026-53622 and GHSA-gv8r-9rw9-9697 of Traefik: HTTP/3 let in clients that HTTP/2 refused.
#[test]
fn clients_need_their_certificate_over_http3_too() {
    let Some(mut shop) = Shop::start(json!({})) else { return };
    let mut certificates = TestPki::new(shop.site.directory().path());
    let authority = certificates.ca_path("ca").expect("an authority");
    let ann = certificates.issue("ann").expect("a certificate");
    let file = format!(
        "http:
  routers: {{staff: {{rule: Host(`*.staff.test`), service: shop, tls: {{options: staff}}}}}}
tls:
  options:
    staff: {{clientAuth: {{caFiles: [{}], clientAuthType: RequireAndVerifyClientCert}}}}
",
        authority.display()
    );
    shop.site.apply_file("staff.yml", &file);
    shop.site.wait_for_config(&["staff@file"], &[]);
    let steps = json!([{"path": "/hello"}]);
    let ask = |asked: Value| shop.begin(asked).end()["answers"][0]["status"].clone();
    assert_eq!(ask(json!({"name": "a.staff.test", "steps": steps})), Value::Null);
    assert_eq!(ask(json!({"name": "A.Staff.test", "steps": steps})), Value::Null);
    let (certificate, key) = (&ann.certificate_path, &ann.key_path);
    let asked = json!({
        "name": "a.staff.test", "steps": steps, "certificate": certificate, "key": key,
    });
    assert_eq!(ask(asked), 200);
}

#[test]
fn a_changed_revocation_list_applies_and_the_log_names_the_cause() {
    let Some(mut shop) = Shop::start(json!({})) else { return };
    let mut certificates = TestPki::new(shop.site.directory().path());
    let authority = certificates.ca_path("ca").expect("a CA");
    certificates.issue("ann").expect("a certificate");
    let list = authority.with_extension("crl");
    let mut revoke = |serials: &[u64]| {
        let (pem, next) = (certificates.revocation_list("ca", serials), list.with_extension("new"));
        std::fs::write(&next, pem.expect("a list")).expect("a file");
        std::fs::rename(&next, &list).expect("a renamed file");
    };
    revoke(&[]);
    let file = json!({
        "http": {"routers": {"staff": {
            "rule": "Host(`staff.test`)", "service": "shop", "tls": {"options": "staff"},
        }}},
        "tls": {"options": {"staff": {"clientAuth": {"caFiles": [authority], "crlFiles": [list]}}}},
    });
    shop.site.apply_file("staff.yml", &format!("{file:#}"));
    shop.site.wait_for_config(&["staff@file"], &[]);
    let directory = shop.site.directory().path();
    let asked = json!({
        "name": "staff.test", "steps": [{"path": "/hello"}],
        "certificate": directory.join("ann.crt"), "key": directory.join("ann.key"),
    });
    let status = || shop.begin(asked.clone()).end()["answers"][0]["status"].clone();
    assert_eq!(status(), 200);
    let mut paused = asked.clone();
    paused["steps"] = json!([{"path": "/hello"}, {"pause": true}, {"path": "/hello"}]);
    let mut open = shop.begin(paused);
    open.wait_for_pause();
    revoke(&[LEAF_SERIAL]);
    eventually("a refusal", || status().is_null());
    open.go_on();
    assert_eq!(open.end()["answers"][2]["status"], 421);
    eventually("its cause", || shop.site.log().contains("or one of its CAs is revoked"));
}

#[test]
fn connections_survive_reload_migration_and_binary_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let Some(mut shop) = Shop::start(json!({})) else { return };
    let pause = json!({"pause": true});
    let get = json!({"path": "/hello"});
    // After an update no request begins on a connection of before, but those under way go on.
    let large = json!({"path": "/large", "wait": false});
    let steps = json!([get, pause, get, {"move": true}, get, large, pause]);
    let mut client = shop.begin(json!({"steps": steps}));
    client.wait_for_pause();
    shop.site.signal("HUP");
    eventually("a reload", || shop.site.log().contains("configuration reloaded"));
    client.go_on();
    client.wait_for_pause();
    shop.site.signal("USR2");
    eventually("another process", || shop.site.log().contains("serves now"));
    client.go_on();
    let said = client.end();
    let answers = said["answers"].as_array().expect("answers");
    let statuses: Vec<&Value> = answers.iter().filter_map(|it| it.get("status")).collect();
    assert_eq!(statuses, [200; 4], "{said}");
    assert_eq!(answers[5]["length"], 10 << 20);
    let next = shop.ask(json!([get]));
    assert_eq!(next["answers"][0]["status"], 200, "the next process serves: {next}");
    shop.site.signal("TERM");
    assert!(shop.site.wait_for_exit().success());
}

#[test]
fn a_download_from_before_an_upgrade_finishes_after_sigterm() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let grace = json!({"transport": {"lifeCycle": {"graceTimeOut": "1h"}}});
    let Some(mut shop) = Shop::start(grace) else { return };
    let large = json!({"path": "/large", "wait": false});
    let steps =
        json!([{"hold": true}, large, {"path": "/hello"}, {"pause": true}, {"hold": false}]);
    let mut client = shop.begin(json!({"steps": steps}));
    client.wait_for_pause();
    shop.site.signal("USR2");
    eventually("another process", || shop.site.log().contains("serves now"));
    shop.site.signal("TERM");
    eventually("its exit", || shop.site.log().contains("shutdown complete"));
    client.go_on();
    let said = client.end();
    assert_eq!(said["answers"][1]["length"], 10 << 20, "{said}");
    assert!(shop.site.wait_for_exit().success());
}

/// A site whose entry point has HTTP/3.
struct Shop {
    site: RunningProxy,
    log: RequestLog,
    python: PathBuf,
    _upstream: MockUpstream,
    _silent: TcpListener,
}

impl Shop {
    /// `None`: there is no client for it.
    fn start(web: Value) -> Option<Self> {
        Self::start_with(ferrovia().web(web))
    }

    fn start_with(proxy: ProxyBuilder) -> Option<Self> {
        let python = python()?;
        let log = RequestLog::default();
        let reply = |path: &str, body: &str, body_bytes| MockReply {
            path: Some(path.to_owned()),
            body: Some(body.to_owned()),
            body_bytes,
            ..MockReply::default()
        };
        let nothing = MockReply {
            path: Some("/nothing".to_owned()),
            status: Some(204),
            framing: BodyFraming::Absent,
            body: Some(String::new()),
            ..MockReply::default()
        };
        let call = MockReply {
            framing: BodyFraming::Chunked,
            trailers: vec!["grpc-status: 0".to_owned(), "grpc-message: fine".to_owned()],
            ..reply("/call", "answer", None)
        };
        let large = reply("/large", "", Some(10 << 20));
        let reply = vec![reply("/hello", "hello", None), large, nothing, call];
        let spec = UpstreamSpec { name: "shop".to_owned(), reply, ..UpstreamSpec::default() };
        let upstream = MockUpstream::start_plaintext(spec, &log).expect("an upstream");
        let echo = websocket::start_echo().expect("an upstream");
        // It never answers the TLS handshake, so none of a body is read.
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        let file = format!(
            "http:
  routers:
    r: {{rule: Host(`shop.test`), service: shop, tls: {{}}}}
    plain: {{rule: Host(`shop.test`), service: shop}}
    ws: {{rule: Path(`/ws`), priority: 100, service: echo, tls: {{}}}}
    stalled: {{rule: Path(`/stalled`), priority: 100, service: silent, tls: {{}}}}
    queued: {{rule: Path(`/queued`), priority: 100, service: queued, tls: {{}}}}
    quiet: {{rule: Host(`quiet.test`), service: shop, middlewares: [quiet], tls: {{}}}}
  middlewares:
    quiet: {{headers: {{customResponseHeaders: {{Alt-Svc: ''}}}}}}
  services:
    shop: {{loadBalancer: {{servers: [{{url: 'http://{shop}'}}]}}}}
    queued: {{loadBalancer: {{servers: [{{url: 'http://{shop}', maxConnections: 1}}], queueTimeout: 60s}}}}
    echo: {{loadBalancer: {{servers: [{{url: 'http://{echo}'}}]}}}}
    silent: {{loadBalancer: {{servers: [{{url: 'https://{}'}}]}}}}
",
            silent.local_addr().expect("an address"),
            shop = upstream.address(),
        );
        let site = proxy.web(json!({"http3": {}})).routes(&file).start();
        Some(Self { site, log, python, _upstream: upstream, _silent: silent })
    }

    fn port(&self) -> u16 {
        self.site.web().port()
    }

    /// Does these steps over one connection.
    #[track_caller]
    fn ask(&self, steps: Value) -> Value {
        self.begin(json!({"steps": steps})).end()
    }

    fn begin(&self, mut asked: Value) -> Client {
        asked["port"] = self.port().into();
        if asked["name"].is_null() {
            asked["name"] = "shop.test".into();
        }
        Client::begin(&self.python, &asked)
    }

    /// The next request that has reached the server.
    fn received(&self) -> ReceivedRequest {
        self.log.wait_and_take(1, TIMEOUT).pop().expect("a request reached the upstream")
    }
}
