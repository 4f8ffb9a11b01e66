//! Less common forms that HAProxy and Caddy accept.

use import::LineOutcome;

use crate::Translation;
use crate::unread_words::{caddy, haproxy};

fn file(text: &str) -> Translation {
    Translation::of("/main", &[("/main", text)]).expect("a translation")
}

fn with_global(global: &str, lines: &str) -> Translation {
    file(&format!(
        "global\n {global}\nlisten in\n mode http\n bind :80\n {lines}\n server a a:80\n"
    ))
}

#[test]
fn setenv_applies_to_later_lines() {
    let deny = ".if defined(A)\n http-request deny if { path \"${A[*]}\" }\n.endif";
    with_global("setenv A '/a /b'\n presetenv A /c", deny)
        .mentions("PathRegexp(`^/a$`) || PathRegexp(`^/b$`)");
    with_global("setenv A /a\n unsetenv A", deny).lacks("403");
    let deny = "http-request deny unless { env(A) -m bool }";
    with_global("setenv A 1", deny).lacks("403");
    with_global("setenv A 0", deny).lacks("http://a");
    with_global("daemon", deny).line(6, LineOutcome::Close).lacks("http://a");
}

#[test]
fn haproxy_predefined_variables_features_and_acls_are_recognized() {
    haproxy("log-format \"${HAPROXY_HTTP_LOG_FMT} ${OTHER}\"").line(4, LineOutcome::Unneeded);
    haproxy(".if feature(QUIC)\n http-response set-header A b\n.endif")
        .line(4, LineOutcome::Close)
        .mentions("A: b");
    haproxy("http-request deny if HTTP_URL_STAR OR FALSE").is_closed_by(4);
}

#[test]
fn a_bind_keeps_its_ip_family() {
    haproxy("").mentions("\"0.0.0.0:80\"");
    haproxy("bind :::80 v6only").mentions("\":80\"").lacks("403");
    haproxy("bind :::81 v4v6").mentions("\":81\"").lacks("403");
    haproxy("bind :::81 v6only").has(&["PeerIP(`0.0.0.0/0`)", "[refused]"]);
    caddy("bind tcp4/0.0.0.0").mentions("\"0.0.0.0:80\"");
    caddy("bind tcp6/[::]").lacks("http://app");
    caddy("bind tcp6/[::0]").lacks("http://app");
    caddy("@a not remote_ip ::ffff:10.0.0.1\n respond @a 403").lacks("http://app");
    file("a.org {\n bind tcp4/0.0.0.0\n respond 200\n}\n").mentions("\"0.0.0.0:80\"");
}

#[test]
fn stream_servers_keep_their_ip_family_and_upstream_tls() {
    let text = "stream { upstream db.test { server 10.0.0.1:1; }
        server { listen 81; proxy_pass db.test; proxy_ssl on; proxy_ssl_verify on; }
        server { listen [::]:81; proxy_pass b:1; } }";
    Translation::of("/nginx.conf", &[("/nginx.conf", text)])
        .expect("a translation")
        .has(&["0.0.0.0:81", "reusePort: true", "[::]:81", "reusePort: true"])
        .mentions("tls: true")
        .mentions("serverName: db.test")
        .denies_nothing();
}

#[test]
fn untranslatable_certificate_checks_are_reported() {
    let verdict = haproxy("server b b:443 ssl ca-file /ca.pem").import.report.verdict();
    assert_eq!(verdict, import::Verdict::Broken);
    caddy("forward_auth b:443 {\n uri /\n transport http {\n tls_server_name c\n }\n }")
        .is_closed_by(4);
}

#[test]
fn a_regex_on_the_decoded_path_fails_closed_only_for_reserved_escapes() {
    haproxy("http-request allow if { path,url_dec -m reg ^/a/b }\n http-request deny").has(&[
        "PathRegexp(`^/a/b`) && !PathRegexp(`%`)",
        "service: in",
        "[refused]",
    ]);
}

#[test]
fn haproxy_req_ssl_ver_acl_becomes_a_tls_passthrough_router() {
    file("listen in\n bind :443\n use_backend b if { req.ssl_ver 2:3.4 }\n server a a:1\nbackend b\n server b b:1\n")
        .has(&["service: b", "passthrough: true", "service: in"]);
}

#[test]
fn a_site_without_braces_may_follow_options_and_snippets() {
    file("{\n admin off\n}\n(s) {\n A b\n}\n:80\nheader {\n import s\n}\nreverse_proxy app:80\n")
        .has(&["A: b", "http://app"])
        .lacks("import: s");
}

#[test]
fn unset_caddy_env_var_is_empty_but_fails_closed_in_an_auth_matcher() {
    caddy("{$EXTRA}").line(2, LineOutcome::Close).lacks("403");
    caddy("@other not header X-Key \"Bearer {$KEY}\"\n respond @other 401")
        .is_closed_by(3)
        .lacks("http://app");
}

#[test]
fn caddy_rewrite_with_regex_captures_fails_closed_only_after_a_path_change() {
    let site = |before| {
        caddy(&format!(
            "@a path_regexp x ^/a/(.*)$\n route @a {{\n {before}\n rewrite * /b/{{re.x.1}}\n }}"
        ))
    };
    site("").mentions("replacement: /b/$1").lacks("403");
    site("uri strip_prefix /a").is_closed_by(5);
}

#[test]
fn caddy_header_down_regex_replacement_of_location_is_translated() {
    caddy("reverse_proxy /a b:80 {\n header_down Location ^/ /a/\n }")
        .line(3, LineOutcome::Same)
        .mentions("replacement: /a/");
}

#[test]
fn quoted_strings_in_caddy_expression_matchers_are_parsed_as_literals() {
    let site = |it| caddy(&format!("@a expression {it}\n respond @a 418"));
    site("{method} == \"PUT\"").mentions("Method(`PUT`)");
    site("\"https://a.org\".contains({host})").mentions("418").lacks("http://app");
    site("\"https://b.org\".contains({host})").lacks("418");
}

#[test]
fn caddy_header_up_x_real_ip_is_emitted_only_if_trusted_proxies_are_set() {
    let site = |more| {
        caddy(&format!(
            "reverse_proxy /a b:80 {{\n header_up X-Real-IP {{remote_host}}\n {more}\n }}"
        ))
    };
    site("").lacks("X-Real-IP");
    site("trusted_proxies private_ranges").mentions("X-Real-IP: \"{peer}\"");
}

#[test]
fn stats_uri_with_a_query_does_not_capture_its_whole_path_prefix() {
    haproxy("stats uri /admin?stats")
        .mentions("PathRegexp(`^/admin/dashboard/`)")
        .lacks("PathRegexp(`^/admin`)");
}

#[test]
fn a_file_server_needs_a_root_only_if_requests_reach_it() {
    caddy("file_server").line(2, LineOutcome::Same);
    caddy("handle /a {\n file_server\n }").line(3, LineOutcome::Missing);
}

#[test]
fn untranslatable_redirect_is_reported_as_denied_with_404() {
    let translation = haproxy("http-request redirect location /%[rand]");
    let line = translation.import.report.lines().find(|it| it.line == 4).expect("a line");
    assert_eq!(Vec::from_iter(&line.denied_with), [&404]);
}

#[test]
fn haproxy_upstream_server_with_crl_file_fails_closed() {
    let translation = haproxy("server b b:443 ssl ca-file /ca.pem verifyhost b crl-file /r.pem");
    translation.mentions("unverifiable.invalid");
    assert!(translation.import.report.lines().any(|it| it.line == 4 && it.closed));
}

#[test]
fn set_header_from_a_multi_value_header_is_reported_as_approximated() {
    haproxy("http-request set-header X-A %[hdr(x-forwarded-for)]").line(4, LineOutcome::Close);
    haproxy("http-response set-header X-A %[hdr(x-b,2)]").line(4, LineOutcome::Close);
    haproxy("http-request set-header X-A %[hdr(host)]").line(4, LineOutcome::Same);
}

#[test]
fn haproxy_minimum_tls_version_of_a_bind_applies_only_to_it() {
    let site = |global: &str, options: &str| {
        let listen = |name: &str, bind: &str| {
            format!("listen {name}\n mode http\n bind {bind} ssl crt /c.pem\n server a a:80\n")
        };
        let own = listen("own", &format!(":8443 {options}"));
        let text = format!("global\n {global}\n{}{own}", listen("usual", ":443"));
        Translation::of("/haproxy.cfg", &[("/haproxy.cfg", &text)]).expect("a translation")
    };
    site("", "ssl-min-ver TLSv1.3")
        .has(&["options: own-tls", "options:\n    own-tls:\n      minVersion: VersionTLS13"]);
    site("ssl-default-bind-options ssl-min-ver TLSv1.3", "ssl-min-ver TLSv1.2")
        .has(&["options: own-tls", "own-tls:\n      minVersion: VersionTLS12"]);
}

#[test]
fn haproxy_key_beside_any_certificate_is_found() {
    for (global, key) in [("", "/b.crt.key"), ("ssl-load-extra-del-ext", "/b.key")] {
        let text = format!(
            "global\n {global}\nlisten in\n mode http\n bind :443 ssl crt /a.pem crt /b.crt\n \
             server a a:443 ssl verify none crt /b.crt\n"
        );
        let files = [("/haproxy.cfg", text.as_str()), ("/b.crt", ""), (key, "")];
        let option = format!("keyFile: {key}");
        Translation::of("/haproxy.cfg", &files).expect("a translation").has(&[
            "serversTransports:",
            &option,
            "tls:",
            &option,
        ]);
    }
}

#[test]
fn backend_without_timeouts_does_not_get_those_of_another() {
    let text = "listen a\n mode http\n bind :81\n timeout server 5s\n server a a:80\n\
                listen b\n mode http\n bind :82\n server b b:80\n";
    Translation::of("/haproxy.cfg", &[("/haproxy.cfg", text)])
        .expect("a translation")
        .has(&["serversTransport: a", "responseHeaderTimeout: 5s"])
        .lacks("\nserversTransport:");
}

#[test]
fn caddy_forward_auth_keeps_the_tls_settings_of_its_transport() {
    let with = |options: &str| {
        caddy(&format!(
            "forward_auth auth:9443 {{\n uri /a\n transport http {{\n {options}\n }}\n }}\n reverse_proxy app:80"
        ))
    };
    with("tls_insecure_skip_verify")
        .has(&["address: https://auth:9443/a", "insecureSkipVerify: true"])
        .denies_nothing();
    with("tls_client_auth /c.pem /k.pem").has(&["cert: /c.pem", "key: /k.pem"]);
    with("dial_timeout 1s").mentions("address: http://auth:9443/a");
}

#[test]
fn redirect_with_303_keeps_its_status() {
    haproxy("http-request redirect location /done code 303")
        .has(&["status: 303", "Location: /done"]);
    caddy("redir * /done 303").has(&["status: 303", "Location: /done"]);
}

#[test]
fn copy_of_the_host_header_keeps_its_port() {
    haproxy("http-request set-header X-A %[hdr(host)]").mentions("{request.header.Host}");
    haproxy("http-request set-header X-A %[hdr(host),host_only]").mentions("{host}");
    haproxy("http-request redirect location http://www.%[hdr(host)]/").mentions("://([^/]+)");
    caddy("redir http://{hostport}/new").has(&["://([^/]+)", "http://$1/new"]);
}

#[test]
fn nginx_user_with_an_unsupported_hash_breaks_the_verdict() {
    let text =
        "server { location / { auth_basic a; auth_basic_user_file /users; proxy_pass http://a; } }";
    let verdict = |users: &str| {
        let found = Translation::of("/nginx.conf", &[("/nginx.conf", text), ("/users", users)]);
        found.expect("a translation").import.report.verdict()
    };
    assert_eq!(verdict("ann:$6$salt$hash"), import::Verdict::Broken);
    assert_eq!(verdict("ann:$apr1$salt$hash"), import::Verdict::Works);
}

#[test]
fn simple_import_without_port_80_renews_by_tls_alpn() {
    let text = "server { listen 443 ssl; server_name a.example; ssl_certificate /le/live/a/c.pem; \
                location / { proxy_pass http://a; } }";
    Translation::simple("/nginx.conf", &[("/nginx.conf", text)])
        .expect("a translation")
        .mentions("tlsChallenge")
        .lacks("httpChallenge");
}
