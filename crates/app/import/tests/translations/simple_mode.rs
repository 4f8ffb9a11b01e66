//! Tests for the `--simple` translation of Nginx Proxy Manager sites.

use import::{ImportResult, LineOutcome};

use crate::Translation;

const MAIN: &str = "user npm;\ndaemon off;\nhttp {\n default_type application/octet-stream;\n gzip on;\n \
                    client_max_body_size 2000m;\n proxy_read_timeout 90s;\n \
                    set_real_ip_from 10.0.0.0/8;\n real_ip_header X-Real-IP;\n \
                    include /etc/nginx/conf.d/*.conf;\n include /data/nginx/proxy_host/*.conf;\n}\n";
/// What Nginx Proxy Manager answers itself.
const OWN: &str = "server { listen 80; server_name localhost-nginx-proxy-manager; location / { root /var/www; } }\n\
                   server { listen 443 ssl; server_name localhost; ssl_reject_handshake on; return 444; }";
const EXPLOITS: &str = "set $bad 0;\nif ($query_string ~ \"union.*select\") { set $bad 1; }\n\
                        if ($http_user_agent ~ \"GrabNet\") { set $bad 1; }\nif ($bad = 1) { return 403; }";
const FORCE: &str = "set $test \"\";\nif ($scheme = \"http\") { set $test \"H\"; }\n\
                     if ($test = H) { return 301 https://$host$request_uri; }";
const PASS: &str = "add_header X-Served-By $host;\nproxy_set_header Host $host;\n\
                    proxy_set_header X-Forwarded-Scheme $scheme;\nproxy_set_header X-Real-IP $remote_addr;\n\
                    proxy_pass $forward_scheme://$server:$port$request_uri;";

/// A host of Nginx Proxy Manager: its name, its server, what its location says before the server is asked, and more.
fn host(name: &str, server: &str, access: &str, more: &str) -> String {
    format!(
        "map $scheme $hsts_header {{\n https \"max-age=63072000; preload\";\n}}\nserver {{\n \
         set $forward_scheme http;\n set $server \"{server}\";\n set $port 8123;\n listen 80;\n listen 443 ssl;\n \
         server_name {name};\n http2 on;\n include conf.d/include/letsencrypt-acme-challenge.conf;\n \
         ssl_certificate /etc/letsencrypt/live/npm-1/fullchain.pem;\n \
         ssl_certificate_key /etc/letsencrypt/live/npm-1/privkey.pem;\n include conf.d/include/block-exploits.conf;\n \
         add_header Strict-Transport-Security $hsts_header always;\n set $trust_forwarded_proto \"F\";\n \
         include conf.d/include/force-ssl.conf;\n proxy_set_header Upgrade $http_upgrade;\n access_log /x proxy;\n{more}\n \
         location / {{\n{access}\n add_header Strict-Transport-Security $hsts_header always;\n \
         include conf.d/include/proxy.conf;\n }}\n}}\n"
    )
}

fn translated(hosts: &[String], more: &[(&str, &str)]) -> Translation {
    let names: Vec<String> =
        (1..=hosts.len()).map(|number| format!("/data/nginx/proxy_host/{number}.conf")).collect();
    let mut files = vec![
        ("/etc/nginx/nginx.conf", MAIN),
        ("/etc/nginx/conf.d/default.conf", OWN),
        ("/etc/nginx/conf.d/include/block-exploits.conf", EXPLOITS),
        ("/etc/nginx/conf.d/include/force-ssl.conf", FORCE),
        ("/etc/nginx/conf.d/include/proxy.conf", PASS),
    ];
    files.extend(names.iter().zip(hosts).map(|(name, text)| (name.as_str(), text.as_str())));
    files.extend(more);
    Translation::simple("/etc/nginx/nginx.conf", &files).expect("a translation")
}

const CERTIFICATE: [(&str, &str); 2] = [
    ("/etc/letsencrypt/live/npm-1/fullchain.pem", "chain\n"),
    ("/etc/letsencrypt/live/npm-1/privkey.pem", "key\n"),
];

fn file<'a>(import: &'a ImportResult, path: &str) -> &'a str {
    let found = import.files.iter().find(|file| file.path == path);
    &found.unwrap_or_else(|| panic!("{path} is not written")).text
}

#[test]
fn proxy_host_becomes_a_minimal_router_and_service() {
    let hosts =
        [host("home.example.org", "10.0.0.1", "", ""), host("a.example.org", "app", "", "")];
    let found = translated(&hosts, &CERTIFICATE);
    let expected = "http:\n  routers:\n    home.example.org:\n      rule: Host(`home.example.org`)\n      \
                    middlewares: [block-exploits, hsts, unforged-headers]\n      service: home.example.org\n  services:\n    \
                    home.example.org:\n      loadBalancer:\n        servers:\n          - url: http://10.0.0.1:8123\n";
    assert_eq!(file(&found.import, "dynamic/home.example.org.yml"), expected);
    found.has(&[
        "web:\n    address: \"0.0.0.0:80\"\n    http:\n      redirections:",
        "to: websecure",
    ]);
    found.has(&[
        "websecure:",
        "certResolver: letsencrypt",
        "certificatesResolvers:",
        "entryPoint: web",
    ]);
    found.has(&[
        "block-exploits:",
        "rules: \"\"",
        "mode: block",
        "@rx union.*select",
        "@rx GrabNet",
    ]);
    found
        .has(&["hsts:", "stsSeconds: 63072000", "stsPreload: true"])
        // Servers believed nginx.
        .has(&["unforged-headers:", "X-Forwarded-Scheme: \"\""])
        .lacks("conf:")
        .lacks("clientAddress");
    let is_fine = |line: &import::ReportLine| line.outcome <= LineOutcome::Same;
    assert!(found.import.report.lines().all(is_fine));
}

#[test]
fn existing_certificates_are_copied_and_renewed_if_supported() {
    let hosts = [host("home.example.org", "10.0.0.1", "", "")];
    let found = translated(&hosts, &CERTIFICATE);
    let kept =
        found.import.files.iter().find(|file| file.path == "certificates/home.example.org.pem");
    assert!(kept.is_some_and(|file| file.is_secret && file.text == "chain\nkey\n"));
    found.has(&["certFile: /etc/ferrovia/certificates"]).lacks("letsencrypt/live");
    // Nobody can renew what certbot has not ordered, or by a service that Ferrovia does not know.
    let notes = "/etc/letsencrypt/renewal/npm-1.conf";
    let with = |method: &str| {
        let text = format!("[renewalparams]\nauthenticator = {method}\n");
        translated(&hosts, &[&CERTIFICATE[..], &[(notes, text.as_str())]].concat())
    };
    with("dns-cloudflare").has(&[
        "certResolver: cloudflare",
        "dnsChallenge:",
        "provider: cloudflare",
    ]);
    let unknown = with("dns-plesk");
    let told = unknown.import.report.lines().filter_map(|line| line.reason.as_deref());
    assert!(told.into_iter().any(|reason| reason.starts_with("this certificate is not renewed")));
    unknown.lacks("certResolver");
}

#[test]
fn ip_allowlist_and_basic_auth_are_preserved() {
    let lists = "auth_basic \"Authorization required\";\nauth_basic_user_file /data/access/1;\n\
                 proxy_set_header Authorization \"\";\nallow 192.168.1.0/24;\ndeny all;\n";
    let users = ("/data/access/1", "ann:$apr1$x$y\n");
    let site = |satisfied: &str| {
        let access = format!("{lists}satisfy {satisfied};");
        [host("nas.example.org", "10.0.0.1", &access, "")]
    };
    translated(&site("all"), &[users])
        .has(&["middlewares: [block-exploits, hsts, clients, password, unforged-headers]"])
        .has(&[
            "sourceRange: [\"192.168.1.0/24\"]",
            "usersFile: /etc/ferrovia/users",
            "removeHeader: true",
        ])
        // The address is the one that nginx goes by.
        .has(&["clientAddress:", "trustedIPs: [\"10.0.0.0/8\"]", "headers: [X-Real-IP]"]);
    translated(&site("any"), &[users])
        .has(&[
            "nas.example.org-without-password:",
            "ClientIP(`192.168.1.0/24`)",
            "middlewares: [block-exploits, hsts, unforged-headers]",
        ])
        .has(&[
            "    nas.example.org:\n      rule: Host(`nas.example.org`)\n",
            "hsts, password, unforged-headers]",
        ]);
    // Without the list, nobody gets in.
    let closed = translated(&site("all"), &[]);
    closed.has(&["status: 403"]).lacks("basicAuth");
    assert!(closed.import.report.lines().any(|line| line.closed));
}

#[test]
fn custom_locations_are_translated_as_in_normal_mode() {
    let own =
        " location /admin { deny all; }\n location ~ \\.env$ { return 404; }\n add_header X-A b;";
    translated(&[host("a.example.org", "app", "", own)], &[])
        .has(&["PathRegexp(`\\.env$`)", "not-found", "PathRegexp(`^/admin`)", "refused"])
        .has(&["matchDecodedPath: true"]);
}

#[test]
fn site_that_cannot_be_simplified_keeps_headers_and_middlewares() {
    translated(&[host("a.example.org", "app", "rewrite ^/a /b;", "")], &[])
        .has(&["middlewares: [block-exploits, hsts]", "proxy_set_header X-Real-IP $remote_addr;"])
        .lacks("simple:");
}

#[test]
fn site_without_a_certificate_is_not_redirected_to_https() {
    let plain = "server {\n listen 80;\n server_name printer.lan;\n location / { proxy_set_header Host $host; \
                 proxy_pass http://10.0.0.9; }\n}\n";
    translated(&[host("a.example.org", "app", "", ""), plain.to_owned()], &[])
        .has(&["middlewares: [to-https, block-exploits, hsts, unforged-headers]"])
        .has(&["rule: Host(`printer.lan`)\n      entryPoints: [web]\n      service: printer.lan"])
        .lacks("redirections");
}

#[test]
fn simple_mode_supports_only_nginx() {
    let parse_errors =
        Translation::simple("/c/Caddyfile", &[("/c/Caddyfile", "a.org {\n respond 1\n}\n")]);
    assert!(parse_errors.err().is_some_and(|it| it[0].contains("--simple supports only nginx")));
}
