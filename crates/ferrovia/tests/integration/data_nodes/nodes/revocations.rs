//! Access that a control node revokes also ends on its data nodes.

use std::fs;

use serde_json::{Value, json};
use testkit::wait::eventually_within;

use super::{Node, OPEN, password, sites};
use crate::data_nodes::{LIMIT, status};

const HASH: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

#[test]
fn emptied_deleted_and_invalid_guards_admit_no_one_until_they_are_repaired() {
    let mut control = Node::control("one");
    let mut data = Node::data(&[control.address()]);
    let key = json!({"apiKey": {
        "keySource": {"header": "Authorization"},
        "secretNonBase64Encoded": true,
        "secretValues": ["file:key"],
    }});
    let intact = sites(&[
        ("emptied", password()),
        ("deleted", password()),
        ("users", json!({"basicAuth": {"usersFile": "users"}})),
        ("key", key),
        ("first", json!({"compress": {}})),
        ("public", Value::Null),
    ]);
    let write_intact = |node: &Node| {
        node.write("users", format!("ann:{HASH}"));
        node.write("key", HASH);
        node.write("dynamic.yml", intact.to_string());
    };
    write_intact(&control);
    control.start();
    data.start();
    check([&control, &data], OPEN);

    let mut revoked = intact.clone();
    let middlewares = &mut revoked["http"]["middlewares"];
    middlewares["emptied"]["basicAuth"]["users"] = json!([]);
    middlewares["first"] = json!({"basicAuth": {"usres": ["bob:x"]}});
    middlewares.as_object_mut().expect("a map").remove("deleted");
    // An error in the file must not make the invalid guard count as lost.
    revoked["tcp"] = json!({"unknown": {}});
    control.write("dynamic.yml", revoked.to_string());
    fs::remove_file(control.path("users")).expect("a file");
    control.write("key", "");
    check([&control, &data], 404);

    data.kill();
    data.start();
    check([&control, &data], 404);

    write_intact(&control);
    check([&control, &data], OPEN);
}

#[test]
fn users_file_that_is_empty_at_startup_applies_once_it_has_a_user() {
    let mut node = Node::control("control");
    let login = json!({"basicAuth": {"usersFile": "users"}});
    node.write("users", "");
    node.write("dynamic.yml", sites(&[("users", login), ("public", Value::Null)]).to_string());
    node.start();
    node.wait_for_status("public", OPEN);
    node.wait_for_status("users", 404);
    node.write("users", format!("ann:{HASH}"));
    node.wait_for_status("users", 401);
}

fn check(nodes: [&Node; 2], expected: u16) {
    for node in nodes {
        node.wait_for_status("public", OPEN);
        for site in ["emptied", "deleted", "users", "key", "first"] {
            let credentials = if site == "key" { "secret" } else { "Basic YW5uOnNlY3JldA==" };
            eventually_within(&format!("{expected} for {site}"), LIMIT, || {
                status(&node.web, &format!("{site}.test"), credentials) == Some(expected)
            });
        }
    }
}
