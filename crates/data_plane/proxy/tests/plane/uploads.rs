//! Request bodies with a slow server, an early response or a client disconnect.

use std::time::Duration;

use bytes::Bytes;
use exchange::{Body, Exchange, Middleware, MiddlewareFlow, Preview, Response, Stage, StageState};
use http::StatusCode;

use crate::support::{End, Rig, Server, Setup, get, ok};

const SHORT: Duration = Duration::from_millis(400);

fn post(length: usize) -> String {
    format!("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: {length}\r\n\r\n")
}

#[test]
fn slow_upstream_does_not_trigger_client_read_timeout() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.settings.read_timeout = Some(3 * SHORT);
    let rig = setup.start();
    let mut client = rig.client();
    let mut writer = client.clone_stream();
    let length = 60 << 20;
    let sender = std::thread::spawn(move || {
        writer.send(post(length));
        writer.send(vec![b'x'; length]);
    });
    let mut peer = server.accept();
    peer.head();
    // Too much for the kernel's buffers: the server is what the upload waits for.
    for _ in 0..6 {
        peer.bytes(5 << 20);
        assert!(client.is_silent_for(SHORT));
    }
    peer.bytes(length - (30 << 20));
    peer.send(ok("taken"));
    assert_eq!(client.answer().text(), "taken");
    sender.join().expect("the sender");
}

#[test]
fn slow_upload_after_a_large_one_does_not_time_out() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.settings.read_timeout = Some(3 * SHORT);
    let rig = setup.start();
    let mut client = rig.client();
    let mut peer = None;
    for (piece, pieces) in [(1 << 20, 1), (10_000, 7)] {
        client.send(post(piece * pieces));
        let peer = peer.get_or_insert_with(|| server.accept());
        peer.head();
        for number in 0..pieces {
            if number > 0 {
                assert!(client.is_silent_for(SHORT));
            }
            client.send(vec![b'x'; piece]);
            peer.bytes(piece);
        }
        peer.send(ok("taken"));
        assert_eq!(client.answer().text(), "taken");
    }
}

#[test]
fn large_upload_does_not_deadlock_if_client_reads_response_only_afterwards() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client();
    let length = 30 << 20;
    let answering = std::thread::spawn(move || {
        let mut peer = server.accept();
        peer.head();
        let mut writer = peer.clone_stream();
        let writing = std::thread::spawn(move || {
            writer.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"));
            writer.send(vec![b'y'; length]);
        });
        peer.bytes(length);
        writing.join().expect("the response");
    });
    client.send(post(length));
    client.send(vec![b'x'; length]);
    assert_eq!(client.answer().body.len(), length);
    answering.join().expect("the server");
}

#[test]
fn upload_aborted_after_response_start_closes_upstream() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(post(1000) + "the first");
    let mut peer = server.accept();
    peer.head();
    peer.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n");
    client.head();
    client.end_sending();
    assert_eq!(peer.text(9), "the first");
    peer.end();
    client.rest();
}

/// Has read the request's body, as middlewares do that may send it again.
struct Reader(usize);

impl Middleware for Reader {
    fn preview(&self, _: &mut Exchange) -> Preview {
        Preview::pass("")
    }

    fn on_request(&self, exchange: &mut Exchange, _: &mut StageState) -> MiddlewareFlow {
        exchange.request.body = Body::Full(Bytes::from(vec![b'x'; self.0]));
        MiddlewareFlow::Continue
    }
}

#[test]
fn buffered_upload_continues_after_early_response() {
    let server = Server::start();
    let length = 30 << 20;
    let mut setup = Setup::new(server.address);
    setup.stages = vec![Stage::new(&"reader".into(), Reader(length))];
    let rig = setup.start();
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.head();
    peer.send("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nearly");
    client.head();
    assert_eq!(client.text(5), "early");
    peer.bytes(length);
    peer.send("late");
    assert_eq!(client.text(4), "late");
}

/// Lets nobody in, and reads nothing.
struct Guard;

impl Middleware for Guard {
    fn preview(&self, _: &mut Exchange) -> Preview {
        Preview::pass("")
    }

    fn on_request(&self, _: &mut Exchange, _: &mut StageState) -> MiddlewareFlow {
        MiddlewareFlow::respond(Response::error(StatusCode::UNAUTHORIZED, "no"))
    }
}

#[test]
fn rejected_chunked_upload_sends_connection_close_if_unfinished() {
    let mut setup = Setup::new(Server::start().address);
    setup.stages = vec![Stage::new(&"guard".into(), Guard)];
    let rig = setup.start();
    let head = "POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut client = rig.client_sending(format!("{head}3\r\nabc\r\n0\r\n\r\n"));
    let answer = client.answer();
    assert_eq!((answer.status, answer.header("Connection")), (401, None));
    client.send(format!("{head}3\r\nabc\r\n"));
    let answer = client.answer();
    assert_eq!((answer.status, answer.header("Connection")), (401, Some("close")));
    // Many clients read the answer only after their upload.
    client.send("3\r\nabc\r\n0\r\n\r\n");
    assert_eq!(client.end(), End::Closed);
}
