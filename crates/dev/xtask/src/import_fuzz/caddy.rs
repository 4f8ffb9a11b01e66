//! Generates random Caddy sites.

use super::directive::{Directive, block, line};
use crate::random::Random;

/// Global options.
pub(super) fn global_directives(random: &mut Random) -> Vec<Directive> {
    let mut servers = Vec::new();
    if random.chance(50) {
        servers.push(line(random.pick(&[
            "trusted_proxies static private_ranges",
            "trusted_proxies static 10.0.0.0/8",
            "trusted_proxies static 10.0.0.7 192.168.1.1",
        ])));
        if random.chance(30) {
            servers.push(line("trusted_proxies_strict"));
        }
        if random.chance(30) {
            servers.push(line(random.pick(&[
                "client_ip_headers X-Real-IP",
                "client_ip_headers CF-Connecting-IP X-Forwarded-For",
            ])));
        }
    }
    let mut options = vec![line("admin off"), line("auto_https off")];
    if !servers.is_empty() {
        options.push(block("servers", servers));
    }
    if random.chance(10) {
        options.push(line(random.pick(&[
            "order respond before handle",
            "order basicauth after reverse_proxy",
            "order request_header first",
        ])));
    }
    vec![block("", options)]
}

pub(super) fn random_site(random: &mut Random) -> Vec<Directive> {
    let mut items = Vec::new();
    let matchers: Vec<&str> = ["@a", "@b"].into_iter().take(random.next_below(3)).collect();
    for name in &matchers {
        items.push(random_matcher(random, name));
    }
    let mut directives: Vec<Directive> =
        (0..1 + random.next_below(4)).map(|_| random_directive(random, &matchers, 0)).collect();
    if random.chance(80) {
        directives.push(reverse_proxy(random, ""));
    }
    random.shuffle(&mut directives);
    items.extend(directives);
    let host = random.pick(&["http://s§.test", "http://s§.test", "", "http://*.test"]);
    vec![block(format!("{host}:{}", super::PORT_TEMPLATE), items)]
}

/// Returns `true` for a target such as `/openapi/`. Without `/open`, Caddy sends the invalid target
/// `api/`, whereas Ferrovia sends `/api/` and applies the rules for it.
pub(super) fn joins_two_prefixes(target: &str) -> bool {
    let (target, words) = (target.to_lowercase(), ["api", "old", "open", "staff"]);
    words.iter().any(|first| words.iter().any(|next| target.contains(&format!("{first}{next}"))))
}

/// A named matcher.
fn random_matcher(random: &mut Random, name: &str) -> Directive {
    let mut tests: Vec<String> = Vec::new();
    for _ in 0..1 + random.next_below(3) {
        let test = random.pick(&MATCHER_CONDITIONS);
        let kind = test.split(' ').next().unwrap_or_default();
        // Repeating a matcher type has different semantics for each type, so avoid it.
        if !tests.iter().any(|other| other.trim_start_matches("not ").starts_with(kind)) {
            let not = if random.chance(35) { "not " } else { "" };
            tests.push(format!("{not}{test}"));
        }
    }
    match tests.as_slice() {
        [one] => line(format!("{name} {one}")),
        _ => block(name, tests.into_iter().map(line).collect()),
    }
}

fn random_directive(random: &mut Random, matchers: &[&str], depth: usize) -> Directive {
    let path = random.pick(&PATHS);
    let any = matchers.get(random.next_below(matchers.len() + 1)).copied().unwrap_or(path);
    match random.next_below(if depth < 2 { 18 } else { 10 }) {
        0 | 1 => line(format!(
            "respond {any} {}",
            random.pick(&["403", "404", "\"no\" 403", "\"here\""])
        )),
        2 => line(format!("abort {any}")),
        3 => line(format!("error {any} {}", random.pick(&["403", "404"]))),
        // Caddy before 2.8 knows only this name.
        4 | 5 => block(format!("basicauth {any}"), vec![line(format!("ann {PASSWORD_HASH}"))]),
        6 => forward_auth(random, any),
        7 => line(random.pick(&[
            "rewrite /old/* /staff{uri}",
            "rewrite /open/* /staff/x",
            "uri strip_prefix /open",
            "uri /old/* strip_prefix /old",
            "uri replace /old/ /staff/",
            "redir /old/* /staff/",
            "uri path_regexp ^/old /staff",
        ])),
        8 => line(random.pick(&[
            "request_header -X-User",
            "request_header X-User guest",
            "request_header -X-*",
            "request_header -Cookie",
            "request_header /staff/* X-Real-IP {client_ip}",
        ])),
        9 if any.starts_with('@') && random.chance(40) => {
            line(format!("rewrite {any} /staff/{{re.rest.1}}"))
        }
        9 => reverse_proxy(random, any),
        10..=12 => block(format!("handle {any}"), nested_directives(random, matchers, depth)),
        13 if path != "*" => {
            block(format!("handle_path {path}"), nested_directives(random, matchers, depth))
        }
        14 | 15 => block(format!("route {any}"), nested_directives(random, matchers, depth)),
        _ => block("handle", nested_directives(random, matchers, depth)),
    }
}

fn nested_directives(random: &mut Random, matchers: &[&str], depth: usize) -> Vec<Directive> {
    let mut items: Vec<Directive> =
        (0..random.next_below(3)).map(|_| random_directive(random, matchers, depth + 1)).collect();
    if random.chance(75) {
        items.push(reverse_proxy(random, ""));
    }
    items
}

fn reverse_proxy(random: &mut Random, matcher: &str) -> Directive {
    let blank = if matcher.is_empty() { "" } else { " " };
    let head =
        format!("reverse_proxy{blank}{matcher} 127.9.§.{}:9000", random.pick(&["1", "1", "2"]));
    if !random.chance(25) {
        return line(head);
    }
    let field = random.pick(&[
        "header_up -X-User",
        "header_up X-User {http.auth.user.id}",
        "header_up X-Real-IP {remote_host}",
        "header_up X-Real-IP {client_ip}",
        "header_up -Cookie",
        "header_up -Authorization",
        "header_up Host s§.test",
    ]);
    block(head, vec![line(field)])
}

fn forward_auth(random: &mut Random, matcher: &str) -> Directive {
    let mut items = vec![line("uri /verify")];
    if random.chance(60) {
        items.push(line(random.pick(&[
            "copy_headers X-User",
            "copy_headers Remote-User Remote-Groups",
            "copy_headers X-User>Remote-User",
        ])));
    }
    block(format!("forward_auth {matcher} 127.9.§.3:9000"), items)
}

const MATCHER_CONDITIONS: [&str; 22] = [
    "path /[r-t]taff/ke\\ys",
    "expression {method} == \"POST\"",
    "path_regexp rest ^/old/(.*)$",
    "path /staff/*",
    "path /staff*",
    "path /staff /staff/*",
    "path /Staff/* /old/*",
    "path *.php",
    "path */keys",
    "path_regexp ^/staff",
    "path_regexp ^/(staff|api)/",
    "path_regexp \\.php$",
    "remote_ip 10.0.0.0/8",
    "remote_ip private_ranges",
    "client_ip 10.0.0.0/8",
    "client_ip private_ranges",
    "client_ip 203.0.113.9",
    "method POST",
    "header X-Key k1",
    "header X-User *",
    "query key=k1",
    "host s§.test",
];
const PATHS: [&str; 9] = [
    "/staff/*",
    "/staff*",
    "/staff",
    "/staff/keys",
    "/open/*",
    "/api/*",
    "/old/*",
    "/Staff/*",
    "*",
];
/// The hash of the password `secret`.
pub(super) const PASSWORD_HASH: &str =
    "$2a$04$mwObAbOxOJIohS1n4kB2XexszIuYcN8Ld.H31QV/wOjS.5TVlezGm";
