//! The editor API: file changes, authorization and undo.

pub(crate) mod accounts;
mod actions;
mod backup;
mod build_cost_limits;
mod certificate_upload;
mod cluster_access_rules;
mod cluster_alerts;
mod cluster_deployments;
mod cluster_files;
mod cluster_fixture;
mod cluster_objects;
mod cluster_users;
mod headlines;
mod history_commands;
mod host_restrictions;
mod large_preview;
mod lockout;
mod lost_guards;
mod merging;
mod open_api;
mod other_files;
mod preview_trials;
mod required_login;
mod secrets;
mod settings;
mod site_paths;
mod site_staging;
mod user_management;

use std::fs;
use std::io::Read;
use std::net::SocketAddr;

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::running_proxy::{RunningProxy, status_and_body};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::binary::ferrovia;

/// The password of everybody is `secret-of-kim`.
const HASH: &str = "{SHA}nkJodvVJaGQeFTymJqcWXaiNKHk=";
const TOKEN: &str = "Authorization: Bearer s3cret";

/// A site whose files can be changed.
struct Stage(RunningProxy);

/// An answer: status, and JSON if it is some.
type Answer = (u16, Value);

impl Stage {
    fn start(api: Value, files: &[(&str, &str)]) -> Self {
        Self(ferrovia().with_data_dir().api(api).files(files).start())
    }

    fn with_token(files: &[(&str, &str)]) -> Self {
        Self::start(json!({"token": "s3cret", "editor": {"confirm": "1s"}}), files)
    }

    /// Calls the editor as whoever these header fields say.
    fn call(&self, call: &str, who: &str, body: &Value) -> Answer {
        let fields = "Content-Type: application/json\nX-Ferrovia-Edit: 1\nIf-Match: *";
        let (method, path) = call.split_once(' ').expect("a method and a path");
        let head = format!("{method} /api/edit/{path}\n{fields}\n{who}");
        send(self.0.api(), &head, &if method == "GET" { String::new() } else { body.to_string() }).0
    }

    fn apply(&self, changes: Value) -> Answer {
        self.call("POST apply", TOKEN, &json!({"changes": changes}))
    }

    /// Makes a change that works.
    #[track_caller]
    fn applied(&self, changes: Value) -> Value {
        let (status, answer) = self.apply(changes);
        assert_eq!(status, 200, "{answer}");
        answer
    }

    /// Expects a refusal, and files that are as they were.
    #[track_caller]
    fn refused(&self, (status, answer): Answer, expected: (u16, &str), files: &str) {
        assert_eq!((status, answer["reason"].as_str().unwrap_or_default()), expected, "{answer}");
        assert!(answer["message"].as_str().is_some_and(|it| !it.is_empty()), "{answer}");
        assert_eq!(self.files(), files, "{answer}");
    }

    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.0.dynamic_dir().join(name)).unwrap_or_default()
    }

    /// All files of the folder, in the order of their names.
    fn files(&self) -> String {
        let entries = fs::read_dir(self.0.dynamic_dir()).expect("the folder").flatten();
        let mut files: Vec<String> = entries
            .map(|entry| {
                let text = fs::read_to_string(entry.path()).unwrap_or_default();
                format!("{}:\n{text}", entry.file_name().to_string_lossy())
            })
            .collect();
        files.sort();
        files.concat()
    }

    fn history(&self) -> Vec<Value> {
        let (status, history) = self.call("GET history", TOKEN, &json!(null));
        assert_eq!(status, 200, "{history}");
        history.as_array().cloned().expect("a list")
    }
}

/// Sends a request just as it is given, but for the length of the body.
fn send(to: SocketAddr, head: &str, body: &str) -> (Answer, String) {
    let mut connection = RawClientConnection::connect(to).expect("a connection");
    let (line, fields) = head.split_once('\n').unwrap_or((head, ""));
    let fields: String = fields.lines().map(|field| format!("{field}\r\n")).collect();
    let length = body.len();
    let host = if fields.to_lowercase().contains("host:") { "" } else { "Host: api.org\r\n" };
    connection.send(
        format!("{line} HTTP/1.1\r\n{host}{fields}Content-Length: {length}\r\n\r\n{body}")
            .as_bytes(),
    );
    let method = line.split(' ').next().unwrap_or_default().to_owned();
    let response = connection.read_raw_response(&method, b"", b"");
    let cookie = response
        .head
        .as_ref()
        .and_then(|head| head.header("Set-Cookie"))
        .unwrap_or_default()
        .to_owned();
    let (status, body) = status_and_body(&response);
    let json = serde_json::from_str(&body).unwrap_or(Value::String(body));
    ((status.parse().unwrap_or(0), json), cookie)
}

const SHOP: &str = "\
http:
  routers:
    # ask Tom
    r:
      rule: Host(`r`)   # since 2021
      service: s
  services:
    s: {answer: {status: 200, body: shop}}
";

#[test]
fn file_that_is_not_utf8_is_never_saved() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let path = stage.0.dynamic_dir().join("r.yml");
    let deploy = |content: &[u8], body: &str| {
        let partial = stage.0.dynamic_dir().join("partial");
        fs::write(&partial, content).expect("a file");
        fs::rename(partial, &path).expect("a replaced file");
        stage.0.wait_for_response("r", body);
    };
    let latin1 = [b"# f\xfcr\n", SHOP.replace("shop", "one").as_bytes()].concat();
    deploy(&latin1, "one");
    let edit = json!([{"path": ["http", "routers", "r", "priority"], "value": 3}]);
    let (status, answer) = stage.apply(edit.clone());
    assert!(status >= 400 && answer.to_string().contains("not UTF-8"), "{answer}");
    assert_eq!(fs::read(&path).expect("the file"), latin1);

    // The history has no lossy text that an undo could save.
    deploy(SHOP.replace("shop", "two").as_bytes(), "two");
    stage.applied(edit);
    assert!(!json!(stage.history()).to_string().contains('\u{fffd}'));
}

#[test]
fn edit_is_active_when_apply_returns_and_can_be_undone() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let rule = json!(["http", "routers", "r", "rule"]);
    for number in 1..=20 {
        let host = format!("h{number}");
        let answer = stage.applied(json!([{"path": rule, "value": format!("Host(`{host}`)")}]));
        assert_eq!(stage.0.get(&host, "/"), ("200".to_owned(), "shop".to_owned()), "{answer}");
        assert_eq!(answer["number"], number);
    }
    assert_eq!(stage.file("r.yml"), SHOP.replace("Host(`r`)", "Host(`h20`)"));
    let history = stage.history();
    assert_eq!(
        (history.len(), &history[0]["who"], &history[0]["from"]),
        (20, &json!("token"), &json!("127.0.0.1"))
    );
    let lines = history[19]["lines"].as_str().expect("a diff");
    assert!(
        lines.contains("-      rule: Host(`r`)   # since 2021\n+      rule: Host(`h1`)"),
        "{lines}"
    );

    // The place is no longer as the first change left it.
    let (status, answer) = stage.call("POST history/1/undo", TOKEN, &json!({}));
    assert_eq!((status, &answer["reason"]), (409, &json!("changed_since")), "{answer}");
    for number in (1..=20).rev() {
        let (status, answer) =
            stage.call(&format!("POST history/{number}/undo"), TOKEN, &json!({}));
        assert_eq!(status, 200, "{number}: {answer}");
    }
    assert_eq!(stage.file("r.yml"), SHOP);
    assert_eq!(stage.0.get("r", "/").1, "shop");
    assert_eq!(stage.history()[0]["undoes"], 1);
    let (status, answer) = stage.call("POST history/999/undo", TOKEN, &json!({}));
    assert_eq!((status, &answer["reason"]), (404, &json!("number")));
}

#[test]
fn concurrent_edits_of_one_file_lose_no_update() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let api = stage.0.api();
    // As the page does it: look, save what was seen, and look again if somebody was faster.
    let add = move |name: String| {
        let router = json!({"rule": format!("Host(`{name}`)"), "service": "s"});
        let change = json!({"file": "r.yml", "path": ["http", "routers", name], "value": router});
        let body = json!({"changes": [change]}).to_string();
        let fields = format!("Content-Type: application/json\nX-Ferrovia-Edit: 1\n{TOKEN}");
        loop {
            let ((_, seen), _) = send(api, &format!("POST /api/edit/preview\n{fields}"), &body);
            let hash = &seen["files"][0]["hash"];
            let head = format!("POST /api/edit/apply\n{fields}\nIf-Match: {hash}");
            match send(api, &head, &body).0 {
                (200, _) => return,
                (status, answer) => assert_eq!(status, 412, "{answer}"),
            }
        }
    };
    let names = |person: &'static str| (0..10).map(move |number| format!("{person}{number}"));
    std::thread::scope(|scope| {
        for person in ["ann", "bob"] {
            scope.spawn(move || names(person).for_each(add));
        }
    });
    for name in names("ann").chain(names("bob")) {
        assert_eq!(stage.0.get(&name, "/").1, "shop", "{name}");
    }
    assert_eq!(stage.history().len(), 20);
}

#[test]
fn edits_can_be_undone_in_any_order() {
    const CHANGES: usize = 100;
    let router =
        |number| format!("    r{number}:\n      rule: Host(`r{number}`)\n      service: s\n");
    let routers: String = (0..CHANGES / 4).map(router).collect();
    let text = SHOP.replace("  routers:\n", &format!("  routers:\n{routers}"));
    let stage = Stage::with_token(&[("r.yml", &text)]);
    for number in 0..CHANGES {
        let name = format!("r{}", number / 4);
        let (path, value) = match number % 4 {
            0 | 1 => {
                (json!(["http", "routers", name, "rule"]), json!(format!("Host(`h{number}`)")))
            }
            2 => (json!(["http", "routers", name, "priority"]), json!(number)),
            _ => {
                let router = json!({"rule": format!("Host(`n{number}`)"), "service": "s"});
                (json!(["http", "routers", format!("n{number}")]), router)
            }
        };
        stage.applied(json!([{"file": "r.yml", "path": path, "value": value}]));
    }
    // 37 and 100 have no common divisor. What a later change is in the way of waits for another round.
    let mut left: Vec<usize> = (0..CHANGES).map(|turn| turn * 37 % CHANGES + 1).collect();
    while !left.is_empty() {
        let before = left.len();
        left.retain(|number| {
            let files = stage.files();
            let answer = stage.call(&format!("POST history/{number}/undo"), TOKEN, &json!({}));
            let is_refused = answer.0 != 200;
            if is_refused {
                stage.refused(answer, (409, "changed_since"), &files);
            }
            is_refused
        });
        assert!(left.len() < before, "{left:?} cannot be taken back:\n{}", stage.file("r.yml"));
    }
    assert_eq!(stage.file("r.yml"), text);
}

#[test]
fn preview_reports_whether_there_are_other_nodes() {
    let directory = TempDir::new("test");
    let secret = directory.write("secret", "0123456789abcdef0123456789abcdef\n");
    let ports = [(); 2].map(|()| ReservedPort::reserve().expect("a free port"));
    let [own, other] = [0, 1].map(|at| format!("127.0.0.1:{}", ports[at].number()));
    let files = &[("r.yml", SHOP)];
    let clustered = ferrovia()
        .directory(directory)
        .with_data_dir()
        .settings(json!({"cluster": {"address": own, "peers": [own, other], "secretFile": secret}}))
        .api(json!({"token": "s3cret", "editor": {}}))
        .files(files);
    let edit = json!({"changes": [{"path": ["http", "routers", "r", "priority"], "value": 2}]});
    let has_others =
        |stage: Stage| stage.call("POST preview", TOKEN, &edit).1["hasOtherNodes"].take();
    assert_eq!(has_others(Stage(clustered.start())), true);
    assert_eq!(has_others(Stage::with_token(files)), Value::Null);
}

#[test]
fn preview_shows_affected_routes_without_writing() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let site = json!({"changes": [
        {"path": ["http", "routers", "photos"], "value": {"rule": "Host(`photos.example.org`)", "service": "s"}},
    ]});
    let before = stage.files();
    let (status, answer) = stage.call("POST preview", TOKEN, &site);
    assert_eq!(status, 200, "{answer}");
    assert_eq!(answer["summary"], "`photos.example.org` → new; no other routes are affected");
    assert_eq!((&answer["number"], &answer["findings"]), (&Value::Null, &json!([])));
    assert_eq!(answer["routes"]["changes"][0]["kind"], "now-served");
    assert_eq!(answer["files"][0]["file"], "editor.yml");
    assert_eq!(stage.files(), before);

    // The hash of what is there now, which is nothing.
    let hash = answer["files"][0]["hash"].as_str().expect("a hash");
    let head = |hash: &str| {
        format!(
            "POST /api/edit/apply\nContent-Type: application/json\nX-Ferrovia-Edit: 1\n{TOKEN}\n{hash}"
        )
    };
    let apply = |hash: &str| send(stage.0.api(), &head(hash), &site.to_string()).0;
    stage.refused(apply("X-Other: 1"), (428, "if_match"), &before);
    stage.refused(apply("If-Match: \"abc\", W/\"def\""), (412, "changed"), &before);
    assert_eq!(apply(&format!("If-Match: \"abc\", \"{hash}\"")).0, 200);
    assert_eq!(stage.0.get("photos.example.org", "/").1, "shop");
    // The same again changes nothing, and writes nothing.
    let (status, answer) = apply("If-Match: *");
    assert_eq!((status, &answer["number"], &answer["files"]), (200, &Value::Null, &json!([])));
    assert_eq!(stage.history().len(), 1);
    // Whoever takes it back does so with its file.
    assert_eq!(stage.call("POST history/1/undo", TOKEN, &json!({})).0, 200);
    assert_eq!(stage.files(), before);
}

#[test]
fn multi_file_edit_is_atomic() {
    let other = "http:\n  routers:\n    wiki: {rule: Host(`wiki`), service: s}\n";
    let stage = Stage::with_token(&[("r.yml", SHOP), ("wiki.yml", other)]);
    let router = json!({"rule": "Host(`wiki`)", "service": "s", "priority": 5});
    let moved = json!([
        {"path": ["http", "routers", "wiki"], "remove": true},
        {"file": "r.yml", "path": ["http", "routers", "wiki"], "value": router},
    ]);
    let before = stage.files();
    let mut broken = moved.as_array().cloned().expect("a list");
    broken.push(json!({"path": ["http", "routers", "r", "service"], "value": "nobody"}));
    stage.refused(stage.apply(json!(broken)), (422, "findings"), &before);
    let answer = stage.applied(moved);
    assert_eq!(answer["files"].as_array().map(Vec::len), Some(2));
    assert_eq!(stage.0.get("wiki", "/").1, "shop");
    assert_eq!(stage.file("wiki.yml"), "{}\n");
    assert_eq!(stage.call("POST history/1/undo", TOKEN, &json!({})).0, 200);
    assert_eq!(stage.files(), before);
}

#[test]
fn invalid_edits_are_rejected_with_a_reason() {
    let templated = "http:\n  services:\n    {{ range $i := until 2 }}t{{ $i }}: {answer: {status: 200, body: t}}\n    {{ end }}x: {answer: {status: 200, body: x}}\n";
    let stage = Stage::with_token(&[("r.yml", SHOP), ("t.yml", templated)]);
    let folder = stage.0.dynamic_dir();
    stage.0.directory().write("outside.yml", "a: 1\n");
    std::os::unix::fs::symlink("../outside.yml", folder.join("link.yml")).expect("a link");
    stage.0.replace_file("fixed.yml", "http: {}\n");
    let mut permissions = fs::metadata(folder.join("fixed.yml")).expect("a file").permissions();
    permissions.set_readonly(true);
    fs::set_permissions(folder.join("fixed.yml"), permissions).expect("a mode");
    let before = stage.files();
    let value = |path: Value, value: Value| json!([{"path": path, "value": value}]);
    let text = |file: &str| json!([{"file": file, "text": "http: {}\n"}]);
    let router = |name: &str| {
        value(json!(["http", "routers", name]), json!({"rule": "Host(`x`)", "service": "s"}))
    };
    let cases = [
        (json!([{"path": ["a"]}]), 400, "request"),
        (json!([{"path": ["a"], "value": 1, "remove": true}]), 400, "request"),
        (json!([{"path": [], "remove": true}]), 400, "request"),
        (json!([{"text": "a: 1\n"}]), 400, "request"),
        (json!([{"path": ["a"], "value": 1, "more": 1}]), 400, "request"),
        (json!({}), 400, "request"),
        (text("../outside.yml"), 400, "file"),
        (text("/etc/ferrovia.yml"), 400, "file"),
        (text("a/../../outside.yml"), 400, "file"),
        (text(".hidden.yml"), 400, "file"),
        (text("a.json"), 400, "file"),
        (text("a.yml\n"), 400, "file"),
        (text("link.yml"), 422, "link"),
        (text("t.yml"), 422, "template"),
        (text("fixed.yml"), 422, "read_only"),
        (json!([{"file": "new.yml", "text": "a: [\n"}]), 422, "findings"),
        (router("a\nb"), 400, "name"),
        (router("a`b"), 400, "name"),
        (router("a@docker"), 400, "name"),
        (router(""), 400, "name"),
        (
            json!([{"file": "new.yml", "text": "http: {routers: {\"a`\": {rule: Host(`x`), service: s}}}\n"}]),
            400,
            "name",
        ),
        (
            value(json!(["http", "routers", "r", "rule"]), json!("{{ env `HOME` }}")),
            422,
            "template",
        ),
        (value(json!(["http", "routers", "r", "rule", "x"]), json!(1)), 422, "no_such_place"),
        (json!([{"path": ["http", "routers", "nobody"], "remove": true}]), 422, "no_such_place"),
        (value(json!(["http", "routers", "r", "rule"]), json!("Nonsense(")), 422, "findings"),
        (value(json!(["http", "routers", "r", "nonsense"]), json!(1)), 422, "findings"),
    ];
    for (changes, status, reason) in cases {
        let answer = stage.apply(changes.clone());
        assert_eq!(
            (answer.0, answer.1["reason"].as_str()),
            (status, Some(reason)),
            "{changes}: {}",
            answer.1
        );
        stage.refused(answer, (status, reason), &before);
    }
    // The file that was created by hand has an entry.
    assert!(stage.history().iter().all(|entry| entry["who"].is_null()));
}

#[test]
fn csrf_requests_are_rejected() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let before = stage.files();
    let body = json!({"changes": [{"path": ["http", "routers", "r", "priority"], "value": 5}]})
        .to_string();
    let send = |fields: &str| {
        send(stage.0.api(), &format!("POST /api/edit/apply\n{TOKEN}\nIf-Match: *\n{fields}"), &body)
            .0
    };
    let json = "Content-Type: application/json";
    let good = format!("{json}\nX-Ferrovia-Edit: 1");
    for fields in [
        json.to_owned(),
        format!("{json}\nX-Ferrovia-Edit: 0"),
        format!("{json}\nX_Ferrovia_Edit: 1"),
        format!("{good}\nX-Ferrovia-Edit: 1"),
        format!("{good}\nSec-Fetch-Site: cross-site"),
        format!("{good}\nSec-Fetch-Site: same-site"),
        format!("{good}\nSec-Fetch-Site: none"),
        format!("{good}\nSec-Fetch-Site: same-origin\nSec-Fetch-Site: cross-site"),
        format!("{good}\nOrigin: http://evil.org"),
        format!("{good}\nOrigin: null"),
        format!("{good}\nOrigin: http://api.org\nOrigin: http://evil.org"),
    ] {
        stage.refused(send(&fields), (403, "other_site"), &before);
    }
    for content_type in
        ["text/plain", "application/x-www-form-urlencoded", "text/plain; application/json"]
    {
        let fields = format!("Content-Type: {content_type}\nX-Ferrovia-Edit: 1");
        stage.refused(send(&fields), (415, "content_type"), &before);
    }
    let own = format!("{good}\nSec-Fetch-Site: same-origin\nOrigin: http://api.org");
    assert_eq!(send(&own).0, 200);
}

#[test]
fn editor_api_is_disabled_by_default() {
    let stage = Stage(ferrovia().api(json!({"token": "s3cret"})).routes(SHOP).start());
    for call in ["GET me", "GET schema", "GET history", "POST apply", "POST login"] {
        let (method, path) = call.split_once(' ').expect("a call");
        let nothing = send(stage.0.api(), &format!("{method} /api/nothing/{path}\n{TOKEN}"), "").0;
        assert_eq!(stage.call(call, TOKEN, &json!({})), nothing, "{call}");
    }
}

/// The API behind a login, with an editor who is limited to the lab.
const COMPANY: &str = "\
http:
  routers:
    r: {rule: Host(`r`), service: s}
    api: {rule: Host(`admin`), service: api@internal, middlewares: [login]}
    kims: {rule: Host(`a.lab.org`), service: kims, middlewares: [kims, login]}
    payroll: {rule: Host(`payroll.org`), service: payroll, middlewares: [staff]}
    both: {rule: Host(`both.lab.org`) || Host(`both.org`), service: both}
    broken: {rule: Host(`broken.org`), service: s, middleware: [staff]}
  middlewares:
    login:
      basicAuth: {users: [\"ann:HASH\", \"kim:HASH\", \"tom:HASH\", \"eve:HASH\"]}
    staff:
      ipAllowList: {sourceRange: [10.0.0.0/8]}
    kims: {headers: {customResponseHeaders: {X-A: b}}}
  services:
    s: {answer: {status: 200, body: shop}}
    kims: {answer: {status: 200, body: kims}}
    payroll: {answer: {status: 200, body: payroll}}
    both: {answer: {status: 200, body: both}}
";
fn role_settings() -> Value {
    json!({"editor": {
        "owners": ["ann"], "editors": ["kim"], "viewers": ["tom"],
        "hosts": {"kim": ["*.lab.org"]}, "confirm": "3s",
    }})
}

/// Calls the editor through the router with the login.
fn call_as(stage: &Stage, user: &str, call: &str, body: &Value) -> Answer {
    let (method, path) = call.split_once(' ').expect("a call");
    let credentials = base64(&format!("{user}:secret-of-kim"));
    let head = format!(
        "{method} /api/edit/{path}\nHost: admin\nAuthorization: Basic {credentials}\n\
         Content-Type: application/json\nX-Ferrovia-Edit: 1\nIf-Match: *"
    );
    send(stage.0.web(), &head, &if method == "GET" { String::new() } else { body.to_string() }).0
}

fn base64(text: &str) -> String {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let group = |group: &[u8]| {
        let number = (0..3)
            .fold(0_usize, |number, at| number << 8 | usize::from(*group.get(at).unwrap_or(&0)));
        (0..4)
            .map(|at| {
                if at <= group.len() { LETTERS[number >> (18 - 6 * at) & 63] as char } else { '=' }
            })
            .collect::<String>()
    };
    text.as_bytes().chunks(3).map(group).collect()
}

#[test]
fn permissions_follow_the_configured_roles() {
    let company = COMPANY.replace("HASH", HASH);
    let stage = Stage::start(role_settings(), &[("r.yml", &company)]);
    let before = stage.files();
    let change = json!({"changes": [{"path": ["http", "routers", "r", "priority"], "value": 5}]});
    for (user, role) in [("ann", "owner"), ("kim", "editor"), ("tom", "viewer")] {
        let (status, me) = call_as(&stage, user, "GET me", &json!({}));
        assert_eq!((status, &me["role"], &me["by"]), (200, &json!(role), &json!("login")), "{me}");
    }
    stage.refused(call_as(&stage, "eve", "GET me", &json!({})), (403, "role"), &before);
    stage.refused(call_as(&stage, "eve", "POST apply", &change), (403, "role"), &before);
    for call in
        ["POST apply", "POST preview", "POST history/1/undo", "POST history/1/keep", "POST users"]
    {
        stage.refused(call_as(&stage, "tom", call, &change), (403, "role"), &before);
    }
    // Nobody is what a header says.
    stage.refused(
        stage.call("POST apply", "X-Forwarded-User: ann\nRemote-User: ann", &change),
        (401, "login"),
        &before,
    );
    stage.refused(
        stage.call("POST apply", "Authorization: Bearer ", &change),
        (401, "login"),
        &before,
    );
    stage.refused(stage.call("POST apply", "X-Api-Token: ", &change), (401, "login"), &before);
    assert_eq!(call_as(&stage, "ann", "POST apply", &change).0, 200);
    let (_, history) = call_as(&stage, "tom", "GET history", &json!({}));
    assert_eq!((&history[0]["who"], &history[0]["from"]), (&json!("ann"), &Value::Null));
}

#[test]
fn host_restricted_editor_can_change_only_own_routers() {
    let company = COMPANY.replace("HASH", HASH);
    let stage = Stage::start(role_settings(), &[("r.yml", &company)]);
    let before = stage.files();
    let set = |path: &[&str], value: Value| json!({"path": path, "value": value});
    let rule = |rule: &str| set(&["http", "routers", "kims", "rule"], json!(rule));
    let new = |name: &str, router: Value| set(&["http", "routers", name], router);
    let cases = [
        // Another's objects, in any letter case and by any file.
        json!([set(&["http", "routers", "r", "priority"], json!(5))]),
        json!([set(&["HTTP", "Routers", "r", "priority"], json!(5))]),
        json!([{"path": ["http", "routers", "payroll"], "remove": true}]),
        json!([{"path": ["http", "routers", "payroll", "middlewares"], "remove": true}]),
        json!([set(&["http", "services", "payroll", "answer", "body"], json!("x"))]),
        json!([{"file": "a.yml", "path": ["http", "routers", "r"], "value": {"rule": "Host(`x.lab.org`)", "service": "kims"}}]),
        json!([{"file": "z.yml", "path": ["http", "routers", "r"], "value": {"rule": "Host(`x.lab.org`)", "service": "kims"}}]),
        json!([{"file": "z.yml", "path": ["http", "services", "payroll"], "value": {"answer": {"status": 200}}}]),
        json!([{"path": ["http", "routers", "broken"], "remove": true}]),
        json!([set(&["http", "routers", "broken", "middleware"], json!(["login"]))]),
        json!([{"file": "r.yml", "text": "http: {}\n"}]),
        json!([{"file": "a.yml", "text": ""}]),
        json!([set(&["http", "routers"], json!({}))]),
        json!([set(&["tls", "options", "default"], json!({"minVersion": "VersionTLS12"}))]),
        json!([set(&["tcp", "routers", "t"], json!({"rule": "HostSNI(`*`)", "service": "s"}))]),
        // Wider rules.
        json!([rule("Host(`a.lab.org`) || PathPrefix(`/`)")]),
        json!([rule("!Host(`a.lab.org`)")]),
        json!([rule("HostRegexp(`.*lab.org`)")]),
        json!([rule("Host(`lab.org`)")]),
        json!([rule("Host(`a.b.lab.org`)")]),
        json!([rule("Host(`a.lab.org.evil.org`)")]),
        json!([rule("PathPrefix(`/a`)")]),
        json!([new("x", json!({"rule": "Host(`r`)", "service": "kims", "priority": 900}))]),
        // A host that a router has which is not his.
        json!([new(
            "x",
            json!({"rule": "Host(`both.lab.org`)", "service": "kims", "priority": 900})
        )]),
        // Others' services without what protects them.
        json!([set(&["http", "routers", "kims", "service"], json!("payroll"))]),
        json!([set(&["http", "routers", "kims", "service"], json!("api@internal"))]),
        json!([set(
            &["http", "services", "kims"],
            json!({"weighted": {"services": [{"name": "payroll"}]}})
        )]),
        json!([set(
            &["http", "middlewares", "kims"],
            json!({"errors": {"status": ["200"], "service": "payroll", "query": "/"}})
        )]),
        // What several use.
        json!([set(&["http", "middlewares", "login", "basicAuth", "realm"], json!("x"))]),
        json!([set(
            &["http", "middlewares", "staff", "ipAllowList", "sourceRange",],
            json!(["0.0.0.0/0"])
        )]),
        // What is on the machine.
        json!([set(&["http", "services", "kims"], json!({"files": {"root": "/etc"}}))]),
        json!([set(
            &["http", "services", "kims"],
            json!({"loadBalancer": {"servers": [{"url": "unix:///run/docker.sock"}]}})
        )]),
        json!([set(
            &["http", "middlewares", "kims"],
            json!({"basicAuth": {"usersFile": "/etc/passwd"}})
        )]),
    ];
    for changes in cases {
        let answer = call_as(&stage, "kim", "POST apply", &json!({"changes": changes}));
        assert_eq!(
            (answer.0, answer.1["reason"].as_str()),
            (403, Some("role")),
            "{changes}: {}",
            answer.1
        );
        assert_eq!(stage.files(), before, "{changes}");
    }
    let own = json!({"changes": [
        rule("Host(`A.lab.org`) && PathPrefix(`/x`)"),
        set(&["http", "services", "kims", "answer", "body"], json!("new")),
        set(&["http", "middlewares", "kims", "headers", "customResponseHeaders", "X-A"], json!("c")),
        new("more", json!({"rule": "Host(`more.lab.org`)", "service": "kims", "middlewares": ["login"]})),
    ]});
    let (status, answer) = call_as(&stage, "kim", "POST apply", &own);
    assert_eq!(status, 200, "{answer}");
    // Nor does he take back what others did.
    let others = json!({"changes": [set(&["http", "routers", "r", "priority"], json!(5))]});
    assert_eq!(call_as(&stage, "ann", "POST apply", &others).0, 200);
    let before = stage.files();
    stage.refused(
        call_as(&stage, "kim", "POST history/2/undo", &json!({})),
        (403, "role"),
        &before,
    );
    assert_eq!(call_as(&stage, "kim", "POST history/1/undo", &json!({})).0, 200);
}

#[test]
fn unconfirmed_lockout_is_rolled_back() {
    let company = COMPANY.replace("HASH", HASH);
    let stage = Stage::start(role_settings(), &[("r.yml", &company)]);
    let before = stage.files();
    let close = |value: &str| json!({"changes": [{"path": ["http", "routers", "api", "rule"], "value": value}]});
    let (status, answer) = call_as(&stage, "ann", "POST apply", &close("Host(`elsewhere`)"));
    assert_eq!(status, 200, "{answer}");
    assert!(answer["keepBefore"].is_string(), "{answer}");
    assert_ne!(stage.files(), before);
    eventually("the change is taken back", || stage.files() == before);
    eventually("the way is open", || call_as(&stage, "ann", "GET me", &json!({})).0 == 200);
    eventually("that is in the history", || {
        let (_, history) = call_as(&stage, "ann", "GET history", &json!({}));
        (&history[0]["who"], &history[0]["undoes"]) == (&Value::Null, &json!(1))
    });
    // What leaves the way open needs nobody's word.
    let (_, answer) =
        call_as(&stage, "ann", "POST apply", &close("Host(`admin`) && PathPrefix(`/`)"));
    assert_eq!(answer["keepBefore"], Value::Null, "{answer}");
    // A password of his own that he does not know any more closes it, too.
    let users = json!({"changes": [{"path": ["http", "middlewares", "login", "basicAuth", "users", 0], "remove": true}]});
    let (_, answer) = call_as(&stage, "ann", "POST preview", &users);
    assert_eq!(answer["findings"], json!([]), "{answer}");
    let (_, answer) = call_as(&stage, "ann", "POST apply", &users);
    assert!(answer["keepBefore"].is_string(), "{answer}");
    let number = answer["number"].as_u64().expect("a number");
    // Another way leads there as well.
    let (status, answer) =
        call_as(&stage, "kim", &format!("POST history/{number}/keep"), &json!({}));
    assert_eq!((status, &answer["reason"]), (403, &json!("role")), "{answer}");
    eventually("the user is back", || call_as(&stage, "ann", "GET me", &json!({})).0 == 200);
}

#[test]
fn remote_clients_get_403_without_an_auth_middleware() {
    let router = "    api: {rule: Host(`admin`), service: api@internal}\n  services:";
    let file = SHOP.replace("  services:", router);
    let builder = ferrovia().with_data_dir().web(json!({"proxyProtocol": {"insecure": true}}));
    let stage = Stage(builder.api(json!({"token": "s3cret", "editor": {}})).routes(&file).start());
    let status = |from: &str| {
        let mut connection = stage.0.connect();
        let proxy = format!("PROXY TCP4 {from} 10.0.0.1 1 80\r\n");
        let request = format!("{proxy}GET /api/edit/me HTTP/1.1\r\nHost: admin\r\n{TOKEN}\r\n\r\n");
        connection.send(request.as_bytes());
        status_and_body(&connection.read_raw_response("GET", b"", b"")).0
    };
    assert_eq!((status("10.0.0.9"), status("127.0.0.1")), ("403".to_owned(), "200".to_owned()));
}

#[test]
fn manual_file_edits_appear_in_the_history() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    stage.applied(json!([{"path": ["http", "routers", "r", "priority"], "value": 5}]));
    let by_hand = stage.file("r.yml").replace("priority: 5", "priority: 7");
    stage.0.replace_file("r.yml", &by_hand);
    eventually("the change is noted", || stage.history().len() == 2);
    let history = stage.history();
    assert_eq!(history[0]["who"], Value::Null);
    assert!(
        history[0]["lines"].as_str().is_some_and(|lines| lines.contains("+      priority: 7")),
        "{history:?}"
    );
    assert_eq!(stage.call("POST history/2/undo", TOKEN, &json!({})).0, 200);
    assert!(stage.file("r.yml").contains("priority: 5"));
}

#[test]
fn secrets_are_saved_but_redacted_in_responses() {
    let company = COMPANY.replace("HASH", HASH);
    let stage = Stage::with_token(&[("r.yml", &company)]);
    let (_, shown) = stage.call("GET files?file=r.yml", TOKEN, &json!(null));
    let text = shown["text"].as_str().expect("a text");
    assert!(text.contains("ann:***") && !text.contains("SHA"), "{text}");
    let text = text.replace("body: shop", "body: store");
    let answer = stage.applied(json!([{"file": "r.yml", "text": text}]));
    assert!(!answer.to_string().contains("SHA"), "{answer}");
    assert_eq!(stage.file("r.yml"), company.replace("body: shop", "body: store"));
    let (_, hashed) = stage.call("POST hash", TOKEN, &json!({"name": "new", "password": "p"}));
    let user = json!([{"path": ["http", "middlewares", "login", "basicAuth", "users", 4], "value": hashed["user"]}]);
    let answer = stage.applied(user);
    let history = json!(stage.history()).to_string();
    assert!(
        !answer.to_string().contains("$2") && !history.contains("SHA") && !history.contains("$2"),
        "{history}"
    );
}

#[test]
fn single_use_setup_link_creates_the_first_owner() {
    let stage = Stage::start(json!({"editor": {}}), &[("r.yml", SHOP)]);
    eventually("the setup link", || stage.0.log().contains("editor?first="));
    let log = stage.0.log();
    let key = log
        .split("editor?first=")
        .nth(1)
        .expect("a link")
        .split_whitespace()
        .next()
        .expect("a key");
    let key =
        key.trim_end_matches(|it: char| !it.is_ascii_alphanumeric() && it != '-' && it != '_');
    let post = |path: &str, cookie: &str, body: Value| {
        let head = format!(
            "POST /api/edit/{path}\nContent-Type: application/json\nX-Ferrovia-Edit: 1\nIf-Match: *\nCookie: {cookie}"
        );
        send(stage.0.api(), &head, &body.to_string())
    };
    let (status, answer) = stage.call("GET me", "X-A: b", &json!(null));
    assert_eq!((status, &answer["ways"]), (401, &json!(["first"])), "{answer}");
    let owner =
        |key: &str, password: &str| json!({"key": key, "name": "ann", "password": password});
    assert_eq!(post("first", "", owner("wrong", "long enough")).0.0, 401);
    assert_eq!(post("first", "", owner(key, "short")).0.0, 400);
    let ((status, me), cookie) = post("first", "", owner(key, "long enough"));
    assert_eq!(
        (status, &me["role"], &me["by"]),
        (200, &json!("owner"), &json!("password")),
        "{me}"
    );
    assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"), "{cookie}");
    assert_eq!(post("first", "", owner(key, "long enough")).0.0, 401);

    let cookie = cookie.split(';').next().expect("a pair").to_owned();
    let change = json!({"changes": [{"path": ["http", "routers", "r", "priority"], "value": 5}]});
    assert_eq!(post("apply", &cookie, change.clone()).0.0, 200);
    assert_eq!(
        post(
            "users",
            &cookie,
            json!({"name": "tom", "password": "also long enough", "role": "viewer"})
        )
        .0
        .0,
        200
    );
    assert_eq!(post("users", &cookie, json!({"name": "ann", "remove": true})).0.0, 400);
    let login =
        |name: &str, password: &str| post("login", "", json!({"name": name, "password": password}));
    let ((status, _), toms) = login("tom", "also long enough");
    assert_eq!(status, 200);
    let toms = toms.split(';').next().expect("a pair");
    assert_eq!(post("apply", toms, change.clone()).0.0, 403);
    // A session ends for good.
    assert_eq!(post("logout", &cookie, json!({})).0.0, 200);
    assert_eq!(post("apply", &cookie, change).0.0, 401);
    let wrong = (0..5).find(|_| login("ann", "a wrong password").0.0 == 429);
    assert!(wrong.is_some() || login("ann", "a wrong password").0.0 == 429);
    assert_eq!(login("ann", "long enough").0.1["reason"], "too_many");
}

#[test]
fn interrupted_edit_is_completed_at_startup() {
    let directory = TempDir::new("test");
    let (data, dynamic) = (directory.join("data"), directory.join("dynamic"));
    fs::create_dir_all(data.join("editor")).expect("folders");
    fs::create_dir_all(&dynamic).expect("a folder");
    // As a program leaves it that was killed after the first of two files.
    let dynamic = dynamic.canonicalize().expect("a folder");
    let beside = dynamic.join(".#ferrovia-b.yml.1");
    fs::write(&beside, "http: {routers: {r: {rule: Host(`r`), service: new}}}\n").expect("a file");
    let pending = json!({"format": 1, "version": 1, "value": [
        {"beside": dynamic.join(".#ferrovia-a.yml.1"), "path": dynamic.join("a.yml")},
        {"beside": beside, "path": dynamic.join("b.yml")},
    ]});
    fs::write(data.join("editor/pending.json"), pending.to_string()).expect("a file");
    let files = [
        ("a.yml", "http: {services: {new: {answer: {status: 200, body: new}}}}\n"),
        ("b.yml", "http: {routers: {r: {rule: Host(`r`), service: old}}}\n"),
    ];
    let api = json!({"token": "s3cret", "editor": {}});
    let site = ferrovia().directory(directory).with_data_dir().api(api).files(&files).start();
    assert_eq!(site.get("r", "/").1, "new");
    assert!(!data.join("editor/pending.json").exists());
    let mut left = String::new();
    let _ = fs::File::open(dynamic.join(".#ferrovia-b.yml.1"))
        .map(|mut file| file.read_to_string(&mut left));
    assert_eq!(left, "");
}
