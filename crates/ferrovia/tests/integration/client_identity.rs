//! A client never chooses its identity or address, and a guard that is written takes effect.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockUpstream, ReceivedRequest, RequestLog};

use crate::binary::ferrovia;

/// An upstream that responds with 200.
struct Server(MockUpstream, RequestLog);

impl Server {
    fn start(headers: &[&str]) -> Self {
        let spec = json!({"name": "app", "reply": [{"headers": headers}]});
        let log = RequestLog::default();
        let spec = serde_json::from_value(spec).expect("a spec");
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

    /// Returns the lowercase names of the next request's headers and trailers that have this value.
    fn next_names(&self, value: &str) -> Vec<String> {
        let ReceivedRequest { headers, trailers, .. } = self.next_request();
        let fields = headers.into_iter().chain(trailers).filter(|field| field.1.contains(value));
        fields.map(|field| field.0.to_lowercase()).collect()
    }

    fn next_headers<const N: usize>(&self, names: [&str; N]) -> [String; N] {
        let request = self.next_request();
        names.map(|name| {
            let found = request.headers.iter().find(|it| it.0.eq_ignore_ascii_case(name));
            found.map(|it| it.1.clone()).unwrap_or_default()
        })
    }
}

/// Returns the router `r` for `wiki.example.org`, with a chain.
fn site(chain: &[Value], app: &Server) -> Value {
    let names = Vec::from_iter((0..chain.len()).map(|index| format!("m{index}")));
    let router =
        json!({"rule": "Host(`wiki.example.org`)", "middlewares": names, "service": "app"});
    let mut http = json!({"routers": {"r": router}, "services": {"app": app.service()}});
    for (name, settings) in names.iter().zip(chain) {
        http["middlewares"][name] = settings.clone();
    }
    http
}

fn start(http: &Value) -> RunningProxy {
    ferrovia().routes(&json!({"http": http}).to_string()).start()
}

/// The test's own connections come from the trusted proxy.
fn start_behind_proxy(http: &Value) -> RunningProxy {
    let web = json!({"forwardedHeaders": {"trustedIPs": ["127.0.0.1"]}});
    ferrovia().web(web).routes(&json!({"http": http}).to_string()).start()
}

/// Sends a chunked request with header and trailer lines, and returns the status.
fn send(proxy: &RunningProxy, path: &str, headers: &[&str], trailers: &[&str]) -> u16 {
    let [headers, trailers] = [headers, trailers]
        .map(|lines| lines.iter().map(|it| [*it, "\r\n"].concat()).collect::<String>());
    let head =
        format!("POST {path} HTTP/1.1\r\nHost: wiki.example.org\r\nTransfer-Encoding: chunked");
    let mut client = proxy.connect();
    client.send(format!("{head}\r\n{headers}\r\n1\r\na\r\n0\r\n{trailers}\r\n").as_bytes());
    client.read_response().expect("a response").status
}

fn forward_auth(auth: &Server) -> Value {
    json!({"forwardAuth": {"address": auth.url(), "trustForwardHeader": true, "authResponseHeaders": ["Remote-User", "X-Api-Key"]}})
}

fn custom_headers(headers: Value) -> Value {
    json!({"headers": {"customRequestHeaders": headers}})
}

#[test]
fn edited_header_leaves_no_alias_or_trailer() {
    let (app, auth) = (Server::start(&[]), Server::start(&[]));
    let editors = [
        custom_headers(json!({"Remote-User": ""})),
        custom_headers(json!({"Remote_User": "ann"})),
        json!({"headers": {"setRequestHeaders": {"Remote-User": "{client}"}}}),
        json!({"requestHeaderModifier": {"remove": ["Remote-User"]}}),
        json!({"htransformation": {"rules": [{"type": "Del", "header": "Remote-User"}]}}),
        json!({"forwardAuth": {"address": auth.url(), "authResponseHeadersRegex": "^Remote-"}}),
        forward_auth(&auth),
    ];
    let forged = [
        "Remote-User: forged",
        "Remote_User: forged",
        "Remote.User: forged",
        "X_Real_Ip: forged",
        "api_key: forged",
    ];
    for editor in editors {
        assert_eq!(
            send(&start(&site(std::slice::from_ref(&editor), &app)), "/", &forged, &forged),
            200
        );
        assert_eq!(app.next_names("forged"), ["api_key", "api_key"], "{editor}");
    }
}

#[test]
fn username_of_basic_auth_cannot_be_forged_in_another_spelling() {
    let app = Server::start(&[]);
    // Ann's password is `password`.
    let users = ["ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="];
    let login = json!({"basicAuth": {"users": users, "headerField": "remote-user"}});
    let forged = ["Remote-User: forged", "Remote_User: forged", "Remote.User: forged"];
    let headers = [&forged[..], &["Authorization: Basic YW5uOnBhc3N3b3Jk"]].concat();
    assert_eq!(send(&start(&site(&[login], &app)), "/", &headers, &forged), 200);
    assert_eq!(app.next_names("forged"), [""; 0]);
}

#[test]
fn spellings_that_middlewares_set_stay() {
    let (app, auth) = (Server::start(&[]), Server::start(&["Remote-User: own"]));
    let edits = json!({"Remote_User": "", "X-Tenant": "own", "X_Tenant": "own"});
    send(&start(&site(&[forward_auth(&auth), custom_headers(edits)], &app)), "/", &[], &[]);
    let mut names = app.next_names("own");
    names.sort();
    assert_eq!(names, ["remote-user", "x-tenant", "x_tenant"]);
}

#[test]
fn scheme_headers_need_a_trusted_peer_or_a_middleware_that_names_them() {
    let app = Server::start(&[]);
    let claims =
        ["Forwarded: proto=claim", "X-Forwarded-Ssl: claim", "X-Scheme: claim", "X_Scheme: claim"];
    let check = |proxy: &RunningProxy, expected: &[&str]| {
        send(proxy, "/", &claims, &[]);
        assert_eq!(app.next_names("claim"), expected);
    };
    check(&start(&site(&[], &app)), &[]);
    check(&start_behind_proxy(&site(&[], &app)), &["forwarded", "x-forwarded-ssl", "x-scheme"]);
    let naming = json!({"headers": {"sslProxyHeaders": {"X-Forwarded-Ssl": "on"}}});
    check(&start(&site(&[naming], &app)), &["x-forwarded-ssl"]);

    let rare = ["X-Forwarded-Protocol: claim", "X-Url-Scheme: claim", "Front-End-Https: claim"];
    for (proxy, count) in [(start(&site(&[], &app)), 0), (start_behind_proxy(&site(&[], &app)), 3)]
    {
        send(&proxy, "/", &rare, &[]);
        assert_eq!(app.next_names("claim").len(), count);
    }
}

const DESCRIPTION: [&str; 5] = [
    "X-Forwarded-Method",
    "X-Forwarded-Uri",
    "X-Original-Url",
    "X-Forwarded-For",
    "X-Forwarded-Host",
];
const CLAIMS: [&str; 5] = [
    "X-Forwarded-Method: OPTIONS",
    "X-Forwarded-Uri: /public",
    "X-Original-Url: /public",
    "X-Forwarded-For: 10.0.0.9, 203.0.113.7",
    "X-Forwarded-Host: status.test",
];

#[test]
fn auth_server_is_told_the_routed_request() {
    let (app, auth) = (Server::start(&[]), Server::start(&[]));
    let mut http = site(&[forward_auth(&auth)], &app);
    http["routers"]["status"] = json!({"rule": "Host(`status.test`)", "service": "app"});
    let proxy = start_behind_proxy(&http);
    send(&proxy, "/admin", &CLAIMS, &[]);
    assert_eq!(
        auth.next_headers(DESCRIPTION),
        ["POST", "/admin", "", "203.0.113.7, 127.0.0.1", "wiki.example.org"]
    );
    assert_eq!(
        app.next_headers(["X-Forwarded-Uri", "X-Forwarded-Host"]),
        ["/public", "status.test"]
    );
    send(&proxy, "/", &["X-Forwarded-Host: www.shop.test"], &[]);
    assert_eq!(auth.next_headers(["X-Forwarded-Host"]), ["www.shop.test"]);
}

#[test]
fn auth_server_never_takes_an_inner_proxy_for_the_visitor() {
    let (app, auth) = (Server::start(&[]), Server::start(&[]));
    let http = site(&[forward_auth(&auth)], &app);
    let web = json!({"forwardedHeaders": {"insecure": true}});
    let trusting = ferrovia().web(web).routes(&json!({"http": http}).to_string()).start();
    let listing = start_behind_proxy(&http);
    for (proxy, hop) in [(&listing, "10.0.0.5"), (&trusting, "10.0.0.5"), (&trusting, "192.0.2.5")]
    {
        send(proxy, "/", &[&format!("X-Forwarded-For: 203.0.113.7, {hop}")], &[]);
        let expected = format!("203.0.113.7, {hop}, 127.0.0.1");
        assert_eq!(auth.next_headers(["X-Forwarded-For"]), [expected]);
    }
    let forged = ["X-Forwarded-For: 10.0.0.9, 203.0.113.7, 10.0.0.5", "X-Real-Ip: 10.0.0.9"];
    send(&listing, "/", &forged, &[]);
    assert_eq!(
        auth.next_headers(["X-Forwarded-For", "X-Real-Ip"]),
        ["203.0.113.7, 10.0.0.5, 127.0.0.1", "203.0.113.7"]
    );
}

#[test]
fn visitor_chooses_neither_the_prefix_nor_the_real_ip_for_an_auth_server() {
    let (app, auth) = (Server::start(&[]), Server::start(&[]));
    let check = |earlier: Value, expected: [&str; 2]| {
        let proxy = start_behind_proxy(&site(&[earlier, forward_auth(&auth)], &app));
        for real_ip in ["X-Real-Ip: 198.51.100.1", "X-Real-Ip: 127.0.0.1"] {
            let claims = ["X-Forwarded-For: 203.0.113.7", "X-Forwarded-Prefix: /public", real_ip];
            send(&proxy, "/admin/users", &claims, &[]);
            assert_eq!(auth.next_headers(["X-Forwarded-Prefix", "X-Real-Ip"]), expected);
        }
    };
    check(json!({"stripPrefix": {"prefixes": ["/other"]}}), ["", "203.0.113.7"]);
    check(json!({"stripPrefix": {"prefixes": ["/admin"]}}), ["/admin", "203.0.113.7"]);
    let own = json!({"X-Forwarded-Prefix": "/own", "X-Real-Ip": "192.0.2.1"});
    check(custom_headers(own), ["/own", "192.0.2.1"]);
}

#[test]
fn option_or_middleware_can_describe_another_request() {
    let (app, auth) = (Server::start(&[]), Server::start(&[]));
    let mut trusting = forward_auth(&auth);
    trusting["forwardAuth"]["trustForwardedRequest"] = true.into();
    send(&start_behind_proxy(&site(&[trusting], &app)), "/admin", &CLAIMS, &[]);
    let addresses = "10.0.0.9, 203.0.113.7, 127.0.0.1";
    assert_eq!(
        auth.next_headers(DESCRIPTION),
        ["OPTIONS", "/public", "/public", addresses, "status.test"]
    );
    let own =
        custom_headers(json!({"X-Forwarded-Uri": "/own", "X-Forwarded-Host": "own.example.org"}));
    send(&start_behind_proxy(&site(&[own, forward_auth(&auth)], &app)), "/admin", &CLAIMS, &[]);
    assert_eq!(
        auth.next_headers(["X-Forwarded-Uri", "X-Forwarded-Host"]),
        ["/own", "own.example.org"]
    );
}

#[test]
fn identity_that_the_auth_server_returns_is_never_the_clients() {
    let (app, auth) = (Server::start(&[]), Server::start(&["Remote-Groups: staff", "X-Trace: 1"]));
    let forged = ["Remote-Groups: forged", "Remote_Groups: forged", "X-Trace: forged"];
    send(&start(&site(&[forward_auth(&auth)], &app)), "/", &forged, &[]);
    assert_eq!(app.next_names("forged"), ["x-trace"]);
}

#[test]
fn other_routers_to_an_application_drop_its_identity_headers() {
    let (app, auth, other) = (Server::start(&[]), Server::start(&[]), Server::start(&[]));
    let mut http = site(&[forward_auth(&auth)], &app);
    http["services"]["copy"] = app.service();
    http["services"]["other"] = other.service();
    for service in ["app", "copy", "other"] {
        let rule = format!("Host(`wiki.example.org`) && Path(`/{service}`)");
        http["routers"][service] = json!({"rule": rule, "service": service});
    }
    let rule = "Host(`wiki.example.org`) && Path(`/script`) && PeerIP(`127.0.0.1`)";
    http["routers"]["script"] = json!({"rule": rule, "service": "app"});
    let proxy = start_behind_proxy(&http);
    let check = |path, server: &Server, expected: &[&str]| {
        send(&proxy, path, &["Remote_User: forged", "X-Api-Key: forged"], &["Remote-User: forged"]);
        assert_eq!(server.next_names("forged"), expected, "{path}");
    };
    let all = ["remote_user", "x-api-key", "remote-user"];
    check("/app", &app, &["x-api-key"]);
    check("/copy", &app, &["x-api-key"]);
    check("/other", &other, &all);
    check("/script", &app, &all);

    // The unchanged router follows the login.
    http["middlewares"]["m0"]["forwardAuth"]["authResponseHeaders"] = json!(["X-Department"]);
    proxy.apply_file("r.yml", &json!({"http": http}).to_string());
    check("/app", &app, &all);
}

#[test]
fn well_known_identities_are_dropped_beside_a_missing_related_or_fixed_one() {
    let (app, auth) = (Server::start(&[]), Server::start(&[]));
    let fixed = custom_headers(json!({"Remote-User": "admin"}));
    let mut http = site(&[forward_auth(&auth), fixed], &app);
    let rule = "Host(`wiki.example.org`) && Path(`/api`)";
    http["routers"]["api"] = json!({"rule": rule, "service": "app"});
    for middleware in ["missing", "m0", "m1"] {
        http["routers"]["r"]["middlewares"] = json!([middleware]);
        let headers = ["Remote-User: sent", "Remote-Groups: sent", "X-User-Id: sent"];
        send(&start(&http), "/api", &headers, &[]);
        assert_eq!(app.next_names("sent"), ["x-user-id"], "{middleware}");
    }
    http["routers"]["r"]["middlewares"] = json!(["missing"]);
    send(&start(&http), "/api", &["X-User: sent", "X-User-Id: sent"], &[]);
    assert_eq!(app.next_names("sent"), ["x-user-id"]);
}

#[test]
fn visitors_of_a_private_proxy_do_not_skip_the_login_of_the_lan() {
    let app = Server::start(&[]);
    let check = |guard: Value, exemption: &str, expected: [u16; 4]| {
        let mut http = site(&[guard], &app);
        let rule = format!("Host(`wiki.example.org`) && {exemption}");
        http["routers"]["lan"] = json!({"rule": rule, "service": "app"});
        let proxy = start_behind_proxy(&http);
        let clients = [
            "X-Forwarded-For: 127.0.0.9",
            "X-Forwarded-For: 203.0.113.7",
            "X-Forwarded-For: 127.0.0.9, 203.0.113.7",
            "X-Real-Ip: 203.0.113.7",
        ];
        assert_eq!(clients.map(|it| send(&proxy, "/", &[it], &[])), expected, "{exemption}");
    };
    let login = json!({"basicAuth": {"users": ["ann:{SHA}C+7Hteo/D9vJXQ3UfzxbwnXaijM="]}});
    check(login.clone(), "ClientIP(`127.0.0.0/8`)", [200, 401, 401, 401]);
    // These lock a site to its proxy.
    check(login.clone(), "ClientIP(`127.0.0.1`)", [200; 4]);
    check(login, "PeerIP(`127.0.0.0/8`)", [200; 4]);
    check(json!({"respond": {"status": 403}}), "ClientIP(`127.0.0.0/8`)", [200; 4]);
}

#[test]
fn guarded_catch_all_does_not_take_a_site_that_is_locked_to_its_proxy() {
    let app = Server::start(&[]);
    let mut http = site(&[json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}})], &app);
    http["services"]["other"] = app.service();
    http["routers"] = json!({
        "r": {"rule": "Host(`wiki.example.org`) && ClientIP(`127.0.0.0/8`)", "service": "app"},
        "rest": {"rule": "PathPrefix(`/`)", "middlewares": ["m0"], "service": "other"},
    });
    assert_eq!(send(&start_behind_proxy(&http), "/", &["X-Forwarded-For: 203.0.113.7"], &[]), 200);
}

#[test]
fn login_with_another_service_applies_to_visitors_only_if_it_belongs_to_the_site() {
    let (app, other) = (Server::start(&[]), Server::start(&[]));
    let status = |site_rule: &str, guarded_rule: &str, server: &Server| {
        let mut http = site(&[json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}})], &app);
        http["services"]["second"] = server.service();
        http["routers"] = json!({
            "r": {"rule": format!("{site_rule} && ClientIP(`127.0.0.0/8`)"), "service": "app"},
            "rest": {"rule": guarded_rule, "middlewares": ["m0"], "service": "second"},
        });
        send(&start_behind_proxy(&http), "/", &["X-Forwarded-For: 203.0.113.7"], &[])
    };
    let (all, exact, wildcard) =
        ("PathPrefix(`/`)", "Host(`wiki.example.org`)", "Host(`*.example.org`)");
    assert_eq!([status(all, all, &app), status(all, all, &other)], [403, 200]);
    assert_eq!([status(exact, exact, &other), status(exact, wildcard, &other)], [403, 200]);
}

#[test]
fn guard_in_an_ignored_variable_applies_unless_the_file_has_one() {
    let app = Server::start(&[]);
    let mut http = site(&[], &app);
    http["middlewares"] = json!({
        "office": {"ipAllowList": {"sourceRange": ["192.0.2.1"]}},
        "local": {"ipAllowList": {"sourceRange": ["127.0.0.1"]}},
        "secure": {"redirectScheme": {"scheme": "https"}},
    });
    let status = |in_file: &[&str], ignored: &str| {
        let builder = ferrovia().web(json!({"http": {"middlewares": in_file}}));
        let builder = builder.env("TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES", ignored);
        let routes = json!({"http": http}).to_string();
        builder.routes(&routes).start().get("wiki.example.org", "/").0
    };
    assert_eq!(status(&[], "secure@file,office@file"), "403");
    assert_eq!(status(&[], "secure@file"), "200");
    assert_eq!(status(&["local@file"], "office@file"), "200");
    assert_eq!(status(&[], "missing-headers@file"), "200");
    assert_eq!(status(&[], "missing-auth@file"), "404");

    let builder = ferrovia().env("TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES", "office@file");
    let proxy = builder.routes(&json!({"http": http}).to_string()).start();
    proxy.apply_file("r.yml", &json!({"http": site(&[], &app)}).to_string());
    assert_ne!(proxy.get("wiki.example.org", "/").0, "200");
}
