//! Tests of the previews of all middleware types, through [`build`](crate::build).

use std::sync::Arc;

use config::dynamic::Middleware;
use exchange::{BuiltMiddleware, Exchange, PreviewOutcome, Stage};
use http::HeaderValue;
use http::header::AUTHORIZATION;

use crate::build;
use crate::fixture::{FakeBuildContext, exchange};

fn build_stage(settings: &str) -> Stage {
    let settings: Middleware = serde_json::from_str(settings).expect("good settings");
    let name: Arc<str> = "m@file".into();
    match build(&name, &settings, &mut FakeBuildContext::default()) {
        Ok(Some(BuiltMiddleware::Stage(stage))) => stage,
        Ok(Some(BuiltMiddleware::PerOwner(maker))) => maker(exchange::ChainOwner::Router("r@file")),
        Ok(_) => panic!("no stage"),
        Err(finding) => panic!("{finding:?}"),
    }
}

fn format_preview(stage: &Stage, exchange: &mut Exchange) -> String {
    let preview = stage.preview(exchange);
    let outcome = match preview.outcome {
        PreviewOutcome::Passes => "passes".to_owned(),
        PreviewOutcome::MayPass => "may pass".to_owned(),
        PreviewOutcome::Answers(response) => response.status.as_u16().to_string(),
    };
    format!("{outcome}: {}", preview.description)
}

/// Expects what is said of `GET http://a.org/api/x` from 192.0.2.7.
fn assert_preview(settings: &str, expected: &str) {
    assert_eq!(
        format_preview(&build_stage(settings), &mut exchange("GET", "http://a.org/api/x")),
        expected
    );
}

#[test]
fn request_preview_runs_rewrite_and_redirect_middlewares_without_adding_a_note() {
    assert_preview(r#"{"addPrefix": {"prefix": "/a"}}"#, "passes: ");
    assert_preview(r#"{"stripPrefix": {"prefixes": ["/api"]}}"#, "passes: ");
    assert_preview(r#"{"replacePath": {"path": "/a"}}"#, "passes: ");
    assert_preview(r#"{"redirectScheme": {"scheme": "https"}}"#, "302: ");
    assert_preview(r#"{"passTLSClientCert": {"pem": true}}"#, "passes: ");
    assert_preview(r#"{"grpcWeb": {}}"#, "passes: ");
    assert_preview(r#"{"requestHeaderModifier": {"set": {"X-A": "b"}}}"#, "passes: ");
    assert_preview(r#"{"URLRewrite": {"path": "/a"}}"#, "passes: ");
    assert_preview(r#"{"requestRedirect": {"hostname": "b.org"}}"#, "302: ");
    let mut request_exchange = exchange("GET", "http://a.org/api/x");
    format_preview(
        &build_stage(r#"{"stripPrefix": {"prefixes": ["/api"]}}"#),
        &mut request_exchange,
    );
    assert_eq!(request_exchange.request.path(), "/x");
}

#[test]
fn denials_include_a_reason() {
    assert_preview(
        r#"{"ipAllowList": {"sourceRange": ["10.0.0.0/8", "10.0.0.1"]}}"#,
        "403: the client IP is 192.0.2.7, the peer address; allowed: 10.0.0.0/8, 10.0.0.1",
    );
    assert_preview(
        r#"{"ipAllowList": {"sourceRange": ["10.0.0.0/8"], "ipStrategy": {"depth": 2}}}"#,
        "403: the client IP would be entry 2 from the right in X-Forwarded-For, but there is none; allowed: 10.0.0.0/8",
    );
    assert_preview(
        r#"{"headers": {"allowedHosts": ["b.org"]}}"#,
        "500: the host is not in allowedHosts",
    );
    assert_preview(
        r#"{"basicAuth": {"users": ["ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="]}}"#,
        "401: the request has no Basic credentials",
    );
    assert_preview(
        r#"{"digestAuth": {"users": ["ann:traefik:a2688e031edb4be6a3797f3882655c05"]}}"#,
        "401: the request has no Digest credentials",
    );
    assert_preview(r#"{"inFlightReq": {}}"#, "429: 0 requests are in flight, and the limit is 0");
}

#[test]
fn preview_describes_effect_of_middlewares_that_allow_the_request() {
    assert_preview(
        r#"{"bandwidthLimit": {"download": "2k", "burst": "1Ki"}}"#,
        "passes: limits downloads to 2000 bytes/s per client IP, after a burst of 1024 bytes",
    );
    assert_preview(
        r#"{"ipWhiteList": {"sourceRange": ["192.0.2.0/24"]}}"#,
        "passes: allows the request (the client IP is 192.0.2.7, the peer address)",
    );
    assert_preview(
        r#"{"headers": {"customResponseHeaders": {"X-A": "b"}}}"#,
        "passes: modifies response headers",
    );
    assert_preview(
        r#"{"errors": {"status": ["404", "500-599"], "service": "pages"}}"#,
        "passes: serves an error page for status 404, 500-599",
    );
    assert_preview(
        r#"{"retry": {"attempts": 3, "status": ["503"]}}"#,
        "passes: tries up to 3 times on connection errors and on 503",
    );
    assert_preview(
        r#"{"circuitBreaker": {"expression": "NetworkErrorRatio() > 0.3"}}"#,
        "passes: returns 503 while the upstream is failing",
    );
    assert_preview(
        r#"{"buffering": {}}"#,
        "passes: buffers the complete request and response bodies",
    );
    assert_preview(
        r#"{"compress": {}}"#,
        "passes: does not compress, because the client does not request it",
    );
    assert_preview(
        r#"{"contentType": {}}"#,
        "passes: detects the response's content type if it has none",
    );
}

#[test]
fn external_dependencies_are_named_but_not_called() {
    assert_preview(
        r#"{"forwardAuth": {"address": "http://me:secret@auth.org/verify"}}"#,
        "may pass: calls http://auth.org/verify, which is not simulated",
    );
    assert_preview(
        r#"{"rateLimit": {"average": 5, "redis": {}}}"#,
        "may pass: allows at most 5 requests per 1s (burst 1) per client IP, counted in Redis",
    );
}

#[test]
fn preview_consumes_no_rate_limit_tokens() {
    let stage = build_stage(r#"{"rateLimit": {"average": 1, "period": "1h"}}"#);
    let passes = "passes: allows at most 1 request per 1h0m0s (burst 1) per client IP";
    let request_exchange = || exchange("GET", "http://a.org/");
    assert_eq!(format_preview(&stage, &mut request_exchange()), passes);
    assert_eq!(format_preview(&stage, &mut request_exchange()), passes);
    let Stage::Async { middleware, .. } = &stage else { panic!("it waits") };
    let answer =
        crate::fixture::run_async_request_phase(&**middleware, &mut request_exchange(), &mut None);
    assert!(answer.is_none());
    let refuses = "429: the limit of 1 request per 1h0m0s (burst 1) per client IP is exceeded";
    assert_eq!(format_preview(&stage, &mut request_exchange()), refuses);
}

#[test]
fn request_preview_describes_respond_rewrite_location_and_replace_text() {
    assert_preview(r#"{"respond": {"status": 410}}"#, "410: ");
    assert_preview(
        r#"{"respond": {"close": true}}"#,
        "444: closes the connection without a response",
    );
    assert_preview(
        r#"{"rewriteLocation": {"rules": [{"prefix": "http://app/", "replacement": "/"}]}}"#,
        "passes: rewrites the Location header of redirects",
    );
    assert_preview(
        r#"{"replaceText": {"rules": [{"text": "a", "replacement": "b"}]}}"#,
        "passes: replaces text in responses of text/html",
    );
}

/// `{"sub": "ann", "groups": ["staff"], "exp": 4102444800}`, signed with the secret below.
const TOKEN: &str = "Bearer eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4iLCJncm91cHMiOlsic3RhZmYiXSwiZXhwIjo0MTAyNDQ0ODAwfQ.\
                     vR1SLjIcX92OMw8XcdCLPq0tEAOWpXg1xv8RLyLOS8c";

#[test]
fn failing_jwt_claim_is_named() {
    let says = |claims: &str, token: Option<&'static str>| {
        let jwt = serde_json::json!({"jwt": {
            "signingSecret": "0123456789abcdef0123456789abcdef",
            "claims": claims,
        }});
        let mut request_exchange = exchange("GET", "http://a.org/api/x");
        if let Some(token) = token {
            request_exchange.request.headers.insert(AUTHORIZATION, HeaderValue::from_static(token));
        }
        format_preview(&build_stage(&jwt.to_string()), &mut request_exchange)
    };
    assert_eq!(says("", None), "401: the request has no token");
    assert_eq!(
        says("Contains(`groups`, `staff`)", Some(TOKEN)),
        "passes: the user is authenticated"
    );
    assert_eq!(
        says("Equals(`sub`, `ann`) && Contains(`groups`, `ops`)", Some(TOKEN)),
        "403: the claims do not satisfy Contains(`groups`, `ops`)",
    );
}
