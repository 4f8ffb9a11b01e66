//! `maxConnections` while clients give up.

use serde_json::{Value, json};
use testkit::running_proxy::{RunningProxy, get};
use testkit::wait::eventually;

use super::{Host, answer, routes, send, start};

fn await_queue_length(proxy: &RunningProxy, length: usize) {
    eventually("the queue's length", || {
        let (_, service) = get(proxy.api(), "localhost", "/api/http/services/s@file");
        let service: Value = serde_json::from_str(&service).expect("JSON");
        service["queueLength"] == length
    });
}

#[test]
fn abandoned_request_keeps_its_slot_until_the_server_responds() {
    let a = Host::start("a");
    let proxy = start(&routes("http", json!({}), &[(&a, json!({"maxConnections": 1}))]));
    let impatient = send(&proxy, "GET /hold-a", "");
    a.await_request("/hold-a");
    drop(impatient);
    eventually("the server learns that the client has left", || a.has_seen_eof());
    let next = send(&proxy, "GET /next", "");
    await_queue_length(&proxy, 1);
    assert_eq!(a.count("/next"), 0);
    a.release();
    assert_eq!(answer(next), "a");
}
