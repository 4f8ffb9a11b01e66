//! Downloads that an application authorizes with `X-Accel-Redirect`.

use serde_json::json;
use testkit::client::{CompleteResponse, status_code};
use testkit::running_proxy::get;
use testkit::wait::eventually;

use super::Application;
use crate::binary::{ferrovia, start_proxy};

const DOWNLOAD: &str = "<?php
http_response_code(201);
header('X-Accel-Redirect: ' . $_SERVER['HTTP_X_TO']);
header('Content-Type: application/pdf');
header('Content-Disposition: attachment');
header('Set-Cookie: a=1');
header('X-Internal: 1');
echo 'discarded';";

fn start() -> Option<Application> {
    let mut app = Application::start("", "", "")?;
    app.write("download.php", DOWNLOAD);
    app.write("../private/a é.txt", "0123456789");
    app.restart(
        ferrovia(),
        "http:
  routers: {r: {rule: PathPrefix(`/`), service: app, middlewares: [cached]}}
  middlewares: {cached: {httpCache: {defaultTtl: 1h}}}
  services:
    app: {files: {root: 'ROOT', scripts: php}}
    php: {loadBalancer: {servers: PHP, accelRedirect: [{prefix: /in/, service: private}, {prefix: /again/, service: again}]}}
    private: {files: {root: 'ROOT/../private'}}
    again: {answer: {status: 200, headers: {X-Accel-Redirect: /again/}}}",
    );
    Some(app)
}

fn request(method: &str, to: &str, fields: &str) -> String {
    format!("{method} /download.php HTTP/1.1\r\nHost: a.org\r\nX-To: {to}\r\n{fields}\r\n")
}

#[track_caller]
fn check(app: &Application, request: &str, status: u16) -> CompleteResponse {
    let response = app.send(request);
    assert_eq!(response.status, status, "{request}");
    assert_eq!(response.head.header("x-accel-redirect"), None, "{request}");
    response
}

const FILE: &str = "/in/a%20%C3%A9.txt";

#[test]
fn x_accel_redirect_replaces_the_response_with_the_file() {
    let Some(app) = start() else { return };
    let whole = check(&app, &request("GET", "/in/a é.txt?x=1", ""), 200);
    assert_eq!(whole.body, "0123456789");
    for (name, expected) in [
        ("content-type", Some("application/pdf")),
        ("content-disposition", Some("attachment")),
        ("set-cookie", Some("a=1")),
        ("cache-control", Some("private")),
        ("x-internal", None),
    ] {
        assert_eq!(whole.head.header(name), expected, "{name}");
    }
    let post = request("POST", FILE, "Content-Length: 3\r\n") + "abc";
    assert_eq!(check(&app, &post, 200).body, "0123456789");
    assert_eq!(check(&app, &request("GET", FILE, "Range: bytes=2-4\r\n"), 206).body, "234");
    let parts = check(&app, &request("GET", FILE, "Range: bytes=0-0,5-5\r\n"), 206);
    assert!(parts.head.header("content-type").is_some_and(|it| it.starts_with("multipart/")));
    let known = format!("If-None-Match: {}\r\n", whole.head.header("etag").expect("an ETag"));
    check(&app, &request("GET", FILE, &known), 304);
    let mut connection = app.site.connect();
    connection.send(request("HEAD", FILE, "").as_bytes());
    let head = connection.read_raw_response("HEAD", b"", b"").head.expect("a response");
    assert_eq!((status_code(&head), head.header("content-length")), ("200", Some("10")));
}

#[test]
fn traversal_and_spoofed_x_accel_redirect_serve_no_file() {
    let Some(app) = start() else { return };
    for to in [
        "/in/../www/.env",
        "/in/%2e%2e%2fwww/style.css",
        "/in/%252e%252e/www/style.css",
        "/in/none",
    ] {
        let response = check(&app, &request("GET", to, ""), 404);
        assert_eq!(response.head.header("content-disposition"), None, "{to}");
    }
    for to in ["/download.php", "@in", "/again/"] {
        check(&app, &request("GET", to, ""), 502);
    }
    app.check(FILE, 200, "/index.php - GET 0");
    let spoofed = format!("GET / HTTP/1.1\r\nHost: a.org\r\nX-Accel-Redirect: {FILE}\r\n\r\n");
    assert_eq!(check(&app, &spoofed, 200).body, "/index.php - GET 0");
}

#[test]
fn unconfigured_x_accel_redirect_returns_502_except_to_trusted_proxy() {
    let Some(mut app) = Application::start("", "", "") else { return };
    app.write("download.php", DOWNLOAD);
    check(&app, &request("GET", FILE, ""), 502);
    eventually("the log names the option", || app.site.log().contains("accelRedirect is not set"));
    app.restart(
        ferrovia().web(json!({"forwardedHeaders": {"trustedIPs": ["127.0.0.1"]}})),
        "http:
  routers: {r: {rule: PathPrefix(`/`), service: php}}
  services: {php: {loadBalancer: {servers: PHP, fastcgi: {root: 'ROOT'}}}}",
    );
    assert_eq!(app.send(&request("GET", FILE, "")).head.header("x-accel-redirect"), Some(FILE));
}

#[test]
fn x_accel_redirect_from_an_http_upstream_is_opt_in() {
    let upstream = start_proxy(
        "http:
  routers: {r: {rule: PathPrefix(`/`), service: app}}
  services: {app: {answer: {status: 200, body: own, headers: {X-Accel-Redirect: /in/a}}}}",
    );
    let site = start_proxy(
        &"http:
  routers: {r: {rule: Path(`/with`), service: with}, without: {rule: Path(`/without`), service: without}}
  services:
    with: {loadBalancer: {servers: [{url: 'http://ADDRESS'}], accelRedirect: [{prefix: /in/, service: file}]}}
    without: {loadBalancer: {servers: [{url: 'http://ADDRESS'}]}}
    file: {answer: {status: 200, body: file}}"
            .replace("ADDRESS", &upstream.web().to_string()),
    );
    assert_eq!(get(site.web(), "a.org", "/with").1, "file");
    let mut connection = site.connect();
    let response = connection.get("a.org", "/without").expect("a response");
    assert_eq!((&*response.body, response.head.header("x-accel-redirect")), ("own", Some("/in/a")));
}
