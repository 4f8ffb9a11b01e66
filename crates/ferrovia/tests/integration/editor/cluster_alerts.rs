//! Alerts about stale nodes and lost access control.

use serde_json::{Value, json};
use testkit::wait::eventually;

use super::SHOP;
use super::backup::run;
use super::cluster_files::add_password;
use super::cluster_fixture::{Node, nodes, start};
use crate::alerts::receivers::HttpReceiver;

fn start_pair(hook: &HttpReceiver) -> [Node; 2] {
    start(nodes().map(|mut node| {
        node.settings["alerts"] =
            json!({"delay": "2s", "destinations": {"hook": {"url": hook.url()}}});
        node
    }))
}

/// Returns whether `status` succeeds without and with `--strict`.
fn status(node: &Node) -> [bool; 2] {
    ["--json", "--strict"].map(|flag| run(node, "status", flag.as_ref()).is_ok())
}

#[test]
fn stale_node_sends_one_alert_and_one_recovery() {
    let hook = HttpReceiver::start();
    let [one, mut two] = start_pair(&hook);
    eventually("the node has checked itself", || two.path("data/revisions/lag.json").exists());
    let release = SHOP.replace("shop", "second");
    one.write("r.yml", &release);
    eventually("the deployment applies", || one.get("r").1 == "second");
    // A lag that was reported before a restart needs no timeout.
    two.kill();
    two.store("revisions/lag", json!({"reported": {}}));
    two.start();
    let alert = "Configuration of edge2 is out of sync";
    hook.expect(&[alert]);
    assert!(hook.has_received("http.services s@file") && hook.has_received("cluster publish"));
    assert_eq!(status(&one), [true, false]);

    two.write("r.yml", &release);
    hook.expect(&[alert, "Configuration of edge2 is in sync again"]);
    assert_eq!(status(&one), [true, true]);
}

#[test]
fn lost_access_control_is_an_alert_until_its_dismissal() {
    let hook = HttpReceiver::start();
    let [one, two] = start_pair(&hook);
    one.apply(add_password());
    one.write("r.yml", SHOP);
    two.write("r.yml", SHOP);
    let alert = "Access control of r.yml was discarded";
    hook.expect(&[alert]);
    assert_eq!(status(&two), [true, false]);

    let id = one.call("GET sync", Value::Null)["conflicts"][0]["id"].take();
    assert!(hook.has_received(id.as_str().expect("an ID")));
    one.call("POST sync", json!({"dismiss": [id]}));
    hook.expect(&[alert, "Access control of r.yml was reviewed"]);
    assert_eq!(status(&two), [true, true]);
}
