use import::LineOutcome;

use crate::{Translation, check_refused};

fn translated(text: &str) -> Translation {
    Translation::of("/Caddyfile", &[("/Caddyfile", text)]).expect("a translation")
}

#[test]
fn directives_run_in_caddys_order() {
    translated("http://a.org {\n reverse_proxy b:80\n respond /x* 403\n redir /y* /z\n}\n").has(&[
        "(?i)^/y",
        "(?i)^/x",
        "middlewares: [refused]",
        "service: b",
    ]);
    translated("http://a.org {\n route {\n  reverse_proxy b:80\n  respond /x* 403\n }\n}\n")
        .lacks("403");
}

#[test]
fn site_without_a_scheme_gets_automatic_https() {
    translated("a.org {\n reverse_proxy b:80\n}\n").has(&[
        "certResolver: letsencrypt",
        "redirections:",
        "to: https",
        "tlsChallenge: {}",
        "Host(`a.org`)",
    ]);
    translated("http://a.org {\n reverse_proxy b:80\n}\n").lacks("tls");
}

#[test]
fn on_demand_tls_is_translated_only_with_an_ask_endpoint() {
    let site = "https:// {\n tls {\n  on_demand\n }\n reverse_proxy app:80\n}\n";
    let global = "{\n on_demand_tls {\n  ask http://app/allowed\n }\n}\n";
    translated(&format!("{global}{site}b.org {{\n reverse_proxy b:80\n}}\n")).has(&[
        "certResolver: letsencrypt",
        "storage: /var/lib/ferrovia/on-demand/",
        "tlsChallenge: {}",
        "onDemand:\n        ask: http://app/allowed",
        "certResolver: on-demand",
    ]);
    let module =
        "{\n on_demand_tls {\n  permission http {\n   endpoint http://app/allowed\n  }\n }\n}\n";
    translated(&format!("{module}{site}")).has(&["ask: http://app/allowed"]);
    // Without an application, strangers could have any certificate.
    translated(site).lacks("onDemand").line(3, LineOutcome::Missing);
}

#[test]
fn redir_is_temporary_by_default() {
    translated("http://a.org {\n redir https://b.org{uri}\n}\n")
        .has(&["replacement: https://b.org$1"])
        .lacks("permanent");
}

#[test]
fn matchers_inside_handle_path_see_the_stripped_path() {
    translated("http://a.org {\n handle_path /api/* {\n  reverse_proxy /v1/* one:80\n  reverse_proxy two:80\n }\n}\n")
        .has(&["(?i)^/api/v1/", "service: one", "(?i)^/api/`", "service: two"]);
}

#[test]
fn forward_auth_strips_spoofed_copy_headers() {
    translated("http://a.org {\n forward_auth login:80 {\n  uri /x\n  copy_headers A>B\n }\n reverse_proxy b:80\n}\n")
        .has(&["A: \"\"", "B: \"\"", "address: http://login/x", "B: \"{request.header.A}\""]);
}

#[test]
fn untranslatable_access_rules_fail_closed() {
    translated("http://a.org {\n @x expression `{http.request.tls.client.serial} == 1`\n respond @x 403\n reverse_proxy b:80\n}\n")
        .is_closed_by(3);
    translated("http://a.org {\n crowdsec\n reverse_proxy b:80\n}\n").is_closed_by(2);
    translated(
        "http://a.org {\n @x expression `true`\n reverse_proxy @x c:80\n reverse_proxy b:80\n}\n",
    )
    .is_closed_by(3);
    translated("http://a.org {\n @x file\n reverse_proxy @x c:80\n reverse_proxy b:80\n}\n")
        .is_closed_by(3);
    translated("http://a.org {\n @x file\n file_server @x\n reverse_proxy b:80\n}\n")
        .line(3, LineOutcome::Missing)
        .lacks("status: 403");
}

#[test]
fn matchers_see_headers_set_by_earlier_directives() {
    let check = |before: &str, lines: &[&str], lacks: &str| {
        let text = format!(
            "http://a.org {{\n {before}\n @root header X-User root\n respond @root 403\n reverse_proxy b:80\n}}\n"
        );
        translated(&text).has(lines).lacks(lacks);
    };
    let login = "forward_auth l:80 {\n  uri /x\n  copy_headers X-User\n }";
    check(login, &["Host(`a.org`)\n", "refused]"], "Header(`X-User`");
    check("request_header X-User root", &["Host(`a.org`)\n", "[refused]"], "service: b");
    check("request_header X-User guest", &["service: b"], "refused");
    check("request_header -X-*", &["usual-headers", "service: b"], "refused");
}

#[test]
fn wildcard_request_header_removal_strips_x_forwarded_for_from_trusted_proxies() {
    let check = |servers: &str| {
        let text = format!(
            "{{\n {servers}\n}}\nhttp://a.org {{\n request_header -X-*\n reverse_proxy b:80\n}}\n"
        );
        translated(&text)
    };
    check("servers {\n  trusted_proxies static 10.0.0.0/8\n }")
        .has(&["x-forwarded-for: \"\"", "x-real-ip: \"{peer}\""]);
    check("admin off").lacks("x-forwarded-for");
}

#[test]
fn request_header_with_an_untranslatable_matcher_strips_the_header_instead() {
    translated(
        "http://a.org {\n @x vars a b\n request_header @x X-User guest\n reverse_proxy b:80\n}\n",
    )
    .line(3, LineOutcome::Missing)
    .has(&["service: b", "X-User: \"\""]);
}

#[test]
fn single_site_needs_no_braces() {
    translated("http://a.org\n\nreverse_proxy b:80\n").has(&["Host(`a.org`)", "url: http://b\n"]);
}

#[test]
fn caddy_v1_file_is_rejected() {
    let text = "a.org {\n proxy / b:80 {\n  transparent\n }\n}\n";
    check_refused(
        "/Caddyfile",
        &[("/Caddyfile", text)],
        "/Caddyfile:2:2: \"proxy\" is a Caddy 1 directive",
    );
}

#[test]
fn path_lines_of_a_named_matcher_are_joined_with_or() {
    translated("http://a.org {\n @x {\n  path /a\n  path /b\n }\n respond @x 403\n reverse_proxy b:80\n}\n")
        .has(&["PathRegexp(`(?i)^/a$`) || PathRegexp(`(?i)^/b$`)", "middlewares: [refused]"]);
}

#[test]
fn remote_ip_denial_stays_ordered_before_path_matchers() {
    // Only paths are sorted by length; what has another matcher stays where it is.
    translated("http://a.org {\n @x remote_ip 1.2.3.4\n respond @x 403\n respond /health 200\n reverse_proxy b:80\n}\n")
        .has(&["ClientIP(`1.2.3.4`)", "middlewares: [refused]", "(?i)^/health$"]);
}

#[test]
fn trusted_proxies_become_client_address_settings() {
    let site = "http://a.org {\n @x not client_ip private_ranges\n respond @x 403\n @y remote_ip 10.0.0.1\n \
                respond @y 403\n reverse_proxy b:80\n}\n";
    let check = |servers: &str, expected: &[&str]| {
        translated(&format!("{{\n servers {{\n{servers}\n }}\n}}\n{site}")).has(expected);
    };
    check(
        "trusted_proxies static 10.0.0.0/8",
        &[
            "clientAddress:\n      trustedIPs: [\"10.0.0.0/8\"]\n      entry: first\n",
            "!(ClientIP(",
            "PeerIP(`10.0.0.1`)",
        ],
    );
    check(
        "trusted_proxies static 10.0.0.0/8\ntrusted_proxies_strict\nclient_ip_headers CF-Connecting-IP",
        &["trustedIPs: [\"10.0.0.0/8\"]\n      headers: [CF-Connecting-IP]\n      entry: strict\n"],
    );
    translated(site).has(&["!(ClientIP(", "ClientIP(`10.0.0.1`)"]).lacks("clientAddress");
}

#[test]
fn client_ip_rule_with_unknown_trusted_proxies_fails_closed() {
    translated(
        "{\n servers {\n  trusted_proxies cloudflare\n }\n}\nhttp://a.org {\n @x not client_ip private_ranges\n \
         respond @x 403\n reverse_proxy b:80\n}\n",
    )
    .is_closed_by(8);
}

#[test]
fn server_options_for_another_listener_do_not_apply() {
    translated(
        "{\n servers :8080 {\n  trusted_proxies static 10.0.0.0/8\n }\n}\nhttp://a.org {\n reverse_proxy b:80\n}\n",
    )
    .lacks("trustedIPs");
}

#[test]
fn tls_protocols_and_client_auth_become_tls_options() {
    translated("a.org {\n tls {\n  protocols tls1.3\n }\n reverse_proxy b:80\n}\n")
        .has(&["options: a.org-tls", "a.org-tls:\n      minVersion: VersionTLS13"]);
    translated("a.org {\n tls /c.pem /k.pem {\n  client_auth {\n   trusted_ca_cert_file /ca.pem\n  }\n }\n reverse_proxy b:80\n}\n")
        .has(&["options: a.org-clients", "certFile: /c.pem", "a.org-clients:\n      clientAuth:\n        caFiles: [/ca.pem]"]);
    // Rules for all hosts have the default options, unless they say `Host`.
    translated(":443 {\n tls /c.pem /k.pem {\n  protocols tls1.3\n }\n reverse_proxy b:80\n}\n")
        .has(&["rule: Host(`*`)"]);
    translated("a.org {\n tls {\n  client_auth {\n   trusted_ca_cert_file /ca.pem\n   trusted_leaf_cert_file /ann.pem\n  }\n }\n reverse_proxy b:80\n}\n")
        .is_closed_by(3);
}

#[test]
fn strict_sni_host_gives_each_site_its_own_tls_options() {
    translated("{\n servers {\n  strict_sni_host\n }\n}\na.org {\n reverse_proxy b:80\n}\nb.org {\n reverse_proxy b:80\n}\n")
        .has(&["a.org-tls: {}", "b.org-tls: {}"]);
}

#[test]
fn bind_and_default_bind_set_the_listen_addresses() {
    translated("{\n default_bind 127.0.0.1\n}\nhttp://a.org {\n reverse_proxy b:80\n}\n")
        .has(&["address: \"127.0.0.1:80\""])
        .lacks("address: \":80\"");
    translated("http://a.org {\n bind 127.0.0.1 ::1\n reverse_proxy b:80\n}\n")
        .has(&["address: \"127.0.0.1:80\"", "address: \"[::1]:80\""]);
}

#[test]
fn hidden_files_are_not_served() {
    translated(
        "http://a.org {\n root * /srv\n file_server {\n  hide *.bak /srv/private /etc\n }\n}\n",
    )
    .has(&["root: /srv\n", "index: [index.html, index.txt]", "hide: [\"*.bak\", /private]"]);
    // Caddy never serves its own configuration.
    translated("http://a.org {\n root * /\n file_server\n}\n").has(&["hide: [/Caddyfile]"]);
    translated("http://a.org {\n root * /srv\n file_server {\n  hide private/x\n }\n}\n")
        .is_closed_by(4);
}

#[test]
fn root_with_a_matcher_serves_only_matching_paths() {
    translated("http://a.org {\n root /admin/* /srv/admin\n file_server\n}\n").has(&[
        "(?i)^/admin/",
        "service: a.org-files",
        "middlewares: [not-found]",
        "root: /srv/admin",
    ]);
}

#[test]
fn transport_block_sets_upstream_tls_and_timeouts() {
    let site = |more: &str| {
        format!(
            "http://a.org {{\n reverse_proxy b:8443 {{\n  transport http {{\n   {more}\n  }}\n }}\n}}\n"
        )
    };
    translated(&site("tls")).has(&["url: https://b:8443"]).lacks("insecureSkipVerify");
    translated(&site("tls_insecure_skip_verify"))
        .has(&["url: https://b:8443", "insecureSkipVerify: true"]);
    translated(&site("dial_timeout 5s")).has(&["dialTimeout: 5s", "url: http://b:8443"]);
}

#[test]
fn handle_response_with_a_header_matcher_fails_closed() {
    let site = |matcher: &str| {
        format!(
            "http://a.org {{\n reverse_proxy b:80 {{\n  @x {matcher}\n  handle_response @x {{\n   respond 404\n  }}\n }}\n}}\n"
        )
    };
    translated(&site("header X-Secret *")).is_closed_by(4);
    translated(&site("status 5xx")).lacks("status: 403");
}

#[test]
fn denying_secret_html_also_denies_the_path_that_try_files_maps_to_it() {
    translated("http://a.org {\n root * /srv\n try_files {path}.html\n respond /secret.html 403\n file_server\n}\n").has(&[
        r"PathRegexp(`(?i)^/secret\.html$`) || PathRegexp(`(?i)^/secret$`)",
        "middlewares: [refused]",
        "tryFiles: [\"{path}.html\", \"{path}\", \"{path}/\"]",
    ]);
    translated("http://a.org {\n root * /srv\n try_files {path} =404\n file_server\n}\n")
        .has(&["tryFiles: [\"{path}\"]"]);
}

#[test]
fn basic_auth_under_an_unknown_matcher_fails_closed() {
    let text = "http://a.org {\n @x vars a b\n handle @x {\n  basic_auth {\n   ann $2a$14$x\n  }\n  reverse_proxy b:80\n }\n \
                handle {\n  reverse_proxy b:80\n }\n}\n";
    translated(text).is_closed_by(3);
}

#[test]
fn adjacent_handle_blocks_with_the_same_matcher_are_merged() {
    let text = "http://a.org {\n handle /a/* {\n  header X y\n }\n handle /a/* {\n  reverse_proxy b:80\n }\n reverse_proxy c:80\n}\n";
    translated(text).has(&[
        "rule: Host(`a.org`) && PathRegexp(`(?i)^/a/`)",
        "middlewares:",
        "service: b\n",
    ]);
}

#[test]
fn hashes_of_passwords_may_be_in_base64() {
    translated("http://a.org {\n basicauth {\n  ann JDJhJDEwJGFi\n }\n reverse_proxy b:80\n}\n")
        .line(3, LineOutcome::Same)
        .has(&["users: [\"ann:$2a$10$ab\"]"]);
}

#[test]
fn basic_auth_still_applies_after_strip_prefix_with_the_same_path_matcher() {
    let text = "http://a.org {\n uri /old/* strip_prefix /old\n basic_auth /old/* {\n  ann $2a$14$x\n }\n reverse_proxy b:80\n}\n";
    translated(text)
        .has(&["rule: Host(`a.org`) && PathRegexp(`(?i)^/old/`)\n", "middlewares: [without-old, "]);
}

#[test]
fn only_the_first_matching_rewrite_applies() {
    let text = "http://a.org {\n rewrite /older/* /open/x\n rewrite /open/* /staff/x\n reverse_proxy b:80\n}\n";
    translated(text).has(&["PathRegexp(`(?i)^/older/`)", "middlewares: [path]\n"]);
}

#[test]
fn handle_path_prefix_case_cannot_bypass_a_denial() {
    let site = |matcher: &str| {
        translated(&format!(
            "http://a.org {{\n @shut {matcher}\n handle_path /old/* {{\n respond @shut 403\n reverse_proxy b:80\n }}\n}}\n"
        ))
    };
    site("path_regexp ^/staff/").has(&["PathRegexp(`^(?i:/old)/staff/`)", "[refused]"]);
    site("path /1/*").has(&["PathRegexp(`^(?i:/old)/1/`)", "[refused]"]);
}

#[test]
fn a_root_that_is_a_file_serves_only_that_file() {
    let text = ":80 {\n root * /srv/a.txt\n file_server\n}\n";
    Translation::of("/Caddyfile", &[("/Caddyfile", text), ("/srv/a.txt", "")])
        .expect("a translation")
        .has(&["status: 404", "root: /srv\n", "tryFiles: [/a.txt]"]);
}

#[test]
fn tls_sites_get_an_sni_strict_hint() {
    let is_reported = |text| translated(text).import.report.hints.concat().contains("sniStrict");
    assert!(is_reported("a.org {\n respond a\n}\n"));
    assert!(is_reported("a.org {\n tls a.pem a.key\n respond a\n}\n"));
    assert!(!is_reported("http://a.org {\n respond a\n}\n"));
    translated("{\n default_sni a.org\n}\na.org {\n respond a\n}\n").line(2, LineOutcome::Close);
}

#[test]
fn auto_https_off_keeps_tls_and_orders_no_certificate() {
    let tls = "tls /c.pem /k.pem {\n  client_auth {\n   trusted_ca_cert_file /ca.pem\n  }\n }";
    let sites = format!("a.org {{\n {tls}\n respond a\n}}\nb.org {{\n respond b\n}}\n");
    translated(&format!("{{\n auto_https off\n}}\n{sites}"))
        .has(&[":443", "options: a.org-clients", "/ca.pem"])
        .lacks(":80\"")
        .lacks("certResolver");
}

#[test]
fn among_wildcard_sites_the_longest_host_comes_first() {
    let open = "http://*.a.org {\n reverse_proxy open:80\n}\n";
    let admin = "http://admin.a.org, http://*.admin.a.org {\n reverse_proxy closed:80\n}\n";
    translated(&format!("{open}{admin}")).has(&["service: closed", "service: open"]);
}

#[test]
fn https_site_is_redirected_before_a_catch_all_and_to_its_own_port() {
    translated(":80 {\n reverse_proxy rest:80\n}\na.org {\n reverse_proxy a:80\n}\n")
        .has(&["Host(`a.org`)\n      priority: 30\n      entryPoints: [http]", "[to-https]"])
        .has(&["priority: 20\n      entryPoints: [http]\n      service: rest"]);
    translated("a.org:8443 {\n reverse_proxy a:80\n}\n").mentions("port: \"8443\"");
}

#[test]
fn php_site_keeps_the_hidden_files_and_the_root_of_its_file_server() {
    let site = |php: &str, files: &str| {
        translated(&format!(
            "http://a.org {{\n root * /srv\n php_fastcgi php:9000 {{\n{php}\n }}\n \
             file_server {{\n{files}\n }}\n}}\n"
        ))
    };
    site("", "hide config.ini *.php").has(&["hide:", "config.ini"]).lacks("*.php").denies_nothing();
    site("root /app", "").has(&["fastcgi:", "root: /app", "files:", "root: /srv"]).denies_nothing();
    site("", "root /public").lacks("scripts:").line(6, LineOutcome::Missing);
}

#[test]
fn file_settings_that_are_lost_break_the_verdict() {
    let site = |lines: &str| translated(&format!("http://a.org {{\n root * /srv\n{lines}\n}}\n"));
    site("handle /a* {\n root * /other\n}\nfile_server").is_closed_by(4);
    site("handle /a* {\n root * /other\n file_server\n}\nfile_server").denies_nothing();
    site("handle {\n try_files {path} /index.html\n}\nfile_server").line(4, LineOutcome::Missing);
    site("route {\n file_server {\n  pass_thru\n }\n reverse_proxy b:80\n}")
        .line(5, LineOutcome::Missing);
}
