//! Generates random nginx sites.

mod access_control;

use self::access_control::{random_access_rules, random_condition};
use super::directive::{Directive, block, line};
use crate::random::Random;

/// Directives for all sites.
pub(super) fn global_directives(random: &mut Random) -> Vec<Directive> {
    let mut items = Vec::new();
    if random.chance(40) {
        let trusted = random.pick(&["10.0.0.0/8", "192.168.1.1", "0.0.0.0/0"]);
        items.push(line(format!("set_real_ip_from {trusted};")));
        if random.chance(80) {
            let from = random.pick(&[
                "X-Forwarded-For",
                "X-Real-IP",
                "proxy_protocol",
                "CF-Connecting-IP",
            ]);
            items.push(line(format!("real_ip_header {from};")));
        }
        if random.chance(40) {
            items.push(line("real_ip_recursive on;"));
        }
    }
    if random.chance(10) {
        items.push(line("underscores_in_headers on;"));
    }
    if random.chance(10) {
        items.push(line("merge_slashes off;"));
    }
    if random.chance(40) {
        items.push(line("root /srv/www;"));
    }
    if random.chance(10) {
        items.extend(access_control::default_ip_rules(random));
    }
    items
}

/// Returns one server, or two that share an address, with their supporting directives.
pub(super) fn random_site(random: &mut Random) -> Vec<Directive> {
    let mut items = Vec::new();
    if random.chance(30) {
        items.push(random_condition(random));
    }
    let has_condition = !items.is_empty();
    let listen = match random.next_below(100) {
        0..8 => " proxy_protocol",
        8..16 => " ssl",
        _ => "",
    };
    items.push(server(random, "s§.test", listen, has_condition));
    if random.chance(25) {
        let name =
            random.pick(&["other§.test", "other§.test", "*.s§.test", "~^o.*§", "s§.test", "_"]);
        items.push(server(random, name, listen, has_condition));
    }
    items
}

fn server(random: &mut Random, name: &str, listen: &str, has_condition: bool) -> Directive {
    let mut items = Vec::new();
    if listen == " ssl" {
        items.extend(["ssl_certificate site.pem;", "ssl_certificate_key site.key;"].map(line));
        if random.chance(70) {
            let verify_mode = random.pick(&["on", "on", "optional", "optional_no_ca"]);
            items.push(line("ssl_client_certificate ca.pem;"));
            items.push(line(format!("ssl_verify_client {verify_mode};")));
        }
    }
    if random.chance(35) {
        items.extend(random_access_rules(random, has_condition));
    }
    if random.chance(25) {
        items.push(rewrite(random));
    }
    if random.chance(15) {
        items.push(error_page(random));
    }
    if random.chance(8) {
        items.push(line("root /srv/www;"));
    }
    items.extend(server_header_directives(random));
    let mut locations: Vec<Directive> =
        (0..1 + random.next_below(4)).map(|_| location(random, has_condition, 0)).collect();
    if random.chance(80) {
        locations.push(block("location /", content_handler(random, "/", has_condition)));
    }
    if random.chance(60) {
        let mut lines = vec![line("internal;"), line("proxy_pass http://127.9.§.3:9000/verify;")];
        if random.chance(20) {
            lines.extend(random_access_rules(random, has_condition));
        }
        locations.push(block("location = /verify", lines));
    }
    let mut named = content_handler(random, "", has_condition);
    if random.chance(40) {
        named.extend(random_access_rules(random, has_condition));
    }
    locations.push(block("location @app", named));
    // Remove duplicate locations.
    let mut seen = Vec::new();
    locations.retain(|item| {
        let Directive::Block(head, _) = item else { return true };
        let is_new = !seen.contains(head);
        seen.push(head.clone());
        is_new
    });
    random.shuffle(&mut locations);
    items.extend(locations);
    items.insert(0, line(format!("server_name {name};")));
    items.insert(0, line(format!("listen {}{listen};", super::PORT_TEMPLATE)));
    block("server", items)
}

/// Returns an `error_page` directive. Its target may be a protected or an unprotected location.
fn error_page(random: &mut Random) -> Directive {
    line(random.pick(&[
        "error_page 404 /staff/keys;",
        "error_page 403 /open/x;",
        "error_page 403 = @app;",
        "error_page 404 = @app;",
        "error_page 401 403 =200 /staff/keys;",
        "error_page 404 = /staff/x;",
        "error_page 403 404 /open/;",
        "error_page 502 /staff/keys;",
    ]))
}

fn server_header_directives(random: &mut Random) -> Vec<Directive> {
    if !random.chance(35) {
        return Vec::new();
    }
    (0..1 + random.next_below(2)).map(|_| header_directive(random)).collect()
}

fn header_directive(random: &mut Random) -> Directive {
    line(random.pick(&[
        "proxy_set_header X-Real-IP $remote_addr;",
        "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;",
        "proxy_set_header X-Forwarded-For $remote_addr;",
        "proxy_set_header X-User $remote_user;",
        "proxy_set_header X-User \"\";",
        "proxy_set_header Cookie \"\";",
        "proxy_set_header Authorization \"\";",
        "proxy_set_header Remote-User $http_x_user;",
        "proxy_pass_request_headers off;",
        "proxy_method GET;",
    ]))
}

fn location(random: &mut Random, has_condition: bool, depth: usize) -> Directive {
    let (sign, path) = match random.next_below(10) {
        0..=4 => ("", random.pick(&PATHS)),
        5 => ("= ", random.pick(&PATHS)),
        6 => ("^~ ", random.pick(&PATHS)),
        7 => ("~ ", random.pick(&PATTERNS)),
        8 => ("~* ", random.pick(&PATTERNS)),
        _ => ("", "/staff/"),
    };
    let is_pattern = ["~ ", "~* "].contains(&sign);
    let mut items = content_handler(random, if is_pattern { "" } else { path }, has_condition);
    if random.chance(65) {
        items.splice(0..0, random_access_rules(random, has_condition));
    }
    if random.chance(6) {
        items.insert(0, line("internal;"));
    }
    if random.chance(6) {
        items.push(error_page(random));
    }
    if depth < 2 && sign != "= " && random.chance(25) {
        items.push(nested_location(
            random,
            has_condition,
            if is_pattern { "" } else { path },
            depth,
        ));
    }
    block(format!("location {sign}{path}"), items)
}

/// Returns a nested location. Its path must be below the parent's unless either is a regex.
fn nested_location(
    random: &mut Random,
    has_condition: bool,
    path: &str,
    depth: usize,
) -> Directive {
    let below = path.trim_end_matches('/');
    let head = match random.next_below(if path.is_empty() { 2 } else { 5 }) {
        0 => "location ~ keys".to_owned(),
        1 => "location ~* \\.(php|png)$".to_owned(),
        2 => format!("location = {below}/keys"),
        3 => format!("location ^~ {below}/keys"),
        _ => format!("location {below}/keys"),
    };
    let mut items = content_handler(random, "", has_condition);
    if random.chance(40) {
        items.splice(0..0, random_access_rules(random, has_condition));
    }
    if depth == 0 && random.chance(20) {
        items.push(nested_location(random, has_condition, "", depth + 1));
    }
    block(head, items)
}

fn rewrite(random: &mut Random) -> Directive {
    let rewrite = line(random.pick(&[
        "rewrite ^/old/(.*)$ /staff/$1 last;",
        "rewrite ^/old/(.*)$ /staff/$1;",
        "rewrite ^/staff/(.*)$ /open/$1 last;",
        "rewrite ^/old/(.*)$ /staff/$1 break;",
        "rewrite ^/open/(.*)$ /staff/$1 redirect;",
        "rewrite ^/img/(.*)\\.png$ /img/$1 last;",
        "rewrite ^(.*)/$ $1 last;",
        "rewrite ^/open /staff/keys last;",
        "rewrite ^/img/([a-z]+)/(.*)$ /$1/$2 last;",
        "rewrite ^ /open/x last;",
        "rewrite ^/(.*)$ /api/$1 break;",
        "rewrite (.*)\\.html$ $1 last;",
    ]));
    if !random.chance(25) {
        return rewrite;
    }
    let condition = random.pick(&access_control::CONDITIONS);
    let then = match random.next_below(4) {
        0 => vec![rewrite, line("break;")],
        1 => vec![line("break;")],
        _ => vec![rewrite],
    };
    block(format!("if ({condition})"), then)
}

/// Returns a content handler. It may replace the path of a non-regex location.
fn content_handler(random: &mut Random, path: &str, has_condition: bool) -> Vec<Directive> {
    let server =
        if random.chance(70) { "http://127.9.§.1:9000" } else { "http://127.9.§.2:9000" };
    let mut items = vec![match random.next_below(15) {
        0 => {
            line(format!("return {};", random.pick(&["403", "404", "200 \"here\"", "301 /open/"])))
        }
        1 => line("root /srv/www;"),
        2 if !path.is_empty() => line(format!("proxy_pass {server}/;")),
        3 if !path.is_empty() => line(format!("proxy_pass {server}/open{path};")),
        4 if !path.is_empty() => line(random.pick(&[
            "alias /srv/www/;",
            "alias /srv/www/staff/;",
            "alias /srv/www/open/; try_files $uri @app;",
            "alias /srv/www/open/; try_files $uri $uri/ =404;",
        ])),
        5 => line(random.pick(&[
            "try_files $uri @app;",
            "try_files $uri $uri/ /staff/keys;",
            "try_files /open/x =404;",
            "try_files $uri /index.html;",
            "try_files $uri =404;",
            "try_files /nothing /staff/x;",
        ])),
        7 => line(random.pick(&FILE_DIRECTIVES)),
        8 if !path.is_empty() && random.chance(40) => {
            let alias = random.pick(&["alias /srv/www/open/;", "alias /srv/www/open;"]);
            line(format!("{alias} {}", random.pick(&FILE_DIRECTIVES)))
        }
        9 if random.chance(40) => line(match random.next_below(4) {
            0 if !path.is_empty() => format!("proxy_pass {server}/open;"),
            1 => format!("proxy_pass {server}$uri;"),
            2 => format!("try_files $uri =404; proxy_pass {server};"),
            _ => format!("try_files $uri /open/x; proxy_pass {server};"),
        }),
        6 => line(format!("proxy_pass {server}$request_uri;")),
        _ => line(format!("proxy_pass {server};")),
    }];
    if random.chance(25) {
        items.push(header_directive(random));
    }
    if random.chance(12) {
        items.insert(0, rewrite(random));
    }
    if has_condition && random.chance(25) {
        items.insert(0, block("if ($shut§)", vec![line("return 403;")]));
    }
    items
}

/// Less common file lookup directives.
const FILE_DIRECTIVES: [&str; 8] = [
    "try_files $uri $uri/ @app;",
    "try_files /open$uri @app;",
    "try_files /open$uri =404;",
    "try_files $uri.html $uri/index.html @app;",
    "try_files $uri /open/x?path=$uri;",
    "try_files $uri /index.html;",
    "index keys;",
    "index /open/x; autoindex on;",
];
const PATHS: [&str; 11] = [
    "/staff/index.html",
    "/staff",
    "/staff/",
    "/staff/keys",
    "/open",
    "/open/",
    "/api/",
    "/old/",
    "/img/",
    "/Staff/",
    "/staff/x.php",
];
const PATTERNS: [&str; 11] = [
    "^/staff",
    "^/(staff|api)/",
    "/staff/.*",
    "\\.php$",
    "/\\.",
    "^/open/[a-z]+$",
    "^/api/v[0-9]/",
    "staff$",
    "^/(?!open)",
    "^/(?<part>[a-z]+)/keys$",
    "\\.(php|png|html)$",
];
