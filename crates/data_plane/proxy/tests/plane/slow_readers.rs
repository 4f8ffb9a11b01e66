//! A client that reads intermittently gets every byte, wherever it was buffered.

use std::io::{Read, Write};
use std::net::TcpStream;

use config::dynamic::Middleware;

use crate::support::raw_http2_client::{
    DATA, encode_get_request, settings_frame, window_update_frame,
};
use crate::support::tls::connect;
use crate::support::{LIMIT, Server, Setup, get, ok};

const LENGTH: usize = 24 << 20;
/// How often the client stops until the server cannot go on.
const PAUSES: usize = 3;
const WINDOW_MAX: u32 = (1 << 31) - 1;

/// A connection whose response's body can be read a piece at a time.
struct Reader {
    stream: Box<dyn Duplex>,
    /// What is left of the DATA frame that came last; `None`: the body is all that comes.
    frame: Option<usize>,
}

trait Duplex: Read + Write {}

impl<T: Read + Write> Duplex for T {}

impl Reader {
    /// Asks in HTTP/1.1, and reads the response's head.
    fn http1(mut stream: impl Duplex + 'static) -> Self {
        stream.write_all(get("/").as_bytes()).expect("a request");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("a head");
            head.extend(byte);
        }
        Self { stream: Box::new(stream), frame: None }
    }

    /// Asks in HTTP/2, with all the room in the world.
    fn http2(mut stream: impl Duplex + 'static) -> Self {
        let opening = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            settings_frame(&[(0x1, 0), (0x4, WINDOW_MAX)]),
            window_update_frame(0, WINDOW_MAX - 65_535),
            encode_get_request(1, "/"),
        ];
        stream.write_all(&opening.concat()).expect("a request");
        Self { stream: Box::new(stream), frame: Some(0) }
    }

    fn body(&mut self, length: usize) -> Vec<u8> {
        let mut body = vec![0; length];
        let mut read = 0;
        while read < length {
            let room = match self.frame {
                None => length - read,
                Some(0) => {
                    self.next_frame();
                    continue;
                }
                Some(left) => left.min(length - read),
            };
            self.stream.read_exact(&mut body[read..read + room]).expect("a part of the body");
            self.frame = self.frame.map(|left| left - room);
            read += room;
        }
        body
    }

    /// Reads on from a place in the body, and expects what belongs there.
    fn check(&mut self, place: usize, length: usize) {
        let body = self.body(length);
        let expected = piece_from(place).into_iter().cycle();
        let wrong = body.iter().zip(expected).position(|(got, expected)| *got != expected);
        assert_eq!(wrong, None, "a wrong byte, counted from {place}");
    }

    fn next_frame(&mut self) {
        let mut head = [0; 9];
        self.stream.read_exact(&mut head).expect("a frame");
        let length = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        if head[3] == DATA {
            self.frame = Some(length);
        } else {
            self.stream.read_exact(&mut vec![0; length]).expect("a payload");
        }
    }
}

/// What the body repeats, from some place on: no two stretches of it are alike.
fn piece_from(place: usize) -> Vec<u8> {
    let byte = |place: u32| (place.wrapping_mul(2_654_435_761) >> 24) as u8;
    let mut piece: Vec<u8> = (0..65_521).map(byte).collect();
    let length = piece.len();
    piece.rotate_left(place % length);
    piece
}

fn check(is_tls: bool, ask: impl FnOnce(std::net::SocketAddr) -> Reader) {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.is_tls = is_tls;
    let rig = setup.start();
    let sender = std::thread::spawn(move || {
        let mut peer = server.accept();
        peer.request();
        peer.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {LENGTH}\r\n\r\n"));
        peer
    });
    let mut reader = ask(rig.address);
    let mut peer = sender.join().expect("a request");
    let (mut sent, mut read) = (0, 0);
    for _ in 0..PAUSES {
        sent += peer.repeat_until_blocked(&piece_from(sent), LENGTH - sent);
        let some = (sent - read) / 2;
        reader.check(read, some);
        read += some;
    }
    let rest = piece_from(sent).into_iter().cycle().take(LENGTH - sent).collect::<Vec<_>>();
    let sender = std::thread::spawn(move || peer.send(rest));
    reader.check(read, LENGTH - read);
    sender.join().expect("the rest of the body");
}

fn plain(address: std::net::SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(LIMIT)).expect("a timeout");
    stream
}

#[test]
fn slow_http1_reader_gets_complete_response() {
    check(false, |address| Reader::http1(plain(address)));
}

#[test]
fn slow_http1_tls_reader_gets_complete_response() {
    check(true, |address| Reader::http1(connect(address, &["http/1.1"])));
}

#[test]
fn slow_http2_reader_gets_complete_response() {
    check(false, |address| Reader::http2(plain(address)));
}

#[test]
fn slow_http2_tls_reader_gets_complete_response() {
    check(true, |address| Reader::http2(connect(address, &["h2"])));
}

/// More than the kernel takes of what a client does not read, and less than it takes in the end.
const LAST_LENGTH: usize = 200 << 10;

#[test]
fn buffered_tls_response_is_flushed_before_close() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.is_tls = true;
    let buffering = config::dynamic::Buffering::default();
    setup.middlewares =
        vec![("whole", Middleware { buffering: Some(buffering), ..Default::default() })];
    let rig = setup.start();
    let mut client = connect(rig.address, &["http/1.1"]);
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").expect("a request");
    let mut peer = server.accept();
    peer.request();
    peer.send(ok(&"x".repeat(LAST_LENGTH)));
    rig.wait_for_connections(0);
    let mut received = Vec::new();
    // Fails where TLS has not told of the end: then the response may have been cut off.
    client.read_to_end(&mut received).expect("an end that was told");
    assert!(received.ends_with(&[b'x'; LAST_LENGTH]));
}
