//! What a cache still shares among other middlewares, and how it explains the rest.

use serde_json::{Value, json};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use super::{Stage, good};
use crate::binary::{ferrovia, ferrovia_command};

#[test]
fn front_controller_keeps_each_page_until_that_page_is_written() {
    let rewrite = json!({"replacePath": {"path": "/index.php"}});
    let stage = start(&["other", "fast"], &rewrite, vec![good(&[])]);
    // More pages than one URL may have variants.
    for outcome in ["MISS", "HIT"] {
        (0..40).for_each(|number| stage.check(&format!("/{number}"), outcome));
    }
    stage.send("POST", "/0", "");
    assert_eq!(stage.send("PURGE", "/1", "").2, "forgotten: 1\n");
    assert_eq!(stage.purge(r#"{"urls": ["http://a.org/index.php"]}"#), 38);
}

#[test]
fn location_invalidates_only_its_own_page_in_any_form() {
    let check = |location: &str, outcome: &str| {
        let redirect = reply("/blog/comments", 303, &[&format!("Location: {location}")]);
        let stage = start(&["fast"], &Value::Null, vec![redirect, good(&[])]);
        stage.check("/blog/th%C3%A9?page=2", "MISS");
        stage.send("POST", "/blog/comments", "");
        assert_eq!(stage.send("GET", "/blog/th%C3%A9?page=2", "").1, outcome, "{location}");
    };
    check("../blog/thé?page=2#new", "MISS");
    check("https://b.org/blog/th%C3%A9?page=2", "HIT");
}

#[test]
fn fixed_header_in_vary_keeps_its_hits() {
    let fixed = json!({"headers": {"customRequestHeaders": {"X-Site": "a"}}});
    let stage = start(&["fast", "other"], &fixed, vec![good(&["Vary: X-Site"])]);
    stage.check("/", "MISS");
    stage.check("/", "HIT");
}

#[test]
fn error_page_is_cached_only_if_the_error_is() {
    let errors = json!({"errors": {"status": ["404"], "service": "s", "query": "/page"}});
    let replies = vec![
        reply("/gone", 404, &["Cache-Control: max-age=60"]),
        reply("/not-yet", 404, &[]),
        good(&[]),
    ];
    let stage = start(&["fast", "other"], &errors, replies);
    let outcomes = ["/gone", "/gone", "/not-yet", "/not-yet"].map(|it| stage.send("GET", it, "").1);
    assert_eq!(outcomes, ["MISS", "HIT", "BYPASS", "BYPASS"]);
    check_explanation(
        &stage,
        "/not-yet",
        "it replaces or includes a response that is not cacheable",
    );
}

#[test]
fn denial_by_a_later_filter_is_not_cached() {
    let filter = json!({"blockpath": {"regex": ["^/"]}});
    let stage = start(&["fast", "other"], &filter, vec![good(&[])]);
    assert_eq!([(); 2].map(|()| stage.send("GET", "/", "").1), ["BYPASS"; 2]);
}

#[test]
fn explain_tells_why_a_response_is_not_stored() {
    let check = |middleware: Value, expected: &str| {
        check_explanation(&start(&["fast", "other"], &middleware, Vec::new()), "/", expected);
    };
    check(json!({"ipAllowList": {"sourceRange": ["10.0.0.1"]}}), "other@file checks access later");
    check(json!({"passTLSClientCert": {"pem": true}}), "for a client certificate only if");
    let headers = |option: &str| json!({"headers": {option: {"X-Client": "{client}"}}});
    check(headers("setRequestHeaders"), "whose Vary has x-client");
    check(headers("setResponseHeaders"), "depend on the client's address");
}

#[track_caller]
fn check_explanation(stage: &Stage, path: &str, expected: &str) {
    let (url, api) = (format!("http://a.org{path}"), format!("http://{}", stage.site.api()));
    let output = ferrovia_command()
        .args(["explain", &url, "--json", "--url", &api, "--oauth2-bearer=s3cret"])
        .output();
    let output = output.expect("the program runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(text.contains(expected), "{text}");
}

fn reply(path: &str, status: u16, headers: &[&str]) -> MockReply {
    let headers = headers.iter().map(|&header| header.to_owned()).collect();
    MockReply { path: Some(path.to_owned()), status: Some(status), headers, ..MockReply::default() }
}

fn start(middlewares: &[&str], other: &Value, reply: Vec<MockReply>) -> Stage {
    let spec = UpstreamSpec { name: "a".to_owned(), reply, ..Default::default() };
    let server = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    let cache = json!({"purgeFrom": ["127.0.0.1"], "defaultTtlByCode": {"403": "1m"}});
    let routes = json!({"http": {
        "routers": {"r": {"rule": "Host(`a.org`)", "service": "s", "middlewares": middlewares}},
        "middlewares": {"fast": {"httpCache": cache}, "other": other},
        "services": {"s": {"loadBalancer": {"servers": [{"url": format!("http://{}", server.address())}]}}},
    }});
    let proxy = ferrovia().api(json!({"token": "s3cret"})).routes(&format!("{routes:#}"));
    Stage { site: proxy.start(), server }
}
