//! Recent requests and traffic history, as the API's readers see them.

mod history;
mod in_flight;
mod page;

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

struct Fixture {
    site: RunningProxy,
    _upstream: MockUpstream,
}

/// The `Authorization` values of the API's readers. The users' password is `password`.
const TOKEN: &str = "Bearer secret";
const ANONYMOUS: &str = "";
const VIEWER: &str = "Basic dmlld2VyOnBhc3N3b3Jk";
const LIMITED_EDITOR: &str = "Basic bGltaXRlZDpwYXNzd29yZA==";

impl Fixture {
    fn start() -> Self {
        let upstream =
            MockUpstream::start_plaintext(UpstreamSpec::default(), &RequestLog::default())
                .expect("an upstream");
        let address = upstream.address();
        let hash = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
        let file = format!(
            r#"http:
  routers:
    r: {{rule: Host(`a.test`), service: s, middlewares: [waf]}}
    down: {{rule: Host(`down.test`), service: down}}
    private: {{rule: Host(`private.test`), service: s, observability: {{accessLogs: false}}}}
    admin: {{rule: Host(`admin.test`), service: api@internal, middlewares: [users]}}
  middlewares:
    users: {{basicAuth: {{users: ['viewer:{hash}', 'limited:{hash}']}}}}
    waf: {{waf: {{rules: '', mode: block, directives: ['SecRule ARGS:q "@streq attack" "id:7,phase:1,deny,log"']}}}}
  services:
    s: {{loadBalancer: {{servers: [{{url: 'http://{address}'}}]}}}}
    down: {{loadBalancer: {{servers: [{{url: 'http://kim:horse@127.0.0.1:1'}}]}}}}
"#
        );
        let hosts = json!({"limited": ["down.test"]});
        let site = ferrovia()
            .with_data_dir()
            .web(json!({"requestId": {}, "clientAddress": {"trustedIPs": ["127.0.0.1"]}}))
            .api(json!({"token": "secret", "requests": {"enabled": true}}))
            .api(json!({"editor": {"viewers": ["viewer"], "editors": ["limited"], "hosts": hosts}}))
            .routes(&file)
            .start();
        Self { site, _upstream: upstream }
    }

    /// Sends a request from `192.0.2.<client>`, and returns its ID.
    fn send(&self, client: u8, host: &str, target: &str) -> String {
        let mut connection = self.site.connect();
        let headers =
            format!("X-Forwarded-For: 192.0.2.{client}\r\nCookie: a=horse\r\nAuthorization: horse");
        connection
            .send(format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n\r\n").as_bytes());
        connection
            .read_response()
            .expect("a response")
            .head
            .header("x-request-id")
            .expect("an ID")
            .to_owned()
    }

    fn api(&self, reader: &str, path: &str) -> Value {
        let address = if reader.starts_with("Basic") { self.site.web() } else { self.site.api() };
        let mut connection = RawClientConnection::connect(address).expect("a connection");
        let head = format!(
            "GET /api/{path} HTTP/1.1\r\nHost: admin.test\r\nAuthorization: {reader}\r\n\r\n"
        );
        connection.send(head.as_bytes());
        serde_json::from_str(&connection.read_response().expect("a response").body).expect("JSON")
    }

    fn search(&self, reader: &str, query: &str) -> Value {
        self.api(reader, &format!("requests?{query}"))
    }

    #[track_caller]
    fn wait_for(&self, count: u64) {
        eventually("all requests are listed", || self.search(TOKEN, "")["matched"] == count);
    }

    #[track_caller]
    fn check_rejected(&self, reader: &str, query: &str, message: &str) {
        let found = self.search(reader, query);
        assert!(found["message"].as_str().is_some_and(|it| it.contains(message)), "{found}");
    }
}

#[test]
fn request_search_applies_filters_and_returns_router_and_failure_reason() {
    let proxy = Fixture::start();
    proxy.send(1, "private.test", "/");
    proxy.send(1, "A.Test:80", "/cart");
    proxy.send(1, "a.test", "/cart?q=attack");
    proxy.send(1, "unknown.test", "/");
    let id = proxy.send(200, "down.test", "/");
    proxy.wait_for(4);
    let check = |query: &str, count: u64| {
        assert_eq!(proxy.search(TOKEN, query)["matched"], count, "{query}")
    };
    check("site=https://A.test/x", 2);
    check("site=*.test&status=4XX", 2);
    check("status=errors&waf=false", 2);
    check("client=192.0.2.0/25&path=car", 2);
    check("client=::ffff:192.0.2.200&router=down@file", 1);
    check("reason=no_router_matched&from=2020-01-01T00:00:00Z", 1);
    check("to=2020-01-01T00:00:00Z", 0);
    for query in ["status=5x", "client=me", "limit=1001", "host=a", "id=a&id=b", "id=%"] {
        proxy.check_rejected(TOKEN, query, ": ");
    }

    let failed = &proxy.search(TOKEN, &format!("id=+{id}"))["requests"][0];
    let found = ["status", "routers", "service", "reason"].map(|name| &failed[name]);
    assert_eq!(json!(found), json!([502, ["down@file"], "down@file", "connect_refused"]));
    assert_eq!(failed["failedAttempts"][0]["server"], "http://127.0.0.1:1");
    let all = proxy.search(TOKEN, "");
    assert_eq!(all["topPaths"]["items"][0], json!({"site": "a.test", "path": "/cart", "count": 2}));
    assert_eq!(all["topClients"]["items"][0], json!({"client": "192.0.2.1", "count": 3}));
    assert_eq!(all["topErrors"]["counted"], 3);
}

#[test]
fn credentials_are_neither_shown_nor_searchable() {
    let proxy = Fixture::start();
    let targets = [
        "/?a=horse",
        "/?horse",
        "/a;sid=horse",
        "/a%3Fhorse",
        "/a#horse",
        "/a&key=horse",
        "http://horse:horse@down.test/",
        "/get/http://kim:horse@b/",
        "/reset/horse7",
        "/s/horse%2B4f9a1c77e2b04d5a9c31%2Bhorse",
        "/%zz?horse",
    ];
    for target in targets {
        proxy.send(1, "down.test", target);
    }
    proxy.send(1, "horse:horse@down.test", "/");
    proxy.wait_for(12);
    let all = proxy.search(TOKEN, "").to_string();
    assert!(!all.contains("horse"), "{all}");
    assert_eq!(proxy.search(TOKEN, "path=horse")["matched"], 0);
}

#[test]
fn api_shows_client_ips_only_to_editors_and_hides_paths_from_anonymous_users() {
    let proxy = Fixture::start();
    proxy.send(1, "a.test", "/private?q=attack");
    proxy.send(2, "down.test", "/");
    proxy.wait_for(2);
    let check = |reader: &str, path: &str, expected: [bool; 3]| {
        let text = proxy.api(reader, path).to_string();
        assert_eq!(
            ["/private", "192.0.2.1", "192.0.2.2"].map(|it| text.contains(it)),
            expected,
            "{text}"
        );
    };
    check(TOKEN, "requests", [true, true, true]);
    check(LIMITED_EDITOR, "requests", [true, false, true]);
    check(VIEWER, "requests", [true, false, false]);
    check(ANONYMOUS, "requests", [false; 3]);
    check("Bearer wrong", "requests", [false; 3]);
    check(TOKEN, "http/middlewares/waf@file", [true, true, false]);
    check(VIEWER, "http/middlewares/waf@file", [true, false, false]);
    check(LIMITED_EDITOR, "http/middlewares", [true, false, false]);
    assert_eq!(proxy.search(LIMITED_EDITOR, "client=192.0.2.1")["matched"], 0);
    assert_eq!(proxy.search(LIMITED_EDITOR, "client=0.0.0.0/0")["matched"], 1);
    proxy.check_rejected(VIEWER, "client=192.0.2.1", "editor role");
    proxy.check_rejected(ANONYMOUS, "client=192.0.2.1", "editor role");
    proxy.check_rejected(ANONYMOUS, "path=priv", "authentication");

    proxy.site.reload_with(json!({"api": {"requests": {"enabled": null, "anonymousPaths": true}}}));
    check(ANONYMOUS, "requests", [true, false, false]);
}

#[test]
fn turning_recording_off_discards_the_requests() {
    let proxy = Fixture::start();
    proxy.send(1, "a.test", "/before");
    proxy.wait_for(1);
    proxy.site.reload_with(json!({"api": {"requests": {"enabled": false}}}));
    proxy.send(1, "a.test", "/while-off");
    proxy.check_rejected(TOKEN, "", "api.requests.enabled");
    proxy.site.reload_with(json!({"api": {"requests": {"enabled": true}}}));
    proxy.send(1, "a.test", "/after");
    proxy.wait_for(1);
    assert_eq!(proxy.search(TOKEN, "")["requests"][0]["path"], "/after");
}
