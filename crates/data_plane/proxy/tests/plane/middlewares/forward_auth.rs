//! `forwardAuth` in front of authentication servers that misbehave.

use std::net::SocketAddr;

use config::dynamic::{ForwardAuth, Middleware};

use crate::support::{Answering, Rig, Server, Setup, get, ok, post};

/// A body larger than anything that is kept in memory.
const LARGE: usize = 100 << 20;

fn rig(server: &Answering, auth: SocketAddr, settings: ForwardAuth) -> Rig {
    let settings = ForwardAuth { address: format!("http://{auth}/"), ..settings };
    let middleware = Middleware { forward_auth: Some(settings), ..Middleware::default() };
    let setup = Setup { middlewares: vec![("auth", middleware)], ..Setup::new(server.address) };
    setup.start()
}

/// What the client gets when the authentication server sends this and closes.
fn check_broken(sent: &str, expected: u16) {
    let server = Answering::with_paths();
    let auth = Server::start();
    let rig = rig(&server, auth.address, ForwardAuth::default());
    let mut client = rig.client_sending(get("/"));
    let mut asked = auth.accept();
    asked.request();
    asked.send(sent);
    drop(asked);
    assert_eq!(client.answer().status, expected, "{sent:?}");
    assert!(server.whole_paths().is_empty(), "nobody is let in");
}

#[test]
fn malformed_auth_response_fails_closed() {
    check_broken("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf", 500);
    check_broken("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 500);
    check_broken("HTTP/1.1 200 OK\r\nX-", 500);
    check_broken("nonsense\r\n\r\n", 500);
}

#[test]
fn auth_connection_reset_fails_closed() {
    let server = Answering::with_paths();
    let auth = Server::ignoring_probes();
    let rig = rig(&server, auth.address, ForwardAuth::default());
    let mut client = rig.client_sending(get("/"));
    // After a reset, the request looks unread, and comes once more.
    for _ in 0..2 {
        let mut asked = auth.accept();
        asked.request();
        asked.reset();
    }
    assert_eq!(client.answer().status, 500);
    assert!(server.whole_paths().is_empty());
}

#[test]
fn client_disconnect_cancels_auth_request() {
    let server = Answering::with_paths();
    let auth = Server::start();
    let rig = rig(&server, auth.address, ForwardAuth::default());
    let client = rig.client_sending(get("/"));
    let mut asked = auth.accept();
    asked.request();
    drop(client);
    asked.end();
    assert!(server.whole_paths().is_empty());
}

/// A consent of 100 MB is not read, and a refusal of 100 MB not kept.
#[test]
fn large_auth_responses_are_not_buffered() {
    let server = Answering::with_paths();
    let auth = Server::start();
    let rig = rig(&server, auth.address, ForwardAuth::default());
    let mut client = rig.client_sending(get("/in"));
    let mut asked = auth.accept();
    asked.request();
    asked.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {LARGE}\r\n\r\n"));
    let taken = asked.send_until_gone(LARGE);
    assert!(taken < LARGE / 2, "{taken} bytes were taken");
    assert_eq!(client.answer().text(), "/in");

    // The client reads nothing of a refusal: the server cannot send it either.
    let client = rig.client_sending(get("/out"));
    let mut asked = auth.accept();
    asked.request();
    asked.send(format!("HTTP/1.1 403 Forbidden\r\nContent-Length: {LARGE}\r\n\r\n"));
    let taken = asked.send_until_blocked(LARGE);
    assert!(taken < LARGE / 2, "{taken} bytes were taken");
    drop(client);
    assert_eq!(server.whole_paths(), ["/in"]);
}

#[test]
fn auth_response_over_size_limit_denies_request() {
    let server = Answering::with_paths();
    let auth = Answering::start(|_| ok("too much"));
    let limited = |max| ForwardAuth { max_response_body_size: Some(max), ..ForwardAuth::default() };
    let few = rig(&server, auth.address, limited(7));
    assert_eq!(few.client_sending(get("/few")).answer().status, 401);
    let enough = rig(&server, auth.address, limited(8));
    assert_eq!(enough.client_sending(get("/enough")).answer().status, 200);
}

#[test]
fn large_body_reaches_both_auth_server_and_upstream() {
    let server = Answering::start(|request| ok(&request.text().len().to_string()));
    let auth = Answering::start(|_| ok(""));
    let settings = ForwardAuth { forward_body: true, ..ForwardAuth::default() };
    let rig = rig(&server, auth.address, settings);
    let body = "x".repeat(3 << 20);
    let answer = rig.client_sending(post("/", &body)).answer();
    assert_eq!(answer.text(), body.len().to_string());
    assert_eq!(auth.log()[0].1.text(), body);
}
