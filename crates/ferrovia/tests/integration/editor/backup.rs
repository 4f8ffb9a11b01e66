//! `ferrovia backup` and `ferrovia restore`, with real nodes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::{Value, json};
use testkit::wait::eventually;

use super::cluster_fixture::{Node, PASSWORD, nodes, start};
use crate::binary::ferrovia_command;

/// Runs `ferrovia backup` or `restore`, and returns its standard error.
pub(super) fn run(node: &Node, command: &str, file: &Path) -> Result<String, String> {
    fs::write(node.path("command.yml"), node.settings.to_string()).expect("a file");
    let mut process = ferrovia_command();
    process.current_dir(node.path("")).args([command, "-c", "command.yml"]).arg(file);
    let output = process.output().expect("a process");
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(messages) } else { Err(messages) }
}

fn standalone() -> Node {
    let [mut node] = nodes();
    node.settings.as_object_mut().expect("settings").remove("cluster");
    node
}

/// Makes the hosts `a` and `b` respond with a text, in one edit of two files.
fn edit(node: &Node, body: &str) {
    let change = |name: &str| {
        let router = json!({"rule": format!("Host(`{name}`)"), "service": name});
        let service = json!({"answer": {"status": 200, "body": body}});
        let text = json!({"http": {"routers": {name: router}, "services": {name: service}}});
        json!({"file": format!("{name}.yml"), "text": text.to_string()})
    };
    node.apply(json!([change("a"), change("b")]));
}

fn log_in(node: &Node) -> String {
    node.call("POST users", json!({"name": "ann", "password": PASSWORD, "role": "owner"}));
    node.log_in("ann", PASSWORD).1
}

#[test]
fn single_node_restore_reverts_edits_but_keeps_logouts() {
    let mut node = standalone();
    node.start();
    let (session, file) = (log_in(&node), node.path("backup.tar.gz"));
    edit(&node, "old");
    let history = node.history();
    run(&node, "backup", &file).expect("a backup");
    assert_eq!(file.metadata().expect("a file").mode() & 0o777, 0o600);
    edit(&node, "new");
    assert_eq!(node.call_as(&session, "POST logout", json!({})).0.0, 200);
    assert!(run(&node, "restore", &file).expect_err("a refusal").contains("stop it first"));
    node.kill();
    run(&node, "restore", &file).expect("a restore");
    node.start();
    assert_eq!((&*node.get("a").1, node.history()), ("old", history));
    assert_eq!((node.role(&session), node.log_in("ann", PASSWORD).0), (Value::Null, 200));
}

#[test]
fn backup_during_edits_has_consistent_files_and_history() {
    let (mut node, mut copy) = (standalone(), standalone());
    node.start();
    edit(&node, "1");
    let file = node.path("backup.tar.gz");
    std::thread::scope(|scope| {
        let edits = scope.spawn(|| (2..20).for_each(|number| edit(&node, &number.to_string())));
        while !edits.is_finished() {
            run(&node, "backup", &file).expect("a backup");
            run(&copy, "restore", &file).expect("a restore");
            copy.start();
            let count = copy.history().len().to_string();
            assert_eq!([copy.get("a").1, copy.get("b").1], [&*count, &*count]);
            copy.kill();
        }
    });
}

#[test]
fn restore_rebuilds_a_lost_cluster_but_does_not_revert_a_live_one() {
    let [mut one, two] = start(nodes());
    let (session, file) = (log_in(&one), one.path("backup.tar.gz"));
    edit(&one, "old");
    run(&two, "backup", &file).expect("a backup");
    edit(&one, "new");
    assert_eq!(one.call_as(&session, "POST logout", json!({})).0.0, 200);
    one.kill();
    fs::remove_dir_all(one.path("data")).expect("a removal");
    run(&one, "restore", &file).expect("a restore");
    one.start();
    for node in [&one, &two] {
        eventually("the later edit", || node.get("a").1 == "new");
        assert_eq!(node.role(&session), Value::Null);
    }
    drop(two);
    one.kill();

    let mut others = nodes::<2>();
    others[0].settings["cluster"]["nodeName"] = "renamed".into();
    run(&others[0], "restore", &file).expect("a restore");
    others.iter_mut().for_each(|node| _ = node.start());
    for node in &others {
        eventually("the restored edit", || node.get("b").1 == "old");
        assert_eq!((node.history().len(), node.log_in("ann", PASSWORD).0), (1, 200));
    }
}
