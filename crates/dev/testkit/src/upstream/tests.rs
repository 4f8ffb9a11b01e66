use std::thread;
use std::time::Duration;

use super::*;
use crate::client::{CompleteResponse, RawClientConnection, RequestError};

fn start(reply: MockReply) -> MockUpstream {
    let spec = UpstreamSpec { name: "a".into(), reply: vec![reply], ..UpstreamSpec::default() };
    MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("a free port")
}

fn connect(upstream: &MockUpstream) -> RawClientConnection {
    RawClientConnection::connect(upstream.address()).expect("a connection")
}

fn body(answer: Result<CompleteResponse, RequestError>) -> String {
    answer.expect("an answer").body
}

#[test]
fn echo_response_contains_host_and_request_target() {
    let upstream = start(MockReply { echo: true, ..MockReply::default() });
    assert_eq!(body(connect(&upstream).get("b", "/c?d")), "a b /c?d 0");
    assert_eq!((upstream.connection_count(), upstream.request_count()), (1, 1));
}

#[test]
fn the_port_and_the_connections_of_a_dropped_upstream_are_closed() {
    let upstream = start(MockReply::default());
    let (address, mut connection) = (upstream.address(), connect(&upstream));
    assert_eq!(body(connection.get("b", "/")), "a");
    drop(upstream);
    assert!(RawClientConnection::connect(address).is_err());
    assert!(matches!(connection.read_response(), Err(RequestError::Ended | RequestError::Reset)));
}

#[test]
fn graceful_shutdown_finishes_the_in_flight_request() {
    let upstream = start(MockReply { delay_ms: 50, ..MockReply::default() });
    let mut connection = connect(&upstream);
    connection.send(b"GET / HTTP/1.1\r\nHost: b\r\n\r\n");
    while upstream.request_count() == 0 {
        thread::yield_now();
    }
    upstream.shut_down_gracefully();
    assert_eq!(body(connection.read_response()), "a");
    assert!(connection.get("b", "/").is_err());
}

#[test]
fn paused_upstream_responds_after_resuming() {
    let upstream = start(MockReply::default());
    upstream.set_paused(true);
    let mut connection = connect(&upstream);
    connection.set_io_timeout(Duration::from_millis(50)).expect("a timeout");
    assert!(matches!(connection.get("b", "/"), Err(RequestError::Unanswered(_))));
    upstream.set_paused(false);
    connection.set_io_timeout(Duration::from_secs(20)).expect("a timeout");
    assert_eq!(body(connection.read_response()), "a");
}

#[test]
fn errors_distinguish_close_reset_and_truncated_response() {
    let upstream = start(MockReply::default());
    let fails_with = |reply: MockReply| {
        upstream.set_reply_override(Some(reply));
        connect(&upstream).get("b", "/").expect_err("a failure")
    };
    let action = |action| MockReply { action: Some(action), ..MockReply::default() };
    assert_eq!(fails_with(action(ReplyAction::Close)), RequestError::Ended);
    assert_eq!(fails_with(action(ReplyAction::Reset)), RequestError::Reset);
    assert!(matches!(fails_with(action(ReplyAction::Cut)), RequestError::Broken(_)));
    upstream.set_reply_override(None);
    assert_eq!(body(connect(&upstream).get("b", "/")), "a");
}
