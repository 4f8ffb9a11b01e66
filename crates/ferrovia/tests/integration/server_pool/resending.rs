//! What follows when a server closes a connection without a response.

use std::net::{SocketAddr, TcpListener};
use std::thread;

use serde_json::{Value, json};
use testkit::wait::eventually;

use super::host::Host;
use super::{answer, answers, routes, send, start};

/// Returns routes that prefer a server, and fall back to a host.
fn prefer(first: SocketAddr, second: &Host) -> Value {
    let mut routes = routes("http", json!({"strategy": "first"}), &[]);
    let servers = [first, second.address].map(|it| json!({"url": format!("http://{it}")}));
    routes["http"]["services"]["s"]["loadBalancer"]["servers"] = json!(servers);
    routes
}

#[test]
fn request_that_ends_its_server_reaches_no_other() {
    for (is_pooled, attempts) in [(false, 1), (true, 1), (true, 3)] {
        let [a, b] = ["a", "b"].map(Host::start);
        let mut routes = prefer(a.address, &b);
        routes["http"]["middlewares"] = json!({"m": {"retry": {"attempts": attempts}}});
        routes["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
        let proxy = start(&routes);
        if is_pooled {
            assert_eq!(answers(&proxy, "GET /", 1), "a");
        }
        assert_eq!(answers(&proxy, "GET /exit-a", 1), "502");
        assert_eq!((a.count("/exit-a"), b.count("/exit-a")), (1, 0));
        assert_eq!(answers(&proxy, "GET /", 1), "b");
    }
}

#[test]
fn late_close_of_a_pooled_connection_repeats_nothing() {
    let [a, b] = ["a", "b"].map(Host::start);
    let mut routes = prefer(a.address, &b);
    routes["http"]["services"]["s"]["loadBalancer"]["healthCheck"] =
        json!({"path": "/health", "interval": "100ms", "timeout": "20s"});
    let proxy = start(&routes);
    eventually("the first server is verified", || answers(&proxy, "GET /", 1) == "a");
    let client = send(&proxy, "GET /hold-a/crash-a", "");
    a.await_request("/crash-a");
    let checks = a.count("/health");
    eventually("the request has worked for a while", || a.count("/health") > checks + 4);
    a.release();
    assert_eq!(answer(client), "502");
    assert_eq!((a.count("/crash-a"), b.count("/crash-a")), (1, 0));
}

#[test]
fn only_a_safe_request_moves_if_its_server_stops_before_reading_it() {
    for (request, expected) in [("GET /", "b"), ("DELETE /", "502"), ("POST /", "502")] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let b = Host::start("b");
        let proxy = start(&prefer(listener.local_addr().expect("an address"), &b));
        thread::spawn(move || {
            let (stream, _) = listener.accept()?;
            stream.peek(&mut [0]).map(|_| drop(listener))
        });
        assert_eq!(answers(&proxy, request, 1), expected, "{request}");
        assert_eq!(b.count(request), usize::from(expected == "b"));
    }
}

#[test]
fn safe_request_moves_from_a_published_port_without_an_application() {
    let (port, b) = (Host::without_application(([127, 0, 0, 1], 0).into()), Host::start("b"));
    assert_eq!(answers(&start(&prefer(port.address, &b)), "GET /", 3), "bbb");
}

#[test]
fn retry_on_status_resends_what_a_server_has_read() {
    let [a, b] = ["a", "b"].map(Host::start);
    let mut routes = prefer(a.address, &b);
    routes["http"]["middlewares"] = json!({"m": {"retry": {"attempts": 2, "status": ["502"]}}});
    routes["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
    assert_eq!(answers(&start(&routes), "GET /exit-a", 1), "b");
}
