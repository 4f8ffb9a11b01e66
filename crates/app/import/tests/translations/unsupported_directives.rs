//! Tests for unsupported lines whose omission would bypass access control.

use import::LineOutcome;

use crate::{Translation, check_refused};

fn nginx(server: &str) -> Translation {
    let text = format!("server {{ server_name a.org; root /srv/www;\n{server}\n}}\n");
    Translation::of("/n.conf", &[("/n.conf", &text)]).expect("a translation")
}

fn stream(lines: &str) -> Translation {
    let text = format!("events {{}}\nstream {{\n{lines}\n}}\n");
    Translation::of("/nginx.conf", &[("/nginx.conf", &text)]).expect("a translation")
}

fn caddy(lines: &str) -> Translation {
    let text = format!("http://a.org {{\n {lines}\n}}\n");
    Translation::of("/Caddyfile", &[("/Caddyfile", &text)]).expect("a translation")
}

fn haproxy(rule: &str) -> Translation {
    let text = format!(
        "frontend in\n mode http\n bind :80\n {rule}\n default_backend b\nbackend b\n mode http\n server a a:80\n"
    );
    Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
}

#[test]
fn grpc_ssl_verify_is_preserved() {
    nginx("location / { grpc_pass grpcs://a;\ngrpc_ssl_verify on; grpc_ssl_trusted_certificate /ca.pem; }")
        .line(3, LineOutcome::Same)
        .mentions("/ca.pem")
        .lacks("insecureSkipVerify");
}

#[test]
fn auth_module_settings_alone_do_not_fail_closed() {
    for line in
        ["auth_ldap_cache_enabled on;", "auth_jwt_key k;", "auth_delay 1s;", "auth_cas off;"]
    {
        nginx(&format!("{line} location / {{ proxy_pass http://a; }}")).denies_nothing();
    }
}

#[test]
fn ssl_verify_depth_and_stream_ssl_crl_fail_closed() {
    let asks = "ssl_certificate c.pem; ssl_client_certificate ca.pem; ssl_verify_client on;";
    nginx(&format!("listen 443 ssl; {asks}\nssl_verify_depth 0;")).is_closed_by(3);
    let server =
        |more: &str| stream(&format!("server {{ listen 5 ssl; {asks} {more} proxy_pass a:1; }}"));
    server("ssl_crl revoked.pem;").has(&[NOOP_SERVICE]);
    server("").lacks(NOOP_SERVICE);
    server("ssl_protocols TLSv1.3;").mentions("minVersion: VersionTLS13");
}

#[test]
fn stream_keeps_proxy_protocol_and_js_access_fails_closed() {
    stream("server { listen 5 proxy_protocol; set_real_ip_from 10.0.0.1; allow 10.0.0.0/8; deny all; proxy_pass a:1; }")
        .has(&["proxyProtocol:", "10.0.0.1"]);
    stream("server { listen 5; js_access main.check; proxy_pass a:1; }").has(&[NOOP_SERVICE]);
}

#[test]
fn sni_mapped_to_no_upstream_does_not_use_the_map_default() {
    let site = |entry: &str| {
        stream(&format!(
            "map $ssl_preread_server_name $to {{ {entry} default open:1; }}\n\
             server {{ listen 443; ssl_preread on; proxy_pass $to; }}"
        ))
    };
    site("~^admin\\. \"\";").has(&["HostSNIRegexp(`(?i)^admin\\.`)", NOOP_SERVICE]);
    site("~^(a)\\1 closed:1;").lacks("open:1");
    site("\"\" ssh:22;").line(3, LineOutcome::Missing).mentions("open:1");
}

#[test]
fn sni_map_prefers_the_longest_wildcard_and_its_default_takes_other_protocols() {
    let translation = stream(
        "map $ssl_preread_server_name $to { hostnames; ~^x regex:1; *.a.org short:1; *.b.a.org long:1;\n\
         default ssh:1; }\nserver { listen 443; ssl_preread on; proxy_pass $to; }",
    );
    translation.has(&["service: long", "service: short", "service: regex", "service: ssh"]);
    let count = |text| translation.text.matches(text).count();
    assert_eq!((count("service: ssh"), count("passthrough: true")), (2, 4));
}

#[test]
fn unknown_caddy_plugins_fail_closed() {
    let site = |line: &str| caddy(&format!("{line}\n reverse_proxy b:80"));
    for line in ["invoke staff", "protect with discord", "fail2ban ./banned", "signed_url k"] {
        site(line).is_closed_by(2).lacks("http://b");
    }
    site("cache").line(2, LineOutcome::Missing).lacks("403");
}

#[test]
fn haproxy_lua_actions_and_services_fail_closed() {
    haproxy("http-request lua.check_token").is_closed_by(4);
    haproxy("http-request use-service lua.page if { path_beg /admin }").is_closed_by(4);
    haproxy("http-request use-service lua.page unless { lua.is_staff }").is_closed_by(4);
    haproxy("http-request lua.cors GET").line(4, LineOutcome::Missing).lacks("403");
}

#[test]
fn haproxy_reqidel_still_removes_headers() {
    haproxy("reqidel ^X-User:.*").line(4, LineOutcome::Same).has(&["X-User: \"\""]);
    haproxy("reqidel ^X-Auth-").line(4, LineOutcome::Close).has(&["dropHeaders: true"]);
}

#[test]
fn caddy_reverse_proxy_rewrite_is_kept_and_method_override_becomes_a_405_rule() {
    caddy("reverse_proxy b:80 {\n rewrite /public{uri}\n }").mentions("/public");
    caddy("reverse_proxy b:80 {\n method GET\n }").has(&["status: 405"]);
    caddy(
        "reverse_proxy login:80 {\n method GET\n rewrite /verify\n @good status 2xx\n \
         handle_response @good {\n request_header X-User a\n }\n }",
    )
    .is_closed_by(6);
}

#[test]
fn forward_auth_header_up_is_translated_or_fails_closed() {
    let site = |line: &str| {
        caddy(&format!("forward_auth login:80 {{\n uri /verify\n {line}\n }}\n reverse_proxy b:80"))
    };
    site("header_up X-Group admins").mentions("X-Group: admins").mentions("X-Group: \"\"");
    site("header_up -X-Group").mentions("X-Group: \"\"");
    site("header_up X-Group {vars.group}").is_closed_by(4);
    site("header_up Host {upstream_hostport}").lacks("403");
}

#[test]
fn bind_limited_only_by_interface_or_namespace_fails_closed() {
    haproxy("bind :81 interface eth1").is_closed_by(4);
    haproxy("bind 10.0.0.1:81 namespace inner").is_closed_by(4);
    haproxy("bind 10.0.0.1:81 interface eth1").line(4, LineOutcome::Close).lacks("403");
}

#[test]
fn all_haproxy_tls_13_keywords_set_min_version() {
    for word in ["force-tlsv13", "no-tlsv12", "ssl-min-ver TLSv1.3"] {
        haproxy(&format!("bind :443 ssl crt /c.pem {word}")).mentions("minVersion: VersionTLS13");
    }
}

#[test]
fn conflicting_client_auth_in_a_crt_list_fails_closed() {
    let site = |options: &str, list: &str| {
        let text = format!(
            "listen in\n mode http\n bind :443 ssl crt-list /list {options}\n server a a:80\n"
        );
        Translation::of("/h.cfg", &[("/h.cfg", &text), ("/list", list)]).expect("a translation")
    };
    let (a, b) =
        ("/a.pem [verify required ca-file /a.ca]\n", "/b.pem [verify required ca-file /b.ca]\n");
    site("", &format!("{a}{b}")).is_closed_by(3);
    site("verify optional ca-file /a.ca", a).is_closed_by(3);
    site("", "/a.pem [verify required ca-file /a.ca crl-file /a.crl]\n").is_closed_by(3);
    site("verify none", a).mentions("/a.ca").lacks("403");
    site("ca-file /a.ca", "/a.pem [verify required]\n/b.pem [alpn h2]\n")
        .mentions("/a.ca")
        .lacks("403");
}

#[test]
fn tcp_frontend_with_lua_or_http_rules_fails_closed() {
    let site = |rule: &str| {
        let text = format!(
            "frontend in\n bind :80\n {rule}\n default_backend b\nbackend b\n server a a:80\n\
             backend web\n mode http\n http-request deny\n server w w:80\n"
        );
        Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
    };
    for rule in [
        "tcp-request content lua.check",
        "tcp-request content switch-mode http",
        "use_backend web unless { lua.is_staff }",
        "use_backend web if { src 10.0.0.0/8 }",
    ] {
        site(rule).line(3, LineOutcome::Missing).mentions("middlewares: [refused]");
    }
}

#[test]
fn http_rules_apply_with_mode_inherited_from_named_defaults() {
    let text = "defaults base\n mode http\ndefaults web from base\n timeout client 5s\n\
                listen in from web\n bind :80\n http-request deny if { path_beg /admin }\n server a a:80\n";
    Translation::of("/h.cfg", &[("/h.cfg", text)])
        .expect("a translation")
        .has(&["PathRegexp(`^/admin`)", "status: 403"]);
}

#[test]
fn only_the_active_branch_of_a_conditional_block_is_imported() {
    haproxy(
        ".if defined(DEV)\n http-request allow\n .if 1\n http-request allow if { src \"$LAN\" }\n .endif\n\
         .elif 1\n http-request deny if { path_beg /a }\n .else\n http-request deny if { path_beg /b }\n .endif",
    )
    .line(5, LineOutcome::Unneeded)
    .has(&["PathRegexp(`^/a`)", "status: 403"])
    .lacks("PathRegexp(`^/b`)");
    let refused = |text: &str, expected| check_refused("/h.cfg", &[("/h.cfg", text)], expected);
    refused("global\n.if other(QUIC)\n.endif\n", "/h.cfg:2:1: failed to evaluate");
    refused("global\n.if 0\n", "/h.cfg:2:1: .if without a matching .endif");
    refused("global\n.else\n", "/h.cfg:2:1: .else without a matching .if");
}

#[test]
fn caddy_env_variable_expands_to_zero_or_more_tokens() {
    caddy("@closed path {$CLOSED:/a* /b*}\n respond @closed 403\n {$MORE:}\n reverse_proxy b:80")
        .has(&["(?i)^/a", "/b", "middlewares: [refused]", "service: b"])
        .lacks("CLOSED");
    caddy("{$MORE:respond \"a b\"}").mentions("body: a b");
}

#[test]
fn caddy_snippet_argument_range_expands_to_separate_tokens() {
    let text = "(closed) {\n @closed path {args[1:]}\n respond @closed {args[0]}\n}\n\
                http://a.org {\n import closed 403 /1* /2*\n reverse_proxy b:80\n}\n";
    Translation::of("/Caddyfile", &[("/Caddyfile", text)]).expect("a translation").has(&[
        "PathRegexp(`^/1`)",
        "PathRegexp(`^/2`)",
        "status: 403",
    ]);
}

#[test]
fn caddy_inline_not_negates_its_matcher_block() {
    let site = |matcher: &str| caddy(&format!("{matcher}\n respond @out 403\n reverse_proxy b:80"));
    let short = site("@out not {\n remote_ip 10.0.0.0/8\n }\n\n");
    let long = site("@out {\n not {\n remote_ip 10.0.0.0/8\n }\n }");
    assert_eq!(short.text, long.text);
    short.mentions("10.0.0.0/8");
}

#[test]
fn acl_match_methods_and_converters_are_never_ignored() {
    haproxy("http-request deny if { method -m reg ^(PUT|DELETE)$ }").is_closed_by(4);
    haproxy("http-request deny if { path,upper -m beg /ADMIN }").mentions("(?i)^/ADMIN");
    haproxy("http-request deny if { hdr(host),word(1,:),map(/m) -m str old }").is_closed_by(4);
    haproxy("http-request deny if { hdr(x-user),word(1,:) -m str guest }").is_closed_by(4);
    haproxy("http-request deny if { ssl_fc -m int 0 }").has(&["status: 403"]).lacks("http://a");
}

#[test]
fn server_name_regex_keeps_uppercase_escapes() {
    nginx(
        r"server_name ~^\S+\.b\.org$; return 403; } server { listen 80 default_server; return 204;",
    )
    .mentions(r"\S+");
}

const NOOP_SERVICE: &str = "255.255.255.255/32";
