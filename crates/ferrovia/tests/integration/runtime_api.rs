//! Runtime changes through the API: what can be changed, by which clients, and how it is reported.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::running_proxy::{RunningProxy, get, status_and_body};
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

const AUTHORIZED: &str = "Authorization: Bearer s3cret\r\nContent-Type: application/json\r\n";

/// Two servers behind one sticky service.
struct Stage {
    site: RunningProxy,
    a: MockUpstream,
    b: MockUpstream,
}

impl Stage {
    fn start(token: Option<&str>) -> Self {
        let start = |name: &str| {
            let spec = UpstreamSpec { name: name.to_owned(), ..UpstreamSpec::default() };
            MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
        };
        let (a, b) = (start("a"), start("b"));
        let file = file(&a, &b, "PathPrefix(`/`)");
        Self { site: ferrovia().api(json!({"token": token})).routes(&file).start(), a, b }
    }

    /// Sends an order with these header fields; gives status and body.
    fn order(&self, fields: &str, body: &str) -> (String, String) {
        let mut connection = RawClientConnection::connect(self.site.api()).expect("a connection");
        let length = body.len();
        let request = format!(
            "POST /api/http/services/s@file/servers HTTP/1.1\r\nHost: api.org\r\n{fields}\
             Content-Length: {length}\r\n\r\n{body}"
        );
        connection.send(request.as_bytes());
        status_and_body(&connection.read_raw_response("POST", b"", b""))
    }

    /// Orders a server to do something.
    #[track_caller]
    fn obeyed(&self, server: &MockUpstream, member: &str) -> Value {
        let body = format!("{{\"url\": \"http://{}\", {member}}}", server.address());
        let (status, body) = self.order(AUTHORIZED, &body);
        assert_eq!(status, "200", "{body}");
        serde_json::from_str(&body).expect("JSON")
    }

    /// The names of the servers that answer so many new clients.
    fn answers(&self, requests: usize) -> String {
        let mut names: Vec<String> = (0..requests).map(|_| self.site.get("r", "/").1).collect();
        names.sort();
        names.concat()
    }

    /// The name of the server that a client with this cookie gets.
    fn with_cookie(&self, cookie: &str) -> String {
        let mut connection = self.site.connect();
        let request = format!("GET / HTTP/1.1\r\nHost: r\r\nCookie: {cookie}\r\n\r\n");
        connection.send(request.as_bytes());
        status_and_body(&connection.read_raw_response("GET", b"", b"")).1
    }

    /// The cookie of a client that is served by this server.
    fn cookie_of(&self, name: &str) -> String {
        for _ in 0..10 {
            let mut connection = self.site.connect();
            connection.send(b"GET / HTTP/1.1\r\nHost: r\r\n\r\n");
            let response = connection.read_raw_response("GET", b"", b"");
            let head = response.head.as_ref().expect("an answer");
            let cookie = head.header("Set-Cookie").expect("a cookie").split(';').next();
            if status_and_body(&response).1 == name {
                return cookie.expect("a pair").to_owned();
            }
        }
        panic!("no answer of {name}")
    }

    fn api(&self, path: &str) -> Value {
        let (status, body) = get(self.site.api(), "api.org", path);
        assert_eq!(status, "200", "{path}: {body}");
        serde_json::from_str(&body).expect("JSON")
    }

    fn status_of(&self, server: &MockUpstream) -> Value {
        let service = self.api("/api/http/services/s@file");
        service["serverStatus"][format!("http://{}", server.address())].clone()
    }
}

fn file(a: &MockUpstream, b: &MockUpstream, rule: &str) -> String {
    let servers = [a, b].map(|server| format!("{{url: \"http://{}\"}}", server.address()));
    format!(
        "http:\n  routers:\n    r: {{rule: \"{rule}\", service: s}}\n  services:\n    s: \
         {{loadBalancer: {{servers: [{}], sticky: {{cookie: {{name: kept}}}}}}}}\n",
        servers.join(", ")
    )
}

#[test]
fn a_draining_server_keeps_its_clients_and_gets_no_new_ones() {
    let mut stage = Stage::start(Some("s3cret"));
    let (of_a, of_b) = (stage.cookie_of("a"), stage.cookie_of("b"));
    let shown = stage.obeyed(&stage.b, "\"state\": \"drain\"");
    assert_eq!(shown[1]["state"], "drain");
    assert_eq!((&shown[0]["status"], &shown[1]["status"]), (&json!("UP"), &json!("DRAIN")));
    assert_eq!(stage.status_of(&stage.b), "DRAIN");
    assert_eq!(stage.answers(4), "aaaa");
    assert_eq!((stage.with_cookie(&of_a), stage.with_cookie(&of_b)), ("a".into(), "b".into()));

    // A reload that does not touch the server leaves its orders.
    stage.site.apply_file("r.yml", &file(&stage.a, &stage.b, "Host(`r`)"));
    stage.site.wait_for_config(&["Host(`r`)"], &[]);
    assert_eq!(stage.answers(4), "aaaa");
    assert_eq!(stage.with_cookie(&of_b), "b");

    stage.obeyed(&stage.b, "\"state\": \"maint\"");
    assert_eq!(stage.status_of(&stage.b), "MAINT");
    assert_eq!(stage.with_cookie(&of_b), "a");
    stage.obeyed(&stage.b, "\"state\": \"ready\"");
    assert_eq!(stage.status_of(&stage.b), "UP");
    assert_eq!(stage.answers(4), "aabb");
}

#[test]
fn server_overrides_survive_a_control_plane_restart() {
    let stage = Stage::start(Some("s3cret"));
    stage.obeyed(&stage.b, "\"state\": \"drain\"");
    // Another answer of ping needs other internal services, and so another control plane.
    stage.site.reload_with(json!({"ping": {"terminatingStatusCode": 200}}));
    assert_eq!(stage.status_of(&stage.b), "DRAIN");
    assert_eq!(stage.answers(4), "aaaa");
}

#[test]
fn weight_override_applies_at_runtime_and_survives_a_reload() {
    let mut stage = Stage::start(Some("s3cret"));
    let of_b = stage.cookie_of("b");
    let shown = stage.obeyed(&stage.a, "\"weight\": 3");
    assert_eq!((&shown[0]["weight"], &shown[0]["configuredWeight"]), (&json!(3), &json!(1)));
    assert_eq!(stage.answers(8), "aaaaaabb");
    stage.obeyed(&stage.b, "\"weight\": 0");
    assert_eq!(stage.answers(4), "aaaa");
    assert_eq!(stage.with_cookie(&of_b), "b", "who is there may stay");
    stage.site.apply_file("r.yml", &file(&stage.a, &stage.b, "Host(`r`)"));
    stage.site.wait_for_config(&["Host(`r`)"], &[]);
    assert_eq!(stage.answers(4), "aaaa");
    stage.obeyed(&stage.b, "\"weight\": null");
    stage.obeyed(&stage.a, "\"weight\": null");
    assert_eq!(stage.answers(4), "aabb");
}

#[test]
fn server_override_requires_the_token_and_a_valid_body() {
    let stage = Stage::start(Some("s3cret"));
    let url = format!("http://{}", stage.b.address());
    let drain = format!("{{\"url\": \"{url}\", \"state\": \"drain\"}}");
    let json = "Content-Type: application/json\r\n";
    let wrong = format!("Authorization: Bearer s3cre\r\n{json}");
    let foreign = format!("{AUTHORIZED}Origin: http://evil.org\r\n");
    let check = |fields: &str, body: &str, expected: &str| {
        assert_eq!(stage.order(fields, body).0, expected, "{fields}{body}");
    };
    check(json, &drain, "401");
    check(&wrong, &drain, "401");
    check(&foreign, &drain, "403");
    check("Authorization: Bearer s3cret\r\n", &drain, "415");
    check(AUTHORIZED, "", "400");
    check(AUTHORIZED, &format!("{{\"url\": \"{url}\"}}"), "400");
    check(AUTHORIZED, &drain.replace("drain", "sleep"), "400");
    check(AUTHORIZED, &drain.replace("state", "stat"), "400");
    check(AUTHORIZED, &drain.replace("127.0.0.1", "127.0.0.2"), "404");
    check(AUTHORIZED, &format!("{{\"url\": \"{}\"}}", "x".repeat(70_000)), "413");
    assert_eq!(stage.answers(4), "aabb");
}

#[test]
fn writes_get_403_if_no_token_is_configured() {
    let stage = Stage::start(None);
    let (status, body) = stage.order(AUTHORIZED, "{}");
    assert_eq!(status, "403");
    assert!(body.contains("api.token"), "{body}");
}

/// A stream of events, read line by line.
struct Events(BufReader<TcpStream>);

impl Events {
    fn listen(stage: &Stage, fields: &str) -> Self {
        let mut stream = TcpStream::connect(stage.site.api()).expect("a connection");
        stream.set_read_timeout(Some(Duration::from_secs(15))).expect("a valid time");
        let request = format!("GET /api/events HTTP/1.0\r\nHost: api.org\r\n{fields}\r\n");
        stream.write_all(request.as_bytes()).expect("a request");
        Self(BufReader::new(stream))
    }

    /// Reads to the next event of a kind: its id and what it says.
    #[track_caller]
    fn next(&mut self, kind: &str) -> (String, Value) {
        let (mut id, mut is_wanted) = (String::new(), false);
        loop {
            let mut line = String::new();
            let read = self.0.read_line(&mut line).expect("an event in time");
            assert_ne!(read, 0, "the stream ended before an event {kind}");
            let line = line.trim_end();
            if let Some(text) = line.strip_prefix("id: ") {
                id = text.to_owned();
            } else if let Some(text) = line.strip_prefix("event: ") {
                is_wanted = text == kind;
            } else if let Some(text) = line.strip_prefix("data: ").filter(|_| is_wanted) {
                return (id, serde_json::from_str(text).expect("JSON"));
            }
        }
    }
}

#[test]
fn event_stream_sends_changes_and_resumes_from_last_event_id() {
    let mut stage = Stage::start(Some("s3cret"));
    let mut events = Events::listen(&stage, "");
    let (start, _) = events.next("hello");
    stage.obeyed(&stage.b, "\"state\": \"drain\"");
    let (_, health) = events.next("health");
    assert_eq!((&health["status"], &health["before"]), (&json!("DRAIN"), &json!("UP")));
    assert_eq!(health["service"], "s@file");

    stage.site.replace_file("r.yml", &file(&stage.a, &stage.b, "Host(`r`)"));
    let (_, configuration) = events.next("configuration");
    let expected = json!([
        {"kind": "router", "name": "r@file", "change": "changed", "status": "enabled"}
    ]);
    assert_eq!((&configuration["objects"], &configuration["changed"]), (&expected, &json!(1)));

    stage.site.replace_file("r.yml", &file(&stage.a, &stage.b, "Hots(`r`)"));
    let (_, diagnostics) = events.next("diagnostics");
    assert_eq!(diagnostics["found"], 1);
    let shown = stage.api("/api/diagnostics");
    let excerpt = shown[0]["excerpt"].as_str().expect("an excerpt");
    assert!(excerpt.contains("Hots(`r`)") && excerpt.contains('^'), "{excerpt}");
    assert_eq!(shown[0]["place"]["line"], 3);

    let mut again = Events::listen(&stage, &format!("Last-Event-ID: {start}\r\n"));
    assert_eq!(again.next("health").1["status"], "DRAIN");
    assert_eq!(again.next("configuration").1["changed"], 1);
    let mut lost = Events::listen(&stage, "Last-Event-ID: 0-1\r\n");
    lost.next("reset");

    // Nobody waits for streams of events when the process ends.
    stage.site.signal("TERM");
    let mut rest = Vec::new();
    events.0.read_to_end(&mut rest).expect("an orderly end");
    eventually("the process has ended", || !stage.site.is_running());
}

#[test]
fn password_with_a_space_in_a_url_is_redacted() {
    let routes = "http:
  routers:
    r: {rule: 'Host(`a.test`)', service: s, middlewares: [login]}
    other: {rule: 'Host(`b.test`)', service: s}
  middlewares: {login: {forwardAuth: {address: 'http://ann:open sesame@127.0.0.1:1/auth'}}}
  services: {s: {loadBalancer: {servers: [{url: 'http://ann:open sesame@127.0.0.1:1/app'}]}}}";
    let proxy = ferrovia().routes(routes).start();
    let (_, shown) = get(proxy.api(), "localhost", "/api/rawdata");
    assert!(shown.contains("//***@127.0.0.1:1/auth") && shown.contains("//***@127.0.0.1:1/app"));
    assert!(!shown.contains("sesame"), "{shown}");
    assert!(!proxy.log().contains("sesame"), "{}", proxy.log());
    for message in ["http://a.test:80: s@file has failed", "http://a.test: s@file has failed"] {
        assert_eq!(config::redacted_url(message), message);
    }
}
