//! Edits that may lock their author out, and edits that cannot be recorded.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{COMPANY, HASH, SHOP, Stage, call_as, eventually, role_settings};
use crate::binary::ferrovia;

/// Expects whether the owner has to confirm other middlewares on the dashboard's router.
#[track_caller]
fn check(middlewares: Value, needs_confirmation: bool) {
    let more = format!(
        "  middlewares:
    renamed: {{basicAuth: {{users: ['ann:{HASH}']}}}}
    others: {{basicAuth: {{users: ['bob:{HASH}']}}}}
    sso: {{forwardAuth: {{address: 'http://127.0.0.1:1'}}}}
    local: {{ipAllowList: {{sourceRange: [127.0.0.1]}}}}
"
    );
    let company = COMPANY.replace("HASH", HASH).replace("  middlewares:\n", &more);
    let stage = Stage::start(role_settings(), &[("r.yml", &company)]);
    let change = json!({"path": ["http", "routers", "api", "middlewares"], "value": middlewares});
    let body = json!({"changes": [change], "confirmOpenApi": true});
    let (status, response) = call_as(&stage, "ann", "POST apply", &body);
    assert_eq!(
        (status, response["keepBefore"].is_string()),
        (200, needs_confirmation),
        "{response}"
    );
}

#[test]
fn new_or_lost_login_needs_a_confirmation() {
    check(json!(["login", "sso"]), true);
    check(json!(["others"]), true);
    check(json!(["local"]), true);
}

#[test]
fn guards_that_the_caller_is_known_to_pass_need_no_confirmation() {
    check(json!(["local", "renamed", "kims"]), false);
}

#[test]
fn lockout_is_rolled_back_although_its_edit_has_fixed_an_error() {
    let broken = "http:\n  routers:\n    typo:\n      rule: Host(`typo`)\n      service: missing\n";
    let company = COMPANY.replace("HASH", HASH);
    let stage = Stage::start(role_settings(), &[("r.yml", &company), ("typo.yml", broken)]);
    let before = stage.files();
    let changes = json!([
        {"path": ["http", "routers", "typo", "service"], "value": "noop@internal"},
        {"path": ["http", "routers", "api", "rule"], "value": "Host(`elsewhere`)"},
    ]);
    let (_, response) = call_as(&stage, "ann", "POST apply", &json!({"changes": changes}));
    assert!(response["keepBefore"].is_string(), "{response}");
    eventually("the change is rolled back", || stage.files() == before);
}

#[test]
fn lockout_is_rolled_back_if_its_deadline_has_passed_while_the_proxy_was_down() {
    let mut stage = Stage::start(role_settings(), &[("r.yml", &COMPANY.replace("HASH", HASH))]);
    let before = stage.files();
    let change = json!({"path": ["http", "routers", "api", "rule"], "value": "Host(`elsewhere`)"});
    let (_, response) = call_as(&stage, "ann", "POST apply", &json!({"changes": [change]}));
    assert!(response["keepBefore"].is_string(), "{response}");
    let deadline = Instant::now() + Duration::from_secs(3);
    stage.0.signal("KILL");
    stage.0.wait_for_exit();
    eventually("the deadline passes", || Instant::now() > deadline);
    let _restarted = ferrovia().spawn_in(stage.0.directory());
    eventually("the change is rolled back", || stage.files() == before);
}

#[test]
fn edit_that_cannot_be_recorded_writes_nothing() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let set_priority =
        |value: u32| json!([{"path": ["http", "routers", "r", "priority"], "value": value}]);
    stage.applied(set_priority(1));
    let files = stage.files();
    // The store cannot replace a directory with the next entry.
    fs::create_dir(stage.0.directory().join("data/editor/history/2.json")).expect("a directory");
    assert_eq!(stage.apply(set_priority(2)).0, 500);
    assert_eq!(stage.files(), files);
}
