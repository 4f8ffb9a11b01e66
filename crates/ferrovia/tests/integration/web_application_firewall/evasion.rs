//! WAF evasion attempts, and attempts to abuse the WAF against other clients.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use testkit::http2_frames::{self, DATA, END_STREAM, HEADERS, Http2FrameReader};
use testkit::running_proxy::get;
use testkit::upstream::{MockReply, RequestLog};
use testkit::wait::eventually;

use crate::web_application_firewall::{Guarded, write_rules};

const FORM: &str = "Content-Type: application/x-www-form-urlencoded\r\n";

#[test]
fn query_and_header_encodings_do_not_evade_rules() {
    let received = RequestLog::default();
    let guarded = Guarded::start("shield", "", Guarded::app(Vec::new()), &received);
    for target in [
        "/?q=attack",
        "/?q=at%74ack",
        "/?q=1;attack=1",
        "/%2e/?q=attack",
        "//?q=attack",
        "http://example.org?q=attack",
        "http://example.org/?q=attack",
        "/?q=+attack&q=1",
    ] {
        assert_eq!(guarded.get(target, ""), 403, "{target}");
    }
    assert_eq!(guarded.get("/?q=1#attack", ""), 400);
    assert_eq!(guarded.get(&format!("/?{}q=attack", "a&".repeat(2000)), ""), 400);
    assert_eq!(guarded.get("/", "X-A: fine\r\nX-A: attack\r\n"), 403);
    assert_eq!(guarded.get("/", "X_A: attack\r\n"), 403);
    assert_eq!(guarded.get("/", ""), 200);
    // The server got the last one, and nothing before.
    assert_eq!(received.wait_and_take(1, Duration::from_secs(5)).len(), 1);
}

#[test]
fn body_encodings_and_framing_do_not_evade_rules() {
    let received = RequestLog::default();
    let guarded = Guarded::start("shield", "", Guarded::app(Vec::new()), &received);
    let json = "{\"q\": \"attack\"}";
    let part = |names: &str| {
        format!("--x\r\nContent-Disposition: form-data; {names}\r\n\r\nattack\r\n--x--\r\n")
    };
    let multipart = "Content-Type: multipart/form-data; boundary=x\r\n";
    let check = |fields: &str, body: &str, expected: u16| {
        assert_eq!(guarded.post(fields, body), expected, "{fields} {body:.100}");
    };
    check(FORM, "q=attack", 403);
    check("Content-Type: Application/JSON\r\n", json, 403);
    check("Content-Type: text/plain\r\n", json, 403);
    check("", json, 403);
    check("Content-Type: text/xml\r\n", "<a>att<!-- -->ack</a>", 403);
    check("Content-Type: text/xml\r\n", "<!DOCTYPE a [<!ENTITY b 'att'>]><a>&b;ack</a>", 400);
    check(multipart, &part("name=q"), 403);
    check(multipart, &part("name=q; filename=\"\""), 403);
    check(multipart, &part("name=q; name=r"), 400);
    // Two types, a body that is no such thing, one that is packed, one that says it were a stream.
    check(&format!("{FORM}Content-Type: application/json\r\n"), "q=attack", 400);
    check("Content-Type: application/json\r\n", "q=attack", 400);
    check(&format!("{FORM}Content-Encoding: gzip\r\n"), "q=attack", 400);
    check(&format!("{FORM}Connection: Upgrade\r\nUpgrade: websocket\r\n"), "q=attack", 403);
    check("Content-Type: application/grpc\r\n", json, 403);
    // Too much to look at.
    check(FORM, &format!("a={}&q=attack", "a".repeat(2_000_000)), 413);
    check(FORM, &format!("{}q=attack", "a=&".repeat(2000)), 400);
    check(FORM, &format!("{}q=attack", "slow=ab&".repeat(100)), 403);
    let chunked = format!(
        "POST / HTTP/1.1\r\nHost: example.org\r\n{FORM}Transfer-Encoding: chunked\r\n\r\n\
         5\r\nq=att\r\n3\r\nack\r\n0\r\n\r\n"
    );
    assert_eq!(guarded.send(&chunked), 403);
    let fine = chunked.replace("q=att", "q=fin").replace("ack", "ish");
    assert_eq!(guarded.send(&fine.replace("0\r\n\r\n", "0\r\nX-A: attack\r\n\r\n")), 403);
    let kind = (&b"content-type"[..], &b"application/x-www-form-urlencoded"[..]);
    assert_eq!(over_http2(&guarded, &[kind], b"q=attack"), 403);
    assert_eq!(
        over_http2(&guarded, &[kind, (b"cookie", b"a=1"), (b"cookie", b"attack")], b""),
        403
    );
    assert!(received.wait_and_take(0, Duration::ZERO).is_empty());
    assert_eq!(over_http2(&guarded, &[kind], b"q=peace"), 200);
    check(FORM, "q=peace", 200);
}

fn over_http2(guarded: &Guarded, fields: &[(&[u8], &[u8])], body: &[u8]) -> u16 {
    let mut stream = TcpStream::connect(guarded.site.web()).expect("a connection");
    let request = [
        http2_frames::client_preface(&[]),
        http2_frames::encode_post_headers(1, "/", fields),
        http2_frames::encode_frame(DATA, END_STREAM, 1, body),
    ];
    stream.write_all(&request.concat()).expect("a sent request");
    let (mut reader, mut bytes) = (Http2FrameReader::default(), [0; 4096]);
    loop {
        let length = stream.read(&mut bytes).expect("an answer");
        assert!(length > 0, "no answer");
        reader.push(&bytes[..length]);
        while let Some(frame) = reader.next_frame() {
            if frame.kind == HEADERS {
                return http2_frames::decode_status(&frame.payload).expect("a status");
            }
        }
    }
}

/// The client says when the server gets the rest. Whatever changes meanwhile, some rules look at it.
#[test]
fn reload_during_an_upload_does_not_skip_body_inspection() {
    let received = RequestLog::default();
    let guarded = Guarded::start("shield", "", Guarded::app(Vec::new()), &received);
    let mut connection = guarded.site.connect();
    let head = "POST /form HTTP/1.1\r\nHost: example.org\r\nContent-Length: 16\r\n";
    connection.send(format!("{head}{FORM}\r\nq=atta").as_bytes());
    write_rules(&guarded.folder, "peace");
    eventually("the other rules", || guarded.get("/?q=peace", "") == 403);
    let file = guarded.site.dynamic_dir().join("r.yml");
    let text = fs::read_to_string(&file).expect("a file");
    fs::write(&file, text.replace("r: {rule", "s: {rule")).expect("a file");
    eventually("the other route", || {
        let (_, routers) = get(guarded.site.api(), "x", "/api/http/routers");
        routers.contains("s@file")
    });
    connection.send(b"ck&r=peace");
    assert_eq!(connection.read_response().expect("an answer").status, 403);
    assert!(received.wait_and_take(0, Duration::ZERO).iter().all(|it| it.path() != "/form"));
}

#[test]
fn denial_is_not_cached_and_uses_error_pages() {
    let received = RequestLog::default();
    let reply =
        MockReply { headers: vec!["Cache-Control: max-age=60".to_owned()], ..MockReply::default() };
    let more = ", memory: {httpCache: {}}, pages: {errors: {status: ['403'], service: pages, query: /403}}";
    let app = Guarded::app(vec![reply]);
    let guarded = Guarded::start("pages, memory, shield", more, app, &received);
    // Somebody's attack must not become everybody's page.
    assert_eq!(guarded.get("/", "X-A: attack\r\n"), 403);
    assert_eq!(guarded.get("/", ""), 200);
    let asked = |log: Vec<testkit::upstream::ReceivedRequest>| -> Vec<String> {
        log.iter().map(|it| format!("{} {}", it.upstream, it.path())).collect()
    };
    let asked = asked(received.wait_and_take(2, Duration::from_secs(5)));
    assert_eq!(asked, ["pages /403", "app /"]);
}

#[test]
fn requests_for_cached_responses_are_still_inspected() {
    let reply =
        MockReply { headers: vec!["Cache-Control: max-age=60".to_owned()], ..MockReply::default() };
    let app = Guarded::app(vec![reply]);
    let more = ", memory: {httpCache: {}}";
    let guarded = Guarded::start("shield, memory", more, app, &RequestLog::default());
    assert_eq!((guarded.get("/", ""), guarded.get("/", "")), (200, 200));
    assert_eq!(guarded.get("/", "X-A: attack\r\n"), 403);
}

#[test]
fn authenticated_requests_are_still_inspected() {
    let received = RequestLog::default();
    let more =
        ", login: {forwardAuth: {address: 'http://PAGES/verify', authResponseHeaders: [X-User]}}";
    for order in ["login, shield", "shield, login"] {
        let guarded = Guarded::start(order, more, Guarded::app(Vec::new()), &received);
        assert_eq!(guarded.get("/?q=attack", ""), 403, "{order}");
        assert_eq!(guarded.post(FORM, "q=attack"), 403, "{order}");
        assert_eq!(guarded.get("/", ""), 200, "{order}");
        let reached = received.wait_and_take(0, Duration::ZERO);
        let reached = reached.iter().filter(|it| it.upstream == "app").count();
        assert_eq!(reached, 1, "{order}");
    }
}

/// Servers pack what clients can unpack.
#[test]
fn compressed_responses_are_inspected() {
    let reply = |path: &str, body: &str, gzip| MockReply {
        path: Some(path.to_owned()),
        headers: vec!["Content-Type: text/html".to_owned()],
        body: Some(body.to_owned()),
        gzip,
        ..MockReply::default()
    };
    let replies = vec![
        reply("/plain", "a leak", false),
        reply("/packed", "a leak", true),
        reply("/", "", true),
    ];
    let guarded = Guarded::start("shield", "", Guarded::app(replies), &RequestLog::default());
    let accepts = "Accept-Encoding: gzip\r\n";
    assert_eq!((guarded.get("/plain", accepts), guarded.get("/packed", accepts)), (403, 403));
    assert_eq!(guarded.get("/", accepts), 200);
}
