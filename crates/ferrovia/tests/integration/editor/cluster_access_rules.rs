//! Nodes that get the editor's files from etcd, but lack the hand-written ones.

use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::cluster_fixture::{Node, nodes};
use crate::binary::ferrovia_command;
use crate::cluster_store::request;
use crate::external_programs::{reserve_port, start_etcd};

const GUARD: &str = "
http:
  routers:
    admin: {rule: Host(`admin`), entryPoints: [web], service: wide, middlewares: [office]}
    shop: {rule: Host(`shop`), entryPoints: [web]}
    orders: {rule: PathPrefix(`/`), parentRefs: [shop], service: wide, middlewares: [office]}
  middlewares:
    office: {ipAllowList: {sourceRange: [192.0.2.0/24]}}
";

fn run_cluster_command(node: &Node, words: &[&str]) -> Vec<u8> {
    let mut command = ferrovia_command();
    command.arg("cluster").args(words).arg("--configFile=static.yml").current_dir(node.path(""));
    let output = command.output().expect("the command runs");
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[test]
fn node_missing_access_rules_stored_in_etcd_fails_closed_until_cluster_publish() {
    let Some(etcd) = testkit::require_program("etcd") else { return };
    let (directory, ports) = (TempDir::new("etcd"), [reserve_port(), reserve_port()]);
    let _store = start_etcd(&etcd, &directory.0, [ports[0].1, ports[1].1]);
    let stored_rules = || {
        let [key, end] =
            ["/", "0"].map(|it| STANDARD.encode(format!("ferrovia/objects/access-rules{it}")));
        let range = json!({"key": key, "range_end": end}).to_string();
        let body = request(ports[0].1, "POST /v3/kv/range", &range).expect("a response");
        serde_json::from_str::<Value>(&body).expect("JSON")["kvs"].take()
    };
    let [mut old, mut new, mut last, mut data] = nodes();
    for node in [&mut old, &mut new, &mut last] {
        node.settings["cluster"]["peers"] = json!([]);
        node.settings["cluster"]["store"] = format!("etcd://{}", ports[0].1).into();
    }
    old.start();
    let wide = json!({"rule": "PathPrefix(`/`)", "priority": 1, "entryPoints": ["web"], "service": "wide"});
    old.apply(json!([
        {"file": "wide.yml", "path": ["http", "routers", "wide"], "value": wide},
        {"file": "wide.yml", "path": ["http", "services", "wide"], "value": {"answer": {"status": 200}}},
    ]));
    old.write("guard.yml", GUARD);
    eventually("the store has the rules", || {
        stored_rules().as_array().is_some_and(|it| it.len() == 3)
    });
    assert_eq!(old.get("admin").0, "403");
    old.kill();

    let statuses = |node: &Node| ["admin", "shop", "other"].map(|host| node.get(host).0);
    fs::remove_file(new.path("dynamic/r.yml")).expect("a deployed file");
    new.start();
    assert_eq!(statuses(&new), ["404", "404", "200"]);
    assert!(new.findings("missing-access-control").contains("admin@file"));
    data.settings
        .as_object_mut()
        .expect("a map")
        .retain(|key, _| key != "providers" && key != "api");
    data.settings["cluster"]["role"] = "data".into();
    data.settings["cluster"]["peers"] = json!([new.settings["cluster"]["address"]]);
    fs::write(data.path("secret"), run_cluster_command(&new, &["token", "--role=data"]))
        .expect("a file");
    data.start();
    assert_eq!(statuses(&data), ["404", "404", "200"]);

    let before = stored_rules();
    run_cluster_command(&new, &["publish"]);
    for node in [&new, &data] {
        eventually("the removal applies", || statuses(node) == ["200"; 3]);
    }
    eventually("the store has the removal", || {
        let after = stored_rules();
        (0..3).all(|at| after[at] != before[at])
    });
    new.kill();
    last.start();
    assert_eq!(statuses(&last), ["200"; 3]);
}
