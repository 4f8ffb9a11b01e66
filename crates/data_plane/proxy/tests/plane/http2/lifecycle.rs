//! The setup, lifetime and shutdown of HTTP/2 connections.

use std::time::Duration;

use crate::support::raw_http2_client::{
    ACK, DATA, END_HEADERS, END_STREAM, Frames, GOAWAY, HEADERS, Http2Frame, INTERNAL_ERROR,
    NO_ERROR, PING, PROTOCOL_ERROR, RST_STREAM, SETTINGS, encode_frame, encode_get_request,
    encode_post_headers,
};
use crate::support::tls::{self, Tls};
use crate::support::{Answering, End, LIMIT, Peer, Server, Setup, get, ok};

const SHORT: Option<Duration> = Some(Duration::from_millis(200));

/// The last stream and the error of a GOAWAY.
fn parse_goaway(frame: &Http2Frame) -> (u32, u32) {
    let number =
        |at: usize| u32::from_be_bytes(frame.payload[at..at + 4].try_into().expect("four"));
    (number(0), number(4))
}

/// Reads up to the end of the connection, answering what must be; gives all GOAWAYs.
fn read_goaways(client: &mut Frames) -> Vec<(u32, u32)> {
    let mut all = Vec::new();
    while let Some(frame) = client.next() {
        client.answer(&frame);
        if frame.kind == GOAWAY {
            all.push(parse_goaway(&frame));
        }
    }
    all
}

#[test]
fn settings_frame_advertises_configured_limits() {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.settings.http.http2.concurrent_streams_max = 7;
    setup.settings.http.http2.decoder_table_bytes = 1000;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    let settings = client.until(SETTINGS).expect("settings").payload;
    let value = |wanted: u16| {
        settings
            .chunks(6)
            .find(|pair| pair[..2] == wanted.to_be_bytes())
            .map(|pair| u32::from_be_bytes(pair[2..].try_into().expect("four bytes")))
    };
    assert_eq!(value(0x1), Some(1000), "HEADER_TABLE_SIZE");
    assert_eq!(value(0x3), Some(7), "MAX_CONCURRENT_STREAMS");
    assert_eq!(value(0x4), Some(128 * 1024), "INITIAL_WINDOW_SIZE");
    assert_eq!(value(0x6), Some((1 << 20) + 4096), "MAX_HEADER_LIST_SIZE");
    assert_eq!(value(0x8), Some(1), "ENABLE_CONNECT_PROTOCOL");
}

#[test]
fn streams_over_max_concurrent_streams_are_refused() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.settings.http.http2.concurrent_streams_max = 2;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    let settings = client.until(SETTINGS).expect("settings");
    client.answer(&settings);
    for stream in [1, 3, 5] {
        client.send(encode_get_request(stream, "/"));
    }
    assert_eq!(client.streamed(5).reset, Some(0x7));
    let mut peer = server.accept();
    peer.request();
    peer.send(ok("served"));
    let first = loop {
        let frame = client.next().expect("a frame");
        if frame.kind == DATA {
            break frame.stream_id;
        }
    };
    assert!(first == 1 || first == 3);
}

#[test]
fn low_header_size_limit_allows_max_concurrent_streams() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.settings.http.head_bytes_max = 4096;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    let padding = [b'x'; 1000];
    let head = crate::support::raw_http2_client::encode_get_block("/", &[(b"x-padding", &padding)]);
    let streams: Vec<u32> = (0..250).map(|number| 2 * number + 1).collect();
    for stream in &streams {
        client.send(encode_frame(HEADERS, END_STREAM | END_HEADERS, *stream, &head));
    }
    for _ in &streams {
        let mut peer = server.accept();
        peer.request();
        peer.send(ok("room"));
    }
    let mut ended = 0;
    while ended < streams.len() {
        let read = client.next().expect("a frame");
        assert_ne!(read.kind, RST_STREAM, "stream {}", read.stream_id);
        client.answer(&read);
        ended += usize::from(read.kind == DATA && read.flags & END_STREAM != 0);
    }
}

#[test]
fn request_body_timeout_returns_408() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.settings.read_timeout = SHORT;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[]));
    client.send(encode_frame(DATA, 0, 1, b"part"));
    let mut peer = server.accept();
    peer.head();
    assert_eq!(client.streamed(1).status(), 408);
    let (rest, _) = peer.rest();
    assert!(!rest.ends_with(b"0\r\n\r\n"), "a cut body must not look whole");
    // The connection goes on, longer than a request may take.
    client.send(encode_get_request(3, "/"));
    let mut peer = server.accept();
    peer.request();
    peer.send(ok("next"));
    assert_eq!(client.streamed(3).text(), "next");
}

/// Expects a connection to end on which nothing comes after this, while a stream is under way.
fn check_unfinished(begun: &[u8]) {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.settings.read_timeout = SHORT;
    setup.settings.http.idle_timeout = None;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    client.send(encode_get_request(1, "/"));
    let mut peer = server.accept();
    peer.request();
    client.send(begun);
    while client.next().is_some() {}
    assert_eq!(rig.plane.http2_abuse_counts().frame_floods, 0);
}

#[test]
fn incomplete_headers_time_out() {
    let whole = encode_get_request(3, "/");
    check_unfinished(&whole[..5]);
    check_unfinished(&whole[..whole.len() - 1]);
    // END_HEADERS is what is missing.
    let mut open = whole;
    open[4] = END_STREAM;
    check_unfinished(&open);
}

#[test]
fn write_timeout_resets_stalled_stream() {
    let server = Answering::start(|_| ok(&"x".repeat(200_000)));
    let mut setup = Setup::new(server.address);
    setup.settings.http.write_timeout = SHORT;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    client.send(encode_get_request(1, "/"));
    let streamed = client.streamed(1);
    assert_eq!((streamed.is_whole, streamed.reset), (false, Some(INTERNAL_ERROR)));
    assert_eq!(streamed.body.len(), 65_535);
}

#[test]
fn write_timeout_closes_connection_of_stalled_client() {
    let server = Answering::start(|_| ok(&"x".repeat(32 << 20)));
    let mut setup = Setup::new(server.address);
    setup.settings.http.write_timeout = SHORT;
    let rig = setup.start();
    let mut client = Frames::connect_with(rig.address, &[(0x4, 0x7fff_ffff)]);
    client.send(crate::support::raw_http2_client::window_update_frame(0, 0x7fff_0000));
    client.send(encode_get_request(1, "/"));
    let dropped = (0..).take(400).any(|_| {
        std::thread::park_timeout(Duration::from_millis(50));
        rig.plane.connection_count() == 0
    });
    assert!(dropped, "the connection lives on");
}

#[test]
fn idle_timeout_sends_graceful_goaway() {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.settings.http.idle_timeout = SHORT;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    assert_eq!(client.get(1, "/x").text(), "/x");
    assert_eq!(read_goaways(&mut client), [(0x7fff_ffff, NO_ERROR), (1, NO_ERROR)]);
}

#[test]
fn active_stream_prevents_idle_timeout() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.settings.http.idle_timeout = SHORT;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    client.send(encode_get_request(1, "/"));
    let mut peer = server.accept();
    peer.request();
    let settled = client.until(SETTINGS);
    assert!(settled.is_some());
    while !client.peer.is_silent_for(Duration::from_millis(600)) {
        let read = client.next().expect("the connection lives");
        assert_ne!(read.kind, GOAWAY);
    }
    peer.send(ok("late"));
    assert_eq!(client.streamed(1).text(), "late");
}

#[test]
fn keep_alive_max_requests_sends_goaway() {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.settings.http.keep_alive_requests_max = Some(2);
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    assert_eq!(client.get(1, "/one").text(), "/one");
    client.send(encode_get_request(3, "/two"));
    let last = read_goaways(&mut client).pop().expect("a GOAWAY");
    assert_eq!(last, (3, NO_ERROR));
    assert_eq!(server.whole_paths(), ["/one", "/two"]);
}

#[test]
fn keep_alive_max_time_sends_goaway() {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.settings.http.keep_alive_time_max = SHORT;
    let rig = setup.start();
    let mut client = Frames::connect(rig.address);
    assert_eq!(client.get(1, "/one").text(), "/one");
    let last = read_goaways(&mut client).pop().expect("a GOAWAY");
    assert_eq!(last, (1, NO_ERROR));
}

#[test]
fn a_drain_lets_streams_finish() {
    let server = Server::start();
    let rig = Setup::new(server.address).start();
    let mut client = Frames::connect(rig.address);
    client.send(encode_get_request(1, "/"));
    let mut peer = server.accept();
    peer.request();
    let left = std::thread::scope(|scope| {
        let draining = scope.spawn(|| rig.drain(LIMIT));
        // The first GOAWAY announces the shutdown. Requests in flight are still served.
        let first = client.until(GOAWAY).expect("a GOAWAY");
        assert_eq!(parse_goaway(&first), (0x7fff_ffff, NO_ERROR));
        client.send(encode_get_request(3, "/late"));
        let ping = client.until(PING).expect("a ping");
        let mut late = server.accept();
        late.request();
        client.answer(&ping);
        let last = client.until(GOAWAY).expect("another GOAWAY");
        assert_eq!(parse_goaway(&last), (3, NO_ERROR));
        peer.send(ok("early"));
        assert_eq!(client.streamed(1).text(), "early");
        late.send(ok("late"));
        assert_eq!(client.streamed(3).text(), "late");
        assert_eq!(client.peer.rest().1, End::Closed);
        draining.join().expect("a drain")
    });
    assert_eq!(left, 0);
}

#[test]
fn drain_does_not_wait_for_unresponsive_clients() {
    let server = Answering::with_paths();
    let rig = Setup::new(server.address).start();
    let mut client = Frames::connect(rig.address);
    assert_eq!(client.get(1, "/x").text(), "/x");
    std::thread::scope(|scope| {
        let draining = scope.spawn(|| rig.drain(LIMIT));
        while client.next().is_some() {}
        client.peer.shut_down();
        assert_eq!(draining.join().expect("a drain"), 0);
    });
}

#[test]
fn incomplete_or_invalid_preface_closes_connection() {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.settings.read_timeout = SHORT;
    let rig = setup.start();
    let mut slow = rig.client_sending("PRI * HTTP/2.0\r\n\r\nSM");
    slow.rest();
    let mut false_one = rig.client_sending("PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n");
    false_one.rest();
}

#[test]
fn preface_may_arrive_byte_by_byte() {
    let server = Answering::with_paths();
    let rig = Setup::new(server.address).start();
    let mut bytewise = rig.client();
    for byte in b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" {
        bytewise.send([*byte]);
    }
    let mut bytewise = Frames { peer: bytewise };
    bytewise.send(crate::support::raw_http2_client::settings_frame(&[(0x1, 0)]));
    assert_eq!(bytewise.get(1, "/x").text(), "/x");
}

#[test]
fn invalid_frame_gets_goaway_with_protocol_error() {
    let server = Answering::with_paths();
    let rig = Setup::new(server.address).start();
    let mut client = Frames::connect(rig.address);
    // DATA on the connection itself (RFC 9113, 6.1).
    client.send(encode_frame(DATA, END_STREAM, 0, b"x"));
    assert_eq!(read_goaways(&mut client), [(0, PROTOCOL_ERROR)]);
    assert_eq!(rig.http2_counts(0).protocol_errors, 1);
}

#[test]
fn fragmented_client_hello_negotiates_h2() {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.is_tls = true;
    let rig = setup.start();
    let many: Vec<String> = (0..1000).map(|number| format!("protocol-{number}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).chain(["h2"]).collect();
    for (protocols, bytes) in [(&["h2"][..], 1), (&["h2"], 100), (&many, 7), (&many, 16_000)] {
        let stream = tls::connect_in_pieces(rig.address, protocols, bytes);
        assert_eq!(stream.conn.alpn_protocol(), Some(&b"h2"[..]), "pieces of {bytes}");
    }
}

/// Connects a TLS client that offers these protocols, and expects what comes of it.
fn check_tls(offered: &[&str], expected: Option<&[u8]>, ask: impl FnOnce(Tls)) {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.is_tls = true;
    let rig = setup.start();
    let stream = tls::connect(rig.address, offered);
    assert_eq!(stream.conn.alpn_protocol(), expected, "{offered:?}");
    ask(stream);
}

#[test]
fn alpn_selects_the_http_version() {
    use std::io::{Read, Write};
    let ask_http2 = |mut stream: Tls| {
        let mut hello = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        hello.extend(crate::support::raw_http2_client::settings_frame(&[(0x1, 0)]));
        hello.extend(encode_get_request(1, "/x"));
        stream.write_all(&hello).expect("sent");
        let mut kinds = Vec::new();
        while !kinds.contains(&DATA) {
            let mut head = [0; 9];
            stream.read_exact(&mut head).expect("a frame");
            let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
            stream.read_exact(&mut payload).expect("a payload");
            kinds.push(head[3]);
        }
        assert!(kinds.contains(&HEADERS));
        stream.write_all(&encode_frame(SETTINGS, ACK, 0, b"")).expect("sent");
    };
    check_tls(&["h2", "http/1.1"], Some(b"h2"), ask_http2);
    let ask_http1 = |mut stream: Tls| {
        stream.write_all(get("/x").as_bytes()).expect("sent");
        let mut answer = [0; 15];
        stream.read_exact(&mut answer).expect("an answer");
        assert_eq!(&answer, b"HTTP/1.1 200 OK");
    };
    check_tls(&["http/1.1"], Some(b"http/1.1"), ask_http1);
    check_tls(&[], None, ask_http1);
    // The handshake has settled it: no prior knowledge over TLS.
    check_tls(&["http/1.1"], Some(b"http/1.1"), |mut stream: Tls| {
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").expect("sent");
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).expect("an answer");
        assert_eq!(&answer, b"HTTP/1.1 505");
    });
}

#[test]
fn http1_and_http2_clients_are_served_concurrently_on_one_port() {
    let server = Answering::with_paths();
    let rig = Setup::new(server.address).start();
    let mut old: Peer = rig.client_sending(get("/old"));
    let mut new = Frames::connect(rig.address);
    assert_eq!(new.get(1, "/new").text(), "/new");
    assert_eq!(old.answer().text(), "/old");
    old.send(get("/older"));
    assert_eq!(old.answer().text(), "/older");
}
