//! Edits in a cluster whose files are also deployed: a replaced edit never returns.

use std::fs;

use serde_json::{Value, json};
use testkit::wait::eventually;

use super::SHOP;
use super::backup::run;
use super::cluster_files::{add_password, add_site, missing, set_body};
use super::cluster_fixture::{Node, nodes, start};

const CONFLICT: &str = "replication-conflict";

fn deploy(nodes: &[&Node], body: &str) {
    for node in nodes {
        node.write("r.yml", &SHOP.replace("shop", body));
        eventually("the deployment applies", || node.get("r").1 == body);
    }
}

fn count_commits(node: &Node) -> usize {
    let summary = "changed outside of the editor on all control nodes";
    node.history().iter().filter(|entry| entry["summary"] == summary).count()
}

#[track_caller]
fn await_commit(nodes: &[&Node]) {
    for node in nodes {
        eventually("the change by hand is committed", || {
            let differences = node.call("GET sync", Value::Null);
            let mut files = differences["files"].as_array().into_iter().flatten();
            count_commits(node) > 0 && files.all(|file| file["latestEdit"].is_null())
        });
    }
}

#[track_caller]
fn dismiss_lost_password(node: &Node) {
    let list = || node.call("GET sync", Value::Null)["conflicts"].take();
    eventually("the loss is listed", || list()[0]["file"] == "r.yml");
    eventually("a finding", || node.findings(CONFLICT).contains("added to http.routers.r"));
    node.call("POST sync", json!({"dismiss": [list()[0]["id"]]}));
}

/// Replaces a machine by one that has only the first version of `r.yml`.
fn reinstall(node: &mut Node) {
    node.kill();
    for directory in ["data", "dynamic"] {
        fs::remove_dir_all(node.path(directory)).expect("a directory");
    }
    node.write("r.yml", SHOP);
    node.start();
}

#[test]
fn reinstalled_node_does_not_replay_edits_overwritten_by_a_deployment() {
    let [one, mut two] = start(nodes());
    one.apply(set_body("edited"));
    one.apply(add_site("gone.yml", "gone", "gone"));
    for node in [&one, &two] {
        fs::remove_file(node.path("dynamic/gone.yml")).expect("a file");
    }
    deploy(&[&one, &two], "second");
    await_commit(&[&one, &two]);
    reinstall(&mut two);
    assert_eq!((two.get("r").1, two.file("gone.yml")), ("shop".into(), None));

    // The rollback ends, and needs no choice before the next edit.
    deploy(&[&one], "shop");
    two.wait_for_nodes(2);
    assert_eq!(two.apply(set_body("later"))["missingOn"], json!([]));
    assert_eq!(one.get("r").1, "later");
}

#[test]
fn rollback_does_not_revive_an_edit_after_a_rollout_that_replaced_all_nodes() {
    let [mut one, mut two] = start(nodes());
    one.apply(set_body("edited"));
    for node in [&mut one, &mut two] {
        node.kill();
        fs::remove_dir_all(node.path("data")).expect("a directory");
        node.write("r.yml", &SHOP.replace("shop", "second"));
        node.start();
        node.wait_for_nodes(2);
    }
    await_commit(&[&one, &two]);
    reinstall(&mut two);
    assert_eq!((two.get("r").1, one.findings(CONFLICT)), ("shop".into(), String::new()));
}

#[test]
fn deployment_that_removes_an_edited_password_is_reported_until_a_dismissal() {
    let [one, mut two] = start(nodes());
    one.apply(add_password());
    deploy(&[&one, &two], "second");
    eventually("the deployment is committed", || count_commits(&one) > 0);
    reinstall(&mut two);
    dismiss_lost_password(&two);
    eventually("no finding", || one.findings(CONFLICT).is_empty());
}

#[test]
fn reinstalled_node_receives_manual_changes_made_after_editor_changes() {
    let [one, mut two] = start(nodes());
    one.apply(add_site("r.yml", "blog", "draft"));
    one.apply(add_site("new.yml", "wiki", "draft"));
    for (old, new) in [("draft", "reviewed"), ("reviewed", "final")] {
        for node in [&one, &two] {
            for file in ["r.yml", "new.yml"] {
                node.write(file, &node.file(file).expect("a file").replace(old, new));
            }
            eventually("the change applies", || node.get("wiki").1 == new);
        }
        eventually("the chain has the text", || {
            let commits = one.history().into_iter().filter(|entry| {
                entry["summary"].as_str().is_some_and(|summary| summary.contains("all control"))
            });
            commits.map(|entry| entry["lines"].to_string()).any(|lines| lines.contains(new))
        });
        await_commit(&[&one, &two]);
    }
    reinstall(&mut two);
    assert_eq!(["blog", "wiki"].map(|host| two.get(host).1), ["final"; 2]);
}

#[test]
fn overwritten_edit_is_not_reapplied_while_a_node_is_down() {
    let [one, two, mut three] = start(nodes());
    three.kill();
    deploy(&[&one], "second");
    let response = two.apply(add_password());
    assert_eq!(missing(&response), ["edge1 out_of_sync", "edge3 unreachable"]);
    deploy(&[&two], "second");
    deploy(&[&one, &two], "shop");
    eventually("a finding", || one.findings("editor-out-of-sync").contains("has since changed"));
    assert_eq!((one.file("r.yml"), count_commits(&one)), (Some(SHOP.into()), 0));

    three.start();
    dismiss_lost_password(&one);
    await_commit(&[&one, &two, &three]);
    assert_eq!([&one, &two, &three].map(|node| node.get("r").1), ["shop"; 3]);
}

#[test]
fn invalid_or_missing_files_do_not_overwrite_replicated_edits() {
    let mut all = start(nodes::<2>());
    all[0].apply(set_body("edited"));
    all[0].apply(add_site("lost.yml", "lost", "kept"));
    all[0].apply(add_site("broken.yml", "broken", "kept"));
    all.iter_mut().for_each(Node::kill);
    for node in &all {
        fs::remove_file(node.path("dynamic/lost.yml")).expect("a file");
        node.write("broken.yml", "http: [");
        node.write("r.yml", SHOP);
    }
    let [one, _two] = start(all);
    eventually("the valid file is committed", || count_commits(&one) > 0);
    one.call("POST sync", json!({"files": ["lost.yml", "broken.yml"]}));
    assert_eq!(["r", "lost", "broken"].map(|host| one.get(host).1), ["shop", "kept", "kept"]);
}

#[test]
fn a_restored_node_gets_the_newer_deployed_files() {
    let site = |host: &str, body: &str| {
        let router = json!({"rule": format!("Host(`{host}`)"), "service": host});
        let service = json!({"answer": {"status": 200, "body": body}});
        json!({"http": {"routers": {host: router}, "services": {host: service}}}).to_string()
    };
    let all = nodes::<2>();
    for (node, own) in all.iter().zip(["one", "two"]) {
        node.write("changed.yml", &site("changed", "old"));
        node.write("removed.yml", &site("removed", "old"));
        node.write("own.yml", &site("own", own));
    }
    let [one, mut two] = start(all);
    one.apply(set_body("edited"));
    let backup = two.path("backup.tar.gz");
    run(&two, "backup", &backup).expect("a backup");
    for node in [&one, &two] {
        node.write("changed.yml", &site("changed", "new"));
        node.write("added.yml", &site("added", "new"));
        fs::remove_file(node.path("dynamic/removed.yml")).expect("a file");
    }
    two.write("own.yml", &site("own", "mistake"));
    deploy(&[&one, &two], "new");
    await_commit(&[&one, &two]);
    two.kill();
    let warnings = run(&two, "restore", &backup).expect("a restore");
    for expected in ["changed.yml was replaced", "added.yml was deleted"] {
        assert!(warnings.contains(expected), "{warnings}");
    }
    two.start();
    assert_eq!(["r", "changed", "added"].map(|host| two.get(host).1), ["new"; 3]);
    assert_eq!((two.get("own").1, two.get("removed").0), ("two".into(), "404".into()));
}

#[test]
fn a_restore_recovers_a_file_that_all_nodes_have_lost() {
    let text = "http: {services: {lost: {answer: {status: 200}}}}";
    let all = nodes::<2>();
    all.iter().for_each(|node| node.write("lost.yml", text));
    let [mut one, mut two] = start(all);
    let backup = two.path("backup.tar.gz");
    run(&two, "backup", &backup).expect("a backup");
    reinstall(&mut one);
    reinstall(&mut two);
    two.kill();
    run(&two, "restore", &backup).expect("a restore");
    two.start();
    eventually("the comparison ends", || !two.path("data/restore/changed-files.json").exists());
    assert_eq!(two.file("lost.yml"), Some(text.into()));
}
