//! Every wait for a peer has a timeout. The tests set low limits and check only their effect.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use config::dynamic::ForwardingTimeouts;
use proxy::EntryPointSettings;
use socket2::{Domain, Socket, Type};

use crate::support::{Answering, End, Peer, Rig, Server, Setup, get, ok, post};

const SHORT: Duration = Duration::from_millis(400);

fn rig(server: std::net::SocketAddr, change: impl FnOnce(&mut EntryPointSettings)) -> Rig {
    let mut setup = Setup::new(server);
    change(&mut setup.settings);
    setup.start()
}

#[test]
fn read_timeout_closes_silent_connection() {
    let server = Server::start();
    let rig = rig(server.address, |settings| settings.read_timeout = Some(SHORT));
    assert_eq!(rig.client().end(), End::Closed);
}

#[test]
fn endless_request_headers_close_connection() {
    let server = Server::start();
    let rig = rig(server.address, |settings| settings.read_timeout = Some(SHORT));
    let mut client = rig.client_sending("GET / HTTP/1.1\r\nHost: a\r\n");
    while client.try_send("X: y\r\n") {
        std::thread::yield_now();
    }
    let (bytes, _) = client.rest();
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.is_empty() || text.starts_with("HTTP/1.1 431 "), "{text}");
}

#[test]
fn read_timeout_closes_stalled_tls_handshake() {
    let server = Server::start();
    let rig = rig(server.address, |settings| settings.read_timeout = Some(SHORT));
    // The start of a ClientHello: record header, message header, version, random.
    let mut hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec();
    hello.extend([7; 32]);
    let mut clients: Vec<Peer> =
        (1..=hello.len()).map(|length| rig.client_sending(&hello[..length])).collect();
    for client in &mut clients {
        client.end();
    }
}

#[test]
fn read_timeout_applies_to_partial_pipelined_request() {
    let server = Answering::with_paths();
    let rig = rig(server.address, |settings| settings.read_timeout = Some(SHORT));
    let mut client = rig.client_sending(get("/one") + "GET /two HTTP/1.1\r\n");
    assert_eq!(client.answer().text(), "/one");
    assert_eq!(client.end(), End::Closed);
}

#[test]
fn request_body_timeout_returns_408() {
    let server = Server::start();
    let rig = rig(server.address, |settings| settings.read_timeout = Some(SHORT));
    let mut client =
        rig.client_sending("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\nabc");
    let mut peer = server.accept();
    peer.head();
    assert_eq!(peer.text(3), "abc");
    peer.end();
    let answer = client.answer();
    assert_eq!(answer.status, 408);
    assert!(answer.closes());
    assert_eq!(client.end(), End::Closed);
}

#[test]
fn an_idle_connection_is_closed() {
    let server = Answering::with_paths();
    let rig = rig(server.address, |settings| settings.http.idle_timeout = Some(SHORT));
    let mut client = rig.client_sending(get("/"));
    assert_eq!(client.answer().status, 200);
    assert_eq!(client.end(), End::Closed);
}

#[test]
fn keep_alive_connection_stays_open_until_multi_second_idle_timeout() {
    let server = Answering::with_paths();
    let rig = rig(server.address, |settings| {
        settings.http.idle_timeout = Some(Duration::from_millis(2500));
    });
    let started = std::time::Instant::now();
    let mut client = rig.client_sending(get("/one"));
    assert_eq!(client.answer().text(), "/one");
    assert_eq!(client.end(), End::Closed);
    assert!(started.elapsed() > Duration::from_secs(2), "closed after {:?}", started.elapsed());
}

#[test]
fn client_timeouts_pause_while_waiting_for_upstream() {
    let server = Server::start();
    let rig = rig(server.address, |settings| {
        settings.http.idle_timeout = Some(SHORT);
        settings.read_timeout = Some(SHORT);
    });
    let mut client = rig.client_sending(post("/", "body"));
    let mut peer = server.accept();
    peer.request();
    // Another connection's time runs out meanwhile, twice.
    assert_eq!(rig.client().end(), End::Closed);
    assert_eq!(rig.client().end(), End::Closed);
    peer.send(ok("thought"));
    assert_eq!(client.answer().text(), "thought");
}

#[test]
fn response_header_timeout_returns_504() {
    let server = Server::start();
    let rig = Setup::new(server.address).response_header_timeout(SHORT).start();
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    let answer = client.answer();
    assert_eq!((answer.status, answer.text()), (504, "Gateway Timeout"));
    peer.end();
    client.send(get("/again"));
    let mut peer = server.accept();
    peer.request();
    // Inside the head counts too.
    peer.send("HTTP/1.1 200 OK\r\n");
    assert_eq!(client.answer().status, 504);
    peer.end();
}

#[test]
fn dial_timeout_returns_504() {
    // The kernel takes a connection or two for a program that does not, and drops what else comes.
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a free port");
    socket.listen(0).expect("a listener");
    let address = socket.local_addr().ok().and_then(|it| it.as_socket()).expect("an address");
    let mut taken = Vec::new();
    while let Ok(stream) = TcpStream::connect_timeout(&address, SHORT) {
        taken.push(stream);
        assert!(taken.len() < 10, "the kernel takes everything");
    }
    for url in [format!("http://{address}"), format!("h2c://{address}")] {
        let mut setup = Setup::with_url(&url);
        let dial_timeout = SHORT.into();
        let timeouts = ForwardingTimeouts { dial_timeout, ..ForwardingTimeouts::default() };
        setup.transport.forwarding_timeouts = Some(timeouts);
        let rig = setup.start();
        let answer = rig.client_sending(get("/")).answer();
        assert_eq!((answer.status, answer.text()), (504, "Gateway Timeout"), "{url}");
    }
}

#[test]
fn write_timeout_resets_stalled_client() {
    let server = Server::start();
    let rig = rig(server.address, |settings| settings.http.write_timeout = Some(SHORT));
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    peer.send("HTTP/1.1 200 OK\r\nContent-Length: 104857600\r\n\r\n");
    let piece = vec![b'x'; 1 << 20];
    let mut sent = 0;
    while peer.try_send(&piece) {
        sent += 1;
        assert!(sent < 100, "the whole body was taken although nobody reads it");
    }
    // Not an orderly end, which would have to wait behind all that lies unread in the kernels.
    let (received, end) = client.rest();
    assert!(received.len() < 104_857_600);
    assert_eq!(end, End::Reset);
}

#[test]
fn write_timeout_aborts_slow_response() {
    let server = Server::start();
    let rig = rig(server.address, |settings| settings.http.write_timeout = Some(SHORT));
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    peer.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n");
    client.head();
    assert_eq!(client.text(6), "1\r\na\r\n");
    client.end();
    peer.end();
}
