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
fn names_without_a_scheme_have_certificates() {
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
fn names_that_an_application_allows_have_certificates_on_demand() {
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
fn redirections_are_temporary() {
    translated("http://a.org {\n redir https://b.org{uri}\n}\n")
        .has(&["replacement: https://b.org$1"])
        .lacks("permanent");
}

#[test]
fn paths_inside_of_handle_path_are_about_the_rest() {
    translated("http://a.org {\n handle_path /api/* {\n  reverse_proxy /v1/* one:80\n  reverse_proxy two:80\n }\n}\n")
        .has(&["(?i)^/api/v1/", "service: one", "(?i)^/api/`", "service: two"]);
}

#[test]
fn logins_cannot_be_forged() {
    translated("http://a.org {\n forward_auth login:80 {\n  uri /x\n  copy_headers A>B\n }\n reverse_proxy b:80\n}\n")
        .has(&["A: \"\"", "B: \"\"", "address: http://login/x", "B: \"{request.header.A}\""]);
}

#[test]
fn refusals_that_nobody_knows_refuse_more() {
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
fn conditions_see_what_logins_and_directives_have_written() {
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
fn what_trusted_proxies_say_is_removed_by_a_part_of_its_name() {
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
fn headers_of_whom_nobody_knows_are_removed() {
    translated(
        "http://a.org {\n @x vars a b\n request_header @x X-User guest\n reverse_proxy b:80\n}\n",
    )
    .line(3, LineOutcome::Missing)
    .has(&["service: b", "X-User: \"\""]);
}

#[test]
fn a_site_alone_needs_no_braces() {
    translated("http://a.org\n\nreverse_proxy b:80\n").has(&["Host(`a.org`)", "url: http://b\n"]);
}

#[test]
fn files_of_version_1_are_refused() {
    let text = "a.org {\n proxy / b:80 {\n  transparent\n }\n}\n";
    check_refused(
        "/Caddyfile",
        &[("/Caddyfile", text)],
        "/Caddyfile:2:2: \"proxy\" is a Caddy 1 directive",
    );
}

#[test]
fn lines_of_one_matcher_are_alternatives() {
    translated("http://a.org {\n @x {\n  path /a\n  path /b\n }\n respond @x 403\n reverse_proxy b:80\n}\n")
        .has(&["PathRegexp(`(?i)^/a$`) || PathRegexp(`(?i)^/b$`)", "middlewares: [refused]"]);
}

#[test]
fn a_refusal_of_addresses_keeps_its_place_before_paths() {
    // Only paths are sorted by length; what has another matcher stays where it is.
    translated("http://a.org {\n @x remote_ip 1.2.3.4\n respond @x 403\n respond /health 200\n reverse_proxy b:80\n}\n")
        .has(&["ClientIP(`1.2.3.4`)", "middlewares: [refused]", "(?i)^/health$"]);
}

#[test]
fn trusted_proxies_name_the_client() {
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
fn proxies_that_nobody_names_let_nobody_in() {
    translated(
        "{\n servers {\n  trusted_proxies cloudflare\n }\n}\nhttp://a.org {\n @x not client_ip private_ranges\n \
         respond @x 403\n reverse_proxy b:80\n}\n",
    )
    .is_closed_by(8);
}

#[test]
fn options_of_another_address_do_not_count() {
    translated(
        "{\n servers :8080 {\n  trusted_proxies static 10.0.0.0/8\n }\n}\nhttp://a.org {\n reverse_proxy b:80\n}\n",
    )
    .lacks("trustedIPs");
}

#[test]
fn clients_have_to_offer_what_the_site_wants() {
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
fn names_of_tls_and_of_requests_are_compared() {
    translated("{\n servers {\n  strict_sni_host\n }\n}\na.org {\n reverse_proxy b:80\n}\nb.org {\n reverse_proxy b:80\n}\n")
        .has(&["a.org-tls: {}", "b.org-tls: {}"]);
}

#[test]
fn sites_listen_where_they_did() {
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
fn folders_belong_to_their_paths() {
    translated("http://a.org {\n root /admin/* /srv/admin\n file_server\n}\n").has(&[
        "(?i)^/admin/",
        "service: a.org-files",
        "middlewares: [not-found]",
        "root: /srv/admin",
    ]);
}

#[test]
fn servers_may_speak_tls_whatever_their_addresses_say() {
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
fn answers_that_clients_must_not_see_are_kept_back() {
    let site = |matcher: &str| {
        format!(
            "http://a.org {{\n reverse_proxy b:80 {{\n  @x {matcher}\n  handle_response @x {{\n   respond 404\n  }}\n }}\n}}\n"
        )
    };
    translated(&site("header X-Secret *")).is_closed_by(4);
    translated(&site("status 5xx")).lacks("status: 403");
}

#[test]
fn files_are_protected_by_the_names_that_they_have() {
    translated("http://a.org {\n root * /srv\n try_files {path}.html\n respond /secret.html 403\n file_server\n}\n").has(&[
        r"PathRegexp(`(?i)^/secret\.html$`) || PathRegexp(`(?i)^/secret$`)",
        "middlewares: [refused]",
        "tryFiles: [\"{path}.html\", \"{path}\", \"{path}/\"]",
    ]);
    translated("http://a.org {\n root * /srv\n try_files {path} =404\n file_server\n}\n")
        .has(&["tryFiles: [\"{path}\"]"]);
}

#[test]
fn a_block_with_a_password_keeps_those_whom_nobody_knows() {
    let text = "http://a.org {\n @x vars a b\n handle @x {\n  basic_auth {\n   ann $2a$14$x\n  }\n  reverse_proxy b:80\n }\n \
                handle {\n  reverse_proxy b:80\n }\n}\n";
    translated(text).is_closed_by(3);
}

#[test]
fn blocks_beside_each_other_for_the_same_requests_are_one() {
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
fn neighbours_with_one_matcher_hold_whatever_the_first_makes_of_the_path() {
    let text = "http://a.org {\n uri /old/* strip_prefix /old\n basic_auth /old/* {\n  ann $2a$14$x\n }\n reverse_proxy b:80\n}\n";
    translated(text)
        .has(&["rule: Host(`a.org`) && PathRegexp(`(?i)^/old/`)\n", "middlewares: [without-old, "]);
}

#[test]
fn of_several_rewrites_only_the_first_counts() {
    let text = "http://a.org {\n rewrite /older/* /open/x\n rewrite /open/* /staff/x\n reverse_proxy b:80\n}\n";
    translated(text).has(&["PathRegexp(`(?i)^/older/`)", "middlewares: [path]\n"]);
}

#[test]
fn a_beginning_in_other_letters_leads_past_no_rule() {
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
fn the_handshake_for_unknown_names_is_reported() {
    let is_reported = |text| translated(text).import.report.hints.concat().contains("sniStrict");
    assert!(is_reported("a.org {\n respond a\n}\n"));
    assert!(is_reported("a.org {\n tls a.pem a.key\n respond a\n}\n"));
    assert!(!is_reported("http://a.org {\n respond a\n}\n"));
    translated("{\n default_sni a.org\n}\na.org {\n respond a\n}\n").line(2, LineOutcome::Close);
}
