//! HAProxy's health checks.

use crate::Translation;

/// Translates the lines of a `listen` section, which are separated by semicolons.
fn translate(defaults: &str, lines: &str) -> (Translation, bool) {
    let text = format!("defaults;{defaults}\nlisten in;bind :80;{lines}\n").replace(';', "\n ");
    let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation");
    let is_broken = translation.import.report.lines().any(|it| it.breaks);
    (translation, is_broken)
}

#[track_caller]
fn check(defaults: &str, lines: &str, expected: &[&str]) -> Translation {
    let (translation, is_broken) = translate(defaults, lines);
    assert!(!is_broken, "{lines}");
    translation.has(expected);
    translation
}

#[test]
fn tcp_check_rules_become_steps_in_tcp_and_http_mode() {
    let rules = "option tcp-check;tcp-check send A;tcp-check send B;tcp-check expect string one;\
        tcp-check connect port 81 ssl sni b.org;tcp-check send-binary c0;\
        tcp-check expect min-recv 2 ! rstring ^x$;server a a:1 check verify none";
    for mode in ["mode tcp", "mode http"] {
        check(mode, rules, &["send: AB", "string: one", "port: 81", "tls: true", "b.org"])
            .has(&["sendHex: c0", r"^x\n?$", "negate: true", "minBytes: 2"])
            .mentions("insecureSkipVerify: true");
    }
}

#[test]
fn expect_rules_replace_the_default_statuses() {
    let expect = |rules: &str, expected: &[&str]| {
        check(
            "mode http",
            &format!("option httpchk;http-check {rules};server a a:1 check"),
            expected,
        )
    };
    expect("expect string up", &["100-599", "body: up"]).lacks("steps");
    expect("expect ! rstatus ^5;http-check expect !status 404", &["100-403", "405-499"]);
    expect("expect ! string error", &["steps:", "string: error", "negate: true"]);
    expect("expect fhdr name X-A value -m beg b", &["header: X-A", "^b"]);
}

#[test]
fn backend_health_check_rules_replace_those_of_the_defaults_section() {
    let defaults = "option httpchk GET /a;http-check expect status 201";
    check(defaults, "server a a:1 check", &["path: /a", "201"]);
    check(defaults, "option httpchk /b;server a a:1 check", &["path: /b"]).lacks("201");
    check(defaults, "option redis-check;server a a:1 check", &["PING"]).lacks("path:");
    check("", "tcp-check send A;server a a:1 check", &["healthCheck:"]).lacks("send:");
}

#[test]
fn per_server_check_options_become_overrides() {
    let servers = "server a a:1 check port 2;server b b:1 check addr 10.0.0.9 fall 1;server c c:1";
    check("", servers, &["port: 2", "b:1", "10.0.0.9", "fall: 1", "c:1", "disabled: true"]);
    let server = "server a a:1 check ssl verify none send-proxy port 2";
    check("", server, &["tls: false", "proxyProtocol: 0"]);
}

#[test]
fn chained_track_options_resolve_to_the_last_servers_health_check() {
    let lines = "server a a:1 track x/b;backend x;option httpchk GET /up;\
        server b b:2 track c;server c checked:3 check inter 7s";
    check("", lines, &["a:1", "address: checked", "port: 3", "path: /up", "interval: 7s"]);
}

#[test]
fn untranslatable_health_check_is_reported_as_breaking() {
    for lines in [
        "option external-check",
        "default-server agent-check agent-port 2",
        "server b b:1 track b",
        "server b b:1 track c;server c c:1 check disabled",
        "option tcp-check;tcp-check send-lf %[srv_name]",
        "option tcp-check;tcp-check connect port var(check.port)",
        "option tcp-check;tcp-check expect rstring (?!a)",
        "option httpchk;http-check expect ok-status L7OKC status 200",
        "mode http;cookie id insert;option httpchk;http-check disable-on-404",
    ] {
        assert!(translate("", &format!("{lines};server a a:1 check")).1, "{lines}");
    }
}
