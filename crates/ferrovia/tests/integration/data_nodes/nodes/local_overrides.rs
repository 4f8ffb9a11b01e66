//! Server overrides through a data node's own API.

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::running_proxy::get;
use testkit::wait::eventually_within;

use super::{Node, OPEN, sites};
use crate::data_nodes::LIMIT;

const SERVERS: &str = "/api/http/services/app@file/servers";
/// It refuses connections, so the status shows whether it is in service.
const SERVER: &str = "http://127.0.0.1:1";
const READY: u16 = 502;
const MAINT: u16 = 503;

/// Starts a control node, and a data node that has the server in maintenance.
fn start() -> [Node; 2] {
    let mut control = Node::control("one");
    let mut data = Node::data(&[control.address()]);
    publish(&control, SERVER, "first");
    for node in [&mut control, &mut data] {
        node.settings["api"] = json!({"token": "s3cret"});
        node.start();
        node.wait_for_status("app", READY);
    }
    set(&data, json!({"state": "maint"}));
    assert_eq!((data.status("app"), control.status("app")), (MAINT, READY));
    [control, data]
}

fn publish(control: &Node, server: &str, marker: &str) {
    let mut routes = sites(&["api", "app", marker].map(|name| (name, Value::Null)));
    routes["http"]["routers"]["api"]["service"] = "api@internal".into();
    routes["http"]["routers"]["app"]["service"] = "app".into();
    routes["http"]["services"] = json!({"app": {"loadBalancer": {"servers": [{"url": server}]}}});
    control.write("dynamic.yml", routes.to_string());
}

#[track_caller]
fn set(node: &Node, mut change: Value) {
    change["url"] = SERVER.into();
    let body = change.to_string();
    let mut connection = RawClientConnection::connect(node.web.address()).expect("a connection");
    let head = format!("POST {SERVERS} HTTP/1.1\r\nHost: api.test\r\nX-Api-Token: s3cret");
    let length = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    connection.send(format!("{head}\r\n{length}\r\n\r\n{body}").as_bytes());
    assert_eq!(connection.read_response().expect("a response").status, 200);
}

#[test]
fn a_local_override_survives_reloads_and_restarts_and_needs_no_control_node() {
    let [mut control, mut data] = start();
    publish(&control, SERVER, "second");
    data.wait_for_status("second", OPEN);
    assert_eq!((data.status("app"), control.status("app")), (MAINT, READY));
    control.kill();
    data.kill();
    data.start();
    data.wait_for_status("second", OPEN);
    assert_eq!(data.status("app"), MAINT);
    set(&data, json!({"state": "ready"}));
    assert_eq!(data.status("app"), READY);
}

#[test]
fn latest_server_override_wins_per_field_between_control_and_data_node() {
    let [control, data] = start();
    set(&control, json!({"weight": 4711}));
    eventually_within("the weight", LIMIT, || {
        get(data.web.address(), "api.test", SERVERS).1.contains("4711")
    });
    assert_eq!(data.status("app"), MAINT);
    for (state, status) in [("ready", READY), ("maint", MAINT)] {
        set(&control, json!({"state": state}));
        data.wait_for_status("app", status);
    }
    set(&data, json!({"state": "ready"}));
    assert_eq!((data.status("app"), control.status("app")), (READY, MAINT));
}

#[test]
fn server_override_is_cleared_when_the_server_is_removed_and_added_again() {
    let [control, data] = start();
    for (server, marker) in [("http://127.0.0.1:2", "second"), (SERVER, "third")] {
        publish(&control, server, marker);
        data.wait_for_status(marker, OPEN);
    }
    data.wait_for_status("app", READY);
}
