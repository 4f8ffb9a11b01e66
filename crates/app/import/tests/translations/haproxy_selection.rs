//! HAProxy's choice of backend and server is translated exactly, or the verdict is `broken`.

use config::decode_dynamic::decode_dynamic;
use config::parse::{FileFormat, parse};
use import::{LineOutcome, Verdict};

use crate::Translation;

const PAIR: &str = "server a a:81 check; server b b:82 check";

/// Translates a `listen` section from line 5 on. Semicolons separate lines.
fn translate(mode: &str, lines: &str) -> Translation {
    let text = format!("defaults; mode {mode}; listen in; bind :80; {lines};").replace(';', "\n");
    let files = [
        ("/h.cfg", &*text),
        ("/paths.map", "/a x\n/a/b y\n"),
        ("/page.http", "HTTP/1.0 410 Gone\r\nContent-Type: text/css\r\nX-A: b\r\n\r\nfixed"),
    ];
    Translation::of("/h.cfg", &files).expect("a translation")
}

#[track_caller]
fn works(mode: &str, lines: &str) -> Translation {
    let translation = translate(mode, lines);
    let missing = translation.import.report.lines().find(|it| it.outcome == LineOutcome::Missing);
    assert_eq!(missing, None, "{lines}");
    for file in translation.import.files.iter().filter(|it| it.path.starts_with("dynamic/")) {
        let root = parse(&file.text, &file.path, FileFormat::Yaml).expect("YAML");
        assert!(!decode_dynamic(root).diagnostics.iter().any(|it| it.is_error()), "{}", file.text);
    }
    translation
}

#[test]
fn backend_becomes_a_load_balancer_with_its_weights_and_backup_servers() {
    for mode in ["http", "tcp"] {
        let servers = "option allbackups; default-server check slowstart 9s; server b b:82 backup; \
            server a a:81 weight 3 maxconn 7 on-marked-up shutdown-backup-sessions; \
            server c c:83 backup; server d d:84 disabled";
        works(mode, servers)
            .has(&[
                "a:81",
                "weight: 3",
                "maxConnections: 7",
                "b:82",
                "backup: true",
                "c:83",
                "backup: true",
            ])
            .has(&["allBackups: true", "closeConnectionsOnFailback: true", "slowStart: 9s"])
            .lacks("failover")
            .lacks("d:84");
        works(mode, "server a a:81 weight 0").mentions("weight: 0");
        works(mode, "server a a:81; server b b:82 backup").lacks("b:82");
        works(mode, "balance first; server a a:81 id 9; server b b:82 id 4").has(&["b:82", "a:81"]);
        works(mode, "server a a:81 check send-proxy; server b b:82 backup")
            .has(&["fallback: in-b", "version: 1"]);
    }
}

#[test]
fn balance_stickiness_and_idle_timeout_directives_are_translated() {
    for (mode, lines, expected) in [
        ("http", "balance uri; hash-type consistent", "by: path"),
        ("http", "balance rdp-cookie; balance uri whole", "by: uri"),
        ("http", "balance hdr(X-User)", "name: X-User"),
        ("http", "balance url_param id", "by: query"),
        ("http", "balance hash req.cook(id)", "by: cookie"),
        ("http", "stick store-response res.cook(S); stick match req.cook(S)", "mode: prefix"),
        ("http", "cookie S; server c c:83 cookie c", "service: in-c"),
        (
            "http",
            "default-server observe layer7 on-error mark-down error-limit 4",
            "minRequests: 4",
        ),
        ("tcp", "stick-table type ip size 1; stick on dst", "destination:"),
        (
            "tcp",
            "stick-table type ip size 1k; stick match src; stick store-request src",
            "size: 1024",
        ),
        ("tcp", "timeout client 7s; timeout server 9s", "idleTimeout: 7s"),
        ("tcp", "timeout client 7s; timeout tunnel 1h", "idleTimeout: 1h"),
    ] {
        works(mode, &format!("{lines}; {PAIR}")).mentions(expected);
    }
}

#[test]
fn untranslatable_load_balancing_is_reported_as_broken() {
    for line in [
        "balance uri depth 2",
        "balance future",
        "stick on src if { path /a }; stick-table type ip size 1k",
        "stick on src; stick-table type ip size 1k; server c c:83; backend x; stick on src table in",
        "stick on ssl_fc_session_id",
        "ignore-persist if { path /a }",
        "use-server c if { path /c }; server c c:83 init-addr none",
        "server c c:83 resolve-net 10.0.0.0/8",
        "default-server agent-check agent-port 9",
        "use-server a if { rand(10) lt 1 }",
        "use_backend x if { nbsrv(in) lt 2 }; backend x",
        "use_backend x if { nbsrv(in) lt 1 }; backend x; http-request deny",
        "monitor fail if { nbsrv(in) lt 2 }; monitor-uri /up",
    ] {
        let report = translate("http", &format!("{line}; {PAIR}")).import.report;
        assert_eq!(report.lines().find(|it| it.breaks).map(|it| it.line), Some(5), "{line}");
    }
}

#[test]
fn tuning_and_ineffective_balancing_are_not_reported_as_broken() {
    for lines in [
        "balance uri depth 2; server a a:81",
        "balance rdp-cookie ID; server a a:81; server b b:82",
        "server a a:81; backend unused; balance future; server b b:82; server c c:83",
        "fullconn 9; server a a:81 minconn 1 maxconn 5 maxqueue 2 ciphers x non-stick tfo",
    ] {
        assert_ne!(translate("http", lines).import.report.verdict(), Verdict::Broken, "{lines}");
    }
}

#[test]
fn server_without_a_fixed_port_uses_the_destination_port() {
    works("tcp", "bind :3000-3020; server a a").mentions("useClientPort: true").lacks("a:3000");
    works("tcp", "bind :81; server a a:+100").has(&[
        "service: in-80",
        "service: in-81",
        "a:180",
        "a:181",
    ]);
}

#[test]
fn tcp_bind_range_is_one_entry_point_unless_a_server_has_a_port_offset() {
    works("tcp", "bind :3000-5000; server a a").mentions(":3000-5000");
    works("tcp", "bind :3000-3001; server a a:+100").has(&["a:3100", "a:3101"]);
}

#[test]
fn server_template_with_an_srv_name_keeps_its_resolver_and_server_count() {
    works("http", "server-template s 3-5 _a._tcp.consul resolvers r; resolvers r; nameserver n 127.0.0.1:8600")
        .has(&["127.0.0.1:8600", "_a._tcp.consul", "max: 3", "resolver: r"]);
}

#[test]
fn use_server_nbsrv_and_srv_is_up_rules_become_failover_services() {
    works("http", &format!("use-server b if {{ path /b }}; {PAIR} weight 0"))
        .has(&["Path(`/b`)", "service: in-b-or-in"]);
    works("http", &format!("monitor-uri /up; monitor fail if {{ nbsrv(in) lt 1 }}; {PAIR}"))
        .has(&["Path(`/up`)", "service: in-is-up-or-unavailable"])
        .lacks("fallback: unavailable\n        healthCheck");
    for mode in ["http", "tcp"] {
        for (test, service) in [("nbsrv(in) eq 0", "in-or-x"), ("srv_is_up(x/c)", "x-or-in")] {
            works(
                mode,
                &format!("use_backend x if {{ {test} }}; {PAIR}; backend x; server c c:83 check"),
            )
            .mentions(&format!("service: {service}"));
        }
    }
}

#[test]
fn use_backend_supports_computed_names_maps_and_alpn() {
    let check = |mode, rule: &str, expected: &[&str]| {
        works(mode, &format!("{rule}; backend be_x; server x x:81; backend be_y; server y y:82"))
            .has(expected);
    };
    check("http", "use_backend be_%[hdr(host),field(1,.)]", &[r"^x(\.|$)", "service: be_x"]);
    check(
        "http",
        "http-request set-var(txn.b) path,map_beg(/paths.map); use_backend be_%[var(txn.b)]",
        &["(`/a/b`)", "service: be_y", "(`/a`)", "service: be_x"],
    );
    check(
        "http",
        "use_backend be_x if { path,map(/paths.map) -m str y }",
        &["Path(`/a/b`)", "service: be_x"],
    );
    check("http", "use_backend be_x if { url_sub a=1 }", &["URIRegexp(`a=1`)"]);
    check("http", "use_backend be_x if { base_beg a/b }", &["(`^a$`) && PathPrefix(`/b`)"]);
    check("tcp", "use_backend be_x if { req.ssl_alpn h2 }", &["ALPN(`h2`)", "passthrough"]);
    check(
        "tcp",
        "bind :443 ssl crt /c alpn a,b; use_backend be_x if { ssl_fc_alpn b }",
        &["!ALPN(`a`) && ALPN(`b`)"],
    );
    translate("http", "http-request set-path /a%[path]; http-request deny if { url_sub /a/b }")
        .is_closed_by(6);
}

#[test]
fn errorfile_supplies_response_status_headers_and_body() {
    for lines in [
        "errorfile 503 /page.http",
        "errorfile 403 /page.http; http-request deny",
        "errorfiles e; http-errors e; errorfile 503 /page.http",
    ] {
        works("http", lines).has(&[
            "status: 410",
            "body: fixed",
            "contentType: text/css",
            "X-A: b",
        ]);
    }
}

#[test]
fn prometheus_exporter_rewrites_abns_sockets_and_crt_store_are_translated() {
    for (lines, expected) in [
        ("http-request use-service prometheus-exporter", "manualRouting: true"),
        ("http-request replace-header Host .* b.org", "Host: b.org"),
        (r"http-request replace-uri ^/api/(.*) /\1", "replacement: /$1"),
        ("listen old :90", "0.0.0.0:90"),
        ("frontend f; mode tcp; bind :90; default_backend x; backend x", "url: http://a:81"),
        (
            "server s abns@s send-proxy; listen x; bind abns@s accept-proxy",
            "http://127.0.0.1:61000",
        ),
        (
            "bind :443 ssl crt @s/c; crt-store s; load crt /c key /k alias c; backend x",
            "keyFile: /k",
        ),
    ] {
        works("http", &format!("{lines}; {PAIR}")).mentions(expected);
    }
}

#[test]
fn gpc_ban_fails_closed_unless_it_is_rate_based() {
    let ban = |cause: &str| {
        let rules = "http-request deny if { sc0_get_gpc0 gt 0 }; http-request sc-inc-gpc0(0)";
        translate("http", &format!("{rules} if {{ {cause} }}; {PAIR}"))
    };
    ban("sc0_conn_rate gt 9").line(5, LineOutcome::Missing).denies_nothing();
    ban("path /trap").is_closed_by(5);
}

#[test]
fn unset_env_var_fails_closed_only_in_access_rules_and_passwords() {
    translate("http", "server a a:81 \"$X\"").line(5, LineOutcome::Missing).denies_nothing();
    translate("http", &format!("http-request deny if {{ path_beg \"$X/a\" }}; {PAIR}"))
        .is_closed_by(5);
    translate("http", "stats uri /; stats auth \"ann:$X\"").lacks("api@internal");
    translate(
        "http",
        "http-request auth unless { http_auth(u) }; userlist u; user a insecure-password \"$X\"",
    )
    .is_closed_by(5);
}

#[test]
fn cfg_files_of_a_directory_are_imported_in_name_order() {
    let files = [
        ("/d/2.cfg", "listen in\n bind :80\n server a a:81\n"),
        ("/d/1.cfg", "defaults\n mode http\n"),
        ("/d/3.cfg.old", "nonsense\n"),
    ];
    Translation::of("/d", &files).expect("a translation").mentions("url: http://a:81");
}

#[test]
fn compression_type_prefix_expands_to_the_known_mime_types_it_matches() {
    let with = |types: &str| {
        works("http", &format!("compression algo gzip; compression type {types}; {PAIR}"))
    };
    with("text/ a/b").has(&["text/html", "text/css", "a/b"]).lacks("application/json");
    with("video/").lacks("compress:");
}

#[test]
fn untranslatable_add_header_fails_closed_if_the_next_frontend_denies_on_it() {
    for (port, is_denied) in [(90, true), (91, false)] {
        let lines = format!(
            "http-request add-header X-Bad 1 if {{ req.body -m sub x }}; server n 127.0.0.1:{port}; \
            listen next; bind :90; acl bad req.fhdr(x-bad) -m found; http-request deny if bad; {PAIR}"
        );
        let report = translate("http", &lines).import.report;
        assert_eq!(report.lines().any(|it| it.line == 5 && it.closed), is_denied, "{port}");
    }
}

#[test]
fn strict_sni_becomes_sni_strict_and_a_bind_without_it_is_reported() {
    let binds = "bind :443 ssl crt /a.pem strict-sni; bind :444 ssl crt /a.pem";
    let translation = translate("http", &format!("{binds}; {PAIR}"));
    translation.has(&["certificates:", "/a.pem", "sniStrict: true"]).line(6, LineOutcome::Missing);
}

#[test]
fn connections_are_retried_as_by_haproxy() {
    for mode in ["http", "tcp"] {
        works(mode, PAIR).mentions("connectRetries: 3");
        works(mode, &format!("retries 7; {PAIR}")).mentions("connectRetries: 7");
        works(mode, &format!("retries 0; {PAIR}")).lacks("connectRetries");
    }
    works("http", &format!("retry-on none; {PAIR}")).lacks("connectRetries");
}

#[test]
fn retry_on_status_retries_non_idempotent_requests_only_if_haproxy_does() {
    let backend = |lines: &str| translate("http", &format!("{lines}; {PAIR}"));
    backend("retry-on 503 404; retries 2")
        .line(5, LineOutcome::Same)
        .has(&["attempts: 3", "503", "404", "retryNonIdempotentMethod: true"])
        .lacks("connectRetries");
    for lines in ["retry-on 504", "retry-on 503; http-request disable-l7-retry if METH_POST"] {
        backend(lines).line(5, LineOutcome::Close).mentions("attempts: 4").lacks("NonIdempotent");
    }
    for lines in
        ["retry-on junk-response", "retry-on 503; http-request disable-l7-retry if { path /a }"]
    {
        backend(lines).line(5, LineOutcome::Missing).lacks("attempts");
    }
}

#[test]
fn report_marks_a_rule_as_denying_exactly_when_the_output_returns_403() {
    for rule in [
        "http-response return status 404 if { status 404 }",
        "http-response redirect location /login if { status 401 }",
        "http-response return status 404 if { status 200 }",
        "http-response deny if { status 404 }",
        "http-request set-uri %[rand] if { req.body a }",
    ] {
        let translation = translate("http", &format!("{rule}; {PAIR}"));
        let is_announced = translation.import.report.lines().any(|line| line.closed);
        assert_eq!(translation.text.contains("status: 403"), is_announced, "{rule}");
        translation.line(5, LineOutcome::Missing);
    }
}
