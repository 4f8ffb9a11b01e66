//! Chains in which one middleware could mislead another, or the step that forwards. `cargo xtask pairs`
//! runs all pairs.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use testkit::client::CompleteResponse;
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockUpstream, ReceivedRequest, RequestLog};
use testkit::wait::eventually;

use crate::binary::ferrovia;

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const HANDSHAKE: &str = "\r\nConnection: Upgrade\r\nUpgrade: websocket";

/// An upstream with one reply.
struct App(MockUpstream, RequestLog);

impl App {
    fn start(reply: Value) -> Self {
        let spec =
            serde_json::from_value(json!({"name": "app", "reply": [reply]})).expect("a spec");
        let log = RequestLog::default();
        Self(MockUpstream::start_plaintext(spec, &log).expect("an upstream"), log)
    }

    fn url(&self) -> String {
        format!("http://{}", self.0.address())
    }

    fn service(&self) -> Value {
        json!({"loadBalancer": {"servers": [{"url": self.url()}]}})
    }

    fn next_request(&self) -> ReceivedRequest {
        self.1.wait_and_take(1, Duration::from_secs(30)).pop().expect("a request")
    }

    fn next_header(&self, name: &str) -> Option<String> {
        header(&self.next_request(), name)
    }
}

fn header(request: &ReceivedRequest, name: &str) -> Option<String> {
    request.headers.iter().find(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1.clone())
}

/// Returns a router with a chain, for the service `s`.
fn routes(chain: &[Value], services: &Value) -> String {
    let names = Vec::from_iter((0..chain.len()).map(|index| format!("m{index}")));
    let router = json!({"rule": "PathPrefix(`/`)", "middlewares": names, "service": "s"});
    let mut http = json!({"routers": {"r": router}, "services": services});
    for (name, settings) in names.iter().zip(chain) {
        http["middlewares"][name] = settings.clone();
    }
    json!({"http": http}).to_string()
}

fn start(chain: &[Value], app: &App) -> RunningProxy {
    ferrovia().routes(&routes(chain, &json!({"s": app.service()}))).start()
}

/// Sends a method and target, more header lines, and a body.
fn send(proxy: &RunningProxy, line: &str, headers: &str, body: &str) -> CompleteResponse {
    let mut client = proxy.connect();
    client.send(format!("{line} HTTP/1.1\r\nHost: a.test{headers}\r\n\r\n{body}").as_bytes());
    client.read_response().expect("a response")
}

fn custom_headers(headers: Value) -> Value {
    json!({"headers": {"customRequestHeaders": headers}})
}

fn sign(text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), text.as_bytes())
}

#[test]
fn no_rewrite_makes_a_dot_segment() {
    let app = App::start(json!({}));
    let rewrite = json!({"URLRewrite": {"path": "/public", "pathPrefix": "/files"}});
    let config = "server { location /files { proxy_pass http://app/public/; } }";
    let block = json!({"nginx": {"config": config, "upstreams": [{"address": "http://app", "service": "app"}]}});
    let nginx = ferrovia().routes(&routes(&[], &json!({"s": block, "app": app.service()}))).start();
    for proxy in [start(&[rewrite], &app), nginx] {
        let paths = ["/files../admin", "/files%2e%2e/admin", "/files..;/admin", "/files.a"];
        assert_eq!(paths.map(|path| proxy.get("a.test", path).0), ["400", "400", "400", "200"]);
        assert_eq!(app.next_request().path(), "/public/.a");
    }
}

#[test]
fn upgrade_and_connection_are_edited_like_any_header() {
    let app = App::start(json!({}));
    let check = |middleware: Value, headers: &str, expected: Option<&str>| {
        send(&start(&[middleware], &app), "GET /", headers, "");
        assert_eq!(app.next_header("upgrade").as_deref(), expected, "{headers}");
    };
    let both = || custom_headers(json!({"Connection": "Upgrade", "Upgrade": "websocket"}));
    check(custom_headers(json!({"X-A": "b"})), HANDSHAKE, Some("websocket"));
    check(custom_headers(json!({"Upgrade": ""})), HANDSHAKE, None);
    check(json!({"filterRequest": {"dropHeaders": true}}), HANDSHAKE, None);
    check(both(), "\r\nUpgrade: websocket", Some("websocket"));
    check(both(), "", None);
    check(both(), "\r\nConnection: Upgrade\r\nUpgrade: h2c", None);
}

#[test]
fn written_headers_count_but_do_not_frame_the_body() {
    let app = App::start(json!({}));
    let headers = json!({"headers": {
        "customRequestHeaders": {"TE": "trailers", "Transfer-Encoding": "chunked"},
        "setRequestHeaders": {"X-Length": "{request.header.Content-Length}", "Content-Length": "1"},
        "customResponseHeaders": {"Connection": "close"},
    }});
    let response = send(&start(&[headers], &app), "POST /", "\r\nContent-Length: 4", "text");
    assert!(response.closes_connection);
    let request = app.next_request();
    let found =
        ["te", "x-length", "content-length", "transfer-encoding"].map(|it| header(&request, it));
    assert_eq!(
        found.each_ref().map(Option::as_deref),
        [Some("trailers"), Some("4"), Some("4"), None]
    );
}

#[test]
fn rules_see_content_length_te_expect_and_upgrade() {
    let rule = "Header(`Content-Length`, `0`) && Header(`TE`, `trailers`) && Header(`Expect`, `100-continue`) \
                && Header(`Upgrade`, `websocket`) && Header(`Connection`, `Upgrade`)";
    let routes = json!({"http": {"routers": {"r": {"rule": rule, "service": "noop@internal"}}}});
    let proxy = ferrovia().routes(&routes.to_string()).start();
    let headers = format!("\r\nTE: trailers\r\nExpect: 100-continue{HANDSHAKE}");
    assert_eq!(send(&proxy, "GET /", &headers, "").status, 404);
    assert_eq!(send(&proxy, "GET /", &format!("{headers}\r\nContent-Length: 0"), "").status, 418);
}

#[test]
fn a_broken_form_is_not_forwarded_as_an_empty_one() {
    let app = App::start(json!({}));
    let jwt = json!({"jwt": {"signingSecret": SECRET, "optional": true, "tokenKey": "token"}});
    let headers =
        "\r\nContent-Type: application/x-www-form-urlencoded\r\nTransfer-Encoding: chunked";
    let response = send(&start(&[jwt], &app), "POST /", headers, "3\r\na=b\r\nno chunk\r\n");
    assert_eq!((response.status, app.0.request_count()), (400, 0));
}

#[test]
fn retry_does_not_repeat_a_post_that_the_primary_of_a_failover_has_processed() {
    let (app, down) =
        (App::start(json!({"status": 500})), ReservedPort::reserve().expect("a port"));
    let services = json!({
        "s": {"failover": {"service": "app", "fallback": "down", "errors": {"status": ["500"]}}},
        "app": app.service(),
        "down": {"loadBalancer": {"servers": [{"url": format!("http://{}", down.address())}]}},
    });
    let proxy = ferrovia().routes(&routes(&[json!({"retry": {"attempts": 3}})], &services)).start();
    assert_eq!(send(&proxy, "POST /", "\r\nContent-Length: 1", "a").status, 502);
    assert_eq!(app.0.request_count(), 1);
}

#[test]
fn hmac_accepts_the_clients_spelling_after_a_rewrite() {
    let app = App::start(json!({}));
    let hmac = json!({"hmac": {"keys": [{"id": "k", "key": SECRET}], "enforcedHeaders": ["(request-target)"]}});
    let proxy = start(&[json!({"stripPrefix": {"prefixes": ["/app"]}}), hmac], &app);
    let status = |target: &str, signed: &str| {
        let signature = STANDARD.encode(sign(&format!("(request-target): get {signed}")));
        let header = format!(
            "\r\nAuthorization: Hmac keyId=\"k\",algorithm=\"hmac-sha256\",\
             headers=\"(request-target)\",signature=\"{signature}\""
        );
        send(&proxy, &format!("GET {target}"), &header, "").status
    };
    for target in ["/app/caf%c3%a9", "/app/%7Eann", "/app/a?x=1;y=2", "/app/a//b"] {
        assert_eq!((status(target, target), status(target, "/app/other")), (200, 401), "{target}");
    }
}

#[test]
fn only_another_login_sees_a_removed_token() {
    let app = App::start(json!({}));
    let parts =
        [r#"{"alg":"HS256"}"#, r#"{"sub":"ann"}"#].map(|it| URL_SAFE_NO_PAD.encode(it)).join(".");
    let token = format!("{parts}.{}", URL_SAFE_NO_PAD.encode(sign(&parts)));
    let jwt = json!({"jwt": {"signingSecret": SECRET, "tokenKey": "token"}});
    let other_issuer = json!({"jwt": {"signingSecret": SECRET.repeat(2), "optional": true}});
    let template = json!({"headers": {"setRequestHeaders": {"X-Seen": "{uri}{request.header.Authorization}"}}});
    let proxy = start(&[jwt.clone(), jwt, other_issuer, template], &app);
    let bearer = format!("\r\nAuthorization: Bearer {token}");
    for (line, headers) in [(&*format!("GET /?token={token}"), ""), ("GET /", &*bearer)] {
        assert_eq!(send(&proxy, line, headers, "").status, 200);
        assert_eq!(app.next_header("x-seen").as_deref(), Some("/"));
    }
}

#[test]
fn cors_headers_survive_a_later_filter() {
    let app = App::start(json!({}));
    let cors = json!({"headers": {"accessControlAllowOriginList": ["https://own.test"]}});
    let proxy = start(&[cors, json!({"filterRequest": {"dropHeaders": true}})], &app);
    let response = send(&proxy, "GET /", "\r\nOrigin: https://own.test", "");
    assert_eq!(response.head.header("access-control-allow-origin"), Some("https://own.test"));
}

#[test]
fn a_request_with_zero_length_is_repeated_after_a_stale_connection() {
    let first = json!({"name": "app", "first": [{}, {"action": "close"}]});
    let spec = serde_json::from_value(first).expect("an upstream");
    let log = RequestLog::default();
    let app = App(MockUpstream::start_plaintext(spec, &log).expect("an upstream"), log);
    let proxy = ferrovia()
        .settings(json!({"core": {"workers": 1}}))
        .routes(&routes(&[], &json!({"s": app.service()})))
        .start();
    let statuses = [(); 2].map(|()| send(&proxy, "DELETE /", "\r\nContent-Length: 0", "").status);
    assert_eq!((statuses, app.0.request_count()), ([200, 200], 3));
}

#[test]
fn failover_from_a_fastcgi_primary_loses_no_request() {
    let (app, down) = (App::start(json!({})), ReservedPort::reserve().expect("a port"));
    let services = json!({
        "s": {"failover": {"service": "php", "fallback": "app"}},
        "app": app.service(),
        "php": {"loadBalancer": {
            "servers": [{"url": format!("fastcgi://{}", down.address())}],
            "fastcgi": {"root": "/srv"},
            "healthCheck": {"mode": "tcp", "port": app.0.address().port(), "interval": "1h"},
        }},
    });
    let proxy = ferrovia().routes(&routes(&[], &services)).start();
    assert_eq!(send(&proxy, "POST /index.php", "\r\nContent-Length: 4", "text").status, 200);
    assert_eq!(app.next_request().body, b"text");
}

#[test]
fn nothing_replaces_a_challenge_page() {
    let app = App::start(json!({}));
    let errors = json!({"errors": {"status": ["500-599"], "service": "s"}});
    let buffering = json!({"buffering": {"maxResponseBodyBytes": 10}});
    let check = json!({"browserCheck": {"status": 503, "when": "always"}});
    let browser = "\r\nUser-Agent: Mozilla/5.0\r\nAccept: text/html";
    let response = send(&start(&[errors, buffering, check], &app), "GET /", browser, "");
    assert!(response.body.contains("<script"), "{}", response.body);
    assert_eq!(app.0.request_count(), 0);
}

#[test]
fn only_an_auth_servers_407_keeps_its_challenge() {
    let app = App::start(json!({"status": 407, "headers": ["Proxy-Authenticate: Basic"]}));
    let challenge = |chain: &[Value]| {
        send(&start(chain, &app), "GET /", "", "").head.header("proxy-authenticate").is_some()
    };
    assert!(challenge(&[json!({"forwardAuth": {"address": app.url()}})]));
    assert!(!challenge(&[]));
}

#[test]
fn the_auth_regex_removes_aliases_with_dots() {
    let (auth, app) = (App::start(json!({})), App::start(json!({})));
    let middleware =
        json!({"forwardAuth": {"address": auth.url(), "authResponseHeadersRegex": "^X-Auth-"}});
    send(&start(&[middleware], &app), "GET /", "\r\nX.Auth.Groups: admins", "");
    assert_eq!(app.next_header("x.auth.groups"), None);
}

#[test]
fn mirrors_and_downloads_get_the_same_forwarded_headers_as_the_main_service() {
    let main = App::start(json!({"headers": ["X-Accel-Redirect: /files/a"]}));
    let (mirror, files) = (App::start(json!({})), App::start(json!({})));
    let mut services = json!({
        "s": {"mirroring": {"service": "main", "mirrors": [{"name": "mirror", "percent": 100}]}},
        "main": main.service(),
        "mirror": mirror.service(),
        "files": files.service(),
    });
    services["main"]["loadBalancer"]["accelRedirect"] =
        json!([{"prefix": "/files/", "service": "files"}]);
    let trusted = json!({"trustedIPs": ["127.0.0.1"]});
    let entry_point = json!({"forwardedHeaders": trusted, "clientAddress": trusted});
    let proxy = ferrovia().web(entry_point).routes(&routes(&[], &services)).start();
    send(&proxy, "GET /", "\r\nX-Forwarded-For: 192.0.2.7\r\nProxy-Authorization: Basic YQ==", "");
    for request in [main, mirror, files].each_ref().map(App::next_request) {
        assert_eq!(header(&request, "x-forwarded-for").as_deref(), Some("192.0.2.7, 127.0.0.1"));
        assert_eq!(header(&request, "proxy-authorization"), None);
    }
}

#[test]
fn an_api_key_is_not_logged_if_an_earlier_middleware_responds() {
    let (app, directory) = (App::start(json!({})), TempDir::new("log"));
    let log = directory.path().join("access.log");
    let key = json!({"apiKey": {"keySource": {"query": "key"}, "secretValues": ["{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="]}});
    let routes = routes(&[json!({"respond": {"status": 410}}), key], &json!({"s": app.service()}));
    let proxy = ferrovia().access_log(&log).routes(&routes).start();
    assert_eq!(proxy.get("a.test", "/page?key=hush&a").0, "410");
    let read = || std::fs::read_to_string(&log).unwrap_or_default();
    eventually("the request is logged", || read().contains("/page"));
    assert!(read().contains("/page?a") && !read().contains("hush"), "{}", read());
}

#[test]
fn only_the_sites_own_servers_get_credentials_with_the_request_for_an_error_page() {
    let [app, auth, pages] = [500, 200, 200].map(|status| App::start(json!({"status": status})));
    let credentials = ["authorization", "cookie", "x-api-key"];
    let check = |server: &App, request_count: usize, listed: &[&str], expected: &[&str]| {
        let mut errors = json!({"status": ["500"], "service": "pages", "query": "/page"});
        if !listed.is_empty() {
            errors["errorRequestHeaders"] = json!(listed);
        }
        let chain = [
            json!({"errors": errors}),
            json!({"forwardAuth": {"address": auth.url()}}),
            custom_headers(json!({"X-Api-Key": "k"})),
        ];
        let services = json!({"s": app.service(), "pages": server.service()});
        let proxy = ferrovia().routes(&routes(&chain, &services)).start();
        send(&proxy, "GET /", "\r\nAuthorization: a\r\nCookie: b=c\r\nAccept-Language: de", "");
        let requests = server.1.wait_and_take(request_count, Duration::from_secs(30));
        let page = requests.iter().find(|it| it.path() == "/page").expect("a page request");
        assert_eq!(header(page, "accept-language").as_deref(), Some("de"));
        let sent = credentials.into_iter().filter(|name| header(page, name).is_some());
        assert_eq!(Vec::from_iter(sent), expected);
    };
    check(&app, 2, &[], &credentials);
    check(&auth, 3, &[], &credentials);
    check(&pages, 1, &[], &[]);
    check(&pages, 1, &["Cookie", "Accept-Language"], &["cookie"]);
}
