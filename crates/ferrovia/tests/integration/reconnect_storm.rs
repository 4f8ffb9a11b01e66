//! A burst of TLS handshakes, from clients that stay and clients that have left.

use std::io::Read;
use std::net::Shutdown;
use std::sync::Arc;

use rustls::ClientConnection;
use testkit::client::{TlsOptions, client_config, connect};
use testkit::wait::eventually;

use crate::binary::start_proxy;

const ROUTES: &str = "
http:
  routers: {r: {rule: Host(`http.test`), service: noop@internal, tls: {}}}
tcp:
  routers: {r: {rule: HostSNI(`tcp.test`), entryPoints: [web], service: s, tls: {}}}
  services: {s: {loadBalancer: {servers: [{address: 'SERVER'}]}}}
";

#[test]
fn tls_handshake_is_skipped_for_disconnected_clients() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let server_address = server.local_addr().expect("an address").to_string();
    let proxy = start_proxy(&ROUTES.replace("SERVER", &server_address));
    let config = Arc::new(client_config(&TlsOptions::default()).expect("a TLS client"));
    proxy.signal("STOP");
    eventually("all threads to stop", || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", proxy.id())).expect("a process");
        threads.flatten().all(|thread| {
            std::fs::read_to_string(thread.path().join("stat"))
                .is_ok_and(|stat| stat.contains(") T "))
        })
    });
    let mut random = fastrand::Rng::with_seed(1);
    let mut clients = Vec::new();
    for _ in 0..120 {
        let name = if random.bool() { "http.test" } else { "tcp.test" };
        let name = name.try_into().expect("a hostname");
        let mut tls = ClientConnection::new(Arc::clone(&config), name).expect("a client");
        let mut socket = connect(proxy.web()).expect("room in the backlog");
        let stays = random.bool();
        if !stays && random.bool() {
            tls.send_close_notify();
        }
        tls.write_tls(&mut socket).expect("a ClientHello");
        if !stays {
            socket.shutdown(Shutdown::Write).expect("a connection");
        }
        clients.push((tls, socket, stays));
    }
    proxy.signal("CONT");
    for (mut tls, mut socket, stays) in clients {
        if stays {
            tls.complete_io(&mut socket).expect("a handshake");
            assert!(!tls.is_handshaking());
        } else {
            assert_eq!(socket.read(&mut [0]).expect("an orderly close"), 0);
        }
    }
}
