use import::LineOutcome;

use crate::{Translation, check_refused};

const SERVERS: &str = "
backend shop
    server a 10.0.0.1:80
backend blog
    server b 10.0.0.2:80
";

fn translated(frontend: &str) -> Translation {
    let text = format!("defaults\n mode http\nfrontend in\n bind :80\n{frontend}{SERVERS}");
    Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
}

#[test]
fn use_backend_order_becomes_router_priority() {
    translated(" use_backend shop if { path_beg /a }\n use_backend blog if { path_beg /ab }\n use_backend blog if { path_end /b }\n default_backend shop\n")
        .has(&["PathPrefix(`/a`)\n", "priority: 30", "PathRegexp(`/b$`)\n", "priority: 20", "PathPrefix(`/`)", "priority: 10"])
        .lacks("/ab");
}

#[test]
fn acls_after_replace_path_see_the_rewritten_path() {
    translated(" http-request replace-path ^/old/(.*) /new/\\1\n use_backend blog if { path_beg /new/x }\n default_backend shop\n")
        .has(&["PathPrefix(`/old/x`)", "service: blog", r#"regex: "^/old/(.*)""#]);
}

#[test]
fn request_without_a_backend_gets_503() {
    translated(" use_backend shop if { hdr(host) -i a.org }\n").has(&[
        "Host(`a.org`)",
        "PathPrefix(`/`)",
        "middlewares: [unavailable]",
        "status: 503",
    ]);
}

#[test]
fn deny_with_an_unknown_acl_fails_closed() {
    translated(
        " http-request deny if { path_beg /admin } !{ lua.is_admin }\n default_backend shop\n",
    )
    .is_closed_by(5)
    .has(&["PathRegexp(`^/admin`)", "middlewares: [refused]"]);
}

#[test]
fn use_backend_with_an_unknown_acl_fails_closed() {
    translated(
        " use_backend blog if { path_beg /a } !{ lua.is_admin }\n use_backend blog if { path_beg /b } or { lua.x }\n \
          default_backend shop\n",
    )
    .has(&[
        "PathRegexp(`^/a`)\n",
        "middlewares: [refused]",
        "PathPrefix(`/b`)\n",
        "service: blog",
        "PathPrefix(`/`)\n",
        "middlewares: [refused]",
    ])
    .lacks("service: shop");
}

#[test]
fn backend_map_miss_falls_back_to_default_backend() {
    let map = "a.org blog\n";
    let text = format!(
        "defaults\n mode http\nfrontend in\n bind :80\n use_backend %[req.hdr(host),lower,map(/m)]\n \
          use_backend blog if {{ path_beg /b }}\n default_backend shop\n{SERVERS}"
    );
    Translation::of("/h.cfg", &[("/h.cfg", &text), ("/m", map)])
        .expect("a translation")
        .has(&["Host(`a.org`)", "service: blog", "PathPrefix(`/`)", "service: shop"])
        .lacks("/b");
}

const PEOPLE: &str =
    "userlist all\n user ann insecure-password a\nuserlist few\n user bob insecure-password b\n";

#[test]
fn http_request_auth_returns_401_if_its_condition_matches_even_valid_credentials() {
    let check = |rule: &str, lines: &[&str]| {
        let text = format!(
            "{PEOPLE}defaults\n mode http\nfrontend in\n bind :80\n http-request auth {rule}\n default_backend shop\n{SERVERS}"
        );
        let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]);
        translation.expect("a translation").has(lines);
    };
    let staff = "PathRegexp(`^/staff`)\n";
    check("unless { http_auth(all) }", &["middlewares: [password]", "ann:"]);
    check("if { path_beg /staff }", &[staff, "middlewares: [answer-401]", "status: 401"]);
    check(
        "if { path_beg /staff } or !{ http_auth(all) }",
        &[staff, "middlewares: [answer-401]", "middlewares: [password]"],
    );
    check("if { http_auth(all) }", &["PathPrefix(`/`)", "middlewares: [answer-401]"]);
    // One password cannot be good for two lists.
    check("unless { http_auth(all) } { http_auth(few) }", &["middlewares: [refused]"]);
}

#[test]
fn acls_see_headers_set_by_earlier_rules() {
    let check = |rule: &str, lines: &[&str], lacks: &str| {
        let rules = format!(
            " {rule}\n http-request deny unless {{ req.hdr(x-user) root }}\n default_backend shop\n"
        );
        translated(&rules).has(lines).lacks(lacks);
    };
    check("http-request set-header X-User ann", &["[refused]"], "service: shop");
    check("http-request set-header X-User root", &["service: shop"], "refused");
    check("http-request del-header X-User if { path_beg /a }", &["(`^/a`)", "[refused]"], "zzz");
    check("http-request set-header X-User %[src]", &["[refused]"], "service: shop");
}

#[test]
fn host_port_acl_after_a_host_rewrite_fails_closed() {
    let site = |rule: &str| {
        translated(&format!(
            " {rule}\n http-request deny if !{{ hdr(host) shop.org:81 }}\n default_backend shop\n"
        ))
    };
    site("http-request set-header X-A b").has(&[r"!AuthorityRegexp(`^shop\.org:81$`)"]);
    site("http-request set-header Host shop.org").lacks("service: shop");
}

#[test]
fn set_header_with_untranslatable_acl_strips_the_header_unless_value_is_unchanged() {
    let site = |again: &str| {
        translated(&format!(
            " http-request set-header X-User ann\n http-request set-header X-User {again} if {{ src_port 5 }}\n \
              default_backend shop\n"
        ))
    };
    site("ann").has(&["X-User: ann"]);
    site("root").has(&["X-User: \"\""]);
}

#[test]
fn deny_on_a_path_variable_set_before_a_rewrite_fails_closed() {
    translated(
        " http-request set-var(txn.p) path\n http-request set-path /open%[path]\n \
          http-request deny if { var(txn.p) -m beg /staff }\n default_backend shop\n",
    )
    .is_closed_by(7);
}

#[test]
fn del_header_by_prefix_becomes_a_header_allowlist() {
    translated(" http-request del-header x- -m beg\n default_backend shop\n")
        .has(&["filterRequest:", "dropHeaders: true", "keptHeaders:", "- user-agent\n"])
        .lacks("x-requested-with");
}

#[test]
fn trailing_colon_of_a_header_name_moves_to_the_value() {
    translated(" http-request set-header X-Shop: yes\n default_backend shop\n")
        .has(&["X-Shop: \": yes\""]);
}

#[test]
fn tcp_request_accept_does_not_skip_http_request_deny() {
    translated(
        " tcp-request content accept if HTTP\n http-request deny if { path_beg /admin }\n default_backend shop\n",
    )
    .has(&["PathRegexp(`^/admin`)", "middlewares: [refused]", "service: shop"]);
}

#[test]
fn http_request_allow_keeps_redirects_and_response_headers() {
    translated(
        " http-request allow if { src 10.0.0.0/8 }\n http-request deny\n redirect prefix https://new.org if { path_beg /old }\n \
          http-response set-header X-A 1\n default_backend shop\n",
    )
    .has(&[
        "ClientIP(`10.0.0.0/8`) && PathPrefix(`/old`)",
        "middlewares: [redirected]",
        "ClientIP(`10.0.0.0/8`)\n",
        "middlewares: [in-headers]",
        "PathPrefix(`/`)",
        "middlewares: [refused]",
    ]);
}

#[test]
fn tcp_request_session_and_backend_rejects_close_connections() {
    translated(" tcp-request session reject if { src 10.0.0.1 }\n default_backend shop\n").has(&[
        "ClientIP(`10.0.0.1`)",
        "middlewares: [closed]",
        "service: shop",
    ]);
    translated(
        " default_backend guarded\nbackend guarded\n tcp-request content reject if { src 10.0.0.1 }\n server a 10.0.0.3:80\n",
    )
    .has(&["ClientIP(`10.0.0.1`)", "middlewares: [closed]", "service: guarded"]);
}

/// Translates a frontend of TCP. The first backend of the file is one of HTTP.
fn passed_on(frontend: &str) -> Translation {
    let text = format!(
        "backend web\n mode http\n server w 10.0.0.9:80\nfrontend in\n bind :5432\n{frontend}{SERVERS}"
    );
    Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
}

#[test]
fn tcp_request_reject_exempts_previously_accepted_clients() {
    passed_on(
        " tcp-request connection accept if { src 10.0.0.0/8 }\n tcp-request connection reject\n default_backend shop\n",
    )
    .has(&["!ClientIP(`10.0.0.0/8`)", "middlewares: [refused]", "service: shop", "service: shop"])
    .lacks("web");
}

#[test]
fn backends_without_servers_close_connections() {
    passed_on(" use_backend nobody if { src 10.0.0.1 }\n default_backend blog\nbackend nobody\n")
        .has(&["ClientIP(`10.0.0.1`)", "middlewares: [refused]", "HostSNI(`*`)", "service: blog"]);
}

#[test]
fn backend_reject_rule_applies_in_tcp_mode() {
    passed_on(
        " use_backend guarded\nbackend guarded\n tcp-request content reject if { src 10.0.0.1 }\n server a 10.0.0.3:80\n",
    )
    .has(&["ClientIP(`10.0.0.1`)", "middlewares: [refused]", "HostSNI(`*`)", "service: guarded"])
    .lacks("passthrough");
}

#[test]
fn connections_with_and_without_tls_share_a_port() {
    passed_on(" use_backend shop if { req.ssl_hello_type 1 }\n default_backend blog\n").has(&[
        "HostSNI(`*`)",
        "service: shop",
        "passthrough: true",
        "HostSNI(`*`)",
        "service: blog\n  services:",
    ]);
    passed_on(" use_backend shop if HTTP\n default_backend blog\n")
        .line(6, LineOutcome::Missing)
        .lacks("service: shop");
}

#[test]
fn ssl_fc_sni_never_matches_on_a_plain_bind() {
    translated(" use_backend shop if { ssl_fc_sni a.org }\n default_backend blog\n")
        .lacks("service: shop");
}

#[test]
fn ssl_fc_sni_selects_the_backend_after_tls_termination() {
    let text = format!(
        "frontend in\n bind :993 ssl crt /a.pem\n use_backend shop if {{ ssl_fc_sni -i A.org }}\n \
         default_backend blog\n{SERVERS}"
    );
    let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation");
    translation.has(&[
        "HostSNI(`a.org`)",
        "options: in-tls",
        "HostSNI(`*`)",
        "alpnProtocols: [\"*\"]",
    ]);
}

#[test]
fn connection_and_rate_limits_do_not_fail_closed() {
    translated(" http-request deny if { be_conn(shop) gt 100 }\n default_backend shop\n")
        .line(5, LineOutcome::Missing)
        .lacks("status: 403");
    translated(
        " stick-table type ip size 1m store http_req_rate(10s)\n http-request track-sc0 src\n \
          http-request deny deny_status 429 if { sc_http_req_rate(0) gt 50 }\n default_backend shop\n",
    )
    .has(&["rateLimit:", "average: 50", "period: 10s"])
    .line(7, LineOutcome::Same);
}

#[test]
fn rate_limit_applies_to_the_tracked_requests_with_the_period_of_their_table() {
    let site = |key: &str| {
        translated(&format!(
            " stick-table type ip size 1m store http_req_rate(10s)\n http-request track-sc0 src\n \
              http-request track-sc1 {key} table logins if {{ path /login }}\n \
              http-request deny deny_status 429 if {{ sc1_http_req_rate gt 5 }}\n default_backend shop\n\
             backend logins\n stick-table type ip size 1m store http_req_rate(3m)\n"
        ))
    };
    site("src")
        .has(&["Path(`/login`)", "[not-too-often]", "period: 3m"])
        .line(8, LineOutcome::Same);
    site("base32+src").line(8, LineOutcome::Missing);
}

#[test]
fn passwords_are_hashed() {
    let text = format!(
        "userlist u\n user ann insecure-password secret\ndefaults\n mode http\nfrontend in\n bind :80\n \
         http-request auth unless {{ http_auth(u) }}\n default_backend shop\n{SERVERS}"
    );
    let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation");
    translation.has(&["middlewares: [password]", "basicAuth:", "ann:$2y$10$secret"]);
}

#[test]
fn defaults_section_applies_until_the_next_one() {
    let text = "defaults\n mode http\n timeout connect 1s\nfrontend a\n bind :80\n default_backend x\n\
                backend x\n server x x:80\ndefaults\n mode tcp\nlisten db\n bind :5432\n server d d:5432 check\n \
                server e e:5432 check backup\n";
    let translation = Translation::of("/h.cfg", &[("/h.cfg", text)]).expect("a translation");
    translation.has(&[
        "dialTimeout: 1s",
        "HostSNI(`*`)",
        "address: d:5432",
        "address: e:5432",
        "backup: true",
    ]);
}

#[test]
fn bom_crlf_and_tabs_are_accepted() {
    let text =
        "\u{feff}defaults\r\n\tmode\thttp\r\nlisten a\r\n\tbind :80\r\n\tserver a 10.0.0.1\r\n";
    let translation = Translation::of("/h.cfg", &[("/h.cfg", text)]).expect("a translation");
    translation.has(&["url: http://10.0.0.1\n"]);
}

#[test]
fn unknown_backends_unknown_acls_and_templates_are_rejected() {
    let check = |text: &str, expected| check_refused("/h.cfg", &[("/h.cfg", text)], expected);
    check("frontend a\n bind :80\n default_backend none\n", "/h.cfg:3:2: unknown backend \"none\"");
    check(
        "defaults\n mode http\nlisten a\n bind :80\n use_backend a if x\n",
        "/h.cfg:5:2: unknown acl",
    );
    check("frontend {{ name }}\n bind :80\n", "/h.cfg:1:10: this file is a template");
}

#[test]
fn client_certificate_is_required_only_on_its_own_bind() {
    let text = format!(
        "defaults\n mode http\nfrontend open\n bind :443 ssl crt /a.pem\n default_backend shop\n\
         frontend admin\n bind :8443 ssl crt /a.pem ca-file /ca.pem verify required\n \
         use_backend blog if {{ hdr(host) a.org }}\n default_backend blog\n{SERVERS}"
    );
    let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation");
    translation.has(&[
        "rule: PathPrefix(`/`)",
        "rule: Host(`a.org`)\n",
        "options: admin-clients",
        "rule: Host(`*`)\n",
        "options: admin-clients",
        "admin-clients:",
        "caFiles: [/ca.pem]",
    ]);
}

#[test]
fn crl_file_fails_closed() {
    let text = format!(
        "defaults\n mode http\nfrontend admin\n bind :443 ssl crt /a.pem ca-file /ca.pem verify required crl-file /r.pem\n \
         default_backend shop\n{SERVERS}"
    );
    let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation");
    translation.is_closed_by(4).lacks("service: shop");
}

#[test]
fn first_crt_becomes_the_default_certificate() {
    let text = format!(
        "defaults\n mode http\nfrontend a\n bind :443 ssl crt /certs/ crt /z.pem\n default_backend shop\n{SERVERS}"
    );
    let files = [("/h.cfg", &*text), ("/certs/a.pem.key", ""), ("/certs/b.pem", "")];
    let translation = Translation::of("/h.cfg", &files).expect("a translation");
    translation.has(&[
        "- certFile: /certs\n",
        "defaultCertificate:",
        "certFile: /certs/b.pem",
        "keyFile: /certs/b.pem",
    ]);
}

#[test]
fn http_auth_group_allows_only_group_members() {
    let text = format!(
        "userlist u\n group admins users ann\n user ann insecure-password a\n user bob insecure-password b\n \
         user eve insecure-password e groups guests,admins\ndefaults\n mode http\nfrontend in\n bind :80\n \
         http-request auth unless {{ http_auth_group(u) admins }}\n default_backend shop\n{SERVERS}"
    );
    let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation");
    translation.has(&["ann:$2y$10$a", "eve:$2y$10$e"]).lacks("bob");
}

#[test]
fn deny_by_ip_or_rate_becomes_a_denial_and_a_rate_limit() {
    translated(
        " acl bad src 10.0.0.1\n acl fast sc_http_req_rate(0) gt 50\n http-request deny if bad or fast\n default_backend shop\n",
    )
    .has(&[
        "ClientIP(`10.0.0.1`)",
        "middlewares: [refused]",
        "PathPrefix(`/`)",
        "middlewares: [not-too-often]",
        "service: shop",
        "average: 50",
    ]);
    translated(
        " http-request deny unless { src 10.0.0.1 } or { src_http_req_rate lt 50 }\n default_backend shop\n",
    )
    .has(&["!ClientIP(`10.0.0.1`)", "middlewares: [not-too-often]"])
    .lacks("refused");
}

#[test]
fn acls_on_untrusted_forwarded_headers_are_reported() {
    translated(
        " redirect scheme https if !{ hdr(X-Forwarded-Proto) https }\n default_backend shop\n",
    )
    .line(5, LineOutcome::Missing)
    .has(&["!Header(`X-Forwarded-Proto`, `https`)"]);
    translated(" http-request deny if { hdr(X-Forwarded-For) 10.0.0.1 }\n default_backend shop\n")
        .is_closed_by(5);
}

#[test]
fn http_response_deny_fails_closed() {
    translated(" http-response deny if { res.hdr(X-Secret) -m found }\n default_backend shop\n")
        .is_closed_by(5);
}

#[test]
fn regsub_and_replace_path_become_regex_rewrites() {
    translated(
        " http-request set-path %[path,regsub(^/api/v[0-9]+/,/)] if { path_beg /api/ }\n \
          http-request replace-path ^/a/(.*) /b\\11\n default_backend shop\n",
    )
    .has(&["regex: \"^/api/v[0-9]+/\"\n", "replacement: /\n"])
    .has(&["replacement: /b${1}1\n"]);
    let changed = " http-request replace-path ^/(.*)x /\\1\n";
    translated(&format!(
        "{changed} http-request deny if {{ path_beg /b }}\n default_backend shop\n"
    ))
    .is_closed_by(6);
    translated(&format!(
        "{changed} use_backend blog if {{ path_beg /b }}\n default_backend shop\n"
    ))
    .line(6, LineOutcome::Missing);
    translated(" http-request set-path %[path,regsub(/a,/b)]\n default_backend shop\n")
        .line(5, LineOutcome::Missing);
}

#[test]
fn redirect_keeps_the_request_uri() {
    translated(
        " http-request redirect location https://www.a.org%[capture.req.uri] code 301\n default_backend shop\n",
    )
    .has(&[r#"regex: "^https?://[^/]+(.*)$""#, "replacement: https://www.a.org$1"]);
}

#[test]
fn httpchk_in_tcp_mode_becomes_an_http_health_check() {
    let text = "listen primary\n bind :5432\n option httpchk OPTIONS /master\n http-check expect status 200\n \
                server a 10.0.0.1:5432 check port 8008\n";
    let translation = Translation::of("/h.cfg", &[("/h.cfg", text)]).expect("a translation");
    translation.line(3, LineOutcome::Same).line(4, LineOutcome::Same);
    translation.has(&["port: 8008", "path: /master", "method: OPTIONS", "status: ["]);
    translation.lacks("send:").lacks("followRedirects").lacks("mode: tls");
    let text = "listen api\n bind :6443\n option httpchk GET /readyz\n \
                server a 10.0.0.1:6443 check check-ssl verify none\n";
    let translation = Translation::of("/h.cfg", &[("/h.cfg", text)]).expect("a translation");
    translation.has(&["path: /readyz", "mode: tls"]);
}

#[test]
fn shutdown_sessions_becomes_close_connections_when_down() {
    let text = "listen db\n bind :5432\n default-server check on-marked-down shutdown-sessions\n \
                server a 10.0.0.1:5432\n";
    let translation = Translation::of("/h.cfg", &[("/h.cfg", text)]).expect("a translation");
    translation.has(&["closeConnectionsWhenDown: true"]);
}

#[test]
fn deny_rules_also_protect_the_stats_page() {
    translated(
        " http-request deny unless { src 10.0.0.0/8 }\n stats uri /\n stats auth ann:secret\n",
    )
    .has(&[
        "!ClientIP(`10.0.0.0/8`)",
        "middlewares: [refused]",
        "PathPrefix(`/`)",
        "middlewares: [dashboard-password]",
        "service: api@internal",
    ]);
    translated(
        " stats uri /\n stats auth ann:secret\n stats http-request deny unless { src 10.0.0.0/8 }\n",
    )
    .lacks("api@internal");
}

#[test]
fn hdr_cnt_above_zero_becomes_a_header_presence_match() {
    translated(" http-request deny if { req.hdr_cnt(X-Evil) gt 0 }\n default_backend shop\n")
        .has(&["HeaderRegexp(`X-Evil`, `.*`)", "middlewares: [refused]"]);
}

#[test]
fn hdr_cnt_limits_fail_closed_only_if_they_control_access() {
    let limits = [
        "req.hdr_cnt(host) gt 1",
        "hdr_cnt(host) eq 0",
        "hdr_cnt(cookie) gt 30",
        "hdr_cnt(Content-Length) ge 2",
    ];
    for limit in limits {
        let text = format!(" http-request deny if {{ {limit} }}\n default_backend shop\n");
        translated(&text).line(5, LineOutcome::Missing).lacks("refused");
    }
    // Servers may believe the second of two.
    translated(" http-request deny if { hdr_cnt(a) ge 2 }\n default_backend shop\n")
        .has(&["HeaderRegexp(`a`, `.*`)", "middlewares: [refused]"]);
    // Who sends few is not let off.
    translated(
        " http-request deny if !{ hdr_cnt(a) gt 1 } { path_beg /staff }\n default_backend shop\n",
    )
    .has(&["PathRegexp(`^/staff`)", "middlewares: [refused]"]);
    // Whether there is one at all may be a protection.
    translated(" http-request deny if { req.cook_cnt(a) eq 0 }\n default_backend shop\n")
        .is_closed_by(5);
}

#[test]
fn set_src_takes_the_client_ip_from_a_header() {
    translated(
        " acl cf src 10.0.0.0/8\n http-request deny if { src 10.66.0.0/16 }\n \
         http-request set-src req.hdr(CF-Connecting-IP) if cf\n http-request deny if { src 1.2.3.4 }\n default_backend shop\n",
    )
    .has(&["clientAddress:\n      trustedIPs: [\"10.0.0.0/8\"]\n      headers: [CF-Connecting-IP]\n      entry: last"])
    .has(&["PeerIP(`10.66.0.0/16`)", "ClientIP(`1.2.3.4`)"]);
    translated(" http-request set-src hdr(X-Real-IP)\n default_backend shop\n")
        .has(&["clientAddress:\n      insecure: true\n      headers: [X-Real-IP]"]);
    // From here on, nobody knows whom `src` means.
    translated(
        " http-request set-src hdr(X-Real-IP) if { path /x }\n http-request deny unless { src 10.0.0.0/8 }\n \
         default_backend shop\n",
    )
    .is_closed_by(6);
}

#[test]
fn set_src_from_a_header_without_a_src_acl_is_reported_as_approximated() {
    let rule = " default_backend shop\n http-request set-src hdr(X-Forwarded-For)";
    translated(rule).line(6, LineOutcome::Close).lacks("forwardedHeaders:");
    translated(&format!("{rule} if {{ src 10.0.0.0/8 }}"))
        .line(6, LineOutcome::Same)
        .mentions("forwardedHeaders:");
}

#[test]
fn accept_proxy_and_expect_proxy_become_proxy_protocol_settings() {
    let check = |rules: &str, expected: &str| {
        let text = format!(
            "defaults\n mode http\nfrontend in\n bind :80 accept-proxy\n{rules} default_backend shop\n{SERVERS}"
        );
        let translation = Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation");
        translation.has(&[expected]).lacks("refused");
    };
    check("", "proxyProtocol:\n      insecure: true\n      required: true");
    check(
        " tcp-request connection reject if !{ src 10.0.0.5 }\n",
        "proxyProtocol:\n      trustedIPs: [\"10.0.0.5/32\"]\n      required: true",
    );
    let text = " tcp-request connection reject if { src 10.0.0.5 } { dst 10.0.0.9 }\n";
    let text = format!(
        "defaults\n mode http\nfrontend in\n bind :80 accept-proxy\n{text} default_backend shop\n{SERVERS}"
    );
    Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation").lacks("service: shop");
    translated(
        " tcp-request connection expect-proxy layer4 if { src 10.0.0.5 }\n default_backend shop\n",
    )
    .has(&["proxyProtocol:\n      trustedIPs: [\"10.0.0.5\"]\n"])
    .lacks("required");
}

#[test]
fn legacy_reqdeny_and_reqtarpit_deny_requests() {
    let check = |line: &str, expected: &[&str]| {
        translated(&format!(" {line}\n default_backend shop\n"))
            .has(expected)
            .has(&["service: shop"]);
    };
    check(r"reqideny ^[^:\ ]*\ /admin", &["PathRegexp(`(?i)^/admin`)", "middlewares: [refused]"]);
    check(
        r"reqdeny ^User-Agent:.*(bad|worse)",
        &["HeaderRegexp(`User-Agent`, `(bad|worse)`)", "[refused]"],
    );
    check(r"reqtarpit ^POST\ /x", &["Method(`POST`)", "PathRegexp(`^/x`)", "[answer-500]"]);
    check(
        r"reqdeny ^Host:\ evil if { src 10.0.0.1 }",
        &["HostRegexp(`^evil`) && ClientIP(`10.0.0.1`)"],
    );
    translated(" reqdeny evil\n default_backend shop\n").is_closed_by(5);
    translated(" reqallow ^GET\\ /open\n reqdeny ^[^:\\ ]*\\ /\n default_backend shop\n").has(&[
        "Method(`GET`) && PathRegexp(`^/open`)",
        "service: shop",
        "[refused]",
    ]);
}

#[test]
fn hdr_acl_matches_comma_separated_values() {
    translated(" http-request deny if { hdr(X-Role) guest }\n default_backend shop\n")
        .has(&[r"HeaderRegexp(`X-Role`, `(^|,)\s*guest\s*(,|$)`)", "[refused]"]);
}

#[test]
fn paths_are_sanitized_only_with_normalize_uri() {
    translated(" http-request normalize-uri path-merge-slashes\n default_backend shop\n")
        .lacks("sanitizePath");
    translated(" default_backend shop\n").has(&["sanitizePath: false"]);
}

#[test]
fn login_redirect_or_403_with_an_untranslatable_acl_becomes_unconditional() {
    translated(" use_backend login unless { lua.knows_user }\n default_backend shop\nbackend login\n server l l:80\n")
        .is_closed_by(5)
        .lacks("service: login")
        .lacks("service: shop");
    translated(" use_backend authenticated if { ssl_c_used }\n default_backend shop\nbackend authenticated\n server l l:80\n")
        .is_closed_by(5)
        .lacks("service: authenticated");
    translated(
        " http-request redirect location /login unless { lua.knows_user }\n default_backend shop\n",
    )
    .has(&["redirectRegex:"])
    .lacks("service: shop");
    translated(" http-request return status 403 if { lua.is_bad }\n default_backend shop\n")
        .has(&["status: 403"])
        .lacks("service: shop");
}

#[test]
fn forwardfor_sends_the_client_ip_in_a_custom_header() {
    translated(" option forwardfor header X-Client\n default_backend shop\n")
        .has(&["setRequestHeaders:", "X-Client: \"{client}\""]);
}

#[test]
fn deny_on_a_conditionally_set_variable_fails_closed() {
    translated(
        " http-request set-var(txn.p) path if { src 10.0.0.1 }\n http-request deny if { var(txn.p) -m beg /x }\n \
         default_backend shop\n",
    )
    .is_closed_by(6);
}

#[test]
fn use_backend_on_a_variable_holding_the_host_becomes_a_host_rule() {
    translated(" http-request set-var(txn.h) hdr(host)\n use_backend blog if { var(txn.h) -m str -i b.org }\n default_backend shop\n")
        .has(&["Host(`b.org`)", "service: blog"]);
}

#[test]
fn replace_header_location_becomes_rewrite_location() {
    translated(
        " http-response replace-header Location http://app/(.*) /\\1\n default_backend shop\n",
    )
    .line(5, LineOutcome::Same)
    .has(&["rewriteLocation:", "regex: \"^.*?http://app/(.*)\"", "replacement: /${1}"]);
}

#[test]
fn legacy_rspadd_and_clitimeout_are_translated() {
    translated(" rspadd X-A:\\ b\n clitimeout 5000\n default_backend shop\n")
        .line(5, LineOutcome::Same)
        .line(6, LineOutcome::Same)
        .has(&["addResponseHeaders:", "X-A: b"]);
}

#[test]
fn legacy_reqrep_rewrites_path_and_host() {
    translated(" reqrep ^([^\\ :]*)\\ /old/(.*) \\1\\ /new/\\2\n default_backend shop\n")
        .line(5, LineOutcome::Same)
        .has(&["replacePathRegex:", "regex: \"^/old/(.*)\"", "replacement: /new/$1"]);
    translated(" reqirep ^Host: Host:\\ a.org\n default_backend shop\n")
        .line(5, LineOutcome::Same)
        .has(&["Host: a.org"]);
    translated(" reqrep ^([^\\ ]*)\\ /a \\1\\ /b\n default_backend shop\n")
        .line(5, LineOutcome::Missing);
}

#[test]
fn redirect_append_slash_adds_a_trailing_slash() {
    translated(" redirect code 301 prefix / drop-query append-slash if { path_reg [^/]$ }\n default_backend shop\n")
        .line(5, LineOutcome::Same)
        .has(&["redirectRegex:", "replacement: \"$1/\""]);
}

#[test]
fn login_redirect_with_a_leading_code_option_fails_closed() {
    let line = " redirect code 302 location /login if !{ lua.session }\n default_backend shop\n";
    translated(line).has(&["redirectRegex:"]).lacks("service: shop");
}

#[test]
fn cookie_acl_tolerates_whitespace_and_other_cookies() {
    let found = r"HeaderRegexp(`Cookie`, `(^|[;,])\s*session\s*=\s*[^;,\s]`)";
    translated(" http-request deny if { req.cook(session) -m found }\n default_backend shop\n")
        .has(&[found, "middlewares: [refused]"]);
    translated(" http-request deny if { req.cook(a) -i B|c }\n default_backend shop\n")
        .has(&[r"\s*a\s*=\s*(?:(?i)B\|c\s*([;,]|$))"]);
    translated(" http-request deny if { req.cook(a) -m reg ^b|c$ }\n default_backend shop\n")
        .has(&[r"\s*a\s*=\s*(?:b)`) || HeaderRegexp(`Cookie`, `(^|[;,])\s*a\s*=\s*(?:[^;,]*c\s*([;,]|$))"]);
}

#[test]
fn empty_acl_pattern_file_matches_nothing() {
    let text = "defaults\n mode http\nfrontend in\n bind :80\n use_backend blog if { hdr(x-key) -f /keys }\n \
                use_backend blog if { req.cook(key) -f /keys }\n default_backend shop\n";
    Translation::of("/h.cfg", &[("/h.cfg", &format!("{text}{SERVERS}")), ("/keys", "\n# none\n")])
        .expect("a translation")
        .lacks("service: blog");
}

#[test]
fn http_acl_in_a_tcp_connection_rule_never_matches() {
    let text = " tcp-request connection reject if !{ hdr(x-key) k1 }\n default_backend shop\n";
    translated(text).lacks("service: shop");
    let text = " tcp-request connection accept if METH_GET\n tcp-request connection reject\n";
    translated(&format!("{text} default_backend shop\n")).lacks("service: shop");
}

#[test]
fn host_rewrite_with_an_unknown_acl_fails_closed() {
    let set = " http-request set-header Host a.org if { path_beg /x } { lua.y }\n";
    translated(&format!(
        "{set} use_backend blog if {{ hdr(host) a.org }}\n default_backend shop\n"
    ))
    .is_closed_by(5)
    .has(&["PathRegexp(`^/x`)\n", "middlewares: [refused]", "service: shop"]);
}

#[test]
fn host_acl_still_matches_after_del_header_by_prefix() {
    let text = " http-request del-header x- -m beg\n http-request deny if { hdr(host) a.org }\n default_backend shop\n";
    translated(text).has(&["Host(`a.org`)", "middlewares: [refused]", "service: shop"]);
}

#[test]
fn use_backend_on_a_header_added_under_an_untranslatable_acl_fails_closed() {
    let text = " http-request add-header X-User guest if { lua.y }\n use_backend blog if { req.hdr(x-user) -m found }\n default_backend shop\n";
    translated(text).is_closed_by(6).lacks("service: shop");
}

#[test]
fn set_src_from_a_modified_header_fails_closed() {
    for change in ["del-header x- -m beg", "del-header X-Real-IP unless { src 10.0.0.1 }"] {
        let text = format!(
            " http-request {change}\n http-request set-src hdr(x-real-ip)\n \
             http-request deny unless {{ src 10.0.0.0/8 }}\n default_backend shop\n"
        );
        translated(&text).lacks("clientAddress").lacks("service: shop");
    }
}

#[test]
fn set_path_after_an_untranslatable_allow_fails_closed() {
    translated(
        " http-request allow if { ssl_c_used }\n http-request set-path /staff%[path]\n default_backend shop\n",
    )
    .is_closed_by(5)
    .lacks("/staff");
}

#[test]
fn importing_a_503_error_page_notes_that_refused_connections_get_502() {
    for page in ["errorfile 503 /page", "http-error status 503 errorfile /page"] {
        let text = format!("listen web\n {page}\n mode http\n bind :80\n server a 10.0.0.1:80\n");
        let files = [("/haproxy.cfg", &*text), ("/page", "HTTP/1.0 503 Down\n\nback soon")];
        let report = Translation::of("/haproxy.cfg", &files).expect("a translation").import.report;
        let line = report.lines().find(|line| line.line == 2).expect("the page's line");
        assert!(line.reason.as_ref().is_some_and(|reason| reason.contains("502")), "{line:?}");
    }
}
