//! A site's paths keep its protection, however the site is edited.

use serde_json::json;
use testkit::wait::eventually;

use super::{Stage, TOKEN, send};

const SITE: &str = "
http:
  routers:
    r: {rule: Host(`a.test`), service: s, middlewares: [office]}
    r-path-api:
      rule: Host(`a.test`) && (Path(`/api`) || PathPrefix(`/api/`))
      service: s
      middlewares: [office]
  middlewares:
    office: {ipAllowList: {sourceRange: [127.0.0.0/8]}}
    login: {basicAuth: {users: ['kim:{SHA}nkJodvVJaGQeFTymJqcWXaiNKHk=']}}
    closed: {respond: {status: 503}}
  services:
    s: {answer: {status: 200}}
    guarded: {answer: {status: 200}, middlewares: [login]}
";

#[test]
fn a_change_that_leaves_a_path_open_is_rejected() {
    let stage = Stage::with_token(&[("r.yml", SITE)]);
    let files = stage.files();
    for (old, new) in [
        ("[office]}", "[office, login]}"),
        ("[office]}", "[office, closed]}"),
        ("[office]\n", "[]\n"),
        ("service: s,", "service: guarded,"),
        ("service: s,", "service: s, tls: {},"),
        ("service: s,", "service: s, entryPoints: [traefik],"),
        ("`), service", "`) && ClientIP(`10.0.0.0/8`), service"),
    ] {
        let answer = stage.apply(json!([{"file": "r.yml", "text": SITE.replace(old, new)}]));
        assert!(answer.1.to_string().contains("unprotected-path"), "{new}: {answer:?}");
        stage.refused(answer, (422, "findings"), &files);
    }
    stage.applied(json!([{"file": "r.yml", "text": SITE.replace("[office]", "[login]")}]));
    assert_eq!(stage.0.get("a.test", "/api").0, "401");
}

#[test]
fn a_manual_edit_is_reported_and_blocks_no_other_change() {
    let stage = Stage::with_token(&[("r.yml", &SITE.replace("[office]}", "[office, login]}"))]);
    let get = |path: &str| send(stage.0.api(), &format!("GET /api/{path}\n{TOKEN}"), "").0.1;
    eventually("the finding", || get("diagnostics").to_string().contains("unprotected-path"));
    assert_eq!(get("sites/a.test")["access"]["restrictedBy"], json!(["ipAllowList"]));
    stage.applied(json!([{"path": ["http", "routers", "r", "priority"], "value": 5}]));
}
