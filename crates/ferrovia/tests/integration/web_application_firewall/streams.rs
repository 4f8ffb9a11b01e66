//! Body limits and streams. The test plays both the client and the upstream, so that it decides
//! which bytes exist when.

use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::http1_reader::{Http1BodyFraming, Http1MessageReader};
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

type Peer = Http1MessageReader<TcpStream>;

const RULES: [&str; 3] = [
    r#"SecRule ARGS|XML:/* "@contains attack" "id:7,phase:2,deny""#,
    r#"SecRule RESPONSE_HEADERS:Content-Encoding "@rx ." "id:6,phase:4,nolog,allow""#,
    r#"SecRule RESPONSE_BODY "@contains leak" "id:8,phase:4,deny""#,
];
const JSON: &str = "Content-Type: application/json\r\n";
const CHUNKED_JSON: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\n\
                            Transfer-Encoding: chunked\r\n\r\n";
const CHUNKED_PAGE: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nTransfer-Encoding: chunked\r\n\r\n";

/// Starts a site whose WAF has `RULES`, these options and these further directives.
fn start(upstream: std::net::SocketAddr, mut waf: Value, directives: &[&str]) -> RunningProxy {
    waf["rules"] = json!("");
    waf["directives"] = json!([directives, &RULES].concat());
    let file = json!({"http": {
        "routers": {"r": {"rule": "PathPrefix(`/`)", "service": "app", "middlewares": ["shield"]}},
        "middlewares": {"shield": {"waf": waf}},
        "services": {"app": {"loadBalancer": {"servers": [{"url": format!("http://{upstream}")}]}}},
    }});
    ferrovia().access_log("access.log".as_ref()).routes(&format!("{file:#}")).start()
}

fn scripted(waf: Value, directives: &[&str]) -> (RunningProxy, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a listener");
    (start(listener.local_addr().expect("an address"), waf, directives), listener)
}

fn mocked(waf: Value, directives: &[&str]) -> (RunningProxy, MockUpstream, RequestLog) {
    let received = RequestLog::default();
    let upstream =
        MockUpstream::start_plaintext(UpstreamSpec::default(), &received).expect("an upstream");
    (start(upstream.address(), waf, directives), upstream, received)
}

fn peer(stream: TcpStream) -> Peer {
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    Http1MessageReader::new(stream)
}

fn request(site: &RunningProxy, text: &str) -> Peer {
    let mut client = peer(TcpStream::connect(site.web()).expect("a connection"));
    // The proxy may respond and close before it has read everything.
    let _ = client.stream.write_all(text.as_bytes());
    client
}

/// Accepts the proxy's connection, and reads the request head.
fn accept(listener: &TcpListener) -> Peer {
    let mut upstream = peer(listener.accept().expect("a connection").0);
    upstream.read_head().expect("a head");
    upstream
}

fn send(peer: &mut Peer, bytes: impl AsRef<[u8]>) {
    peer.stream.write_all(bytes.as_ref()).expect("an open connection");
}

fn chunk(text: &str) -> String {
    format!("{:x}\r\n{text}\r\n", text.len())
}

#[track_caller]
fn expect_chunk(peer: &mut Peer, text: &str) {
    let mut read = Vec::new();
    peer.read_exact(chunk(text).len(), &mut read).expect("a chunk");
    assert_eq!(String::from_utf8_lossy(&read), chunk(text));
}

fn status(client: &mut Peer) -> String {
    client.read_head().expect("a response").expect("a head").start_line[9..12].to_owned()
}

fn post(site: &RunningProxy, path: &str, fields: &str, body: &str) -> String {
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n{fields}");
    status(&mut request(site, &format!("{head}\r\n{body}")))
}

#[track_caller]
fn expect_findings(site: &RunningProxy, expected: &Value) {
    eventually(&format!("the access log has {expected}"), || {
        let log = fs::read_to_string(site.directory().join("access.log")).unwrap_or_default();
        let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.any(|line| line["Firewall"] == *expected)
    });
}

#[test]
fn detect_mode_streams_bodies_and_logs_request_and_response_matches() {
    let (site, listener) = scripted(json!({"mode": "detect"}), &[]);
    let mut client = request(&site, &format!("{CHUNKED_JSON}{}", chunk(r#"{"q": "att"#)));
    let mut upstream = accept(&listener);
    expect_chunk(&mut upstream, r#"{"q": "att"#);
    send(&mut client, chunk(r#"ack"}"#) + &chunk(""));
    assert!(upstream.read_body(Http1BodyFraming::Chunked).is_complete);
    send(&mut upstream, format!("{CHUNKED_PAGE}{}", chunk("a leak")));
    assert_eq!(status(&mut client), "200");
    expect_chunk(&mut client, "a leak");
    send(&mut upstream, chunk(&"x".repeat(20_000)) + &chunk(""));
    let rest = client.read_body(Http1BodyFraming::Chunked);
    assert_eq!((rest.bytes.len(), rest.is_complete), (20_000, true));
    expect_findings(
        &site,
        &json!([{"id": 7, "in": "ARGS:json.q"}, {"id": 8, "in": "RESPONSE_BODY"}]),
    );
}

#[test]
fn detect_mode_forwards_what_block_mode_would_reject() {
    let (site, _upstream, received) =
        mocked(json!({"mode": "detect"}), &["SecRequestBodyLimit 9000"]);
    let body = "x".repeat(50_000);
    assert_eq!(post(&site, "/", "", &body), "200");
    assert_eq!(received.wait_and_take(1, Duration::from_secs(30))[0].body, body.as_bytes());
    expect_findings(&site, &json!([{"id": 200_005, "in": "REQUEST_BODY"}]));
    assert_eq!(post(&site, &format!("/?q=attack&r={}", &body[..9000]), "", ""), "200");
    expect_findings(&site, &json!([{"id": 7, "in": "ARGS:q"}]));
}

#[test]
fn ctl_rule_engine_on_blocks_a_malicious_body_despite_detection_only() {
    let body = format!(r#"{{"q": "attack", "r": "{}"}}"#, "x".repeat(100_000));
    for phase in [1, 2] {
        let enable = format!(
            r#"SecRule REQUEST_URI "@streq /on" "id:1,phase:{phase},pass,ctl:ruleEngine=On""#
        );
        let (site, ..) = &mocked(json!({}), &["SecRuleEngine DetectionOnly", &enable]);
        assert_eq!(
            [post(site, "/on", JSON, &body), post(site, "/off", JSON, &body)],
            ["403", "200"]
        );
    }
}

#[test]
fn block_mode_aborts_a_streamed_response_when_a_rule_matches() {
    let (site, listener) = scripted(json!({"mode": "block"}), &[]);
    let mut client = request(&site, "GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut upstream = accept(&listener);
    send(&mut upstream, format!("{CHUNKED_PAGE}{}", chunk("loading")));
    assert_eq!(status(&mut client), "200");
    expect_chunk(&mut client, "loading");
    send(&mut upstream, chunk("a le"));
    expect_chunk(&mut client, "a le");
    send(&mut upstream, chunk("ak of a secret") + &chunk(""));
    let rest = client.read_body(Http1BodyFraming::Chunked);
    assert_eq!((&*rest.bytes, rest.is_complete), (&b""[..], false));
    expect_findings(&site, &json!([{"id": 8, "in": "RESPONSE_BODY"}]));
    let log = fs::read_to_string(site.directory().join("access.log")).expect("a log");
    assert!(log.contains(r#""Reason":"middleware:shield@file""#), "{log}");
}

#[test]
fn streamed_response_bytes_past_the_body_limit_are_forwarded_uninspected() {
    let (site, listener) = scripted(json!({"mode": "block"}), &["SecResponseBodyLimit 20"]);
    let mut client = request(&site, "GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut upstream = accept(&listener);
    send(&mut upstream, format!("{CHUNKED_PAGE}{}", chunk("loading")));
    assert_eq!(status(&mut client), "200");
    expect_chunk(&mut client, "loading");
    send(&mut upstream, chunk("beyond the limit, a leak") + &chunk(" passes") + &chunk(""));
    let rest = client.read_body(Http1BodyFraming::Chunked);
    assert_eq!((&*rest.bytes, rest.is_complete), (&b"beyond the limit, a leak passes"[..], true));
}

#[test]
fn response_gets_403_if_its_deflated_body_matches_a_rule_or_it_exceeds_the_limit() {
    let limits = ["SecResponseBodyLimit 100", "SecResponseBodyLimitAction Reject"];
    let (site, listener) = scripted(json!({"mode": "block"}), &limits);
    // "leak" in one stored block, without the checksum.
    let deflated = b"\x78\x01\x01\x04\x00\xfb\xffleak";
    let cases: [(&str, &[u8], &str); 3] = [
        ("Content-Encoding: deflate\r\n", deflated, "403"),
        ("", &[b'x'; 101], "403"),
        ("", &[b'x'; 100], "200"),
    ];
    for (fields, body, expected) in cases {
        let mut client = request(&site, "GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        let length = body.len();
        let head = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close\r\n\
             Content-Length: {length}\r\n{fields}\r\n"
        );
        send(&mut accept(&listener), [head.as_bytes(), body].concat());
        assert_eq!(status(&mut client), expected, "{length}");
    }
}

#[test]
fn body_limit_action_pass_forwards_large_bodies_after_inspecting_their_prefix() {
    let limits =
        json!([{"maxBytes": 200}, {"path": "/*/upload", "action": "pass", "maxBytes": 100}]);
    let (site, _upstream, received) = mocked(json!({"mode": "block", "bodyLimits": limits}), &[]);
    let padding = "x".repeat(5000);
    for (fields, start) in [
        (JSON, r#"{"a": [1, {"q": ""#),
        ("Content-Type: text/xml\r\n", "<a><b>"),
        ("Content-Type: application/x-www-form-urlencoded\r\n", "a=1&q="),
        (
            "Content-Type: multipart/form-data; boundary=b\r\n",
            "--b\r\nContent-Disposition: form-data; name=q\r\n\r\n",
        ),
    ] {
        let body = format!("{start}peace{padding}");
        assert_eq!(post(&site, "/a/upload", fields, &body), "200", "{start}");
        assert_eq!(received.wait_and_take(1, Duration::from_secs(30))[0].body, body.as_bytes());
        assert_eq!(
            post(&site, "/a/upload", fields, &body.replace("peace", "attack")),
            "403",
            "{start}"
        );
    }
    // An error before the cut would hide the rest of the prefix.
    assert_eq!(post(&site, "/a/upload", JSON, &format!(r#"{{a: "attack{padding}"#)), "400");
    for path in ["/a", "/a/Upload", "/a/upload/../x", "/a/upload/%2e%2e/x", "/a?/upload"] {
        assert_eq!(post(&site, path, "", &padding), "413", "{path}");
    }
    let chunked = format!("{CHUNKED_JSON}{}{}", chunk(&padding), chunk(""));
    assert_eq!(status(&mut request(&site, &chunked)), "413");
    expect_findings(&site, &json!([{"id": 200_005, "in": "REQUEST_BODY"}]));
}

#[test]
fn phase_3_and_5_rules_inspect_a_request_body_spooled_to_disk() {
    let late = [
        r#"SecRule ARGS:json.q "@streq late" "id:1,phase:3,deny,status:418""#,
        r#"SecRule ARGS_POST "@streq logged" "id:2,phase:5,pass,log""#,
    ];
    let (site, ..) = &mocked(json!({"mode": "block"}), &late);
    let body = |word: &str| format!(r#"{{"a": "{}", "q": "{word}"}}"#, "x".repeat(1_200_000));
    assert_eq!(post(site, "/", JSON, &body("late")), "418");
    assert_eq!(post(site, "/", JSON, &body("logged")), "200");
    expect_findings(site, &json!([{"id": 2, "in": "ARGS_POST:json.q"}]));
}

#[test]
fn redirect_action_returns_302_with_location() {
    let rule = r#"SecRule ARGS:go "@rx ." "id:1,phase:1,redirect:https://example.org/blocked""#;
    let (site, ..) = &mocked(json!({"mode": "block"}), &[rule]);
    let mut client = request(site, "GET /?go=1 HTTP/1.1\r\nHost: a\r\n\r\n");
    let head = client.read_head().expect("a response").expect("a head");
    assert_eq!(head.start_line, "HTTP/1.1 302 Found");
    assert_eq!(head.header("Location"), Some("https://example.org/blocked"));
}
