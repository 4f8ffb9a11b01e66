//! The API of the Settings page, and `ferrovia reset-password`.

use std::fs::{self, File};

use serde_json::{Value, json};
use testkit::wait::eventually;

use super::accounts::{TOTP_SECRET, code};
use super::cluster_fixture::{Node, PASSWORD, nodes, start};
use super::{TOKEN, send};
use crate::binary::ferrovia_command;

const SAVE: &str = "POST settings/dns-providers";

/// Runs a command, and returns its output or its error.
fn run(node: &Node, arguments: &str, input: &str) -> Result<String, String> {
    fs::write(node.path("command.yml"), node.settings.to_string()).expect("a file");
    fs::write(node.path("input"), input).expect("a file");
    let mut command = ferrovia_command();
    command.current_dir(node.path("")).args(arguments.split(' ')).args(["-c", "command.yml"]);
    let output = command.stdin(File::open(node.path("input")).expect("a file")).output();
    let output = output.expect("a process");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn standalone() -> Node {
    let [mut node] = nodes();
    node.settings.as_object_mut().expect("settings").remove("cluster");
    node.start();
    node
}

/// Adds a user, and returns a session.
fn add_user(node: &Node, name: &str, role: &str) -> String {
    node.call("POST users", json!({"name": name, "password": PASSWORD, "role": role}));
    node.log_in(name, PASSWORD).1
}

#[test]
fn saved_dns_provider_becomes_a_cert_resolver_on_all_nodes_and_hides_its_key() {
    let [one, mut two] = start(nodes());
    let provider = |path: &str| {
        let url = format!("http://{}/{path}", one.api());
        json!({"name": "dns", "kind": "pdns", "values": {"PDNS_API_URL": url, "caServer": url}})
    };
    let resolvers = |node: &Node| node.call("GET me", Value::Null)["dnsResolvers"].take();
    let mut with_secret = provider("a");
    with_secret["values"]["PDNS_API_KEY"] = "hidden-key".into();
    one.call(SAVE, with_secret);
    assert_eq!(resolvers(&one), json!(["dns"]));
    eventually("the other node's resolver", || resolvers(&two) == json!(["dns"]));

    assert_eq!(two.call(SAVE, provider("a"))["entries"][0]["secrets"], json!(["PDNS_API_KEY"]));
    assert_eq!(two.call_as(TOKEN, SAVE, provider("b")).0.1["message"], "API key is required");
    for path in ["edit/settings/dns-providers", "edit/history", "rawdata", "diagnostics"] {
        let (status, body) = send(two.api(), &format!("GET /api/{path}\n{TOKEN}"), "").0;
        assert!(status == 200 && !body.to_string().contains("hidden-key"), "{path}");
    }
    run(&one, "reload", "").expect("a reload");
    two.kill();
    two.start();
    assert_eq!([&one, &two].map(resolvers), [json!(["dns"]), json!(["dns"])]);

    let router = json!({"rule": "Host(`a.test`)", "service": "s", "tls": {"certResolver": "dns"}});
    one.apply(json!([{"path": ["http", "routers", "a"], "value": router}]));
    assert!(!run(&one, "check", "").expect("no error").contains("no certificate resolver"));
    let removal = json!({"name": "dns", "remove": true});
    assert_eq!(one.call_as(TOKEN, SAVE, removal.clone()).0.0, 400);
    one.call("POST history/1/undo", json!({}));
    one.call(SAVE, removal);
    eventually("the removal", || resolvers(&two) == json!([]));
    assert!(!one.log().contains("hidden-key"));
}

#[test]
fn settings_require_the_owner_role_and_backup_also_requires_the_password() {
    let node = standalone();
    let (owner, editor) = (add_user(&node, "ann", "owner"), add_user(&node, "kim", "editor"));
    for call in ["GET settings/dns-providers", SAVE, "POST settings/a/b/test", "POST backup"] {
        let status = |who: &str| node.call_as(who, call, json!({"password": PASSWORD})).0.0;
        assert_eq!([status(""), status(&editor)], [401, 403], "{call}");
    }
    let back_up = |who: &str, password: &str| {
        node.call_as(who, "POST backup", json!({"password": password})).0.0
    };
    assert_eq!([back_up(TOKEN, ""), back_up(TOKEN, "s3cret")], [401, 200]);
    assert_eq!(back_up(&owner, PASSWORD), 200);
    assert_eq!([""; 6].map(|wrong| back_up(&owner, wrong)), [401, 401, 401, 401, 401, 429]);
}

#[test]
fn backup_gets_403_for_an_owner_account_changed_without_reauthentication() {
    let node = standalone();
    let (ann, kim) = (add_user(&node, "ann", "owner"), add_user(&node, "kim", "viewer"));
    let update = |who: &str, body: Value| node.call_as(who, "POST users", body).0.0;
    let owner = |name: &str, own: Option<&str>| json!({"name": name, "role": "owner", "password": PASSWORD, "currentPassword": own});
    let back_up = |name: &str| {
        let session = node.log_in(name, PASSWORD).1;
        node.call_as(&session, "POST backup", json!({"password": PASSWORD})).0.0
    };
    assert_eq!((update(&ann, owner("tom", None)), back_up("tom")), (200, 403));
    assert_eq!(update(&ann, json!({"name": "kim", "role": "owner"})), 200);
    assert_eq!(update(&kim, owner("tom", Some(PASSWORD))), 403);
    let change = json!({"password": PASSWORD, "new": PASSWORD});
    assert_eq!((node.call_as(&kim, "POST password", change).0.0, back_up("kim")), (200, 403));

    assert_eq!(update(&ann, owner("tom", Some("wrong"))), 401);
    assert_eq!((update(&ann, owner("tom", Some(PASSWORD))), back_up("tom")), (200, 200));
    assert_eq!((update(&ann, owner("ann", None)), back_up("ann")), (200, 403));
    run(&node, "reset-password ann", PASSWORD).expect("a reset");
    assert_eq!(back_up("ann"), 200);
}

#[test]
fn reset_password_changes_only_the_named_user_on_a_running_or_stopped_node() {
    let mut node = standalone();
    let (ann, kim) = (add_user(&node, "ann", "owner"), add_user(&node, "kim", "editor"));
    let factor = json!({"password": PASSWORD, "secret": TOTP_SECRET, "code": code(0)});
    assert_eq!(node.call_as(&ann, "POST factor", factor).0.0, 200);
    assert!(run(&node, "reset-password tom", PASSWORD).is_err_and(|it| it.contains("ann, kim")));
    assert!(run(&node, "reset-password ann", "short").is_err_and(|it| it.contains("at least 10")));

    let summary = run(&node, "reset-password ann", "second password\n").expect("a reset");
    assert!(summary.contains("still enabled"), "{summary}");
    assert_eq!((node.role(&ann), node.log_in("ann", "second password").0), (Value::Null, 401));
    node.kill();
    run(&node, "reset-password --disable-2fa ann", "third password").expect("a reset");
    node.start();
    assert_eq!((node.role(&kim), node.log_in("ann", "third password").0), (json!("editor"), 200));
}

#[test]
fn password_reset_replicates_and_ends_sessions_on_other_nodes() {
    let [mut one, two] = start(nodes());
    let first = add_user(&two, "ann", "owner");
    run(&one, "reset-password ann", "second password").expect("a reset");
    let (status, second) = two.log_in("ann", "second password");
    assert_eq!((two.role(&first), status), (Value::Null, 200));
    one.kill();
    run(&one, "reset-password ann", "third password").expect("a reset");
    one.start();
    eventually("the end of the session", || two.role(&second).is_null());
    assert_eq!([&one, &two].map(|it| it.log_in("ann", "third password").0), [200, 200]);
}
