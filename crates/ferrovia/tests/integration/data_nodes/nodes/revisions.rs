//! Data nodes acknowledge or reject revisions, and carry them between control nodes.

use serde_json::{Value, json};
use testkit::wait::eventually_within;

use super::{Node, OPEN, password, sites};
use crate::data_nodes::LIMIT;

#[test]
fn control_node_reports_rejected_routers_and_differing_files_of_a_data_node() {
    let mut control = Node::control("one");
    let mut data = Node::data(&[control.address()]);
    let mut routes = sites(&[("app", json!({"jwt": {"signingSecret": "file:key"}}))]);
    control.settings["entryPoints"]["extra"] = json!({"address": "127.0.0.1:0"});
    control.write("dynamic.yml", routes.to_string());
    for node in [&mut control, &mut data] {
        node.write("key", "o".repeat(40));
        node.start();
    }
    let wait_for = |status: &str, files: Value| {
        eventually_within(status, LIMIT, || {
            let [own, it] = ["one", "data"].map(|name| control.entry_of(name));
            it["revision"] == own["revision"]
                && it["revisionStatus"] == status
                && it["differingFiles"] == files
        });
    };
    wait_for("acknowledged", Value::Null);
    control.write("key", "n".repeat(40));
    wait_for("acknowledged", json!(["key"]));
    data.write("key", "n".repeat(40));
    routes["http"]["routers"]["app"]["entryPoints"] = json!(["extra"]);
    control.write("dynamic.yml", routes.to_string());
    wait_for("rejected", Value::Null);
    assert!(control.entry_of("data")["rejections"].to_string().contains("router app@file"));
}

#[test]
fn data_node_merges_config_changes_from_two_unconnected_control_nodes() {
    let [mut one, mut two] = ["one", "two"].map(Node::control);
    let mut data = Node::data(&[one.address(), two.address()]);
    for node in [&mut one, &mut two, &mut data] {
        node.write("dynamic.yml", sites(&[("app", Value::Null)]).to_string());
        node.start();
    }
    data.wait_for_status("app", OPEN);
    eventually_within("one chain", LIMIT, || {
        one.entry_of("one")["revision"] == two.entry_of("two")["revision"]
    });
    one.write("dynamic.yml", sites(&[("app", password())]).to_string());
    eventually_within("the relayed change", LIMIT, || {
        data.status("app") == 401
            && one.entry_of("one")["revision"] == two.entry_of("two")["revision"]
    });
    two.write("dynamic.yml", sites(&[("app", Value::Null), ("blog", Value::Null)]).to_string());
    data.wait_for_status("blog", OPEN);
    assert_eq!(data.status("app"), 401);
}

#[test]
fn node_missing_a_protected_router_returns_404_instead_of_using_the_catch_all() {
    let [mut one, mut two] = ["one", "two"].map(Node::control);
    two.settings["cluster"]["peers"] = json!([one.address()]);
    let rest = json!({"rule": "PathPrefix(`/`)", "service": "noop@internal"});
    let [mut whole, mut partial] = [sites(&[("admin", password())]), sites(&[])];
    for (node, routes) in [(&one, &mut whole), (&two, &mut partial)] {
        routes["http"]["routers"]["rest"] = rest.clone();
        node.write("dynamic.yml", routes.to_string());
    }
    one.start();
    eventually_within("a revision", LIMIT, || one.entry_of("one")["revision"].is_string());
    let start_closed = |node: &mut Node| {
        node.start();
        node.wait_for_status("blog", OPEN);
        assert_eq!(node.status("admin"), 404);
    };
    start_closed(&mut two);
    two.kill();
    start_closed(&mut two);
    two.write("dynamic.yml", whole.to_string());
    two.wait_for_status("admin", 401);
    two.write("dynamic.yml", partial.to_string());
    eventually_within("the rollout", LIMIT, || {
        crate::data_nodes::command_output(&two.directory.0, &["cluster", "publish"]);
        two.status("admin") == OPEN
    });
    assert_eq!(one.status("admin"), 401);
}
