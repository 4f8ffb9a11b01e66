//! The timeouts of routers and transports: their status, their reason, and what happens to both
//! connections.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use config::dynamic::{ForwardingTimeouts, Middleware, Retry, RouterRespondingTimeouts};

use crate::observers::observed;
use crate::support::raw_http2_client::{
    self, INTERNAL_ERROR, encode_get_request, encode_post_headers, window_update_frame,
};
use crate::support::raw_http2_server::{self, RST_STREAM};
use crate::support::{Answering, LIMIT, Peer, Rig, Server, Setup, get, ok, post};

const SHORT: Duration = Duration::from_millis(300);
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n";
const UPLOAD: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000000\r\n\r\n";
const UPGRADE: &str = "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n";
const SWITCHING: &str = "HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n";

fn with_router(mut setup: Setup, read: Option<Duration>, write: Option<Duration>) -> Setup {
    let (read_timeout, write_timeout) = (read.map(Into::into), write.map(Into::into));
    setup.router_timeouts = Some(RouterRespondingTimeouts { read_timeout, write_timeout });
    setup
}

fn with_transport(mut setup: Setup, change: impl FnOnce(&mut ForwardingTimeouts)) -> Setup {
    change(setup.transport.forwarding_timeouts.get_or_insert_default());
    setup
}

/// Sends a request head, and returns the client and the upstream that has received it.
fn exchange(rig: &Rig, server: &Server, request: &str) -> (Peer, Peer) {
    let client = rig.client_sending(request);
    let mut upstream = server.accept();
    upstream.head();
    (client, upstream)
}

fn check_reason(records: &Receiver<String>, reason: &str) {
    let record = records.recv_timeout(LIMIT).expect("a record");
    assert!(record.split(", ").any(|part| part == reason), "{record}");
}

/// Checks a timeout before the head, and in a chunked and a spliced body. Each request needs a new
/// upstream connection.
fn check_silent_upstream(setup: impl FnOnce(Setup) -> Setup, reason: &str) {
    let server = Server::start();
    let (rig, records) = observed(setup(Setup::new(server.address)));
    let (mut client, mut upstream) = exchange(&rig, &server, &get("/"));
    assert_eq!(client.answer().status, 504);
    upstream.end();
    check_reason(&records, reason);

    let (mut client, mut upstream) = exchange(&rig, &server, &get("/"));
    upstream.send(CHUNKED);
    client.head();
    assert_eq!(client.rest().0, b"1\r\na\r\n");
    upstream.end();
    check_reason(&records, reason);

    let (mut client, mut upstream) = exchange(&rig, &server, &get("/"));
    upstream
        .send(format!("HTTP/1.1 200 OK\r\nContent-Length: 9999999\r\n\r\n{}", "x".repeat(60_000)));
    client.head();
    assert!(client.rest().0.len() <= 60_000);
    check_reason(&records, reason);
}

/// As [`check_silent_upstream`], with HTTP/2 on both sides.
fn check_silent_stream(setup: impl FnOnce(Setup) -> Setup, reason: &str) {
    let server = Server::start();
    let (rig, records) = observed(setup(Setup::h2c(server.address)));
    let mut client = raw_http2_client::Frames::connect(rig.address);
    client.send(encode_get_request(1, "/"));
    let mut upstream = raw_http2_server::Frames::accept(&server, &[]);
    let stream = upstream.request();
    upstream.head(stream, 200, &[], false);
    let response = client.streamed(1);
    assert_eq!((response.is_whole, response.reset), (false, Some(INTERNAL_ERROR)));
    assert_eq!(upstream.next(&[RST_STREAM]).stream, stream);
    check_reason(&records, reason);
    assert_eq!(client.get(3, "/").status(), 504);
    check_reason(&records, reason);
}

#[test]
fn router_write_timeout_fires_if_upstream_stalls_before_headers_or_mid_body() {
    let setup = |setup| with_router(setup, None, Some(SHORT));
    check_silent_upstream(setup, "router_timeout");
    check_silent_stream(setup, "router_timeout");
}

#[test]
fn upstream_read_timeout_fires_if_upstream_stalls_before_headers_or_mid_body() {
    let setup = |setup| with_transport(setup, |it| it.read_timeout = SHORT.into());
    check_silent_upstream(setup, "upstream_read_timeout");
    check_silent_stream(setup, "upstream_read_timeout");
}

#[test]
fn per_attempt_timeout_fires_if_upstream_stalls_before_headers_or_mid_body() {
    let setup = |setup| with_transport(setup, |it| it.attempt_timeout = SHORT.into());
    check_silent_upstream(setup, "attempt_timeout");
    check_silent_stream(setup, "attempt_timeout");
}

#[test]
fn a_transport_write_timeout_ends_an_upload_that_the_upstream_does_not_read() {
    for scheme in ["http", "h2c"] {
        let server = Server::start();
        let setup = Setup::with_url(&format!("{scheme}://{}", server.address));
        let (rig, records) = observed(with_transport(setup, |it| it.write_timeout = SHORT.into()));
        let mut client = rig.client_sending(UPLOAD);
        let _upstream = (scheme == "h2c").then(|| raw_http2_server::Frames::accept(&server, &[]));
        client.send_until_gone(64 << 20);
        check_reason(&records, "upstream_write_timeout");
    }
}

#[test]
fn transport_timeouts_do_not_count_a_slow_client() {
    let server = Answering::with_paths();
    let setup = with_transport(Setup::new(server.address), |it| {
        (it.read_timeout, it.write_timeout) = (SHORT.into(), SHORT.into());
    });
    let rig = setup.start();
    let mut client = rig.client_sending(post("/", "ab").trim_end_matches('b'));
    assert!(client.is_silent_for(2 * SHORT));
    client.send("b");
    assert_eq!(client.answer().status, 200);
}

#[test]
fn router_read_timeout_returns_408_for_stalled_request_body() {
    let server = Server::start();
    let (rig, records) = observed(with_router(Setup::new(server.address), Some(SHORT), None));
    assert_eq!(rig.client_sending(UPLOAD).answer().status, 408);
    check_reason(&records, "client_timeout");
    let mut client = raw_http2_client::Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[]));
    assert_eq!(client.streamed(1).status(), 408);
}

#[test]
fn request_body_timeout_in_buffering_middleware_returns_408() {
    let server = Server::start();
    let mut setup = with_router(Setup::new(server.address), Some(SHORT), None);
    let buffering = Middleware { buffering: Some(Default::default()), ..Middleware::default() };
    setup.middlewares = vec![("buffering", buffering)];
    let (rig, records) = observed(setup);
    assert_eq!(rig.client_sending(post("/", "b").trim_end_matches('b')).answer().status, 408);
    check_reason(&records, "client_timeout");
}

#[test]
fn stalled_upload_returns_504_if_router_read_and_write_timeouts_are_equal() {
    let server = Server::start();
    let rig = with_router(Setup::new(server.address), Some(SHORT), Some(SHORT)).start();
    assert_eq!(rig.client_sending(UPLOAD).answer().status, 504);
}

#[test]
fn longer_or_zero_router_timeouts_override_entry_point_timeouts() {
    for timeout in [Duration::ZERO, LIMIT] {
        let server = Server::start();
        let mut setup = with_router(Setup::new(server.address), Some(timeout), Some(timeout));
        setup.settings.read_timeout = Some(SHORT);
        setup.settings.http.write_timeout = Some(SHORT);
        let rig = setup.start();
        let (mut client, mut upstream) =
            exchange(&rig, &server, post("/", "b").trim_end_matches('b'));
        assert!(client.is_silent_for(2 * SHORT));
        client.send("b");
        assert_eq!(upstream.text(1), "b");
        upstream.send(CHUNKED);
        client.head();
        assert_eq!(client.text(6), "1\r\na\r\n");
        assert!(client.is_silent_for(2 * SHORT));
        upstream.send("0\r\n\r\n");
        assert_eq!(client.text(5), "0\r\n\r\n");
    }
}

#[test]
fn longer_router_write_timeout_overrides_entry_point_for_stalled_http2_client() {
    let server = Answering::start(|_| ok(&"x".repeat(16 << 20)));
    let mut setup = with_router(Setup::new(server.address), None, Some(LIMIT));
    setup.settings.http.write_timeout = Some(SHORT);
    let (rig, records) = observed(setup);
    let mut client = raw_http2_client::Frames::connect_with(rig.address, &[(0x4, 0x7fff_ffff)]);
    client.send(window_update_frame(0, 0x7fff_0000));
    client.send(encode_get_request(1, "/"));
    assert!(records.recv_timeout(3 * SHORT).is_err());
    assert!(client.streamed(1).is_whole);
}

#[test]
fn a_router_write_timeout_ends_retries_and_their_backoff() {
    let server = Answering::start(|_| "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n".to_owned());
    let status = vec!["500-599".to_owned()];
    let retry =
        Retry { attempts: 9, initial_interval: (9 * LIMIT).into(), status, ..Retry::default() };
    let mut setup = with_router(Setup::new(server.address), None, Some(SHORT));
    setup.middlewares = vec![("retry", Middleware { retry: Some(retry), ..Middleware::default() })];
    let (rig, records) = observed(setup);
    assert_eq!(rig.client_sending(get("/")).answer().status, 504);
    check_reason(&records, "router_timeout");
    assert!(server.log().len() <= 1);
}

#[test]
fn router_write_timeout_applies_to_upgrade_handshake_but_not_to_open_tunnel() {
    let server = Server::start();
    let rig = with_router(Setup::new(server.address), Some(SHORT), Some(SHORT)).start();
    let (mut client, _upstream) = exchange(&rig, &server, UPGRADE);
    assert_eq!(client.answer().status, 504);
    let (mut client, mut upstream) = exchange(&rig, &server, UPGRADE);
    upstream.send(SWITCHING);
    client.head();
    assert!(client.is_silent_for(2 * SHORT));
    upstream.send("open");
    assert_eq!(client.text(4), "open");
}

#[test]
fn a_transport_read_timeout_closes_an_idle_tunnel() {
    let server = Server::start();
    let setup = with_transport(Setup::new(server.address), |it| it.read_timeout = SHORT.into());
    let (rig, records) = observed(setup);
    let (mut client, mut upstream) = exchange(&rig, &server, UPGRADE);
    upstream.send(SWITCHING);
    client.head();
    client.end();
    upstream.end();
    check_reason(&records, "upstream_read_timeout");
}
