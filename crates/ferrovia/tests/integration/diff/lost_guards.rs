//! The example requests for routers and paths that lose a guard.

use serde_json::{Value, json};
use testkit::certificates::TestPki;

use super::Folder;

const ENTRY_POINTS: &str = "
entryPoints:
  web: {address: ':80', asDefault: true}
  inner: {address: ':81', http: {middlewares: [staff@file]}}
providers: {file: {filename: old.yml}}
";

/// Each case replaces one text in this file.
const ROUTES: &str = "
http:
  routers:
    shop: {rule: Host(`shop`), service: app, middlewares: [staff]}
    admin: {rule: Host(`shop`) && PathPrefix(`/admin`), service: app, middlewares: [admins]}
    blog: {rule: Host(`blog`), service: app, priority: 5}
    drafts: {rule: Host(`blog`) && PathPrefix(`/drafts`), service: app, middlewares: [both]}
    split: {rule: Host(`split`), service: split}
    parent: {rule: Host(`tree`), middlewares: [staff, strip]}
    child: {rule: Path(`/leaf`), parentRefs: [parent], service: app, middlewares: [home]}
    wiki: {rule: Host(`wiki`), service: app, entryPoints: [inner]}
    bank: {rule: Host(`bank`), service: app, tls: {options: mtls}}
    portal: {rule: Host(`portal`), service: app, middlewares: [sso]}
    paused: {rule: Host(`paused`), service: app, middlewares: [pause]}
    #http
  middlewares:
    staff: {basicAuth: {users: ['kim:x']}}
    admins: {basicAuth: {users: ['ann:x']}}
    home: {ipAllowList: {sourceRange: [127.0.0.0/8]}}
    both: {chain: {middlewares: [staff, home]}}
    sso: {oidc: {issuer: 'http://127.0.0.1:1', redirectUrl: /back, clientId: a}}
    strip: {stripPrefix: {prefixes: [/old]}}
    away: {redirectScheme: {scheme: https}}
    deny: {respond: {status: 403}}
    pause: {respond: {status: 503}}
  services:
    app: {answer: {status: 200}}
    split: {weighted: {services: [{name: blue}, {name: green}]}}
    blue: {middlewares: [staff], answer: {status: 200}}
    green: {middlewares: [staff], answer: {status: 200}}
tcp:
  routers:
    db: {rule: HostSNI(`db`), service: db, tls: {}, middlewares: [office]}
    queue: {rule: HostSNI(`queue`), service: db, tls: {options: mtls}}
    #tcp
  middlewares:
    office: {ipAllowList: {sourceRange: [10.0.0.0/8]}}
  services:
    db: {loadBalancer: {servers: [{address: '127.0.0.1:1'}]}}
tls:
  options:
    mtls: {clientAuth: {caFiles: [ca.pem], clientAuthType: RequireAndVerifyClientCert}}
";

#[test]
fn guard_removed_from_a_router_chain_service_or_parent_is_reported() {
    check(", middlewares: [staff]}", "}", &["http://shop/ staff"]);
    check("[staff, home]", "[home]", &["http://blog/drafts staff"]);
    check("green: {middlewares: [staff], ", "green: {", &["http://split/ staff"]);
    check("{name: green}", "{name: app}", &["http://split/ staff"]);
    check("[staff, strip]", "[strip]", &["http://tree/leaf staff"]);
}

#[test]
fn example_for_an_allowlist_comes_from_outside_it_even_behind_a_login() {
    check("[staff, home]", "[staff]", &["http://blog/drafts 203.0.113.77 home"]);
    check(", middlewares: [home]", "", &["http://tree/leaf 203.0.113.77 home"]);
}

#[test]
fn guard_that_stops_restricting_is_reported() {
    check("basicAuth: {users: ['ann:x']}", "compress: {}", &["http://shop/admin admins"]);
    check("clientId: a", "clientId: a, publicPaths: [/hook]", &["http://portal/hook sso"]);
    let expected = ["http://blog/drafts 203.0.113.77 home", "http://tree/leaf 203.0.113.77 home"];
    check("127.0.0.0/8", "0.0.0.0/0", &expected);
}

#[test]
fn router_that_takes_guarded_requests_is_reported_for_each_path() {
    let added = |condition| format!("new: {{rule: Host(`shop`) && {condition}, service: app}}");
    let expected = ["http://shop/a staff", "http://shop/b staff"];
    check("#http", &added("(PathPrefix(`/a`) || Path(`/b`)), priority: 20"), &expected);
    check("#http", &added("ClientIP(`10.0.0.1`), priority: 20"), &["http://shop/ 10.0.0.1 staff"]);
    let expected = ["http://blog/drafts 203.0.113.77 home staff"];
    check("priority: 5", "priority: 500", &expected);
    check("drafts: {", "# {", &expected);
    check("admin: {", "# {", &["http://shop/admin admins"]);
}

#[test]
fn router_that_moves_away_from_its_guard_is_reported() {
    check("[inner]", "[inner, web]", &["http://wiki/ staff"]);
    check("app, tls: {options: mtls}", "app", &["http://bank/ mtls"]);
}

#[test]
fn removed_client_cas_are_reported() {
    let expected = ["https://bank:80/ mtls", "tls://queue:80 mtls"];
    check("{options: mtls}", "{}", &expected);
    check("RequireAndVerifyClientCert", "VerifyClientCertIfGiven", &expected);
    check(
        "caFiles: [ca.pem], clientAuthType: RequireAndVerify",
        "clientAuthType: RequireAny",
        &expected,
    );
}

#[test]
fn tcp_router_that_loses_or_bypasses_a_guard_is_reported() {
    check(", middlewares: [office]", "", &["tls://db:80 office"]);
    let added = "new: {rule: HostSNIRegexp(`^d`), service: db, tls: {}}";
    check("#tcp", added, &["tls://db:80 office"]);
    check("#http", "new: {rule: Host(`db`), service: app, tls: {}}", &["https://db:80/ office"]);
    let added = "new: {rule: HostSNI(`*`), service: db, entryPoints: [inner]}";
    check("#tcp", added, &["http://wiki:81/ staff"]);
}

#[test]
fn renamed_edited_or_moved_guard_and_closed_site_are_not_reported() {
    for name in ["admins", "home", "both", "office", "mtls", "green"] {
        check(name, "renamed", &[]);
    }
    check("shop: {", "store: {", &[]);
    check("'kim:x'", "'kim:x', 'tom:x'", &[]);
    check("app, middlewares: [staff]", "blue", &[]);
    check("shop: {", "# {", &[]);
    check("[admins]", "[away]", &[]);
    check("[admins]", "[deny]", &[]);
    check("[admins]", "[misspelled]", &[]);
    check("[pause]", "[]", &[]);
}

#[test]
fn guard_removed_from_an_entry_point_is_printed_first() {
    let folder = folder();
    folder.0.write("open.yml", ENTRY_POINTS.replace("staff@file", "strip@file"));
    let (output, _) = folder.diff(&["static.yml", "open.yml"], 1);
    let expected = "Access control removed: 1
    GET http://wiki:81/
      was router wiki@file, protected by staff@file (basicAuth)
      is  router wiki@file, unprotected\n";
    assert!(output.starts_with(expected), "{output}");
}

/// Expects the URL, the client if it matters, and the lost guards of each example.
#[track_caller]
fn check(text: &str, replacement: &str, expected: &[&str]) {
    assert!(ROUTES.contains(text), "{text}");
    let folder = folder();
    folder.0.write("new.yml", ROUTES.replace(text, replacement));
    let mut command = crate::binary::ferrovia_command();
    command.args(["diff", "--json", "--configFile=static.yml", "old.yml", "new.yml"]);
    let output = command.current_dir(&folder.0).output().expect("a process");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.is_empty() || replacement.contains("misspelled"), "{errors}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let describe = |loss: &Value| {
        let guards = loss["lost"].as_array().into_iter().flatten().map(|guard| &guard["name"]);
        let words = [&loss["request"]["url"], &loss["request"]["from"]].into_iter().chain(guards);
        words.filter_map(Value::as_str).collect::<Vec<_>>().join(" ").replace("@file", "")
    };
    let found: Value =
        report["lostGuards"].as_array().into_iter().flatten().map(describe).collect();
    assert_eq!(found, json!(expected), "{text} → {replacement}");
}

fn folder() -> Folder {
    let folder = Folder::new("lost-guards", &[("old.yml", ROUTES)]);
    folder.0.write("static.yml", ENTRY_POINTS);
    let mut pki = TestPki::new(folder.0.path());
    let issued = pki.issue("clients.test").expect("a certificate");
    let pem = std::fs::read_to_string(&issued.certificate_path).expect("PEM");
    folder.0.write("ca.pem", pem);
    folder
}
