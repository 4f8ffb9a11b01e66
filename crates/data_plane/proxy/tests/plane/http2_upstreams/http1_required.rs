//! Upstreams that negotiate HTTP/2 and then require HTTP/1.1 (RFC 9113, 7: HTTP_1_1_REQUIRED).

use crate::http2_upstreams::rig;
use crate::support::raw_http2_server::{Frames, HTTP_1_1_REQUIRED};
use crate::support::tls::TlsFront;
use crate::support::{Peer, Server, Setup, get, ok, post};

fn answer(peer: &mut Peer, text: &str) -> String {
    let request = peer.request();
    peer.send(ok(text));
    String::from_utf8(request.body.expect("a whole body")).expect("text")
}

#[test]
fn current_and_later_requests_fall_back_to_http1() {
    let server = Server::start();
    let front = TlsFront::start(server.address, &["h2", "http/1.1"]);
    let mut setup = Setup::with_url(&format!("https://{}", front.address));
    setup.transport.insecure_skip_verify = true;
    let rig = setup.start();
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    assert_eq!(front.agreed(), "h2");
    let stream = frames.request();
    frames.reset(stream, HTTP_1_1_REQUIRED);
    let mut peer = server.accept();
    assert_eq!(front.agreed(), "http/1.1");
    answer(&mut peer, "one");
    assert_eq!(client.answer().text(), "one");
    client.send(get("/again"));
    answer(&mut peer, "kept");
    assert_eq!(client.answer().text(), "kept");
    // The connection is taken: what another client asks goes over one more of the same kind.
    client.send(get("/first"));
    peer.request();
    let mut other = rig.client_sending(get("/second"));
    answer(&mut server.accept(), "two");
    assert_eq!(front.agreed(), "http/1.1");
    assert_eq!(other.answer().text(), "two");
}

#[test]
fn http1_fallback_resends_request_body() {
    for length in [0, 4, 30_000] {
        let body = "x".repeat(length);
        let server = Server::start();
        let rig = rig(&server);
        let mut client = rig.client_sending(post("/", &body));
        let mut frames = Frames::accept(&server, &[]);
        let stream = frames.request();
        if length > 0 {
            assert_eq!(frames.body(), body.as_bytes());
        }
        frames.reset(stream, HTTP_1_1_REQUIRED);
        assert_eq!(answer(&mut server.accept(), "done"), body);
        assert_eq!(client.answer().text(), "done");
    }
}

#[test]
fn grpc_call_with_negotiate_uses_http2_and_pins_its_http1_fallback() {
    let server = Server::start();
    let rig = rig(&server);
    let fields = "Content-Type: application/grpc\r\nAuthorization: Negotiate abcd\r\n";
    let call = format!("POST / HTTP/1.1\r\nHost: a\r\n{fields}Content-Length: 0\r\n\r\n");
    let mut client = rig.client_sending(call);
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.reset(stream, HTTP_1_1_REQUIRED);
    let mut pinned = server.accept();
    answer(&mut pinned, "own");
    assert_eq!(client.answer().text(), "own");
    let mut other = rig.client_sending(get("/"));
    answer(&mut server.accept(), "other");
    assert_eq!(other.answer().text(), "other");
}

#[test]
fn goaway_also_triggers_http1_fallback() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    frames.request();
    frames.go_away(0, HTTP_1_1_REQUIRED);
    answer(&mut server.accept(), "one");
    assert_eq!(client.answer().text(), "one");
}

#[test]
fn failed_http1_fallback_keeps_http2() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.reset(stream, HTTP_1_1_REQUIRED);
    let mut peer = server.accept();
    peer.request();
    drop(peer);
    assert_eq!(client.answer().status, 502);
    client.send(get("/"));
    let stream = frames.request();
    frames.answer(stream, "two");
    assert_eq!(client.answer().text(), "two");
}

#[test]
fn no_http1_fallback_after_response_started() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.head(stream, 200, &[], false);
    frames.data(stream, b"half", false);
    frames.reset(stream, HTTP_1_1_REQUIRED);
    assert!(client.try_answer().is_none());
    assert!(!server.was_connected_again());
}
