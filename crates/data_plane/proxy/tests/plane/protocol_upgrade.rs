//! Protocol upgrades: only on request, only after 101, and relayed until both sides are done.

use crate::support::{End, Peer, Rig, Server, get, ok};

const ASKING: &str =
    "GET /ws HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n";
const SWITCHING: &str =
    "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";

fn tunnel() -> (Server, Rig, Peer, Peer) {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(ASKING);
    let mut peer = server.accept();
    let request = peer.request();
    assert_eq!(request.header("Connection"), Some("Upgrade"));
    assert_eq!(request.header("Upgrade"), Some("websocket"));
    peer.send(SWITCHING);
    let head = client.head();
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    assert!(head.contains("Connection: Upgrade\r\n") && head.contains("Upgrade: websocket\r\n"));
    assert!(!head.contains("Content-Length"));
    (server, rig, client, peer)
}

#[test]
fn tunnel_forwards_data_and_client_half_close() {
    let (_server, _rig, mut client, mut peer) = tunnel();
    client.send("ping");
    assert_eq!(peer.text(4), "ping");
    peer.send("pong");
    assert_eq!(client.text(4), "pong");
    client.end_sending();
    assert_eq!(peer.end(), End::Closed);
    peer.send("still here");
    assert_eq!(client.text(10), "still here");
    peer.end_sending();
    assert_eq!(client.end(), End::Closed);
}

#[test]
fn tunnel_forwards_upstream_half_close() {
    let (_server, _rig, mut client, mut peer) = tunnel();
    peer.end_sending();
    assert_eq!(client.end(), End::Closed);
    client.send("still here");
    assert_eq!(peer.text(10), "still here");
    client.end_sending();
    assert_eq!(peer.end(), End::Closed);
}

#[test]
fn reset_on_either_side_closes_tunnel() {
    let (_server, _rig, client, mut peer) = tunnel();
    client.reset();
    peer.end();
    let (_server, _rig, mut client, peer) = tunnel();
    peer.reset();
    client.end();
}

#[test]
fn upstream_reset_during_bulk_transfer_resets_client() {
    let (_server, _rig, mut client, mut peer) = tunnel();
    let much = vec![b'x'; 1 << 20];
    let mut writer = peer.clone_stream();
    let sender = std::thread::spawn(move || writer.send(much));
    client.bytes(1 << 20);
    sender.join().expect("the sender");
    // What is unread makes an end a reset.
    client.send("unread");
    assert_eq!(peer.text(1), "u");
    peer.reset();
    assert_eq!(client.end(), End::Reset);
}

#[test]
fn data_sent_with_101_response_is_forwarded() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(ASKING);
    let mut peer = server.accept();
    peer.request();
    peer.send(SWITCHING.to_owned() + "first frame");
    client.head();
    assert_eq!(client.text(11), "first frame");
}

#[test]
fn tunnel_carries_bulk_data_full_duplex() {
    let (_server, _rig, mut client, mut peer) = tunnel();
    let bytes: Vec<u8> = (0..1_500_000_u64).flat_map(u64::to_be_bytes).collect();
    let senders = [client.clone_stream(), peer.clone_stream()].map(|mut side| {
        let bytes = bytes.clone();
        std::thread::spawn(move || {
            for piece in bytes.chunks(700_001) {
                side.send(piece);
                side.send("!");
            }
            side.end_sending();
        })
    });
    let expected: Vec<u8> =
        bytes.chunks(700_001).flat_map(|piece| [piece, b"!"]).flatten().copied().collect();
    let reader = std::thread::spawn(move || client.rest());
    assert!(peer.rest() == (expected.clone(), End::Closed), "up");
    assert!(reader.join().expect("the reader") == (expected, End::Closed), "down");
    for sender in senders {
        sender.join().expect("the sender");
    }
}

#[test]
fn tunnel_applies_backpressure_without_losing_data() {
    let (_server, _rig, mut client, mut peer) = tunnel();
    let sent = client.send_until_blocked(100 << 20);
    assert!(sent < 40 << 20, "{sent} bytes were taken unread");
    assert_eq!(peer.bytes(sent).len(), sent);
    peer.send("seen");
    assert_eq!(client.text(4), "seen");
}

#[test]
fn data_pipelined_with_upgrade_request_returns_400() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(ASKING.to_owned() + &get("/smuggled"));
    let answer = client.answer();
    assert_eq!(answer.status, 400);
    assert!(answer.closes());
    assert_eq!(client.end(), End::Closed);
    assert!(!server.was_connected_again());
}

#[test]
fn data_sent_during_declined_upgrade_is_parsed_as_next_request() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(ASKING);
    let mut peer = server.accept();
    peer.request();
    client.send(get("/two"));
    peer.send(ok("not switching"));
    assert_eq!(client.answer().text(), "not switching");
    // What came early is the client's next request, and routed as one.
    let request = peer.request();
    assert_eq!(request.path(), "/two");
    assert!(request.header("X-Forwarded-For").is_some(), "it went through the door");
    peer.send(ok("two"));
    assert_eq!(client.answer().text(), "two");
}

#[test]
fn rejected_upgrade_response_is_forwarded() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(ASKING);
    let mut peer = server.accept();
    peer.request();
    peer.send("HTTP/1.1 426 Upgrade Required\r\nUpgrade: other\r\nContent-Length: 2\r\n\r\nno");
    let answer = client.answer();
    assert_eq!((answer.status, answer.text()), (426, "no"));
    client.send(get("/next"));
    assert_eq!(peer.request().path(), "/next");
    peer.send(ok("next"));
    assert_eq!(client.answer().text(), "next");
}

#[test]
fn unsolicited_or_mismatched_101_returns_500() {
    for (request, switching) in [
        (get("/"), SWITCHING.to_owned()),
        (ASKING.to_owned(), SWITCHING.replace("websocket", "other")),
        (ASKING.to_owned(), "HTTP/1.1 101 Switching Protocols\r\n\r\n".to_owned()),
    ] {
        let server = Server::start();
        let rig = Rig::new(server.address);
        let mut client = rig.client_sending(request);
        let mut peer = server.accept();
        peer.request();
        peer.send(switching + &ok("smuggled"));
        let answer = client.answer();
        assert_eq!((answer.status, answer.text()), (500, "Internal Server Error"));
        peer.end();
        client.send(get("/next"));
        let mut fresh = server.accept();
        assert_eq!(fresh.request().path(), "/next");
        fresh.send(ok("next"));
        assert_eq!(client.answer().text(), "next");
    }
}

#[test]
fn unsolicited_101_on_pooled_connection_is_not_retried() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    peer.send(ok("one"));
    client.answer();
    client.send(get("/"));
    peer.request();
    peer.send(SWITCHING);
    assert_eq!(client.answer().status, 500);
    assert!(!server.was_connected_again());
}

#[test]
fn handshake_loses_its_empty_content_length_unless_that_is_signed() {
    let check = |line: &str, header: &str, expected: Option<&str>| {
        let server = Server::start();
        let rig = Rig::new(server.address);
        let _client = rig.client_sending(format!(
            "{line} HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Content-Length: 0\r\n{header}\r\n\r\n"
        ));
        assert_eq!(server.accept().request().header("Content-Length"), expected, "{line} {header}");
    };
    check("GET /ws", "Accept: */*", None);
    check("GET /ws", "Authorization: Bearer token", None);
    check("GET /ws", "Authorization: AWS4-HMAC-SHA256 SignedHeaders=content-length", Some("0"));
    check("GET /ws", "Signature-Input: a=(\"content-length\")", Some("0"));
    check("GET /ws?X-Amz-SignedHeaders=content-length%3Bhost", "Accept: */*", Some("0"));
    check("POST /attach", "Accept: */*", Some("0"));
}

#[test]
fn h2c_upgrade_headers_are_stripped() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade, HTTP2-Settings\r\n\
         Upgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n",
    );
    let mut peer = server.accept();
    let request = peer.request();
    assert_eq!((request.header("Upgrade"), request.header("Connection")), (None, None));
    assert_eq!(request.header("Http2-Settings"), None);
    peer.send(ok("plain"));
    assert_eq!(client.answer().text(), "plain");
}

#[test]
fn status_101_before_request_body_ends_returns_500() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let asking = ASKING.replace("GET", "POST").replace("Host: a", "Host: a\r\nContent-Length: 9");
    let mut client = rig.client_sending(asking);
    let mut peer = server.accept();
    peer.head();
    peer.send(SWITCHING);
    assert_eq!(client.answer().status, 500);
    peer.end();
}
