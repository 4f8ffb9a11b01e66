//! The editor's own users: sessions, concurrent changes and second factors.

use std::thread;

use serde_json::{Value, json};

use super::{SHOP, Stage, TOKEN, send};

const PASSWORD: &str = "first password";

fn start() -> Stage {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    manage(&stage, json!({"name": "ann", "password": PASSWORD, "role": "owner"}));
    stage
}

#[track_caller]
fn manage(stage: &Stage, user: Value) {
    let (status, answer) = stage.call("POST users", TOKEN, &user);
    assert_eq!(status, 200, "{answer}");
}

/// Adds a user and logs in. Returns the `Cookie` header.
fn add_user(stage: &Stage, name: &str, role: &str) -> String {
    manage(stage, json!({"name": name, "password": PASSWORD, "role": role}));
    let head = "POST /api/edit/login\nContent-Type: application/json\nX-Ferrovia-Edit: 1";
    let body = json!({"name": name, "password": PASSWORD}).to_string();
    let cookie = send(stage.0.api(), head, &body).1;
    let cookie = format!("Cookie: {}", cookie.split(';').next().expect("a pair"));
    assert_eq!(stage.call("GET me", &cookie, &Value::Null).1["role"], role);
    cookie
}

#[test]
fn a_session_ends_with_its_account_and_its_password() {
    let stage = start();
    let removed = add_user(&stage, "tom", "viewer");
    manage(&stage, json!({"name": "tom", "remove": true}));
    // The same name and the same password.
    let current = add_user(&stage, "tom", "owner");
    assert_eq!(stage.call("GET me", &removed, &Value::Null).0, 401);
    manage(&stage, json!({"name": "tom", "password": "second password"}));
    assert_eq!(stage.call("GET me", &current, &Value::Null).0, 401);
}

#[test]
fn a_concurrent_call_of_the_demoted_user_does_not_undo_the_demotion() {
    let stage = start();
    let api = stage.0.api();
    let calls = [
        ("password", json!({"password": PASSWORD, "new": "second password"})),
        ("users", json!({"name": "tom", "password": "second password", "role": "owner"})),
    ];
    for (path, body) in calls.iter().cycle().take(6) {
        let cookie = add_user(&stage, "tom", "owner");
        let head = format!(
            "POST /api/edit/{path}\nContent-Type: application/json\nX-Ferrovia-Edit: 1\n{cookie}"
        );
        thread::scope(|scope| {
            scope.spawn(|| send(api, &head, &body.to_string()));
            // A round trip, so that the other call is hashing when the demotion arrives.
            stage.call("GET users", TOKEN, &Value::Null);
            manage(&stage, json!({"name": "tom", "role": "viewer"}));
        });
        let users = stage.call("GET users", TOKEN, &Value::Null).1;
        assert_eq!(
            (&users[1]["name"], &users[1]["role"]),
            (&json!("tom"), &json!("viewer")),
            "{path}"
        );
    }
}
