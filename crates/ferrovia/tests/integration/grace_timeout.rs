//! Each entry point's `graceTimeOut` at shutdown.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use serde_json::json;
use testkit::client::connect;
use testkit::ports::ReservedPort;
use testkit::wait::eventually;

use crate::binary::ferrovia;

#[test]
fn a_grace_timeout_applies_only_to_its_entry_point() {
    let upstream = TcpListener::bind("127.0.0.1:0").expect("a port");
    let udp_upstream = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let routes = ROUTES
        .replace("UDP_SERVER", &udp_upstream.local_addr().expect("an address").to_string())
        .replace("SERVER", &upstream.local_addr().expect("an address").to_string());
    let ports = [(); 3].map(|()| ReservedPort::reserve().expect("a port"));
    let [short, tcp, udp] = ports.each_ref().map(ReservedPort::address);
    let grace = |timeout| json!({"lifeCycle": {"graceTimeOut": timeout}});
    let mut proxy = ferrovia()
        .settings(json!({"accessLog": {"format": "json"}}))
        .entry_point("traefik", json!({"transport": grace("1h")}))
        .entry_point("short", json!({"address": short, "transport": grace("100ms")}))
        .entry_point("tcp", json!({"address": tcp, "transport": grace("0s")}))
        .entry_point("udp", json!({"address": format!("{udp}/udp"), "transport": grace("0s")}))
        .entry_point("udp", json!({"udp": {"timeout": "1h"}}))
        .routes(&routes)
        .start();
    let (mut patient, mut server) = begin(proxy.web(), REQUEST, &upstream);
    let mut aborted = [
        (short, REQUEST),
        (short, REQUEST),
        (short, b"GET /auth HTTP/1.1\r\nHost: a\r\n\r\n"),
        (short, b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\na"),
        (short, HTTP2_REQUEST),
        (tcp, REQUEST),
    ]
    .map(|(address, request)| begin(address, request, &upstream));
    aborted[0].1.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na").expect("a response");
    let udp_client = UdpSocket::bind("127.0.0.1:0").expect("a port");
    udp_client.send_to(b"a", udp).expect("a datagram");
    udp_upstream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    udp_upstream.recv(&mut [0]).expect("a session");

    proxy.signal("TERM");
    for (index, (client, _)) in aborted.iter_mut().enumerate() {
        if let Err(error) = io::copy(client, &mut io::sink()) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset, "client {index}");
        }
    }
    server.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone").expect("a response");
    assert!(io::read_to_string(&mut patient).expect("a response").ends_with("done"));
    drop(patient);
    assert!(proxy.wait_for_exit().success());
    let log = proxy.log();
    assert!(log.contains("closed 7 connections"), "{log}");
    // The upload is logged as a client timeout, and the other request with its middleware.
    assert_eq!(log.matches(r#""Reason":"shutdown""#).count(), 3, "{log}");
}

/// Returns the client's and the upstream's connection, once the request has arrived.
fn begin(address: SocketAddr, request: &[u8], upstream: &TcpListener) -> (TcpStream, TcpStream) {
    let mut client = connect(address).expect("a connection");
    client.write_all(request).expect("a request");
    upstream.set_nonblocking(true).expect("a listener");
    let mut accepted = None;
    eventually("an upstream connection", || {
        accepted = upstream.accept().ok();
        accepted.is_some()
    });
    let (mut server, _) = accepted.expect("a connection");
    server.set_nonblocking(false).expect("a connection");
    server.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    server.read_exact(&mut [0]).expect("a request");
    (client, server)
}

const TIMEOUT: Duration = Duration::from_secs(15);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
/// The preface, empty SETTINGS, and the HEADERS of `GET http://a/`.
const HTTP2_REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
    \0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a";
const ROUTES: &str = "
http:
  routers:
    r: {rule: 'Path(`/`)', service: s}
    auth: {rule: 'Path(`/auth`)', service: s, middlewares: [auth]}
  middlewares: {auth: {forwardAuth: {address: 'http://SERVER'}}}
  services: {s: {loadBalancer: {servers: [{url: 'http://SERVER'}]}}}
tcp:
  routers: {t: {rule: 'HostSNI(`*`)', service: s, entryPoints: [tcp]}}
  services: {s: {loadBalancer: {servers: [{address: 'SERVER'}]}}}
udp:
  routers: {u: {service: s}}
  services: {s: {loadBalancer: {servers: [{address: 'UDP_SERVER'}]}}}
";
