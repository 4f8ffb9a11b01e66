//! The HTTP cache, as seen by clients, upstreams and operators.

mod guards;
mod other_steps;
mod sides;

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::running_proxy::{RunningProxy, get, status_and_body};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

/// A site with a cache before one server.
struct Stage {
    site: RunningProxy,
    server: MockUpstream,
}

impl Stage {
    /// Starts with these options of the cache.
    fn start(options: &str, reply: MockReply) -> Self {
        let spec = UpstreamSpec { name: "a".to_owned(), reply: vec![reply], ..Default::default() };
        let server =
            MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
        let file = file(&server, options, "");
        Self { site: ferrovia().api(json!({"token": "s3cret"})).routes(&file).start(), server }
    }

    /// The status, `X-Cache-Status` and the body of an answer.
    fn send(&self, method: &str, path: &str, fields: &str) -> (String, String, String) {
        let mut connection = self.site.connect();
        let request = format!("{method} {path} HTTP/1.1\r\nHost: a.org\r\n{fields}\r\n");
        connection.send(request.as_bytes());
        let response = connection.read_raw_response(method, b"", b"");
        let outcome = response.head.as_ref().and_then(|head| head.header("X-Cache-Status"));
        let outcome = outcome.unwrap_or_default().to_owned();
        let (status, body) = status_and_body(&response);
        (status, outcome, body)
    }

    #[track_caller]
    fn check(&self, path: &str, outcome: &str) {
        let (status, found, body) = self.send("GET", path, "");
        assert_eq!((&*status, &*found), ("200", outcome), "{path}: {body}");
    }

    /// Orders the cache to forget something; gives how many responses it had.
    #[track_caller]
    fn purge(&self, order: &str) -> u64 {
        let mut connection = RawClientConnection::connect(self.site.api()).expect("a connection");
        let request = format!(
            "POST /api/http/middlewares/fast@file/purge HTTP/1.1\r\nHost: api.org\r\n\
             Authorization: Bearer s3cret\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{order}",
            order.len()
        );
        connection.send(request.as_bytes());
        let (status, body) = status_and_body(&connection.read_raw_response("POST", b"", b""));
        assert_eq!(status, "200", "{body}");
        let body: Value = serde_json::from_str(&body).expect("JSON");
        body["forgotten"].as_u64().expect("a number")
    }

    fn cache(&self) -> Value {
        let path = "/api/http/middlewares/fast@file";
        let (status, body) = get(self.site.api(), "api.org", path);
        assert_eq!(status, "200", "{body}");
        serde_json::from_str::<Value>(&body).expect("JSON")["cache"].clone()
    }
}

fn file(server: &MockUpstream, options: &str, more: &str) -> String {
    format!(
        "http:\n  middlewares: {{fast: {{httpCache: {{{options}}}}}}}\n  routers:\n    r: {{rule: \
         \"Host(`a.org`)\", service: s, middlewares: [fast]}}\n{more}  services:\n    s: \
         {{loadBalancer: {{servers: [{{url: \"http://{}\"}}]}}}}\n",
        server.address()
    )
}

fn good(fields: &[&str]) -> MockReply {
    let headers = ["Cache-Control: max-age=60"].iter().chain(fields);
    MockReply { headers: headers.map(|&field| field.to_owned()).collect(), ..MockReply::default() }
}

#[test]
fn concurrent_misses_are_coalesced_into_one_upstream_request() {
    for body_bytes in [20, 300_000] {
        let reply = MockReply { delay_ms: 300, body_bytes: Some(body_bytes), ..good(&[]) };
        let stage = Stage::start("", reply);
        thread::scope(|scope| {
            for _ in 0..30 {
                scope.spawn(|| {
                    let (status, _, body) = stage.send("GET", "/", "");
                    assert_eq!((&*status, body.len()), ("200", body_bytes));
                });
            }
        });
        assert_eq!(stage.server.request_count(), 1);
        let (status, _, body) = stage.send("GET", "/", "Range: bytes=5-9\r\n");
        assert_eq!((&*status, body.len()), ("206", 5));
        assert_eq!(stage.server.request_count(), 1);
    }
}

#[test]
fn responses_outlive_a_reload_that_does_not_change_the_cache() {
    let mut stage = Stage::start("maxTtl: 100", good(&[]));
    stage.check("/", "MISS");
    let more = "    other: {rule: \"Host(`b.org`)\", service: s}\n";
    stage.site.apply_file("r.yml", &file(&stage.server, "maxTtl: 100", more));
    stage.site.wait_for_config(&["other@file"], &[]);
    stage.check("/", "HIT");
}

#[test]
fn playback_sessions_and_addresses_of_anonymous_clients_share_a_response() {
    let stage = Stage::start("", good(&[]));
    let check = |name: &str, is_shared: bool| {
        let outcome =
            |value| stage.send("GET", &format!("/{name}"), &format!("{name}: {value}\r\n")).1;
        assert_eq!([1, 2].map(|value| outcome(value) == "HIT"), [false, is_shared], "{name}");
    };
    for name in ["X-Playback-Session-Id", "CMCD-Session", "Remote-Addr", "Remote-Host"] {
        check(name, true);
    }
    check("X-Session-Id", false);
    check("Remote-User", false);
}

#[test]
fn responses_are_purged_by_url_and_by_tag() {
    let stage = Stage::start("purgeFrom: [127.0.0.1]", good(&["Surrogate-Key: shop all"]));
    stage.check("/a?b=c", "MISS");
    stage.check("/a/d", "MISS");
    assert_eq!(stage.purge(r#"{"urls": ["http://a.org/a?b=c"]}"#), 1);
    stage.check("/a?b=c", "MISS");
    stage.check("/a/d", "HIT");
    assert_eq!(stage.purge(r#"{"tags": ["shop"]}"#), 2);
    stage.check("/a/d", "MISS");
    assert_eq!(stage.send("PURGE", "/a/d", "").2, "forgotten: 1\n");
    stage.check("/a/d", "MISS");
    assert_eq!(stage.purge(r#"{"all": true}"#), 1);
}

#[test]
fn stale_response_is_served_during_revalidation_and_errors() {
    let reply =
        MockReply { headers: vec!["Cache-Control: max-age=0".to_owned()], ..MockReply::default() };
    let stage = Stage::start("staleWhileRevalidate: 60s, staleIfError: 60s", reply);
    stage.check("/", "MISS");
    stage.check("/", "HIT");
    eventually("the server is asked again", || stage.server.request_count() == 2);
    let Stage { site, server } = stage;
    let stage = Stage {
        site,
        server: {
            server.set_reply_override(Some(failing()));
            server
        },
    };
    // More than `staleWhileRevalidate` is not needed here: the answer comes at once.
    stage.check("/", "HIT");
    stage.check("/", "HIT");
}

fn failing() -> MockReply {
    MockReply { status: Some(503), ..MockReply::default() }
}

#[test]
fn cache_statistics_report_hits_misses_entries_and_bytes() {
    let stage = Stage::start("", good(&[]));
    stage.check("/", "MISS");
    stage.check("/", "HIT");
    stage.check("/", "HIT");
    let cache = stage.cache();
    let requests = &cache["requests"];
    assert_eq!((requests["hit"].as_u64(), requests["miss"].as_u64()), (Some(2), Some(1)));
    assert_eq!(cache["responses"], 1);
    assert!(cache["bytes"].as_u64() < Some(4096), "{cache}");
}

#[test]
fn uncacheable_requests_are_not_serialized_by_coalescing() {
    let reply = MockReply {
        delay_ms: 200,
        headers: vec!["Cache-Control: private".to_owned()],
        ..MockReply::default()
    };
    let stage = Stage::start("", reply);
    let started = std::time::Instant::now();
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| stage.check("/", "BYPASS"));
        }
    });
    // One after the other they would take four seconds.
    assert!(started.elapsed() < Duration::from_secs(3));
}
