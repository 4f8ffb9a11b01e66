//! Server selection of nginx and Caddy is translated, or the verdict is `broken`.

use import::Verdict;

use crate::Translation;
use crate::nginx::translated;
use crate::unread_words::caddy;

/// Expects these options and a site that works, or without options a broken one.
#[track_caller]
fn check(found: &Translation, options: &[&str]) {
    let expected = if options.is_empty() { Verdict::Broken } else { Verdict::Works };
    assert_eq!(
        found.import.report.verdict(),
        expected,
        "{:?}\n{}",
        found.import.report,
        found.text
    );
    found.has(options);
}

#[test]
fn nginx_upstream_options_are_translated_or_reported() {
    let cases: &[(&str, &str, &[&str])] = &[
        ("server b backup; server c backup;", "", &["backup: true", "allBackups: true"]),
        ("zone z 1m; server b max_conns=2;", "", &["maxConnections: 2", "queueTimeout: 1ms"]),
        ("server b max_fails=3;", "", &["maxFailedAttempts: 3", "status: []"]),
        ("resolver 10.0.0.2; server b service=web resolve;", "", &["10.0.0.2:53", "_web._tcp.b"]),
        ("hash $scheme$request_uri consistent;", "", &["strategy: hash", "by: uri"]),
        ("hash $http_x_user;", "", &["by: header", "x-user"]),
        ("hash $cookie_ID;", "", &["by: cookie", "name: ID"]),
        ("sticky cookie s expires=1h;", "", &["maxAge: 3600"]),
        (
            "server b;",
            "proxy_next_upstream error http_404 http_503;",
            &["attempts: 2", "404", "passive"],
        ),
        ("server b;", "proxy_read_timeout 1s;", &["retryUnanswered: true"]),
        ("server b down;", "proxy_next_upstream off;", &["10.0.0.1"]),
        ("server b;", "proxy_next_upstream off;", &[]),
        ("hash $http_x_user;", "proxy_set_header X-User a;", &[]),
        ("hash $arg_a$arg_b;", "", &[]),
        ("server b drain;", "", &[]),
        ("server b weight=x;", "", &[]),
        ("fair;", "", &[]),
        ("", "health_check;", &[]),
    ];
    for (group, location, options) in cases {
        for service in ["", "rewrite ^ /a break;"] {
            let server = format!(
                "server {{ location / {{ {service} proxy_pass http://u;\n{location}\n}} }}"
            );
            check(
                &translated(&format!("upstream u {{ server 10.0.0.1;\n{group}\n}}\n{server}")),
                options,
            );
        }
    }
    let same_port =
        "server { listen 81; listen 82; location / { proxy_pass http://a:$server_port; } }";
    check(&translated(same_port), &["http://a:81", "http://a:82"]);
}

#[test]
fn nginx_stream_upstream_options_are_translated_or_reported() {
    let cases: &[(&str, &str, &[&str])] = &[
        (
            "",
            "a:$server_port; proxy_timeout 3s",
            &[":81-83", "a:81", "useClientPort: true", "idleTimeout: 3s"],
        ),
        ("server b:1 backup; server a:1 max_conns=1;", "u", &["a:1", "b:1", "strategy: first"]),
        ("server a:1 max_conns=1; server b:1 backup; server c:1 backup;", "u", &[]),
        ("server a:1; server b:1; hash $ssl_preread_server_name;", "u", &[]),
        ("server a:1; server b:1;", "u; proxy_next_upstream off", &[]),
    ];
    for (group, pass, options) in cases {
        let text = format!(
            "stream {{ upstream u {{ {group} }}\nserver {{ listen 81-83; proxy_pass {pass}; }} }}"
        );
        check(
            &Translation::of("/nginx.conf", &[("/nginx.conf", &text)]).expect("a translation"),
            options,
        );
    }
}

#[test]
fn caddy_reverse_proxy_options_are_translated_or_reported() {
    let cases: &[(&str, &[&str])] = &[
        ("lb_policy first", &["b:81", "b:82", "strategy: first"]),
        ("lb_policy query id", &["by: query", "name: id"]),
        ("lb_policy weighted_round_robin 3 0", &["weight: 3", "weight: 0"]),
        ("lb_policy cookie s key {\n fallback header X-A\n }", &["name: s", "by: header"]),
        ("lb_try_duration 1s", &["attempts: 5"]),
        ("dynamic srv _a._tcp.c", &["_a._tcp.c", "resolve", "backup: true"]),
        ("dynamic a c 83 {\n resolvers 10.0.0.2\n }", &["10.0.0.2:53", "c:83", "resolver: dns"]),
        ("health_uri /up", &["followRedirects: false", "200-299"]),
        ("fail_duration 9s\n unhealthy_status 429 5xx", &["failureWindow: 9s", "429", "500-599"]),
        ("transport http {\n proxy_protocol v1\n }", &["proxyProtocol", "version: 1"]),
        ("lb_policy header X-A {\n fallback first\n }", &[]),
        ("lb_policy header X-A\n header_up -X-A", &[]),
        ("lb_policy other", &[]),
        ("dynamic srv a.service.consul", &[]),
        ("health_upstream c:80", &[]),
        ("fail_duration 9s\n unhealthy_latency 1s", &[]),
        ("to {header.X-A}", &[]),
    ];
    let proxy = |lines: &str| caddy(&format!("reverse_proxy /a b:81-82 {{\n {lines}\n }}"));
    for (lines, options) in cases {
        check(&proxy(lines), options);
    }
    proxy("max_fails 3\n health_interval 1s").lacks("ealthCheck");
}

#[test]
fn lost_security_header_is_reported_as_breaking_but_lost_status_page_is_not() {
    for found in [translated("server { location /s { stub_status; } }"), caddy("metrics /m")] {
        assert_eq!(found.import.report.verdict(), Verdict::Incomplete);
    }
    check(&caddy("header Content-Security-Policy {vars.policy}"), &[]);
}
