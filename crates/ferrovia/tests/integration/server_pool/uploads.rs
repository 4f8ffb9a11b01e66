//! Large uploads that wait for a server.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use super::{Host, answer, routes, send, start};

/// More than the socket buffers take, so the write ends only if the proxy reads.
const LENGTH: usize = 24 << 20;

fn upload(proxy: &RunningProxy) -> TcpStream {
    let mut client = testkit::client::connect(proxy.web()).expect("a connection");
    client.set_write_timeout(Some(Duration::from_secs(20))).expect("a socket option");
    let head = format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {LENGTH}\r\n\r\n");
    client.write_all(head.as_bytes()).expect("an open connection");
    client.write_all(&vec![b'x'; LENGTH]).expect("the proxy reads the body");
    client
}

#[test]
fn waiting_upload_ends_when_its_client_leaves() {
    for (options, server, is_warm) in [
        (json!({"holdTimeout": "10m"}), json!({}), true),
        (json!({"connectRetries": 600}), json!({}), false),
        (json!({"queueTimeout": "10m"}), json!({"maxConnections": 1}), true),
    ] {
        let port = ReservedPort::reserve().expect("a free port");
        let host = Host::start_at("a", port.address());
        let is_queued = !server["maxConnections"].is_null();
        let proxy = start(&routes("http", options, &[(&host, server)]));
        if is_warm {
            assert_eq!(answer(send(&proxy, "GET /", "")), "a");
        }
        let _blocker = is_queued.then(|| send(&proxy, "GET /hold-a", ""));
        if is_queued {
            host.await_request("/hold-a")
        } else {
            host.stop()
        }
        let client = upload(&proxy);
        client.shutdown(Shutdown::Write).expect("an open connection");
        // The proxy resets the connection if it has not read the last bytes yet.
        let end = std::io::read_to_string(client).map_err(|error| error.kind());
        assert!(matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset)), "{end:?}");
    }
}

#[test]
fn held_upload_arrives_whole_after_a_change_of_its_route() {
    let port = ReservedPort::reserve().expect("a free port");
    let old = Host::start_at("a", port.address());
    let mut config = routes("http", json!({"holdTimeout": "10m"}), &[(&old, json!({}))]);
    let proxy = start(&config);
    assert_eq!(answer(send(&proxy, "GET /", "")), "a");
    old.stop();
    let mut client = upload(&proxy);
    config["http"]["middlewares"] = json!({"m": {"addPrefix": {"prefix": "/v2"}}});
    config["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
    proxy.apply_file("r.yml", &config.to_string());
    let (spec, log) =
        (UpstreamSpec { port: port.number(), ..Default::default() }, RequestLog::default());
    let _new = MockUpstream::start_plaintext(spec, &log).expect("an upstream");
    let mut status = [0; 12];
    client.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200");
    let received = log.wait_and_take(1, Duration::from_secs(20));
    assert_eq!((received[0].path(), received[0].body.len()), ("/v2/", LENGTH));
}
