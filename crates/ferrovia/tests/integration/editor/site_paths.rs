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

fn statuses(stage: &Stage) -> [String; 2] {
    ["/", "/api"].map(|path| stage.0.get("a.test", path).0)
}

/// The site with top-level paths, and the priority that the form gives those.
fn flat_site() -> String {
    SITE.replace("      service: s", "      priority: 36\n      service: s")
}

fn nested_site() -> String {
    let routers = "
http:
  routers:
    r: {rule: Host(`a.test`), middlewares: [office]}
    r-other-paths: {description: Rest, parentRefs: [r], rule: PathPrefix(`/`), priority: 1, service: s}
    r-path-api: {service: s, parentRefs: [r], rule: Path(`/api`) || PathPrefix(`/api/`)}";
    [routers, &SITE[SITE.find("\n  middlewares:").expect("middlewares")..]].concat()
}

#[test]
fn access_control_added_manually_to_a_site_also_covers_its_path_routers() {
    let (flat, nested) = (flat_site(), nested_site());
    let stage = Stage::with_token(&[("r.yml", &flat)]);
    let cases = [
        (&flat, "[office]}", "[office, login]}", "401"),
        (&flat, "`), service", "`) && ClientIP(`10.0.0.0/8`), service", "404"),
        (&flat, "service: s,", "service: guarded,", "401"),
        (&flat, "service: s,", "service: s, tls: {},", "404"),
        (&flat, "[office]}", "[closed]}", "503"),
        (&flat, "service: s,", "service: s, entryPoints: [traefik],", "404"),
        (&nested, "[office]}", "[login]}", "401"),
        (&nested, "service: s}", "service: s, middlewares: [closed]}", "503"),
        (&nested, "service: s}", "service: guarded}", "401"),
        (&nested, "`), priority", "`) && ClientIP(`10.0.0.0/8`), priority", "404"),
        (&nested, "[office]}", "[]}", "200"),
    ];
    for (site, old, new, expected) in cases {
        let staged = stage.0.directory().join("staged");
        std::fs::write(&staged, site.replace(old, new)).expect("a file");
        std::fs::rename(staged, stage.0.dynamic_dir().join("r.yml")).expect("a rename");
        eventually(new, || statuses(&stage) == [expected; 2]);
    }
}

/// A site with an exemption for `/api`, whose routers only their marks identify.
fn gated_site() -> String {
    let routers = "
http:
  routers:
    r: {rule: Host(`a.test`)}
    a: {description: Requests that need the login., parentRefs: [r], rule: PathPrefix(`/`), priority: 1, middlewares: [login]}
    b: {description: Requests that need no login., parentRefs: [r], rule: Path(`/api`), priority: 2}
    c: {description: Requests that no path takes., parentRefs: [a, b], rule: PathPrefix(`/`), priority: 1, service: s}
    d: {description: Path of a site., service: s, parentRefs: [b, a], rule: Path(`/api`)}";
    [routers, &SITE[SITE.find("\n  middlewares:").expect("middlewares")..]].concat()
}

#[test]
fn auth_exempt_path_fails_closed_if_it_skips_other_rules_or_allows_spoofing() {
    let site = gated_site();
    let stage = Stage::with_token(&[("r.yml", &site)]);
    assert_eq!(statuses(&stage), ["401", "200"]);
    let files = stage.files();
    for (old, new, expected) in [
        ("[login]}\n    b", "[closed, login]}\n    b", "503"),
        ("{users:", "{headerField: X-User, users:", "401"),
        ("service: s}", "service: guarded}", "401"),
        ("    d:", "    e: {parentRefs: [r], rule: Path(`/api`), service: s}\n    d:", "401"),
        ("    login:", "    renamed:", "404"),
    ] {
        let text = site.replace(old, new);
        let answer = stage.apply(json!([{"file": "r.yml", "text": text}]));
        stage.refused(answer, (422, "findings"), &files);
        assert_eq!(statuses(&Stage::with_token(&[("r.yml", &text)])), [expected; 2], "{new}");
    }
}

#[test]
fn an_invalid_site_with_a_protected_path_fails_closed() {
    let wide = "http: {routers: {wide: {rule: PathPrefix(`/`), priority: 1, service: s}}}";
    let site = nested_site()
        .replace("middlewares: [office]", "service: s")
        .replace("{service: s,", "{service: guarded,");
    let stage = Stage::with_token(&[("r.yml", &site), ("wide.yml", wide)]);
    eventually("the wider router", || stage.0.get("b.test", "/").0 == "200");
    assert_eq!(statuses(&stage), ["404"; 2]);
}

#[test]
fn request_to_a_child_router_is_counted_once_in_site_traffic() {
    let stage = Stage::with_token(&[("r.yml", &nested_site())]);
    assert_eq!(stage.0.get("a.test", "/api").0, "200");
    let request = format!("GET /api/traffic/history?site=a.test&days=1\n{TOKEN}");
    let total = || send(stage.0.api(), &request, "").0.1["requests"][0].as_f64();
    eventually("the request", || total() > Some(0.0));
    assert_eq!(total(), Some(1.0));
}

#[test]
fn edit_that_leaves_a_path_less_protected_than_its_site_gets_422() {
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
fn existing_unprotected_path_is_reported_but_does_not_block_other_edits() {
    let stage = Stage::with_token(&[("r.yml", &SITE.replace("[office]}", "[office, login]}"))]);
    let get = |path: &str| send(stage.0.api(), &format!("GET /api/{path}\n{TOKEN}"), "").0.1;
    eventually("the finding", || get("diagnostics").to_string().contains("unprotected-path"));
    assert_eq!(get("sites/a.test")["access"]["restrictedBy"], json!(["ipAllowList"]));
    // The form did not write these routers, so they behave as in Traefik.
    assert_eq!(statuses(&stage), ["401", "200"]);
    stage.applied(json!([{"path": ["http", "routers", "r", "priority"], "value": 5}]));
}
