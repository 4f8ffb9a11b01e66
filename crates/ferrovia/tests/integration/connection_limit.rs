//! `transport.maxConnections` on a TCP entry point.

use std::time::Duration;

use serde_json::json;
use testkit::client::RawClientConnection;
use testkit::running_proxy::{RunningProxy, get};

use crate::binary::ferrovia;

#[test]
fn clients_over_the_limit_wait_for_a_close_or_a_reload() {
    let routes = "http: {routers: {r: {rule: Path(`/`), service: noop@internal}}}";
    let proxy = ferrovia().web(json!({"transport": {"maxConnections": 2}})).routes(routes).start();
    let [mut first, mut second, mut third, mut fourth] = [(); 4].map(|()| send_request(&proxy));
    assert_served(&mut first);
    assert_served(&mut second);
    assert_waiting(&mut third);
    assert_eq!(get(proxy.api(), "localhost", "/ping").0, "200");

    drop(first);
    assert_served(&mut third);
    assert_waiting(&mut fourth);

    proxy.reload_with(json!({"entryPoints": {"web": {"transport": {"maxConnections": 0}}}}));
    assert_served(&mut fourth);

    proxy.reload_with(json!({"entryPoints": {"web": {"transport": {"maxConnections": 1}}}}));
    let mut fifth = send_request(&proxy);
    assert_eq!(second.get("example.org", "/").expect("an open connection").status, 418);
    drop((second, third));
    assert_waiting(&mut fifth);
    drop(fourth);
    assert_served(&mut fifth);
}

fn send_request(proxy: &RunningProxy) -> RawClientConnection {
    let mut client = proxy.connect();
    client.send(b"GET / HTTP/1.1\r\nHost: example.org\r\n\r\n");
    client
}

#[track_caller]
fn assert_served(client: &mut RawClientConnection) {
    client.set_io_timeout(Duration::from_secs(30)).expect("a timeout");
    assert_eq!(client.read_response().expect("a response").status, 418);
}

#[track_caller]
fn assert_waiting(client: &mut RawClientConnection) {
    client.set_io_timeout(Duration::from_millis(100)).expect("a timeout");
    client.read_response().expect_err("no response");
}
