//! Editor accounts: sessions, concurrent changes and two-factor authentication.

use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;
use serde_json::{Value, json};

use super::{SHOP, Stage, TOKEN, send};

pub(super) const PASSWORD: &str = "first password";
pub(crate) const TOTP_SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

pub(super) fn start() -> Stage {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    manage(&stage, json!({"name": "ann", "password": PASSWORD, "role": "owner"}));
    stage
}

#[track_caller]
pub(super) fn manage(stage: &Stage, user: Value) {
    let (status, answer) = stage.call("POST users", TOKEN, &user);
    assert_eq!(status, 200, "{answer}");
}

/// Adds a user and logs in. Returns the `Cookie` header.
pub(super) fn add_user(stage: &Stage, name: &str, role: &str) -> String {
    manage(stage, json!({"name": name, "password": PASSWORD, "role": role}));
    let head = "POST /api/edit/login\nContent-Type: application/json\nX-Ferrovia-Edit: 1";
    let body = json!({"name": name, "password": PASSWORD}).to_string();
    let cookie = send(stage.0.api(), head, &body).1;
    let cookie = format!("Cookie: {}", cookie.split(';').next().expect("a pair"));
    assert_eq!(stage.call("GET me", &cookie, &Value::Null).1["role"], role);
    cookie
}

#[test]
fn session_gets_401_after_its_user_is_recreated_or_its_password_changes() {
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
fn first_user_must_be_an_owner() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let viewer = json!({"name": "tom", "password": PASSWORD, "role": "viewer"});
    let (status, answer) = stage.call("POST users", TOKEN, &viewer);
    assert_eq!((status, &answer["message"]), (400, &json!("the first user must be an owner")));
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

/// The TOTP code of the secret in RFC 6238, some time steps from now.
pub(crate) fn code(steps_ahead: u64) -> String {
    let step = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_secs() / 30;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"12345678901234567890");
    let tag = hmac::sign(&key, &(step + steps_ahead).to_be_bytes());
    let word = &tag.as_ref()[usize::from(tag.as_ref()[19] & 15)..][..4];
    let number = u32::from_be_bytes(word.try_into().expect("four bytes")) & 0x7fff_ffff;
    format!("{:06}", number % 1_000_000)
}

#[test]
fn wrong_totp_codes_lock_the_account_and_a_password_reset_unlocks_it() {
    let stage = start();
    let cookie = add_user(&stage, "tom", "editor");
    let factor = json!({"password": PASSWORD, "secret": TOTP_SECRET, "code": code(0)});
    assert_eq!(stage.call("POST factor", &cookie, &factor).0, 200);
    let log_in = |code: &str| {
        let body = json!({"name": "tom", "password": PASSWORD, "code": code});
        stage.call("POST login", "Accept: */*", &body).0
    };
    assert_eq!(["", "", "", "x", "x", "x"].map(log_in), [401; 6]);
    assert_eq!(log_in(&code(1)), 429);
    manage(&stage, json!({"name": "tom", "password": PASSWORD}));
    let code = code(1);
    assert_eq!([log_in(&code), log_in(&code)], [200, 401]);
}

#[test]
fn totp_code_may_contain_spaces_and_skewed_code_gets_a_clock_hint() {
    let stage = start();
    let cookie = add_user(&stage, "tom", "editor");
    let enable = |mut code: String| {
        code.insert(3, ' ');
        let factor = json!({"password": PASSWORD, "secret": TOTP_SECRET, "code": code});
        stage.call("POST factor", &cookie, &factor)
    };
    let (status, error) = enable(code(10));
    assert!(status == 401 && error.to_string().contains("clock"), "{error}");
    assert_eq!(enable(code(0)).0, 200);
}
