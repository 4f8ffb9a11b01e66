//! Input that may decide access is translated or denied, and harmless input keeps a site up.

use import::LineOutcome;

use crate::Translation;

/// Translates a server whose line 4 is `server`. `http` is in line 2.
fn nginx_in(http: &str, server: &str) -> Translation {
    let text =
        format!("http {{ include mime.types;\n{http}\nserver {{ root /srv;\n{server}\n}} }}\n");
    Translation::of("/nginx.conf", &[("/nginx.conf", &text)]).expect("a translation")
}

fn nginx(server: &str) -> Translation {
    nginx_in("", server)
}

/// The rule is in line 4.
fn haproxy(rule: &str) -> Translation {
    let text = format!(
        "frontend in\n mode http\n bind :80\n {rule}\n default_backend b\nbackend b\n mode http\n server a a:80\n"
    );
    Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
}

/// The directives begin in line 2.
fn caddy(lines: &str) -> Translation {
    let text = format!("http://a.org {{\n {lines}\n}}\n");
    Translation::of("/Caddyfile", &[("/Caddyfile", &text)]).expect("a translation")
}

#[test]
fn unsupported_server_name_regex_denies_every_host_it_could_match() {
    nginx(r"server_name a.org ~^(?!www\.).+\.b\.org$;")
        .is_closed_by(4)
        .has(&[r"HostRegexp(`^.+\.b\.org\.?$`)", "[refused]"]);
}

#[test]
fn untranslatable_host_override_fails_closed() {
    nginx("location / { grpc_set_header Host $unheard_of; grpc_pass grpc://a:1; }").is_closed_by(4);
    haproxy("http-request set-header Host %[var(txn.a)]").is_closed_by(4);
    haproxy(r"http-request replace-header Host a(.*) \1").is_closed_by(4);
    caddy("reverse_proxy b:80 {\n header_up Host {labels.1}.inner\n }").is_closed_by(3);
}

#[test]
fn unknown_directives_and_arguments_of_nginx_deny_their_block() {
    nginx("listen 80 unheard_of;").is_closed_by(4).lacks("root: /srv");
    nginx_in("access_by_lua_block { check() }", "").is_closed_by(2).mentions("access_by_lua_block");
}

#[test]
fn nginx_proxy_ssl_verify_on_is_parsed_case_insensitively() {
    nginx("location / { proxy_ssl_verify On; proxy_pass https://a; }").lacks("insecureSkipVerify");
}

#[test]
fn tuning_directives_do_not_fail_closed() {
    nginx("gzip on; brotli on; access_log off; proxy_buffers 8 8k; fastcgi_read_timeout 5; limit_rate 1m; unheard_of off;").denies_nothing();
    haproxy("option httplog\n timeout tunnel 1h\n compression algo gzip\n http-request cache-use a\n http-request sc-inc-gpc0(0)\n http-response return status 404 if { status 404 }").lacks("403");
    caddy("log\n encode gzip\n try_files {path}.html {path}\n reverse_proxy b:80 {\n flush_interval -1\n }").lacks("403");
}

#[test]
fn host_header_matchers_translate_but_framing_and_forwarded_ones_fail_closed() {
    let site =
        |matcher: &str| caddy(&format!("@x {matcher}\n respond @x 403\n reverse_proxy b:80"));
    site(r"header_regexp host ^admin\.").has(&[
        r"AuthorityRegexp(`^admin\.`)",
        "[refused]",
        "service: b",
    ]);
    site("not header Host a.org").has(&[
        r"!AuthorityRegexp(`^a\.org$`)",
        "[refused]",
        "service: b",
    ]);
    site("expression `header({'Host': 'x*'})`").mentions("AuthorityRegexp(`^x`)");
    for matcher in [
        "header Transfer-Encoding chunked",
        "not header Connection close",
        "header X-Forwarded-For *",
    ] {
        site(matcher).is_closed_by(3).lacks("service: b");
    }
    haproxy("http-request deny if { hdr_end(host) :81 }").mentions("AuthorityRegexp(`:81$`)");
    for criterion in ["hdr(content-length) 0", "hdr_sub() a", "hdr(x-n) -m int gt 5"] {
        haproxy(&format!("http-request deny if {{ {criterion} }}"))
            .is_closed_by(4)
            .lacks("service: b");
    }
    haproxy("http-response deny if { hdr(x-secret) -m found }").is_closed_by(4);
    haproxy("use_backend b if { hdr(x-real-ip) -m found }").is_closed_by(4);
    haproxy("http-request allow unless { hdr(x-forwarded-for) -m found }\n http-request deny")
        .lacks("service: b");
}

#[test]
fn proxy_protocol_is_enabled_only_on_the_listener_that_declares_it() {
    let count = |translation: Translation| translation.text.matches("proxyProtocol:").count();
    assert_eq!(count(haproxy("bind :8080 accept-proxy")), 1);
    assert_eq!(count(haproxy("bind 127.0.0.1:80 accept-proxy")), 1);
    assert_eq!(count(haproxy("bind :81 name accept-proxy")), 0);
    assert_eq!(
        count(haproxy("bind :81\n tcp-request connection expect-proxy layer4 if { dst_port 81 }")),
        1
    );
    haproxy("bind :::80 v6only accept-proxy")
        .is_closed_by(4)
        .lacks("proxyProtocol")
        .lacks("service: b");
    haproxy("tcp-request connection expect-proxy layer4 if { src_port 5 }").is_closed_by(4);
    haproxy("tcp-request connection accept if { src 10.0.0.1 }\n tcp-request connection expect-proxy layer4")
        .is_closed_by(5)
        .lacks("proxyProtocol");
    nginx("listen 80 proxy_protocol; set_real_ip_from 10.0.0.1; real_ip_header proxy_protocol;")
        .mentions("required: true");
}

#[test]
fn unknown_keywords_of_haproxy_deny_their_section_or_rule() {
    for line in [
        "unheard-of 1",
        "option http-restrict-req-hdr-names reject",
        "filter lua.check",
        "tcp-response content reject",
        "rspdeny ^X-Secret",
        "http-request allow everybody",
        "http-response lua.check",
    ] {
        haproxy(line).is_closed_by(4).lacks("service: b");
    }
    for line in [
        "http-request set-query a=1 if { path_beg /q }",
        "bind :81 accept-netscaler-cip 1",
        "bind :443 ssl crt /c verify none verify required",
    ] {
        haproxy(line).is_closed_by(4).mentions("service: b");
    }
    haproxy(
        "http-request set-var(txn.p) path\n http-request deny if { var(txn.p),b64dec -m beg /a }",
    )
    .is_closed_by(5);
    haproxy("stats uri /s\n stats http-request deny").has(&["URIRegexp(`^/s`)", "[refused]"]);
}

#[test]
fn unknown_subdirectives_of_caddy_deny_their_directive() {
    for (lines, number) in [
        ("reverse_proxy b:80 {\n unheard_of\n }", 3),
        ("reverse_proxy b:80 {\n transport fastcgi\n }", 3),
        ("root * /srv\n file_server {\n fs other\n }", 4),
        ("root * /srv/{host}\n file_server", 3),
        ("root * /srv\n try_files /{host}{path}\n file_server", 3),
        ("try_files {path} =404\n reverse_proxy b:80", 3),
        ("uri query -admin\n reverse_proxy b:80", 2),
        ("templates\n reverse_proxy b:80", 2),
        ("tls {\n unheard_of\n }\n reverse_proxy b:80", 3),
    ] {
        caddy(lines).is_closed_by(number).lacks("service: b").lacks("root: /srv");
    }
    caddy("@x vars a b\n header @x X-Frame-Options DENY\n reverse_proxy b:80")
        .line(3, LineOutcome::Missing)
        .mentions("X-Frame-Options: DENY");
}

#[test]
fn untranslatable_use_server_fails_closed_only_for_backup_or_zero_weight_server() {
    let translate = |options: &str| {
        let text = format!(
            "listen in\n mode http\n bind :80\n use-server b if {{ lua.is_guest }}\n server a a:80\n server b b:80 {options}\n"
        );
        Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
    };
    translate("").line(4, LineOutcome::Missing).lacks("403").mentions("http://b");
    for options in ["weight 0", "backup"] {
        translate(options).is_closed_by(4).lacks("http://a");
    }
}

#[test]
fn untranslatable_acl_that_locks_out_valid_users_is_reported_as_breaking() {
    for rule in [
        "http-request auth unless !{ query -m sub a } { http_auth(people) }",
        "http-request del-header Authorization if { query -m sub a }",
    ] {
        let report = haproxy(rule).import.report;
        assert!(report.lines().any(|it| it.line == 4 && it.breaks), "{rule}");
    }
}

#[test]
fn unknown_action_for_authenticated_users_fails_closed() {
    let rules = "http-request auth unless { http_auth(people) }\n http-request unheard-of if { http_auth(people) }";
    assert!(haproxy(rules).import.report.lines().any(|it| it.line == 5 && it.closed));
}
