//! A truncated upstream response never looks complete to a client, at any byte offset and for any
//! pair of HTTP versions.

use crate::support::raw_http2_client as client_frames;
use crate::support::raw_http2_server::{
    self, DATA, END_HEADERS, END_STREAM, HEADERS, block, encode,
};
use crate::support::{End, Peer, Rig, Server, Setup};

const ALL: [Asking; 3] = [Asking::Http10, Asking::Http11, Asking::Http2];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cut {
    Close,
    Reset,
}

const WITH_LENGTH: &str = "HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\nhello world";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\
                       5\r\nhello\r\n6;x=y\r\n world\r\n0\r\nX-Sum: 1\r\n\r\n";
const WITH_CONNECTION: &str = "HTTP/1.1 200 OK\r\nX: y\r\n\r\nhello world";

/// Who asks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Asking {
    Http10,
    Http11,
    Http2,
}

/// A whole response as its server writes it.
#[derive(Clone, Copy)]
enum Whole {
    Http1(&'static str),
    /// The frames of a stream.
    Http2(fn() -> Vec<Vec<u8>>),
}

impl Whole {
    fn bytes(self) -> Vec<u8> {
        match self {
            Self::Http1(text) => text.as_bytes().to_vec(),
            Self::Http2(frames) => frames().concat(),
        }
    }

    fn head_length(self) -> usize {
        match self {
            Self::Http1(text) => text.find("\r\n\r\n").expect("an empty line") + 4,
            Self::Http2(frames) => frames()[0].len(),
        }
    }

    fn start(self, server: &Server) -> Rig {
        match self {
            Self::Http1(_) => Rig::new(server.address),
            Self::Http2(_) => Setup::h2c(server.address).start(),
        }
    }

    /// Takes a request and answers so much of it.
    fn answer(self, server: &Server, length: usize) -> Peer {
        let mut peer = match self {
            Self::Http1(_) => {
                let mut peer = server.accept();
                peer.request();
                peer
            }
            Self::Http2(_) => {
                let mut frames = raw_http2_server::Frames::accept(server, &[]);
                assert_eq!(frames.request(), 1);
                frames.peer
            }
        };
        peer.send(&self.bytes()[..length]);
        peer
    }
}

/// What a client makes of what it saw.
struct Seen {
    status: Option<String>,
    looks_whole: bool,
    shown: String,
}

/// A client that has asked.
enum Client {
    Http1(Peer),
    Http2(client_frames::Frames),
}

impl Client {
    fn ask(rig: &Rig, asking: Asking) -> Self {
        let version = match asking {
            Asking::Http10 => "HTTP/1.0",
            Asking::Http11 => "HTTP/1.1",
            Asking::Http2 => {
                let mut client = client_frames::Frames::connect(rig.address);
                client.send(client_frames::encode_get_request(1, "/"));
                return Self::Http2(client);
            }
        };
        let head = format!("GET / {version}\r\nHost: a\r\nConnection: close\r\n\r\n");
        Self::Http1(rig.client_sending(head))
    }

    fn see(self) -> Seen {
        match self {
            Self::Http1(mut client) => {
                let (seen, end) = client.rest();
                let seen = String::from_utf8(seen).expect("text");
                Seen {
                    status: seen.get(9..12).map(str::to_owned),
                    looks_whole: looks_whole(&seen, end),
                    shown: format!("{seen:?}, {end:?}"),
                }
            }
            Self::Http2(mut client) => {
                let streamed = client.streamed(1);
                Seen {
                    status: streamed.statuses.last().map(u16::to_string),
                    looks_whole: streamed.is_whole && streamed.reset.is_none(),
                    shown: format!("{streamed:?}"),
                }
            }
        }
    }
}

/// Sends every part of `whole` that is not all of it, and ends the connection there.
fn check(whole: Whole, asking: Asking, cut: Cut) {
    let server = Server::ignoring_probes();
    let rig = whole.start(&server);
    for length in 0..whole.bytes().len() {
        let client = Client::ask(&rig, asking);
        let peer = whole.answer(&server, length);
        match cut {
            Cut::Close => drop(peer),
            Cut::Reset => peer.reset(),
        }
        if (length, cut) == (0, Cut::Reset) && matches!(whole, Whole::Http1(_)) {
            // The request looks unread, and comes once more.
            whole.answer(&server, 0).reset();
        }
        let seen = client.see();
        let shown = format!("cut at {length}: client saw {}", seen.shown);
        // A close can be told from a server's end of body only by what the head announced.
        let ends_with_connection = matches!(whole, Whole::Http1(WITH_CONNECTION));
        if ends_with_connection && cut == Cut::Close && length >= whole.head_length() {
            assert!(seen.looks_whole, "{shown}");
            continue;
        }
        if length < whole.head_length() {
            assert!(matches!(seen.status.as_deref(), Some("500" | "502")), "{shown}");
            assert!(seen.looks_whole, "{shown}");
        } else {
            assert!(!seen.looks_whole, "{shown}");
        }
    }
    // All of it is all of it.
    let client = Client::ask(&rig, asking);
    drop(whole.answer(&server, whole.bytes().len()));
    let seen = client.see();
    assert!(seen.looks_whole && seen.status.as_deref() == Some("200"), "{}", seen.shown);
}

fn check_all(whole: Whole, clients: &[Asking]) {
    for &asking in clients {
        check(whole, asking, Cut::Close);
        check(whole, asking, Cut::Reset);
    }
}

fn head(fields: &[(&str, &str)]) -> Vec<u8> {
    let fields = [&[(":status", "200")], fields].concat();
    encode(HEADERS, END_HEADERS, 1, &block(&fields))
}

fn frames_with_length() -> Vec<Vec<u8>> {
    let last = encode(DATA, END_STREAM, 1, b" world");
    vec![head(&[("content-length", "11")]), encode(DATA, 0, 1, b"hello"), last]
}

fn frames_without_length() -> Vec<Vec<u8>> {
    let hello = encode(DATA, 0, 1, b"hello");
    vec![head(&[]), hello, encode(DATA, 0, 1, b" world"), encode(DATA, END_STREAM, 1, b"")]
}

fn frames_with_trailers() -> Vec<Vec<u8>> {
    let trailers = encode(HEADERS, END_HEADERS | END_STREAM, 1, &block(&[("grpc-status", "0")]));
    vec![head(&[("x", "y")]), encode(DATA, 0, 1, b"hello world"), trailers]
}

/// Tells whether a client takes what it saw for a whole response.
fn looks_whole(seen: &str, end: End) -> bool {
    let Some((head, body)) = seen.split_once("\r\n\r\n") else { return false };
    if head.contains("Transfer-Encoding: chunked") {
        return body == "0\r\n\r\n" || body.contains("\r\n0\r\n") && body.ends_with("\r\n\r\n");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
    match length {
        Some(length) => body.len() >= length.parse().expect("a number"),
        None => end == End::Closed,
    }
}

#[test]
fn truncated_content_length_body_never_looks_complete() {
    check_all(Whole::Http1(WITH_LENGTH), &ALL);
}

#[test]
fn truncated_chunked_body_never_looks_complete() {
    check_all(Whole::Http1(CHUNKED), &ALL);
}

#[test]
fn truncated_close_delimited_body_never_looks_complete() {
    check_all(Whole::Http1(WITH_CONNECTION), &ALL);
}

#[test]
fn truncated_http2_body_with_length_never_looks_complete() {
    check_all(Whole::Http2(frames_with_length), &ALL);
}

#[test]
fn truncated_http2_body_without_length_never_looks_complete() {
    check_all(Whole::Http2(frames_without_length), &ALL);
}

#[test]
fn truncated_http2_body_with_trailers_never_looks_complete() {
    check_all(Whole::Http2(frames_with_trailers), &ALL);
}

#[test]
fn completeness_helper_detects_truncation() {
    assert!(looks_whole("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab", End::Reset));
    assert!(!looks_whole("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na", End::Closed));
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    assert!(looks_whole(&format!("{chunked}1\r\na\r\n0\r\n\r\n"), End::Closed));
    assert!(!looks_whole(&format!("{chunked}1\r\na\r\n0\r\n"), End::Closed));
    assert!(!looks_whole(&format!("{chunked}1\r\na\r\n"), End::Closed));
    assert!(looks_whole("HTTP/1.0 200 OK\r\n\r\na", End::Closed));
    assert!(!looks_whole("HTTP/1.0 200 OK\r\n\r\na", End::Reset));
}
