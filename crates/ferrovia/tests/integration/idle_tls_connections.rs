//! An idle HTTP/1.1 connection ends with `close_notify`, so that its client may retry a request that
//! was already on its way.

use serde_json::json;
use testkit::client::{RawClientConnection, RequestError, TlsOptions};
use testkit::running_proxy::RunningProxy;

use crate::binary::ferrovia;

const ROUTES: &str =
    "http: {routers: {r: {rule: 'PathPrefix(`/`)', tls: {}, service: noop@internal}}}";

fn start_with_idle_connection(idle_timeout: &str) -> (RunningProxy, RawClientConnection) {
    let web = json!({"transport": {"respondingTimeouts": {"idleTimeout": idle_timeout}}});
    let proxy = ferrovia().web(web).routes(ROUTES).start();
    let connection = RawClientConnection::connect_tls(proxy.web(), &TlsOptions::default());
    let mut connection = connection.expect("a connection").expect("a handshake");
    assert!(!connection.get("a.test", "/").expect("a response").closes_connection);
    (proxy, connection)
}

#[test]
fn idle_timeout_sends_close_notify() {
    let (_proxy, mut connection) = start_with_idle_connection("100ms");
    assert_eq!(connection.read_response().err(), Some(RequestError::Ended));
}

#[test]
fn shutdown_sends_close_notify() {
    let (proxy, mut connection) = start_with_idle_connection("1h");
    proxy.signal("TERM");
    assert_eq!(connection.read_response().err(), Some(RequestError::Ended));
}
