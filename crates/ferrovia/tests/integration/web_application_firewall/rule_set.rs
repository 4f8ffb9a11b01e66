//! The full Core Rule Set: legitimate requests pass and attacks are blocked. Both lists match the
//! verdicts of ModSecurity 3 in nginx.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde_json::{Value, json};
use testkit::running_proxy::{RunningProxy, get};
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::start_proxy;

#[derive(Deserialize)]
struct Requests {
    clients: BTreeMap<String, Vec<BTreeMap<String, String>>>,
    ordinary: Vec<Request>,
    attacks: Vec<Request>,
}

/// Whose it is, its first line, and if there are some the type of its body, the body, and more fields.
#[derive(Deserialize)]
struct Request(
    String,
    String,
    #[serde(default)] String,
    #[serde(default)] String,
    #[serde(default)] BTreeMap<String, String>,
);

impl Request {
    fn method(&self) -> &str {
        self.1.split(' ').next().unwrap_or_default()
    }

    fn bytes(&self, client: &BTreeMap<String, String>) -> Vec<u8> {
        let Self(_, line, kind, body, more) = self;
        let mut text = format!("{line} HTTP/1.1\r\nHost: shop.example.org\r\n");
        for (name, value) in client.iter().chain(more) {
            text += &format!("{name}: {value}\r\n");
        }
        if !kind.is_empty() {
            text += &format!("Content-Type: {kind}\r\n");
        }
        if !body.is_empty() || line.starts_with('P') {
            text += &format!("Content-Length: {}\r\n", body.len());
        }
        (text + "\r\n" + body).into_bytes()
    }
}

/// The directory of an OWASP CRS 4 release, which `scripts/test` passes on.
pub(super) fn core_rule_set() -> Option<String> {
    testkit::require_some("OWASP CRS (CORE_RULE_SET)", std::env::var("CORE_RULE_SET").ok())
}

#[test]
fn owasp_core_rule_set_allows_benign_requests_and_blocks_attacks_with_403() {
    let Some(folder) = core_rule_set() else { return };
    assert!(Path::new(&folder).join("rules").is_dir(), "{folder} has no rules");
    let requests = include_str!("requests.json");
    let Requests { clients, ordinary, attacks } =
        serde_json::from_str(requests).expect("lists of requests");
    let spec = UpstreamSpec { name: "a".to_owned(), ..UpstreamSpec::default() };
    let server = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    // With the settings that the manual has for Git and WebDAV.
    let page = include_str!("../../../../../docs/waf.md");
    let example = page.split("```").find(|part| part.contains("path: /git")).expect("an example");
    let middleware = example.trim_start_matches("yaml\n").replace("/etc/ferrovia/crs", &folder);
    let file = format!(
        "{middleware}  routers:\n    r: {{rule: 'PathPrefix(`/`)', service: s, middlewares: [shield]}}\n  \
         services:\n    s: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}\n",
        server.address()
    );
    let site = start_proxy(&file);
    for (list, expected) in [(&ordinary, 200), (&attacks, 403)] {
        let mut wrong = Vec::new();
        let mut count = 0;
        for request in list {
            for client in &clients[&request.0] {
                let mut connection = site.connect();
                connection.send(&request.bytes(client));
                let status = connection.read_raw_response(request.method(), b"", b"").head;
                let status = status.map(|head| testkit::client::status_code(&head).to_owned());
                if status.as_deref() != Some(&expected.to_string()) {
                    wrong.push(format!("{status:?} {} {}", request.1, client["User-Agent"]));
                }
                count += 1;
            }
        }
        assert!(wrong.is_empty(), "{} of {count}:\n{}", wrong.len(), wrong.join("\n"));
    }
}

#[test]
fn waf_exclusions_suggested_for_git_allow_clone_push_and_lfs() {
    let Some(folder) = core_rule_set() else { return };
    let start = |mut waf: Value| {
        (waf["rules"], waf["mode"]) = (json!(folder), json!("block"));
        waf["directives"] = json!(["SecRequestBodyLimit 100"]);
        let router =
            json!({"rule": "PathPrefix(`/`)", "service": "noop@internal", "middlewares": ["w"]});
        let file = json!({"http": {"routers": {"r": router}, "middlewares": {"w": {"waf": waf}}}});
        start_proxy(&format!("{file:#}"))
    };
    let send = |site: &RunningProxy, line: &str, kind: &str, bytes: usize| {
        let mut connection = site.connect();
        let head = format!("{line} HTTP/1.1\r\nHost: a.test\r\nUser-Agent: git/2\r\nAccept: */*");
        let body = format!("Content-Length: {bytes}\r\n\r\n{}", "0".repeat(bytes));
        let kind = if bytes > 0 { format!("Content-Type: {kind}\r\n") } else { String::new() };
        connection.send(format!("{head}\r\n{kind}{body}").as_bytes());
        connection.read_response().expect("a response").status
    };
    let site = start(json!({}));
    assert_eq!(send(&site, "GET /a/b.git/info/refs?service=git-upload-pack", "", 0), 403);
    let shown = get(site.api(), "x", "/api/http/middlewares/w@file").1;
    let shown: Value = serde_json::from_str(&shown).expect("JSON");
    let remedies = shown["firewall"]["findings"][0]["git"]["remedies"].as_array().expect("a list");
    let entries = |option: &str| -> Vec<&Value> {
        remedies.iter().filter(|it| it["option"] == option).map(|it| &it["entry"]).collect()
    };

    let site = start(json!({"allow": entries("allow"), "bodyLimits": entries("bodyLimits")}));
    let fetch = "application/x-git-upload-pack-request\r\nContent-Encoding: gzip";
    let (push, lfs) = ("application/x-git-receive-pack-request", "application/vnd.git-lfs+json");
    // `noop@internal` responds with 418.
    for (line, kind, bytes, status) in [
        ("GET /a/b.git/info/refs?service=git-receive-pack", "", 0, 418),
        ("POST /a/b.git/git-upload-pack", fetch, 4, 418),
        ("POST /a/b.git/git-receive-pack", push, 500, 418),
        ("POST /a/b.git/info/lfs/objects/batch", lfs, 1, 418),
        ("PUT /a/b.git/info/lfs/objects/f01babb8/500", "image/png", 500, 418),
        ("GET /a/b.git/info/lfs/objects/f01babb8", "", 0, 418),
        ("POST /a/b.git/info/lfs/objects/batch", lfs, 500, 413),
        ("DELETE /a/b.git/info/lfs/objects/f01babb8", "", 0, 403),
        ("GET /a/b.git/info/refs?service=%3Cscript%3E", "", 0, 403),
        ("GET /a/b.git/config", "", 0, 403),
        ("GET /a/c.git/info/refs", "", 0, 403),
    ] {
        assert_eq!(send(&site, line, kind, bytes), status, "{line}");
    }
}
