//! Publishing the API without authentication needs a confirmation.

use serde_json::{Value, json};

use super::{Answer, HASH, SHOP, Stage, TOKEN};

fn site(router: &str, services: &str) -> Value {
    let text = format!(
        "http:
  routers:
    admin: {{rule: Host(`admin`), {router}}}
  middlewares:
    login: {{basicAuth: {{users: ['kim:{HASH}']}}}}
    pages: {{errors: {{status: ['418'], service: api@internal, query: /api/rawdata}}}}
  services: {{{services}}}
tls: {{options: {{modern: {{minVersion: VersionTLS13}}}}}}
"
    );
    json!([{"file": "admin.yml", "text": text.replace("  services: {}\n", "")}])
}

fn upstream(url: &str) -> String {
    format!("own: {{loadBalancer: {{servers: [{{url: '{url}'}}]}}}}")
}

fn apply_unconfirmed(stage: &Stage, changes: &Value) -> Answer {
    stage.call("POST apply", TOKEN, &json!({"changes": changes, "confirmOpenApi": false}))
}

#[test]
fn token_authenticated_edit_that_exposes_the_api_is_applied_with_a_warning() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let own = upstream(&format!("http://{}", stage.0.api()));
    let response = stage.applied(site("service: own", &own));
    assert!(response["findings"].to_string().contains("open-api"), "{response}");
}

#[test]
fn edit_that_exposes_the_admin_api_gets_422_without_confirmation() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let (files, api) = (stage.files(), stage.0.api());
    let check =
        |changes| stage.refused(apply_unconfirmed(&stage, &changes), (422, "open_api"), &files);
    let hosts = "127.0.0.1 LocalHost localhost. 127.1 0x7f.1 0177.0.0.1 2130706433 0.0.0.0 \
                 [::ffff:127.0.0.1] a:b@127.0.0.1";
    for host in hosts.split(' ') {
        check(site("service: own", &upstream(&format!("http://{host}:{}", api.port()))));
    }
    let own = upstream(&format!("h2c://127.0.0.1:0{}/", api.port()));
    check(site(
        "service: all",
        &format!("{own}, all: {{weighted: {{services: [{{name: own}}]}}}}"),
    ));
    check(site("service: api@internal", ""));
    check(site("service: api@internal, tls: {options: modern}", ""));
    check(site("service: noop@internal, middlewares: [pages]", ""));
    check(json!([{"path": ["tcp"], "value": {
        "routers": {"raw": {"rule": "HostSNI(`*`)", "service": "own", "entryPoints": ["web"]}},
        "services": {"own": {"loadBalancer": {"servers": [{"address": api.to_string()}]}}},
    }}]));
    let other = site("service: own", &upstream(&format!("http://127.0.0.2:{}", api.port())));
    assert_eq!(apply_unconfirmed(&stage, &other).0, 200);
}

#[test]
fn edit_or_undo_that_removes_auth_from_an_api_router_needs_confirmation() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let own = upstream(&format!("http://{}", stage.0.api()));
    let body = json!({"changes": site("service: own", &own), "confirmOpenApi": true});
    let (_, preview) = stage.call("POST preview", TOKEN, &body);
    assert_eq!(preview["opensApi"], json!(["admin@file"]), "{preview}");
    assert!(preview["findings"].to_string().contains("open-api"), "{preview}");
    assert_eq!(stage.call("POST apply", TOKEN, &body).0, 200);
    assert_eq!(stage.0.get("admin", "/api/rawdata").0, "200");
    let unrelated = json!([{"path": ["http", "routers", "r", "priority"], "value": 99}]);
    assert_eq!(apply_unconfirmed(&stage, &unrelated).0, 200);

    let protected = stage.applied(site("service: own, middlewares: [login]", &own));
    let (files, undo) = (stage.files(), format!("POST history/{}/undo", protected["number"]));
    stage.refused(
        apply_unconfirmed(&stage, &site("service: own", &own)),
        (422, "open_api"),
        &files,
    );
    stage.refused(
        stage.call(&undo, TOKEN, &json!({"confirmOpenApi": false})),
        (422, "open_api"),
        &files,
    );
    assert_eq!(stage.call(&undo, TOKEN, &json!({"confirmOpenApi": true})).0, 200);
}
