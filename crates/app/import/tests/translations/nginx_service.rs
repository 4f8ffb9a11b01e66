//! Which nginx servers become services, and what those contain.

use config::decode_dynamic::decode_dynamic;
use config::parse::{FileFormat, parse};
use import::LineOutcome;

use crate::Translation;
use crate::nginx::translated;

/// Translates the content of `http`, and expects one service that loads without a problem.
fn service(http: &str) -> Translation {
    let translation = translated(http);
    let files = translation.import.files.iter().filter(|it| it.path.starts_with("dynamic/"));
    let files =
        files.map(|it| decode_dynamic(parse(&it.text, "f", FileFormat::Yaml).expect("YAML")));
    let services = files.flat_map(|it| it.configuration.http.services).map(|(_, it)| it);
    let servers: Vec<_> = services.filter_map(|it| it.nginx.clone()).collect();
    assert_eq!(servers.len(), 1, "{}", translation.text);
    assert_eq!(nginx::Server::load(&servers[0]).expect("it loads").problems(), [], "{http}");
    translation
}

#[test]
fn plain_proxies_and_certbot_redirects_become_routers() {
    translated(
        "include mime.types; gzip on; map $http_upgrade $connection_upgrade { default upgrade; }
         server { server_name a.org; if ($host = a.org) { return 301 https://$host$request_uri; } return 404; }
         server { listen 81; root /unused; location = /health { return 200 ok; } location ~ /\\. { deny all; }
           location / { proxy_pass http://a; proxy_http_version 1.1; proxy_cache_bypass $http_upgrade;
             proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $connection_upgrade; } }",
    )
    .lacks("nginx:")
    .mentions("redirectScheme");
}

#[test]
fn server_beyond_plain_proxying_becomes_an_nginx_service() {
    for line in [
        "rewrite ^ /a break;",
        "try_files $uri =404;",
        "error_page 502 /a;",
        "internal;",
        "set $args a;",
        "location /a { deny all; }",
        "if ($arg_a) { return 403; }",
        "add_header Set-Cookie a; add_header Set-Cookie b;",
        "proxy_set_header Host $http_x_site;",
        "proxy_set_header Upgrade '';",
        "proxy_set_header X-A '{host}';",
        "proxy_redirect ~^/a(.*) /b$1;",
        "sub_filter a b; sub_filter_once off;",
    ] {
        service(&format!("server {{ location / {{ {line} proxy_pass http://a; }} }}"));
    }
    service("server { location ~/x { deny all; } }");
    service("server { root /srv; }");
}

#[test]
fn generated_nginx_service_omits_unused_maps_and_listener_directives() {
    let expected = "config: |
          map $host $inner {
            default a;
          }
          map $inner $outer {
            default $inner;
          }
          add_header X-A $outer;
          server {
            server_name a.org;
            root /n/html;
          }\n";
    service(
        "map $host $inner { default a; } map $inner $outer { default $inner; } map $host $unused { }
         sendfile on; add_header X-A $outer;
         server { listen 80; listen 443 ssl; ssl_certificate c; server_name a.org; root html; }",
    )
    .mentions(expected);
}

#[test]
fn locations_keep_their_own_upstream_settings() {
    service(
        "proxy_read_timeout 5; gzip on; gzip_types text/css; server { root /srv;
         location /a { proxy_pass https://a; proxy_buffering off; }
         location /b { proxy_pass https://a; proxy_ssl_verify on; }
         location /c { include uwsgi_params; uwsgi_pass unix:/run/c.sock; }
         location /d { include snippets/fastcgi-php.conf; fastcgi_pass php:9001; } }",
    )
    .mentions("when: [proxy_ssl_verify on]")
    .mentions("responseHeaderTimeout: 5s")
    .mentions("[text/html, text/css]")
    .mentions("url: uwsgi+unix:/run/c.sock")
    .mentions("url: fastcgi://php:9001")
    .lacks("proxy_read_timeout");
}

#[test]
fn standard_mime_types_collapse_into_an_include() {
    let types: Vec<String> =
        nginx::standard_types().map(|(end, it)| format!("{it} {end};")).collect();
    service(&format!("types {{ {} text/plain svg; }} server {{ root /srv; }}", types.concat()))
        .has(&["include mime.types;", "text/plain svg;"])
        .lacks("png");
    service("types { text/plain html; } server { root /srv; }").lacks("mime.types");
}

#[test]
fn unreachable_nginx_directive_is_reported_as_unneeded() {
    translated("server { return 404;\nlocation / { try_files $uri /a; } }")
        .line(4, LineOutcome::Unneeded);
}

#[test]
fn comments_bom_crlf_and_quoted_braces_import_but_templates_are_rejected() {
    for text in [
        "server { # a\n  listen 80; # b\n  return 404; # c\n}\n",
        "\u{feff}server {\r\n  return 404;\r\n}\r\n",
        "log_format a '{{\"a\": 1}}';\nserver { return 404; }\n",
        "server { root /a; location /b { proxy_set_header X-A $connection_upgrade; proxy_pass http://a; } }",
    ] {
        Translation::of("/site", &[("/site", text)]).expect("a translation").denies_nothing();
    }
    crate::check_refused("/a", &[("/a", "listen {{ port }};")], "/a:1:8: this file is a template");
}

#[test]
fn root_directive_is_reported_as_inexact_if_its_directory_contains_a_dotfile() {
    let check = |file: &str, outcome| {
        let files = [("/site.conf", "server {\nlisten 80;\nroot /srv;\n}"), (file, "")];
        Translation::of("/site.conf", &files).expect("a valid file").line(3, outcome);
    };
    check("/srv/.well-known/a", LineOutcome::Same);
    check("/srv/a/.env", LineOutcome::Close);
}
