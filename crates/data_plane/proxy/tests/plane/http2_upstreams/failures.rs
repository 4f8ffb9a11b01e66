//! Stream and connection failures: what is retried, and what clients see.

use crate::http2_upstreams::rig;
use crate::support::raw_http2_server::{
    CANCEL, DATA, Frames, HEADERS, INTERNAL_ERROR, MAX_CONCURRENT_STREAMS, NO_ERROR, REFUSED_STREAM,
};
use crate::support::{Server, get, post};

#[test]
fn zero_max_concurrent_streams_returns_502() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[(MAX_CONCURRENT_STREAMS, 0)]);
    assert_eq!(client.answer().status, 502);
    assert!(frames.try_next(&[HEADERS]).is_none(), "the connection is not kept");
    assert!(!server.was_connected_again());
}

#[test]
fn http1_only_upstream_returns_500() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    // Open until the end: closed over what it has not read, it would be reset over its answer.
    let mut peer = server.accept();
    peer.send("HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(client.answer().status, 500);
}

/// Sends a request; the server does something to its first stream and closes.
fn check_broken(request: &str, breaks: impl FnOnce(&mut Frames, u32), expected: Option<u16>) {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(request);
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    breaks(&mut frames, stream);
    drop(frames);
    assert_eq!(client.try_answer().map(|answer| answer.status), expected);
    assert!(!server.got_another_request(), "the server may have processed it");
}

#[test]
fn possibly_processed_request_is_not_retried() {
    for request in [get("/"), post("/", "body")] {
        check_broken(&request, |frames, stream| frames.reset(stream, CANCEL), Some(502));
        check_broken(&request, |frames, stream| frames.reset(stream, INTERNAL_ERROR), Some(502));
        check_broken(&request, |frames, stream| frames.reset(stream, NO_ERROR), Some(502));
        check_broken(&request, |frames, stream| frames.go_away(stream, INTERNAL_ERROR), Some(502));
        check_broken(&request, |_, _| {}, Some(502));
        let nonsense = |frames: &mut Frames, stream| frames.data(stream, b"x", true);
        check_broken(&request, nonsense, Some(500));
    }
}

#[test]
fn truncated_response_never_looks_complete() {
    let begins = |frames: &mut Frames, stream| {
        frames.head(stream, 200, &[], false);
        frames.data(stream, b"half", false);
    };
    for code in [NO_ERROR, INTERNAL_ERROR, CANCEL, REFUSED_STREAM] {
        let breaks = |frames: &mut Frames, stream| {
            begins(frames, stream);
            frames.reset(stream, code);
        };
        check_broken(&get("/"), breaks, None);
    }
    check_broken(&get("/"), begins, None);
    let goes_away = |frames: &mut Frames, stream| {
        begins(frames, stream);
        frames.go_away(0, NO_ERROR);
    };
    check_broken(&get("/"), goes_away, None);
    let short = |frames: &mut Frames, stream| {
        frames.head(stream, 200, &[("content-length", "9")], false);
        frames.data(stream, b"half", true);
    };
    check_broken(&get("/"), short, None);
}

/// Sends a request that the server does not process on the first stream; expects it again whole.
fn check_sent_again(body: &str, refuses: impl FnOnce(&mut Frames, u32), on_new_connection: bool) {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(post("/", body));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    if !body.is_empty() {
        assert_eq!(frames.body(), body.as_bytes());
    }
    refuses(&mut frames, stream);
    if on_new_connection {
        frames = Frames::accept(&server, &[]);
    }
    let stream = frames.request();
    if !body.is_empty() {
        assert_eq!(frames.body(), body.as_bytes());
    }
    frames.answer(stream, "done");
    assert_eq!(client.answer().text(), "done");
}

#[test]
fn unprocessed_request_is_retried_after_refused_stream_or_goaway() {
    let long = "x".repeat(30_000);
    for body in ["", "body", &long] {
        check_sent_again(body, |frames, stream| frames.reset(stream, REFUSED_STREAM), false);
        check_sent_again(body, |frames, _| frames.go_away(0, NO_ERROR), true);
        check_sent_again(body, |frames, _| frames.go_away(0, INTERNAL_ERROR), true);
    }
}

#[test]
fn large_upload_is_sent_again_if_the_window_has_let_little_through() {
    let (server, body) = (Server::start(), "x".repeat(100_000));
    let rig = rig(&server);
    let mut client = rig.client_sending(post("/", &body));
    let mut leaving = Frames::accept(&server, &[]);
    leaving.request();
    let mut received = 0;
    while received < 65_535 {
        received += leaving.next(&[DATA]).payload.len();
    }
    leaving.go_away(0, NO_ERROR);
    let mut staying = Frames::accept(&server, &[]);
    let stream = staying.request();
    staying.window(0, 100_000);
    staying.window(stream, 100_000);
    assert_eq!(staying.body().len(), body.len());
    staying.answer(stream, "saved");
    assert_eq!(client.answer().text(), "saved");
}

#[test]
fn parallel_requests_outlast_a_server_that_accepts_one_per_connection() {
    let server = Server::start();
    let rig = rig(&server);
    let mut clients = Vec::from_iter((0..5).map(|_| rig.client_sending(get("/"))));
    let mut retired = Vec::new();
    for waiting in (1..=clients.len()).rev() {
        let mut frames = Frames::accept(&server, &[]);
        let streams = Vec::from_iter((0..waiting).map(|_| frames.request()));
        frames.go_away(streams[0], NO_ERROR);
        frames.answer(streams[0], "done");
        retired.push(frames);
    }
    assert!(clients.iter_mut().all(|client| client.answer().text() == "done"));
}

#[test]
fn refused_stream_retries_end_in_502() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    for _ in 0..3 {
        let stream = frames.request();
        frames.reset(stream, REFUSED_STREAM);
    }
    assert_eq!(client.answer().status, 502);
}

#[test]
fn goaway_finishes_open_streams_and_new_ones_reconnect() {
    let server = Server::start();
    let rig = rig(&server);
    let mut first = rig.client_sending(get("/"));
    let mut leaving = Frames::accept(&server, &[]);
    let stream = leaving.request();
    leaving.go_away(stream, NO_ERROR);
    let mut second = rig.client_sending(get("/"));
    // It may be on its way before the GOAWAY is read.
    let mut staying = Frames::accept(&server, &[]);
    let other = staying.request();
    staying.answer(other, "second");
    assert_eq!(second.answer().text(), "second");
    leaving.answer(stream, "first");
    assert_eq!(first.answer().text(), "first");
    assert!(leaving.try_next(&[HEADERS]).is_none(), "the connection ends");
}

#[test]
fn closed_idle_connection_is_replaced() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.answer(stream, "first");
    assert_eq!(client.answer().text(), "first");
    drop(frames);
    client.send(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.answer(stream, "second");
    assert_eq!(client.answer().text(), "second");
}

#[test]
fn requests_waiting_on_a_failed_dial_all_get_502() {
    let server = Server::start();
    let rig = rig(&server);
    let mut first = rig.client_sending(get("/"));
    let silent = server.accept();
    let mut others: Vec<_> = (0..20).map(|_| rig.client_sending(get("/"))).collect();
    // A response shows that the worker has seen all of them.
    let mut last = rig.client_sending("OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_eq!(last.answer().status, 200);
    assert!(!server.was_connected_again());
    drop(silent);
    assert_eq!(first.answer().status, 502);
    for client in &mut others {
        assert_eq!(client.answer().status, 502);
    }
    assert!(!server.was_connected_again());
}
