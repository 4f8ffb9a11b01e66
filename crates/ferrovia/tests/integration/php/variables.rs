//! The variables that depend on the entry point and on middlewares.

use serde_json::json;

use super::Application;
use crate::binary::ferrovia;

#[track_caller]
fn check(app: &Application, path: &str, fields: &str, expected: &[(&str, Option<&str>)]) {
    let response = app.send(&format!("GET {path}?all HTTP/1.1\r\nHost: a.org:81\r\n{fields}\r\n"));
    assert_eq!(response.status, 200, "{path}");
    for (name, expected) in expected {
        let mut variables = response.body.lines().filter_map(|line| line.split_once('='));
        let value = variables.find(|(other, _)| other == name).map(|(_, value)| value);
        assert_eq!(value, *expected, "{name} of {path}");
    }
}

#[test]
fn request_uri_is_the_rewritten_path_unless_rewritten_to_a_fixed_php_script() {
    let Some(mut app) = Application::start("", "", "") else { return };
    let configuration = |source: &str| {
        "http:
  routers:
    r: {rule: PathPrefix(`/`), service: app, middlewares: [strip, api, moved, confined]}
  middlewares:
    strip: {stripPrefix: {prefixes: [/blog]}}
    api: {replacePathRegex: {regex: '^/api/.*', replacement: /admin/tool.php}}
    moved: {replacePathRegex: {regex: '^/old/(.*)', replacement: '/$1'}}
    confined: {replacePathRegex: {regex: '^/guest/(.*)', replacement: '/public/${1}.php'}}
  services:
    app: {files: {root: 'ROOT', scripts: php}}
    php: {loadBalancer: {servers: PHP, fastcgi: {requestUri: 'SOURCE'}}}"
            .replace("SOURCE", source)
    };
    let uri = |app: &Application, path: &str, expected: &str| {
        let expected = format!("{expected}?all");
        check(app, path, "X-Replaced-Path: /spoofed\r\n", &[("REQUEST_URI", Some(&expected))]);
    };
    app.restart(ferrovia(), &configuration(""));
    uri(&app, "/api/users/1", "/api/users/1");
    uri(&app, "/blog/api/users/1", "/api/users/1");
    uri(&app, "/blog/about", "/about");
    uri(&app, "/blog/index.php", "/index.php");
    uri(&app, "/old/index.php", "/index.php");
    uri(&app, "/guest/admin", "/public/admin.php");
    app.restart(ferrovia(), &configuration("original"));
    uri(&app, "/blog/x/../about", "/blog/about");
    uri(&app, "/blog/api/users/1", "/blog/api/users/1");
    for (path, script) in [
        ("/blog/", "/blog/index.php"),
        ("/blog/about", "/blog/index.php"),
        ("/blog/api/1", "/blog/admin/tool.php"),
        ("/about", "/index.php"),
    ] {
        check(&app, path, "X-Forwarded-Prefix: /spoofed\r\n", &[("SCRIPT_NAME", Some(script))]);
    }
    app.restart(ferrovia(), &configuration("rewritten"));
    uri(&app, "/api/users/1", "/admin/tool.php");
}

#[test]
fn client_ip_user_and_scheme_are_passed_as_fastcgi_params() {
    let Some(mut app) = Application::start("", "", "") else { return };
    let trusted = json!({"trustedIPs": ["127.0.0.1"]});
    app.restart(
        ferrovia().web(json!({"clientAddress": trusted, "forwardedHeaders": trusted})),
        "http:
  routers:
    r: {rule: PathPrefix(`/`), service: php}
    admin: {rule: PathPrefix(`/admin/`), service: php, middlewares: [login]}
  middlewares: {login: {basicAuth: {users: ['ada:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=']}}}
  services: {php: {loadBalancer: {servers: PHP, fastcgi: {root: 'ROOT'}}}}",
    );
    let login = "Authorization: Basic YWRhOnNlY3JldA==\r\n";
    check(&app, "/admin/", login, &[("REMOTE_USER", Some("ada")), ("AUTH_TYPE", Some("Basic"))]);
    check(&app, "/", login, &[("REMOTE_USER", None), ("AUTH_TYPE", None)]);
    let port = app.site.web().port().to_string();
    let expected = [("REMOTE_ADDR", Some("203.0.113.9")), ("SERVER_PORT", Some(port.as_str()))];
    check(&app, "/", "X-Forwarded-For: 203.0.113.9\r\n", &expected);
    let secure = "X-Forwarded-Proto: https\r\nX-Forwarded-Port: 443\r\n";
    check(&app, "/", secure, &[("HTTPS", Some("on")), ("SERVER_PORT", Some("443"))]);
}

#[test]
fn headers_span_fastcgi_records_but_an_oversized_one_gets_431() {
    let Some(app) = Application::start("", "", "") else { return };
    let long = "x".repeat(40_000);
    let fields = format!("X-A: {long}\r\nX-B: {long}\r\n");
    check(&app, "/", &fields, &[("HTTP_X_A", Some(&long)), ("HTTP_X_B", Some(&long))]);
    let request = format!("GET / HTTP/1.1\r\nHost: a.org\r\nX-A: {long}{long}\r\n\r\n");
    assert_eq!(app.send(&request).status, 431);
}
