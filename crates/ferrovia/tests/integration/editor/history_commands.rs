//! `ferrovia history`.

use std::process::Command;

use serde_json::{Value, json};

use super::{HASH, SHOP, Stage};
use crate::binary::ferrovia_command;

/// Returns the output, or the error message.
fn run(stage: &Stage, arguments: &str) -> Result<String, String> {
    let config = format!("--configFile={}", stage.0.static_file().display());
    let output = ferrovia_command().arg("history").args(arguments.split(' ')).arg(config).output();
    let output = output.expect("the command starts");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[track_caller]
fn check_refused(stage: &Stage, arguments: &str, expected: &str) {
    let files = stage.files();
    let message = run(stage, arguments).expect_err("a refusal");
    assert!(message.contains(expected), "{message}");
    assert_eq!(stage.files(), files);
}

#[test]
fn history_commands_list_changes_and_undo_only_what_is_unchanged() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    for body in ["first", "second"] {
        stage
            .applied(json!([{"path": ["http", "services", "s", "answer", "body"], "value": body}]));
    }
    check_refused(&stage, "undo 1", r#"(now "second", and would become "shop")"#);
    check_refused(&stage, "undo 9", "change not found");
    run(&stage, "undo 2").expect("an undo");
    assert_eq!(stage.0.get("r", "/").1, "first");
    let table = run(&stage, "list").expect("a list");
    assert!(
        table.contains("command line  reverted change 2: changed the upstream of r"),
        "{table}"
    );
    let listed: Vec<Value> =
        serde_json::from_str(&run(&stage, "list --json").expect("a list")).expect("JSON");
    assert_eq!(listed, stage.history());
}

#[test]
fn undo_command_adds_no_error_and_opens_the_api_only_when_confirmed() {
    let open = "http:\n  routers:\n    r:\n      rule: Host(`r`)\n      service: api@internal\n";
    let stage = Stage::with_token(&[("r.yml", open)]);
    let login = json!({"basicAuth": {"users": [format!("kim:{HASH}")]}});
    stage.applied(json!([{"path": ["http", "middlewares", "login"], "value": login}]));
    stage.applied(json!([{"path": ["http", "routers", "r", "middlewares"], "value": ["login"]}]));
    assert!(!run(&stage, "list --json").expect("a list").contains(HASH));
    check_refused(&stage, "undo 1", "adds errors");
    check_refused(&stage, "undo 2", "--confirm-open-api");
    run(&stage, "undo 2 --confirm-open-api").expect("an undo");
}

#[test]
fn undo_command_asks_on_a_terminal_before_it_removes_a_login() {
    let Some(_) = testkit::require_program("script") else { return };
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let login = json!({"basicAuth": {"users": [format!("kim:{HASH}")]}});
    stage.applied(json!([{"path": ["http", "middlewares", "login"], "value": login}]));
    stage.applied(json!([{"path": ["http", "routers", "r", "middlewares"], "value": ["login"]}]));
    let on_terminal = |reply: &str| {
        let undo = r#""$PROGRAM" history undo 2 --configFile="$CONFIG""#;
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo "$1" | script -qec "$2" /dev/null"#, "sh", reply, undo]);
        command
            .env("PROGRAM", ferrovia_command().get_program())
            .env("CONFIG", stage.0.static_file());
        let output = command.output().expect("the command starts");
        let text = String::from_utf8_lossy(&output.stdout);
        let (warning, _) = text.split_once("Undo it?").unwrap_or_else(|| panic!("{text}"));
        assert!(warning.contains("loses access control (login@file)"), "{text}");
        output.status.success()
    };
    assert!(!on_terminal(""));
    assert_eq!(stage.0.get("r", "/").0, "401");
    assert!(on_terminal("y"));
    assert_eq!(stage.0.get("r", "/").0, "200");
}
