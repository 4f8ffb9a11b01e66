//! An owner's changes to users, and the records of changes to accounts and files.

use std::fs;

use serde_json::{Value, json};
use testkit::wait::eventually;

use super::accounts::{PASSWORD, TOTP_SECRET, add_user, code, manage, start};
use super::cluster_fixture::{self, nodes};
use super::{SHOP, Stage, TOKEN};

fn log_in(stage: &Stage, name: &str, password: &str) -> u16 {
    stage.call("POST login", "Accept: */*", &json!({"name": name, "password": password})).0
}

fn enable_totp(stage: &Stage, cookie: &str) {
    let factor = json!({"password": PASSWORD, "secret": TOTP_SECRET, "code": code(0)});
    assert_eq!(stage.call("POST factor", cookie, &factor).0, 200);
}

/// Returns the changes, oldest first.
fn describe(changes: &Value) -> Vec<String> {
    let line =
        |it: &Value| format!("{} {}: {}", it["who"], it["user"], it["change"]).replace('"', "");
    changes.as_array().expect("a list").iter().rev().map(line).collect()
}

#[test]
fn wrong_passwords_of_one_user_do_not_lock_out_another_at_the_same_address() {
    let stage = start();
    assert_eq!([(); 6].map(|()| log_in(&stage, "tom", "wrong")), [401, 401, 401, 401, 401, 429]);
    assert_eq!(log_in(&stage, "ann", PASSWORD), 200);
}

#[test]
fn only_a_confirmed_promotion_allows_backups() {
    let stage = start();
    let owner = add_user(&stage, "eve", "owner");
    let is_unconfirmed = |who: &str, change: Value| {
        let (status, users) = stage.call("POST users", who, &change);
        assert_eq!(status, 200, "{users}");
        users[2]["unconfirmed"] == true
    };
    assert!(is_unconfirmed(&owner, json!({"name": "tom", "password": PASSWORD, "role": "owner"})));
    assert!(is_unconfirmed(TOKEN, json!({"name": "tom", "role": "owner"})));
    let confirmed = json!({"name": "tom", "role": "owner", "currentPassword": PASSWORD});
    assert!(!is_unconfirmed(&owner, confirmed));
}

#[test]
fn disabling_another_users_totp_needs_the_owners_password_and_code() {
    let stage = start();
    let [owner, user] =
        [("eve", "owner"), ("tom", "editor")].map(|it| add_user(&stage, it.0, it.1));
    [&owner, &user].iter().for_each(|cookie| enable_totp(&stage, cookie));
    let disable = |who: &str, password: Option<&str>, code: Option<&str>| {
        let body =
            json!({"name": "tom", "removeFactor": true, "currentPassword": password, "code": code});
        stage.call("POST users", who, &body).0
    };
    let code = code(1);
    assert_eq!(disable(TOKEN, Some(PASSWORD), Some(&code)), 403);
    assert_eq!(disable(&owner, None, Some(&code)), 403);
    assert_eq!(disable(&owner, Some("wrong"), Some(&code)), 401);
    assert_eq!(disable(&owner, Some(PASSWORD), None), 401);
    assert_eq!(disable(&owner, Some(PASSWORD), Some("x")), 401);
    assert_eq!(log_in(&stage, "tom", PASSWORD), 401);
    assert_eq!(disable(&owner, Some(PASSWORD), Some(&code)), 200);
    assert_eq!(log_in(&stage, "tom", PASSWORD), 200);
}

#[test]
fn each_change_to_an_account_is_recorded_without_secrets() {
    let stage = start();
    let cookie = add_user(&stage, "tom", "viewer");
    manage(&stage, json!({"name": "tom", "role": "editor", "hosts": ["Blog.test"]}));
    enable_totp(&stage, &cookie);
    assert_eq!(stage.call("GET user-changes", &cookie, &Value::Null).0, 403);
    manage(&stage, json!({"name": "tom", "password": "second password"}));
    manage(&stage, json!({"name": "tom", "role": "editor"}));
    manage(&stage, json!({"name": "tom", "remove": true}));
    let expected = [
        "token ann: added as owner",
        "token tom: added as viewer",
        "token tom: changed from viewer to editor of blog.test",
        "tom tom: two-factor authentication enabled",
        "token tom: password changed",
        "token tom: removed",
    ];
    assert_eq!(describe(&stage.call("GET user-changes", TOKEN, &Value::Null).1), expected);
    eventually("the log", || stage.0.log().matches("account changed").count() == expected.len());
    assert!(!stage.0.log().contains(TOTP_SECRET) && !stage.0.log().contains("second password"));
}

#[test]
fn every_node_lists_the_account_changes_of_all() {
    let [one, two] = cluster_fixture::start(nodes());
    one.call("POST users", json!({"name": "ann", "password": PASSWORD, "role": "owner"}));
    two.call("POST users", json!({"name": "kim", "password": PASSWORD}));
    for node in [&one, &two] {
        eventually("both changes", || {
            describe(&node.call("GET user-changes", Value::Null)).len() == 2
        });
    }
}

#[test]
fn refusal_names_the_allowed_hosts() {
    let stage = start();
    let cookie = add_user(&stage, "tom", "editor");
    manage(&stage, json!({"name": "tom", "hosts": ["blog.test"]}));
    let change = json!({"path": ["http", "routers", "r", "priority"], "value": 3});
    let (status, error) = stage.call("POST apply", &cookie, &json!({"changes": [change]}));
    assert!(status == 403 && error.to_string().contains("allowed hosts are blog.test"), "{error}");
}

#[test]
fn files_created_and_deleted_on_disk_are_recorded_and_can_be_restored() {
    let stage = start();
    let text = "http: {routers: {blog: {rule: Host(`blog.test`), service: s}}}\n";
    let wait_for = |count: usize, summary: &str| {
        eventually(summary, || stage.history().len() == count);
        assert_eq!(stage.history()[0]["summary"], format!("{summary} outside of the editor"));
    };
    let delete = || fs::remove_file(stage.0.dynamic_dir().join("blog.yml")).expect("a file");
    stage.0.replace_file("blog.yml", text);
    wait_for(1, "created");
    delete();
    wait_for(2, "deleted");
    stage.0.replace_file("blog.yml", text);
    wait_for(3, "created");
    delete();
    wait_for(4, "deleted");
    let (status, outcome) = stage.call("POST history/4/undo", TOKEN, &json!({}));
    assert_eq!((status, stage.file("blog.yml")), (200, text.to_owned()), "{outcome}");
    assert_eq!(stage.history().len(), 5);
}

#[test]
fn history_keeps_no_texts_of_more_deleted_files_than_it_holds_changes() {
    let api = json!({"token": "s3cret", "editor": {"history": 2}});
    let stage = Stage::start(api, &[("r.yml", SHOP)]);
    // A renamed directory brings all its files at once.
    let deployed = stage.0.dynamic_dir().join("previews");
    let staged = stage.0.dynamic_dir().with_file_name("previews");
    fs::create_dir(&staged).expect("a directory");
    for name in ["a", "b", "c"] {
        let router = json!({"rule": format!("Host(`{name}.test`)"), "service": "s"});
        let text = json!({"http": {"routers": {name: router}}}).to_string();
        fs::write(staged.join(format!("{name}.yml")), text).expect("a file");
    }
    fs::rename(&staged, &deployed).expect("a directory");
    eventually("the entry", || stage.history().len() == 1);
    assert!(stage.history()[0]["lines"].to_string().contains("c.test"));
    fs::rename(&deployed, &staged).expect("a directory");
    let has_only_names =
        |entry: &&Value| entry["lines"] == "" && entry["files"][2]["file"] == "previews/c.yml";
    eventually("two entries without texts", || {
        stage.history().iter().filter(has_only_names).count() == 2
    });
    let (status, error) = stage.call("POST history/2/undo", TOKEN, &json!({}));
    assert!(status == 409 && error.to_string().contains("too large to undo"), "{error}");
}
