//! The words for a change in its preview and the history, and the preview of an undo.

use serde_json::{Value, json};
use testkit::running_proxy::get;
use testkit::wait::eventually;

use super::{HASH, Stage, TOKEN};

const ROUTERS: &str = "\
http:
  routers:
    r: {rule: Host(`shop.test`), service: s}
    blog: {rule: Host(`blog.test`), service: s, middlewares: [staff]}
    twin: {rule: Host(`blog.test`), service: s, priority: 1}
    custom: {rule: Host(`shop.test`) && Method(`PUT`), service: t}
";

fn start() -> Stage {
    let others = format!(
        "http:
  middlewares:
    staff: {{basicAuth: {{users: ['kim:{HASH}']}}}}
  services:
    s: {{answer: {{status: 200}}}}
    t: {{answer: {{status: 201}}}}
"
    );
    Stage::with_token(&[("r.yml", ROUTERS), ("others.yml", &others)])
}

fn set(path: &str, value: Value) -> Value {
    json!({"path": Vec::from_iter(path.split('.')), "value": value})
}

#[test]
fn headline_names_sites_across_files_and_hides_no_other_change() {
    let stage = start();
    let check = |changes: Value, expected: &str| {
        let (_, preview) = stage.call("POST preview", TOKEN, &json!({"changes": changes}));
        assert_eq!(preview["headline"], expected, "{preview}");
    };
    let login = set("http.routers.r.middlewares", json!(["staff"]));
    check(json!([login]), "added a password to shop.test");
    check(
        json!([login, set("http.services.t.answer.status", json!(202))]),
        "added a password to shop.test; changed service `t` (answer.status)",
    );
    let users = set("http.middlewares.staff.basicAuth.users", json!([format!("tom:{HASH}")]));
    check(json!([users]), "changed the password settings of blog.test");
    let status = set("http.services.s.answer.status", json!(204));
    check(json!([status]), "changed the upstream of blog.test, shop.test");
    // The other router goes on serving the hostname.
    check(json!([{"path": ["http", "routers", "twin"], "remove": true}]), "removed router `twin`");
}

#[test]
fn headline_names_objects_where_a_sites_words_would_be_false_or_partial() {
    let routes = format!(
        "http:
  routers:
    r: {{rule: Host(`blog.test`), service: s, middlewares: [office]}}
    admin: {{rule: Host(`admin.test`) && Method(`PUT`), service: s, middlewares: [office]}}
    chained: {{rule: Host(`chained.test`), service: s, middlewares: [secured]}}
    gate: {{rule: HostRegexp(`^kid`), middlewares: [staff]}}
    kid: {{rule: Host(`kid.test`), service: s, parentRefs: [gate]}}
    shop: {{rule: Host(`shop.test`), service: guarded}}
    hook: {{rule: Host(`hook.test`) && PathPrefix(`/secret`), service: s}}
  middlewares:
    office: {{ipAllowList: {{sourceRange: [10.0.0.0/8]}}}}
    staff: {{basicAuth: {{users: ['kim:{HASH}']}}}}
    secured: {{chain: {{middlewares: [staff]}}}}
  services:
    s: {{answer: {{status: 200}}}}
    guarded: {{answer: {{status: 200}}, middlewares: [staff]}}
"
    );
    let stage = Stage::with_token(&[("r.yml", &routes)]);
    let check = |path: &str, value: Value, expected: &str| {
        let changes = json!({"changes": [set(&format!("http.{path}"), value)]});
        let (_, preview) = stage.call("POST preview", TOKEN, &changes);
        assert_eq!(preview["headline"], expected, "{preview}");
    };
    check(
        "middlewares.office.ipAllowList.sourceRange",
        json!(["0.0.0.0/0"]),
        "changed the IP allowlist of blog.test; changed middleware `office` (ipAllowList.sourceRange)",
    );
    check("routers.admin.rule", json!("Host(`admin.test`)"), "changed router `admin` (rule)");
    check(
        "routers.chained.middlewares",
        json!(["staff"]),
        "changed router `chained` (middlewares)",
    );
    check("routers.r.entryPoints", json!(["web"]), "changed the entry points of blog.test");
    check(
        "services.guarded.middlewares",
        json!([]),
        "changed the upstream of shop.test; changed service `guarded` (middlewares)",
    );
    check("routers.kid.service", json!("guarded"), "changed router `kid` (service)");

    stage.applied(json!([set("http.routers.hook.service", json!("guarded"))]));
    let (_, site) = get(stage.0.api(), "localhost", "/api/sites/hook.test");
    let site: Value = serde_json::from_str(&site).expect("a site");
    assert_eq!(site["lastChange"]["headline"], "changed the upstream of a part of hook.test");
}

#[test]
fn router_that_is_broken_by_hand_is_not_called_deleted() {
    let stage = start();
    stage.applied(json!([set("http.routers.r.priority", json!(5))]));
    let first = "changed the settings of shop.test; changed router `r` (priority)";
    assert_eq!(stage.history()[0]["headline"], first);
    stage.0.replace_file("r.yml", &stage.file("r.yml").replace("priority: 5", "priority: high"));
    eventually("the external edit", || stage.history().len() == 2);
    assert_eq!(stage.history()[0]["headline"], "changed router `r` (priority)");
}

#[test]
fn preview_of_an_undo_changes_nothing_and_pins_the_files() {
    let stage = start();
    stage.applied(json!([set("http.routers.r.middlewares", json!(["staff"]))]));
    let (_, preview) = stage.call("POST history/1/preview", TOKEN, &json!({}));
    assert_eq!(preview["headline"], "removed the password from shop.test");
    assert!(preview["routes"]["lostGuards"].is_array(), "{preview}");
    assert_eq!(stage.0.get("shop.test", "/").0, "401");

    stage.applied(
        json!([{"file": "r.yml", "text": format!("# Ask Tom.\n{}", stage.file("r.yml"))}]),
    );
    let (files, hashes) = (stage.files(), json!({"hashes": [preview["files"][0]["hash"]]}));
    stage.refused(stage.call("POST history/1/undo", TOKEN, &hashes), (412, "changed"), &files);
    assert_eq!(stage.call("POST history/1/undo", TOKEN, &json!({})).0, 200);
    assert_eq!(stage.0.get("shop.test", "/").0, "200");
}
