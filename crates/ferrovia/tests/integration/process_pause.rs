//! A pause of the process, as for a snapshot of its virtual machine, fails no upstream that has
//! responded in time.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use testkit::http1_reader::Http1MessageReader;
use testkit::wait::eventually;

use crate::binary::ferrovia;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Accepts a connection, and reads its request.
fn receive(listener: &TcpListener) -> TcpStream {
    let mut reader = Http1MessageReader::new(listener.accept().expect("a connection").0);
    reader.read_head().expect("a request");
    reader.stream
}

fn respond(mut stream: TcpStream) {
    let response = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    stream.write_all(response.as_bytes()).expect("a response");
}

#[test]
fn responses_that_arrive_during_a_pause_are_read_before_their_timeouts_expire() {
    let [upstream, health] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [port, health_port] =
        [&upstream, &health].map(|it| it.local_addr().expect("a port").port());
    let routes = format!(
        "http:
  routers: {{r: {{rule: Host(`a.test`), service: s}}}}
  serversTransports: {{t: {{forwardingTimeouts: {{responseHeaderTimeout: {TIMEOUT:?}}}}}}}
  services:
    s:
      loadBalancer:
        serversTransport: t
        servers: [{{url: 'http://127.0.0.1:{port}'}}]
        healthCheck: {{path: /, port: {health_port}, interval: 4s, unhealthyInterval: 1s, timeout: {TIMEOUT:?}}}
"
    );
    let proxy = ferrovia().routes(&routes).start();
    respond(receive(&health));
    let check = receive(&health);
    let mut client = proxy.connect();
    client.send(b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
    let request = receive(&upstream);

    proxy.signal("STOP");
    let paused_at = Instant::now();
    respond(check);
    respond(request);
    eventually("both timeouts have passed", || paused_at.elapsed() > TIMEOUT + TIMEOUT / 10);
    proxy.signal("CONT");

    assert_eq!(client.read_response().expect("a response").status, 200);
    // The result of a check is applied before the next one begins.
    let _next_check = receive(&health);
    client.send(b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
    std::thread::spawn(move || respond(receive(&upstream)));
    assert_eq!(client.read_response().expect("a response").status, 200);
}
