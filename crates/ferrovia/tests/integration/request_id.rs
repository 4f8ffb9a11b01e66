//! Request IDs, as clients, upstreams and operators see them.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::client::CompleteResponse;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

struct Fixture {
    site: RunningProxy,
    received: RequestLog,
    upstream: MockUpstream,
}

impl Fixture {
    fn start(web: Value, log_format: &str) -> Self {
        let (directory, received) = (TempDir::new("test"), RequestLog::default());
        let upstream =
            MockUpstream::start_plaintext(UpstreamSpec::default(), &received).expect("an upstream");
        let (address, root) = (upstream.address(), directory.path().display());
        directory.write("page.html", "<p>{requestId}</p>");
        let file = format!(
            "http:
  routers:
    r: {{rule: Path(`/`), service: s}}
    denied: {{rule: Path(`/denied`), service: s, middlewares: [small, deny]}}
    file: {{rule: Path(`/file`), service: s, middlewares: [file, deny]}}
    service: {{rule: Path(`/service`), service: s, middlewares: [service, deny]}}
  middlewares:
    deny: {{ipAllowList: {{sourceRange: [192.0.2.1]}}}}
    small: {{compress: {{minResponseBodyBytes: 1}}}}
    file: {{errors: {{status: ['403'], file: {root}/page.html}}}}
    service: {{errors: {{status: ['403'], service: s, query: '/?id={{requestId}}'}}}}
  services:
    s: {{loadBalancer: {{servers: [{{url: 'http://{address}'}}]}}}}
"
        );
        let settings =
            json!({"accessLog": {"filePath": format!("{root}/log"), "format": log_format}});
        let site =
            ferrovia().directory(directory).web(web).settings(settings).routes(&file).start();
        Self { site, received, upstream }
    }

    fn get(&self, path: &str, headers: &str) -> CompleteResponse {
        let mut connection = self.site.connect();
        connection.send(format!("GET {path} HTTP/1.1\r\nHost: a\r\n{headers}\r\n").as_bytes());
        connection.read_response().expect("a response")
    }

    /// Returns the values of all the ID headers of the upstream's next request.
    fn forwarded(&self) -> Vec<String> {
        let fields =
            self.received.wait_and_take(1, Duration::from_secs(15)).remove(0).headers.into_iter();
        let ids = fields.filter(|(name, _)| name.to_ascii_lowercase().ends_with("id"));
        ids.map(|(_, value)| value).collect()
    }

    fn wait_for_log(&self, text: &str) {
        let log = self.site.directory().join("log");
        eventually(text, || fs::read_to_string(&log).is_ok_and(|it| it.contains(text)));
    }
}

#[track_caller]
fn generated_id(response: &CompleteResponse) -> &str {
    let id = response.head.header("x-request-id").expect("an ID");
    assert!(id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit()), "{id}");
    id
}

#[test]
fn generated_request_id_overrides_the_clients_and_is_forwarded_returned_and_logged() {
    let fixture = Fixture::start(json!({"requestId": {}}), "json");
    let response =
        fixture.get("/", "X-Request-Id: a\r\nX_Request_Id: b\r\nConnection: x-request-id\r\n");
    let id = generated_id(&response);
    assert_eq!(fixture.forwarded(), [id]);
    fixture.wait_for_log(&format!("\"RequestId\":\"{id}\""));
    assert_ne!(generated_id(&fixture.get("/", "")), id);
}

#[test]
fn a_trusted_peers_id_is_kept_if_it_is_well_formed() {
    let fixture = Fixture::start(json!({"requestId": {"trustedIPs": ["127.0.0.1"]}}), "common");
    assert_eq!(fixture.get("/", "X-Request-Id: a-1\r\n").head.header("x-request-id"), Some("a-1"));
    assert_eq!(fixture.forwarded(), ["a-1"]);
    fixture.wait_for_log("ms \"a-1\"\n");
    for value in ["", "<b>", "a\r\nX-Request-Id: b", &"a".repeat(129)] {
        let response = fixture.get("/", &format!("X-Request-Id: {value}\r\n"));
        assert_eq!(fixture.forwarded(), [generated_id(&response)]);
    }
}

#[test]
fn error_pages_show_the_id_unless_the_upstream_sent_them() {
    let fixture = Fixture::start(json!({"requestId": {}}), "json");
    let check = |path: &str, headers: &str, expected: &str| {
        let response = fixture.get(path, headers);
        assert_eq!(
            response.body,
            expected.replace("ID\n", &format!("{}\n", generated_id(&response)))
        );
    };
    check("/missing", "", "404 page not found\nRequest ID: ID\n");
    check("/denied", "Accept-Encoding: gzip\r\n", "Forbidden\nRequest ID: ID\n");
    check("/", "no colon\r\n", "400 Bad Request\nRequest ID: ID\n");
    let response = fixture.get("/file", "");
    assert_eq!(response.body, format!("<p>{}</p>", generated_id(&response)));
    let response = fixture.get("/service", "");
    let request = fixture.received.wait_and_take(1, Duration::from_secs(15)).remove(0);
    assert_eq!(request.path(), format!("/?id={}", generated_id(&response)));
    let lookalike =
        MockReply { status: Some(403), body: Some("Forbidden".into()), ..MockReply::default() };
    fixture.upstream.set_reply_override(Some(lookalike));
    check("/", "", "Forbidden");
}

#[test]
fn request_id_is_disabled_by_default() {
    let fixture = Fixture::start(json!({}), "common");
    assert_eq!(fixture.get("/", "X-Request-Id: <a>\r\n").head.header("x-request-id"), None);
    assert_eq!(fixture.forwarded(), ["<a>"]);
    assert_eq!(fixture.get("/missing", "").body, "404 page not found\n");
    fixture.wait_for_log("ms\n");
}
