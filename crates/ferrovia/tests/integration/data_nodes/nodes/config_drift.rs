//! Control nodes report where their dynamic configurations differ.

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::wait::eventually_within;

use super::{Node, password, sites};
use crate::data_nodes::LIMIT;

fn get(port: &ReservedPort, path: &str) -> String {
    let connection = RawClientConnection::connect(port.address()).ok();
    let response = connection.and_then(|mut it| it.get("localhost", path).ok());
    response.map(|response| response.body).unwrap_or_default()
}

#[test]
fn config_drift_is_reported_until_the_nodes_agree() {
    let [mut one, mut two] = ["one", "two"].map(Node::control);
    let (peers, api) = ([one.address(), two.address()], ReservedPort::reserve().expect("a port"));
    one.settings["entryPoints"]["traefik"] = json!({"address": api.address()});
    one.settings["api"] = json!({"insecure": true});
    one.settings["metrics"] = json!({"prometheus": {}});
    let staff = json!({"basicAuth": {"usersFile": "users"}});
    let routes = |app: Value| sites(&[("app", app), ("staff", staff.clone())]).to_string();
    for (node, app, user) in [(&mut one, password(), "ann"), (&mut two, Value::Null, "bob")] {
        node.settings["cluster"]["peers"] = json!(peers);
        node.write("dynamic.yml", routes(app));
        node.write("users", format!("{user}:{{SHA}}secret"));
        node.start();
    }
    let drift = || {
        let nodes: Value = serde_json::from_str(&get(&api, "/api/nodes")).unwrap_or_default();
        nodes[1]["configurationDrift"].clone()
    };
    let metric = |count: usize| {
        let line = format!("ferrovia_cluster_configuration_differences{{node=\"two\"}} {count}\n");
        get(&api, "/metrics").contains(&line)
    };
    let has_finding = || get(&api, "/api/diagnostics").contains("configuration-drift");

    eventually_within("a finding", LIMIT, has_finding);
    let objects = [
        "middleware app@file (only on one)",
        "middleware staff@file (basicAuth.users)",
        "router app@file (middlewares)",
    ];
    assert_eq!(drift(), json!({"from": "one", "count": 3, "objects": objects}));
    assert!(metric(3) && get(&api, "/api/diagnostics").contains(objects[2]));

    two.write("dynamic.yml", routes(password()));
    two.write("users", "ann:{SHA}secret");
    eventually_within("no finding", LIMIT, || !has_finding());
    assert!(drift().is_null() && metric(0));
}
