use import::LineOutcome;

use crate::{Translation, check_refused};

/// Translates what stands inside of `http`.
pub(crate) fn translated(http: &str) -> Translation {
    let text = format!("events {{}}\nhttp {{\n{http}\n}}\n");
    Translation::of("/n/nginx.conf", &[("/n/nginx.conf", &text)]).expect("a translation")
}

#[test]
fn location_precedence_is_preserved() {
    translated(
        "server { location / { proxy_pass http://a; } location /x { proxy_pass http://b; }\n\
         location ~ y$ { proxy_pass http://c; } location ^~ /s { proxy_pass http://d; }\n\
         location = /e { proxy_pass http://e; } }",
    )
    .has(&[
        "Path(`/e`)",
        "PathPrefix(`/s`)",
        "PathRegexp(`y$`)",
        "PathPrefix(`/x`)",
        "PathPrefix(`/`)",
    ]);
}

#[test]
fn proxy_pass_uri_replaces_the_location_prefix() {
    translated("server { location /shop/ { proxy_pass http://a/; } }").has(&[
        "Path(`/shop`)",
        "with-slash",
        "PathPrefix(`/shop/`)",
        "stripPrefix:",
        "[/shop]",
    ]);
    translated("server { location /a/ { proxy_pass http://a/b/; } }").has(&[
        "replacePathRegex:",
        r#"regex: "^/a/(.*)""#,
        "replacement: /b/$1",
    ]);
    translated("server { location /a { proxy_pass http://a; } }").lacks("replacePath");
}

#[test]
fn inner_add_header_replaces_inherited_headers() {
    translated(
        "add_header X-Outer 1 always;\nserver { location / { add_header X-Inner 1 always; proxy_pass http://a; } }",
    )
    .has(&["X-Inner"])
    .lacks("X-Outer");
}

#[test]
fn first_server_is_the_default_server() {
    translated("server { server_name a.org; return 301 https://a.org$request_uri; }\nserver { server_name b.org; return 404; }")
        .has(&["Host(`b.org`)", "PathPrefix(`/`)", "replacement: https://a.org$1"]);
}

#[test]
fn host_header_defaults_to_the_proxy_pass_name() {
    translated("server { location / { proxy_pass http://a; } }").has(&["passHostHeader: false"]);
    translated("upstream g { server a; }\nserver { location / { proxy_pass http://g; } }")
        .has(&["Host: g"]);
    translated("server { location / { proxy_set_header Host $host; proxy_pass http://a; } }")
        .lacks("passHostHeader");
}

#[test]
fn client_max_body_size_defaults_to_one_megabyte() {
    translated("server { location / { proxy_pass http://a; } }").has(&["maxBodyBytes: 1048576"]);
    translated("client_max_body_size 0;\nserver { location / { proxy_pass http://a; } }")
        .lacks("filterRequest");
}

#[test]
fn path_decoding_and_underscores_in_headers_match_nginx() {
    let entry_point = ["matchDecodedPath: true", "aliasHeadersStrategy: delete"];
    translated("server { location /x/ { proxy_pass http://a; } }")
        .has(&entry_point)
        .lacks("sanitizePath")
        .line(3, LineOutcome::Same);
    translated("underscores_in_headers on; server { location / { proxy_pass http://a; } }")
        .lacks("aliasHeadersStrategy")
        .lacks("dropAliases");
    // One site wants such names, and the other one of the same address must not get them.
    translated(
        "server { server_name a.org; location / { proxy_pass http://a; } }\n\
         server { server_name b.org; underscores_in_headers on; location / { proxy_pass http://b; } }",
    )
    .lacks("aliasHeadersStrategy")
    .has(&["middlewares: [plain-headers", "service: a\n", "filterRequest:", "dropAliases: true"]);
}

#[test]
fn missing_include_is_an_error_unless_it_is_a_glob() {
    let text = "events {}\nhttp { include sites/*; }\n";
    assert!(Translation::of("/n/nginx.conf", &[("/n/nginx.conf", text)]).is_ok());
    let text = "events {}\nhttp { include sites; }\n";
    check_refused("/n/nginx.conf", &[("/n/nginx.conf", text)], "/n/nginx.conf:2:8: /n/sites: ");
}

#[test]
fn nginx_proxy_manager_includes_are_built_in() {
    let site = "server { set $forward_scheme http; set $server \"app\"; set $port 80; listen 80;\n\
                server_name a.org; location / { include conf.d/include/proxy.conf; } }";
    let main = "http { include /data/nginx/proxy_host/*.conf; }";
    let files = [("/etc/nginx/nginx.conf", main), ("/data/nginx/proxy_host/1.conf", site)];
    let translation = Translation::of("/etc/nginx/nginx.conf", &files).expect("a translation");
    translation.has(&["X-Served-By", "url: http://app\n"]);
}

#[test]
fn add_header_with_non_ascii_text_right_after_a_variable_is_translated() {
    let header = "server { add_header X-A \"$hostäöü\" always; location / { return 200; } }";
    translated(header).line(3, LineOutcome::Same);
}

#[test]
fn ssl_verify_client_cannot_be_bypassed_with_another_sni() {
    let asks = "ssl_client_certificate ca.pem;\nssl_verify_client on; ssl_certificate c.pem;";
    let only = format!("server {{ listen 443 ssl; {asks} location / {{ proxy_pass http://a; }} }}");
    translated(&only).has(&["options:", "default:", "clientAuth:", "caFiles: [/n/ca.pem]"]);
    // The name decides on the certificate if another server has the address, too.
    let other = "server { listen 443 ssl; server_name b.org; ssl_certificate c.pem; return 204; }";
    translated(&format!("{only}\n{other}")).is_closed_by(4);
    let named = only.replace("listen", "server_name a.org *.a.org; listen");
    translated(&format!("{named}\n{other}")).line(4, LineOutcome::Close).has(&[
        "rule: Host(`a.org`)",
        "service: a\n",
        "options: a.org-clients",
        "rule: PathPrefix(`/`)",
        "middlewares: [refused]",
        "a.org-clients:\n      clientAuth:",
    ]);
}

#[test]
fn access_rules_use_the_address_from_real_ip_header() {
    let behind = |header: &str, access: &str| {
        translated(&format!(
            "set_real_ip_from 10.0.0.1;\nreal_ip_header {header};\nserver {{ location / {{\n{access}\n\
             proxy_pass http://a; }} }}"
        ))
    };
    behind("X-Forwarded-For", "allow 192.0.2.0/24; deny all;")
        .line(6, LineOutcome::Same)
        .has(&["clientAddress:", "trustedIPs: [\"10.0.0.1\"]", "entry: last"])
        .has(&["sourceRange: [\"192.0.2.0/24\"]"]);
    behind("X-Real-IP", "if ($remote_addr != 192.0.2.1) { return 403; }")
        .has(&["headers: [X-Real-IP]", "if ($remote_addr"]);
    behind("proxy_protocol", "allow 192.0.2.0/24; deny all;").lacks("status: 403");
}

#[test]
fn real_ip_settings_may_differ_between_servers_on_one_port() {
    let behind = |header: &str, access: &str| {
        translated(&format!(
            "server {{ server_name a.org; set_real_ip_from 10.0.0.1; real_ip_header {header}; location / {{\n\
             {access}\nproxy_pass http://a; }} }}\nserver {{ server_name b.org; return 204; }}"
        ))
    };
    behind("X-Forwarded-For", "allow 192.0.2.0/24; deny all;").line(4, LineOutcome::Same).has(&[
        "rule: ClientIP(`10.0.0.1`) && HeaderRegexp(`X-Forwarded-For`, `.`)",
        "sourceRange: [\"192.0.2.0/24\"]",
        "depth: 1",
    ]);
    // What is left of all addresses may get in.
    behind("X-Forwarded-For", "deny 0.0.0.0/1; allow all;").has(&["[\"128.0.0.0/1\", \"::/0\"]"]);
    behind("X-Real-IP", "allow 192.0.2.0/24; deny all;").is_closed_by(4);
    behind("X-Real-IP", "if ($remote_addr != 192.0.2.1) { return 403; }").is_closed_by(4);
    let login = "satisfy any; allow 10.0.0.0/8; deny all; auth_basic a; auth_basic_user_file b;";
    behind("X-Forwarded-For", login).has(&["ClientIP(`10.0.0.0/8`) && !ClientIP(`10.0.0.1`)"]);
}

#[test]
fn unsupported_htpasswd_hashes_are_reported() {
    let site = "http { server { location / {\nauth_basic a;\nauth_basic_user_file users;\nproxy_pass http://a; } } }";
    let users = "ann:$apr1$a$b:Ann\nbob:$6$a$b\n";
    Translation::of("/n/nginx.conf", &[("/n/nginx.conf", site), ("/n/users", users)])
        .expect("a translation")
        .line(3, LineOutcome::Missing);
}

#[test]
fn unsupported_auth_directives_fail_closed() {
    for login in ["access_by_lua_file x", "auth_gss on"] {
        translated(&format!("server {{ location / {{ {login}; proxy_pass http://a; }} }}"))
            .is_closed_by(3);
    }
    translated("server { location / { proxy_pass http://a; unheard_of x; } }")
        .line(3, LineOutcome::Missing);
}

#[test]
fn proxy_hide_header_runs_before_add_header() {
    translated(
        "server { proxy_hide_header X-A; add_header X-A 1; location / { proxy_pass http://a; } }",
    )
    .has(&["middlewares: [default-headers-on-success, default-headers,"]);
}

#[test]
fn x_forwarded_proto_condition_needs_a_trusted_proxy() {
    let server = "server {\nif ($http_x_forwarded_proto != https) { return 301 https://a.org; }\n\
                  location / { proxy_pass http://a; } }";
    translated(server).line(4, LineOutcome::Missing);
    let trusting = "real_ip_header X-Forwarded-For; set_real_ip_from 10.0.0.1;";
    translated(&format!("{trusting} {server}")).line(4, LineOutcome::Same);
}

#[test]
fn access_rule_on_an_overwritten_forwarded_header_fails_closed() {
    let site = |header: &str, variable: &str| {
        translated(&format!(
            "real_ip_header {header}; set_real_ip_from 10.0.0.1; server {{\n\
             if ($http_{variable} !~ ^10) {{ return 403; }}\nlocation / {{ proxy_pass http://a; }} }}"
        ))
    };
    site("X-Real-IP", "x_forwarded_for").is_closed_by(4);
    site("X-Forwarded-For", "x_real_ip").is_closed_by(4);
    site("X-Forwarded-For", "x_forwarded_for").line(4, LineOutcome::Same);
}

#[test]
fn denial_by_untrusted_x_forwarded_for_fails_closed() {
    let site = |trust: &str| {
        translated(&format!(
            "{trust} server {{\nif ($http_x_forwarded_for ~ ^192) {{\nreturn 403; }}\n\
             location / {{ proxy_pass http://a; }} }}"
        ))
    };
    site("").is_closed_by(4);
    site("real_ip_header X-Forwarded-For; set_real_ip_from 10.0.0.1;").line(4, LineOutcome::Same);
}

#[test]
fn stream_servers_keep_weights_backups_and_tls() {
    let stream = |servers: &str, listen: &str| {
        let text = format!(
            "events {{}}\nstream {{ upstream db {{ {servers} }}\nserver {{ listen {listen}; \
             ssl_certificate c.pem; proxy_pass db; }} }}"
        );
        Translation::of("/n/nginx.conf", &[("/n/nginx.conf", &text)]).expect("a translation")
    };
    stream("server a:1; server b:1 backup;", "5432").lacks("tls: {}").has(&[
        "b:1",
        "backup: true",
        "idleTimeout: 10m",
    ]);
    stream("server a:1 weight=3; server b:1;", "5432").has(&["a:1", "weight: 3", "b:1"]);
    stream("server a:1;", "5432 ssl")
        .has(&["service: db", "options: port-5432-clients", "certFile: /n/c.pem"])
        .mentions("alpnProtocols: [\"*\"]");
}

#[test]
fn wildcard_and_specific_listen_on_one_port_use_reuse_port() {
    translated(
        "server { listen 80; return 204; }\nserver { listen 127.0.0.1:80; return 200; }\n\
         server { listen 127.0.0.1:81; listen 443 quic; return 200; }",
    )
    .has(&[
        "address: \"0.0.0.0:80\"\n    reusePort: true",
        "address: \"127.0.0.1:80\"\n    reusePort: true",
    ])
    .has(&[
        "address: \"127.0.0.1:81\"\n    transport",
        "address: \"0.0.0.0:443\"",
        "http3: {}",
    ]);
}

#[test]
fn ssl_crl_fails_closed_despite_satisfy_any() {
    let site = |listen: &str| {
        translated(&format!(
            "ssl_crl revoked.pem;\nserver {{ listen {listen}; ssl_certificate c.pem; satisfy any;\n\
             allow 127.0.0.0/8; deny all; location / {{ proxy_pass http://a; }} }}"
        ))
    };
    site("443 ssl; ssl_client_certificate ca.pem; ssl_verify_client on")
        .is_closed_by(3)
        .lacks("service: a\n");
    site("443 ssl").line(3, LineOutcome::Unneeded).has(&["service: a\n"]);
    site("80; ssl_verify_client on").line(3, LineOutcome::Unneeded).has(&["service: a\n"]);
}

#[test]
fn stream_server_does_not_inherit_http_client_auth() {
    let text = "events {}\nhttp { server { listen 443 ssl; ssl_certificate c.pem; ssl_verify_client on;\n\
                ssl_client_certificate ca.pem; return 204; } }\n\
                stream { upstream u { server a:1 weight=9223372036854775807; server b:1;\n\
                server c:1 weight=9223372036854775807; }\n\
                server { listen 5432 ssl; ssl_certificate c.pem; proxy_pass u; } }";
    Translation::of("/n/nginx.conf", &[("/n/nginx.conf", text)])
        .expect("a translation")
        .has(&["options: port-5432-clients"])
        .has(&["port-5432-clients:\n      clientAuth:\n        clientAuthType: NoClientCert"]);
}

#[test]
fn optional_ssl_verify_client_keeps_the_default_server_open() {
    translated(
        "ssl_certificate c.pem;\nserver { listen 443 ssl; server_name a.org; ssl_client_certificate ca.pem;\n\
         ssl_verify_client optional; location / { proxy_pass http://a; } }\n\
         server { listen 443 ssl; server_name b.org; return 204; }",
    )
    .has(&["rule: Host(`a.org`)", "service: a\n", "options: a.org-clients"])
    .has(&["rule: PathPrefix(`/`)", "service: a\n"]);
}

#[test]
fn proxy_protocol_is_trusted_only_with_real_ip_settings() {
    let site = |settings: &str| {
        translated(&format!(
            "server {{ listen 80 proxy_protocol; {settings} location / {{\nallow 10.0.0.0/8; deny all;\n\
             proxy_pass http://a; }} }}"
        ))
    };
    site("").has(&["proxyProtocol: {}"]).has(&["sourceRange: [\"10.0.0.0/8\"]"]);
    site("set_real_ip_from 192.0.2.1;")
        .has(&["proxyProtocol: {}", "clientAddress:", "headers: [X-Real-IP]"])
        .has(&["sourceRange: [\"10.0.0.0/8\"]"]);
    site("set_real_ip_from 192.0.2.1; real_ip_header proxy_protocol;")
        .has(&["proxyProtocol:\n      trustedIPs: [\"192.0.2.1\"]"])
        .has(&["sourceRange: [\"10.0.0.0/8\"]"]);
    // The address is one for both servers, and the second one believes nobody.
    let believing = "set_real_ip_from 192.0.2.1; real_ip_header proxy_protocol;";
    translated(&format!(
        "server {{ listen 80 proxy_protocol; {believing} return 204; }}\n\
         server {{ listen 80; server_name b.org;\nallow 10.0.0.0/8; deny all; location / {{ proxy_pass http://a; }} }}"
    ))
    .is_closed_by(5);
}

#[test]
fn underscore_empty_regex_and_duplicate_server_names_match_nginx() {
    translated(
        "server { return 204; }\nserver { server_name my_staff.org; deny all; }\n\
         server { server_name \"\"; return 444; }\nserver { server_name ~^x[$]\\d$; deny all; }\n\
         server { server_name MY_staff.org; location / { proxy_pass http://a; } }",
    )
    .has(&["Host(`my_staff.org`)", "refused"])
    .has(&["!HostRegexp(`.`)", "closed"])
    .has(&[r"HostRegexp(`^x[$]\d\.?$`)", "refused"])
    .lacks("service: a\n");
}

#[test]
fn exact_proxied_location_redirects_to_its_trailing_slash() {
    translated("server { location = /a/ { proxy_pass http://a; } location / { return 200; } }")
        .has(&["rule: Path(`/a`)", "with-slash"]);
}
