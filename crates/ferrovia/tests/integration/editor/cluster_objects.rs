//! An edit counts as applied only where its objects are in effect.

use std::fs;

use serde_json::{Value, json};
use testkit::browser::Browser;
use testkit::wait::eventually;

use super::cluster_files::{add_site, missing, open_cluster_page};
use super::cluster_fixture::{Node, PASSWORD, nodes, start};
use super::{HASH, TOKEN};

const CONFLICT: &str = "replication-conflict";

fn set(path: &str, value: Value) -> Value {
    json!({"path": Vec::from_iter(path.split('.')), "value": value})
}

#[test]
fn edit_response_lists_nodes_that_rejected_the_resulting_config() {
    let [one, two] = nodes();
    fs::write(one.path("users"), format!("kim:{HASH}\n")).expect("a file");
    one.write(
        "own.yml",
        "tcp: {services: {db: {loadBalancer: {servers: [{address: '127.0.0.1:1'}]}}}}",
    );
    two.write("a.yml", "http: {services: {twice: {answer: {status: 204}}}}");
    two.write("own.yml", "http: {routers: {own: {rule: Host(`own`), service: spare}}}");
    let [one, _two] = start([one, two]);
    one.apply(json!([set("http.services.spare", json!({"answer": {"status": 200}}))]));
    let login = set("http.middlewares.login", json!({"basicAuth": {"usersFile": "users"}}));
    let database = json!({"rule": "HostSNI(`db`)", "service": "db", "tls": {"passthrough": true}});
    for changes in [
        json!([login, set("http.routers.r.middlewares", json!(["login"]))]),
        json!([set("tcp.routers.db", database)]),
        json!([{"path": ["http", "services", "spare"], "remove": true}]),
        add_site("editor.yml", "twice", "hidden"),
    ] {
        assert_eq!(missing(&one.apply(changes.clone())), ["edge2 rejected"], "{changes}");
    }
    // The other objects of these files are not affected.
    assert_eq!(one.apply(add_site("editor.yml", "blog", "blog"))["missingOn"], json!([]));
}

/// One node protects a site with a middleware, while the other deletes that. The deletion wins.
fn lose_password() -> ([Node; 2], Value) {
    let [mut one, mut two] = start(nodes());
    let login = json!({"basicAuth": {"users": [format!("kim:{HASH}")]}});
    one.apply(json!([set("http.middlewares.login", login)]));
    two.kill();
    let lost = one.apply(json!([set("http.routers.r.middlewares", json!(["login"]))]));
    one.kill();
    two.start();
    two.apply(json!([{"path": ["http", "middlewares", "login"], "remove": true}]));
    one.start();
    for node in [&one, &two] {
        node.wait_for_nodes(2);
        eventually("a finding", || node.findings(CONFLICT).contains("had access control"));
        assert_eq!(node.get("r").0, "200");
    }
    ([one, two], lost["id"].clone())
}

#[test]
fn conflict_finding_stays_until_an_owner_dismisses_it() {
    let ([one, mut two], id) = lose_password();
    let unrelated = set("http.middlewares.login", json!({"compress": {}}));
    one.apply(json!([unrelated, set("http.routers.r.priority", json!(7))]));
    two.kill();
    two.start();
    eventually("the finding stays", || two.findings(CONFLICT).contains("http.routers.r"));
    assert!(super::backup::run(&one, "status", "--strict".as_ref()).is_err());

    for (name, role) in [("ann", "owner"), ("kim", "editor")] {
        one.call("POST users", json!({"name": name, "password": PASSWORD, "role": role}));
    }
    let status = |who: &str, body| one.call_as(who, "POST sync", body).0.0;
    assert_eq!(status(&one.log_in("kim", PASSWORD).1, json!({"dismiss": [id]})), 403);
    assert_eq!(status(TOKEN, json!({"dismiss": ["unknown"]})), 404);
    assert_eq!(status(TOKEN, json!({"dismiss": [id], "files": ["r.yml"]})), 400);
    assert_eq!(one.call("POST sync", json!({"dismiss": [id]}))["conflicts"], json!([]));
    eventually("no finding", || [&one, &two].iter().all(|node| node.findings(CONFLICT).is_empty()));
}

#[test]
fn the_dashboard_dismisses_a_conflict() {
    let Some(mut browser) = Browser::start() else { return };
    let ([one, _two], _) = lose_password();
    open_cluster_page(&mut browser, &one);
    browser.wait_for_text("First check that its sites are protected");
    browser.evaluate("document.querySelector('main li button').click()");
    browser.wait_for_text("All reachable control nodes have the same files and users.");
    assert_eq!(one.call("GET sync", Value::Null)["conflicts"], json!([]));
}
