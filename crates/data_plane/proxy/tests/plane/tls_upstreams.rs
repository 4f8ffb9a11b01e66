//! Responses from HTTP/1.1 upstreams over TLS, whose records are read ahead.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::support::{Rig, Setup, get, ok, post, tls};

const FORGED: &str = "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nforged";
const HEAD_LENGTH: usize = 45;

fn body(length: usize) -> Vec<u8> {
    (0_u32..).flat_map(u32::to_be_bytes).take(length).collect()
}

type TlsStream = rustls::StreamOwned<rustls::ServerConnection, TcpStream>;

/// Reads a request head, and returns its path.
fn next_path(stream: &mut TlsStream) -> Option<String> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    Some(request.first()?.split(' ').nth(1)?.to_owned())
}

/// Responds to `/<length>` with that many bytes, followed by `excess` in the same write.
fn serve(mut stream: TlsStream, excess: &str) {
    stream.conn.set_buffer_limit(None);
    while let Some(path) = next_path(&mut stream) {
        let length: usize = path[1..].parse().expect("a length");
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length:8}\r\n\r\n");
        assert_eq!(head.len(), HEAD_LENGTH);
        let response = [head.as_bytes(), &body(length), excess.as_bytes()].concat();
        if stream.write_all(&response).and_then(|()| stream.flush()).is_err() {
            return;
        }
    }
}

fn rig(record_max: Option<usize>, serve: fn(TlsStream)) -> Rig {
    setup(record_max, serve).start()
}

fn setup(record_max: Option<usize>, serve: fn(TlsStream)) -> Setup {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    let mut config = tls::server_config(&["http/1.1"]);
    config.max_fragment_size = record_max;
    let config = std::sync::Arc::new(config);
    thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok) {
            socket.set_nodelay(true).expect("no delay");
            let session = rustls::ServerConnection::new(config.clone()).expect("a session");
            thread::spawn(move || serve(rustls::StreamOwned::new(session, socket)));
        }
    });
    let mut setup = Setup::with_url(&format!("https://{address}"));
    setup.transport.insecure_skip_verify = true;
    setup
}

fn download(rig: &Rig, lengths: impl IntoIterator<Item = usize>) {
    let mut client = rig.client();
    for length in lengths {
        client.send(get(&format!("/{length}")));
        assert!(client.answer().body == body(length), "wrong body for {length} bytes");
    }
}

#[test]
fn bodies_arrive_intact_with_any_record_size() {
    for record_max in [Some(100), Some(4096), None] {
        download(
            &rig(record_max, |it| serve(it, "")),
            [1, 16_384, 24_577, 2_000_000, 131_073, 300_000, 1],
        );
    }
}

/// If a response ends exactly with the read buffer, the excess stays in the TLS layer.
#[test]
fn excess_bytes_never_become_the_next_response() {
    // The excess must share the last record, or it could arrive after the next request.
    let lengths = (1..64).filter(|kib| kib % 16 != 0).map(|kib| kib * 1024 - HEAD_LENGTH);
    download(&rig(None, |it| serve(it, FORGED)), lengths.chain([1_000_000, 100_000, 1]));
}

#[test]
fn request_that_ends_its_connection_without_close_notify_is_not_repeated() {
    static REQUEST_COUNT: AtomicUsize = AtomicUsize::new(0);
    let rig = rig(None, |mut stream| {
        REQUEST_COUNT.fetch_add(usize::from(next_path(&mut stream).is_some()), Ordering::SeqCst);
    });
    assert_eq!(rig.client_sending(get("/")).answer().status, 502);
    assert_eq!(REQUEST_COUNT.load(Ordering::SeqCst), 1);
}

#[test]
fn a_connection_is_not_reused_after_close_notify() {
    let rig = rig(None, |mut stream| {
        next_path(&mut stream).expect("a request");
        stream.conn.writer().write_all(ok("done").as_bytes()).expect("a buffer");
        stream.conn.send_close_notify();
        stream.flush().expect("a connection");
        // No FIN follows until the proxy closes.
        let _ = io::copy(&mut stream.sock, &mut io::sink());
    });
    for _ in 0..2 {
        assert_eq!(rig.client_sending(post("/", "")).answer().text(), "done");
    }
}

#[test]
fn a_body_without_a_length_is_complete_only_with_close_notify() {
    let rig = rig(None, |mut stream| {
        let path = next_path(&mut stream).expect("a request");
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\ndata").expect("a connection");
        if path == "/notify" {
            stream.conn.send_close_notify();
        }
        stream.flush().expect("a connection");
    });
    assert_eq!(rig.client_sending(get("/notify")).answer().text(), "data");
    let mut client = rig.client_sending(get("/silent"));
    client.head();
    assert_eq!(client.rest().0, b"4\r\ndata\r\n");
}

#[test]
fn a_missing_close_notify_can_be_allowed_for_bodies_without_a_length() {
    let mut setup = setup(None, |mut stream| {
        let is_cut = next_path(&mut stream).expect("a request") == "/cut";
        let rest =
            if is_cut { "Transfer-Encoding: chunked\r\n\r\n4\r\ndata\r\n" } else { "\r\ndata" };
        write!(stream, "HTTP/1.1 200 OK\r\n{rest}")
            .and_then(|()| stream.flush())
            .expect("a connection");
    });
    setup.transport.allow_missing_close_notify = true;
    let rig = setup.start();
    assert_eq!(rig.client_sending(get("/")).answer().text(), "data");
    let mut client = rig.client_sending(get("/cut"));
    client.head();
    assert_eq!(client.rest().0, b"4\r\ndata\r\n");
}
