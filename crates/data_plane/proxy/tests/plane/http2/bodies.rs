//! HTTP/2 bodies: streaming, completion and aborts.

use config::dynamic::{MirrorService, Mirroring, ServersLoadBalancer, Service};

use crate::support::raw_http2_client::{
    CANCEL, DATA, END_HEADERS, END_STREAM, Frames, HEADERS, INTERNAL_ERROR, NO_ERROR, RST_STREAM,
    Streamed, WINDOW_UPDATE, encode_frame, encode_get_request, encode_header_block,
    encode_post_headers, encode_request_block, rst_stream_frame, window_update_frame,
};
use crate::support::{Answering, Rig, Server, Setup, load_balancer, ok};

/// What a client may send before any is taken.
const STREAM_WINDOW: usize = 128 * 1024;

#[test]
fn unknown_length_body_is_forwarded_chunked_with_trailers() {
    let server = Answering::start(|request| ok(request.text()));
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[(b"te", b"trailers")]));
    client.send(encode_frame(DATA, 0, 1, b"one "));
    client.send(encode_frame(DATA, 0, 1, b""));
    client.send(encode_frame(DATA, 0, 1, b"two"));
    let trailers = encode_header_block(&[
        (b"x-sum", b"7"),
        (b"content-length", b"3"),
        (b"authorization", b"x"),
    ]);
    client.send(encode_frame(HEADERS, END_STREAM | END_HEADERS, 1, &trailers));
    assert_eq!(client.streamed(1).text(), "one two");
    let (_, request) = &server.log()[0];
    assert_eq!(request.header("Transfer-Encoding"), Some("chunked"));
    assert_eq!(request.trailers, "X-Sum: 7\r\n");
}

#[test]
fn get_whose_stream_ends_late_has_no_body_unless_one_arrives() {
    for (method, data) in [("GET", ""), ("DELETE", ""), ("GET", "query")] {
        let server = Server::start();
        let rig = Rig::new(server.address);
        let mut client = Frames::connect(rig.address);
        client.send(encode_frame(HEADERS, END_HEADERS, 1, &encode_request_block(method, "/", &[])));
        // The proxy connects only after it has read the head.
        let mut peer = server.accept();
        client.send(encode_frame(DATA, END_STREAM, 1, data.as_bytes()));
        let request = peer.request();
        assert_eq!(request.text(), data);
        assert_eq!(request.header("Transfer-Encoding").is_some(), !data.is_empty(), "{method}");
    }
}

#[test]
fn get_whose_stream_ends_late_is_sent_again_if_its_idle_connection_closes() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    let head = encode_request_block("GET", "/", &[]);
    client.send(encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, &head));
    let mut idle = server.accept();
    idle.request();
    idle.send(ok("first"));
    assert_eq!(client.streamed(1).text(), "first");

    client.send(encode_frame(HEADERS, END_HEADERS, 3, &head));
    client.send(encode_frame(DATA, END_STREAM, 3, b""));
    idle.request();
    drop(idle);
    let mut fresh = server.accept();
    fresh.request();
    fresh.send(ok("second"));
    assert_eq!(client.streamed(3).text(), "second");
}

#[test]
fn get_whose_stream_stays_open_is_forwarded_anyway() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_frame(HEADERS, END_HEADERS, 1, &encode_request_block("GET", "/", &[])));
    assert!(server.accept().head().contains("Transfer-Encoding: chunked"));
}

#[test]
fn mirroring_passes_request_trailers_to_both_services() {
    let (main, mirror) = (Server::start(), Server::start());
    let balancer = |it: &Server| load_balancer(&[it.address], ServersLoadBalancer::default());
    let mirrors =
        vec![MirrorService { name: "mirror".to_owned(), percent: 100, ..MirrorService::default() }];
    let mirroring = Mirroring { service: "main".to_owned(), mirrors, ..Mirroring::default() };
    let app = Service { mirroring: Some(mirroring), ..Service::default() };
    let services = vec![("app", app), ("main", balancer(&main)), ("mirror", balancer(&mirror))];
    let rig = Setup::with_services(services).start();
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[]));
    client.send(encode_frame(DATA, 0, 1, b"body"));
    let trailers = encode_header_block(&[(b"x-sum", b"4")]);
    client.send(encode_frame(HEADERS, END_STREAM | END_HEADERS, 1, &trailers));
    for server in [main, mirror] {
        let mut peer = server.accept();
        let request = peer.request();
        assert_eq!((request.text(), &*request.trailers), ("body", "X-Sum: 4\r\n"));
        peer.send(ok(""));
    }
}

#[test]
fn request_content_length_is_preserved() {
    let server = Answering::start(|request| ok(request.text()));
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[(b"content-length", b"8")]));
    client.send(encode_frame(DATA, 0, 1, b"half"));
    client.send(encode_frame(DATA, END_STREAM, 1, b"half"));
    assert_eq!(client.streamed(1).text(), "halfhalf");
    assert_eq!(server.log()[0].1.header("Content-Length"), Some("8"));
    assert_eq!(server.log()[0].1.header("Transfer-Encoding"), None);
}

#[test]
fn small_complete_body_is_forwarded_with_content_length() {
    let server = Answering::start(|request| ok(request.text()));
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    let call =
        [encode_post_headers(1, "/", &[]), encode_frame(DATA, END_STREAM, 1, b"message")].concat();
    client.send(call);
    assert_eq!(client.streamed(1).text(), "message");
    assert_eq!(server.log()[0].1.header("Content-Length"), Some("7"));
    assert_eq!(server.log()[0].1.header("Transfer-Encoding"), None);
}

#[test]
fn trailers_of_a_response_come_after_its_data() {
    let server = Answering::start(|_| {
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\
         4\r\nbody\r\n0\r\nX-Sum: 4\r\n\r\n"
            .to_owned()
    });
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_get_request(1, "/"));
    let head = client.until(HEADERS).expect("a head");
    assert_eq!(head.flags & END_STREAM, 0);
    assert_eq!(client.until(DATA).expect("data").payload, b"body");
    let trailers = client.until(HEADERS).expect("trailers");
    assert_eq!(trailers.flags & END_STREAM, END_STREAM);
}

#[test]
fn slow_upstream_applies_backpressure_to_client() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[]));
    let mut peer = server.accept();
    peer.head();
    // The server reads nothing more: what the client may send is the window once over, and what
    // the kernel holds of it.
    let mut sent = 0;
    let mut window = STREAM_WINDOW;
    let piece = encode_frame(DATA, 0, 1, &[b'x'; 16 * 1024]);
    loop {
        while window >= 16 * 1024 {
            client.send(&piece);
            sent += 16 * 1024;
            window -= 16 * 1024;
        }
        assert!(sent < 64 << 20, "the client is never stopped");
        if client.peer.is_silent_for(std::time::Duration::from_millis(500)) {
            break;
        }
        let read = client.next().expect("the connection lives");
        if read.kind == WINDOW_UPDATE && read.stream_id == 1 {
            window +=
                u32::from_be_bytes(read.payload[..4].try_into().expect("four bytes")) as usize;
        }
    }
    // Another stream is served meanwhile.
    client.send(encode_get_request(3, "/other"));
    let mut other = server.accept();
    other.request();
    other.send(ok("other"));
    assert_eq!(client.streamed(3).text(), "other");
}

#[test]
fn slow_client_applies_backpressure_to_upstream() {
    const LENGTH: usize = 64 << 20;
    let server = Server::start();
    let rig = Rig::new(server.address);
    // SETTINGS_INITIAL_WINDOW_SIZE
    let mut client = Frames::connect_with(rig.address, &[(0x4, 0)]);
    client.send(encode_get_request(1, "/"));
    let mut peer = server.accept();
    peer.request();
    peer.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {LENGTH}\r\n\r\n"));
    assert_eq!(client.until(HEADERS).expect("a head").flags & END_STREAM, 0);
    let taken = peer.send_until_blocked(LENGTH);
    assert!(taken < LENGTH / 2, "{taken} bytes were read for a client that takes none");
    client.send(window_update_frame(1, 5));
    assert_eq!(client.until(DATA).expect("data").payload, b"xxxxx");
}

#[test]
fn data_frames_respect_the_size_limit_and_the_last_ends_the_stream() {
    const WINDOW: u32 = 1 << 30;
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect_with(rig.address, &[(0x4, WINDOW)]);
    client.send(window_update_frame(0, WINDOW));
    let mut peer = None;
    // The first response makes the client a fast one, so the others arrive in large chunks.
    let lengths = [2_000_000, 1, 3000, 4096, 16_384, 16_385, 100_000, 131_072, 139_264];
    for (stream, length) in (1..).step_by(2).zip(lengths) {
        client.send(encode_get_request(stream, "/"));
        let peer = peer.get_or_insert_with(|| server.accept());
        peer.request();
        let body: String = ('a'..='w').cycle().take(length).collect();
        let mut received = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| peer.send(ok(&body)));
            while received.len() < length {
                let frame = client.until(DATA).expect("data");
                assert!((1..=16_384).contains(&frame.payload.len()), "{}", frame.payload.len());
                received.extend(frame.payload);
                assert_eq!(frame.flags & END_STREAM != 0, received.len() == length);
            }
        });
        assert!(received == body.as_bytes(), "a body of {length} bytes changed");
    }
}

#[test]
fn truncated_upstream_response_resets_stream() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    let mut check = |stream, answer: &str| {
        client.send(encode_get_request(stream, "/"));
        let mut peer = server.accept();
        peer.request();
        peer.send(answer);
        drop(peer);
        let streamed = client.streamed(stream);
        let expected = Streamed {
            statuses: vec![200],
            body: b"part".to_vec(),
            is_whole: false,
            reset: Some(INTERNAL_ERROR),
        };
        assert_eq!(streamed, expected, "{answer:?}");
    };
    check(1, "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\npart");
    check(3, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\n");
    check(5, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\nzzz\r\n");
}

#[test]
fn client_rst_stream_cancels_upstream_request() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_get_request(1, "/waiting"));
    let mut waiting = server.accept();
    waiting.request();
    client.send(rst_stream_frame(1, CANCEL));
    let (rest, _) = waiting.rest();
    assert!(rest.is_empty());

    client.send(encode_post_headers(3, "/uploading", &[]));
    client.send(encode_frame(DATA, 0, 3, b"part"));
    let mut uploading = server.accept();
    uploading.head();
    client.send(rst_stream_frame(3, CANCEL));
    let (rest, _) = uploading.rest();
    assert!(!rest.ends_with(b"0\r\n\r\n"), "a cut body must not look whole");

    client.send(encode_get_request(5, "/streaming"));
    let mut streaming = server.accept();
    streaming.request();
    streaming.send("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\npart");
    client.until(DATA).expect("data");
    client.send(rst_stream_frame(5, CANCEL));
    let (rest, _) = streaming.rest();
    assert!(rest.is_empty());
}

#[test]
fn early_response_is_followed_by_rst_stream_no_error() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[]));
    client.send(encode_frame(DATA, 0, 1, b"part"));
    let mut peer = server.accept();
    peer.head();
    peer.send(ok("enough"));
    let answer = client.streamed(1);
    assert_eq!((answer.status(), answer.text()), (200, "enough"));
    let reset = client.until(RST_STREAM).expect("a reset");
    assert_eq!((reset.stream_id, reset.payload), (1, NO_ERROR.to_be_bytes().to_vec()));
}

/// Some clients take a response for lost that comes with a reset.
#[test]
fn no_rst_stream_is_sent_if_request_body_ends_soon_after_early_response() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[]));
    let mut peer = server.accept();
    peer.head();
    peer.send(ok("enough"));
    assert_eq!(client.streamed(1).text(), "enough");
    client.send(encode_frame(DATA, END_STREAM, 1, b"too late"));
    client.send(encode_get_request(3, "/"));
    server.accept().send(ok("next"));
    let next = client.next().expect("a frame");
    assert_eq!((next.kind, next.stream_id), (HEADERS, 3));
}

#[test]
fn content_length_mismatch_resets_stream() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/shorter", &[(b"content-length", b"10")]));
    client.send(encode_frame(DATA, END_STREAM, 1, b"short"));
    assert_eq!(client.streamed(1).reset, Some(crate::support::raw_http2_client::PROTOCOL_ERROR));
    client.send(encode_post_headers(3, "/longer", &[(b"content-length", b"2")]));
    client.send(encode_frame(DATA, END_STREAM, 3, b"longer"));
    assert_eq!(client.streamed(3).reset, Some(crate::support::raw_http2_client::PROTOCOL_ERROR));
    assert_eq!(client.get(5, "/after").text(), "/after");
    assert_eq!(server.whole_paths(), ["/after"]);
}

#[test]
fn large_upload_completes_while_response_is_blocked_by_flow_control() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    let length = 5 << 20;
    let announced = length.to_string();
    client.send(encode_post_headers(1, "/", &[(b"content-length", announced.as_bytes())]));
    let answering = std::thread::spawn(move || {
        let mut peer = server.accept();
        peer.head();
        // More than the client's window has room for.
        peer.send("HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n");
        peer.send(vec![b'y'; 200_000]);
        peer.bytes(length);
    });
    // On the stream, and on the whole connection.
    let mut room = [STREAM_WINDOW, 2 << 20];
    let mut left = length;
    while left > 0 {
        let next = left.min(16_000);
        while room.iter().any(|room| *room < next) {
            let update = client.until(WINDOW_UPDATE).expect("more room");
            let more = u32::from_be_bytes(update.payload.try_into().expect("four bytes"));
            room[usize::from(update.stream_id == 0)] += more as usize;
        }
        left -= next;
        room = room.map(|room| room - next);
        client.send(encode_frame(
            DATA,
            if left == 0 { END_STREAM } else { 0 },
            1,
            &vec![b'x'; next],
        ));
    }
    answering.join().expect("the server");
}
