//! Generates HAProxy frontends whose ACLs combine samples, flags and match methods.

use super::{HOST, PATHS, REDIRECT_STATUSES, random_path, several};
use crate::import_fuzz::PORT_TEMPLATE;
use crate::import_fuzz::directive::{Directive, block, line};
use crate::random::Random;

pub(in crate::import_fuzz) fn global_directives() -> Vec<Directive> {
    let defaults = ["mode http", "timeout connect 5s", "timeout client 20s", "timeout server 20s"];
    vec![block("defaults", defaults.map(line).to_vec())]
}

pub(in crate::import_fuzz) fn random_site(random: &mut Random) -> Vec<Directive> {
    // The ACL tells `--prove` that the logged requests are for this frontend.
    let mut frontend =
        vec![line(format!("bind :{PORT_TEMPLATE}")), line(format!("acl site hdr(host) {HOST}"))];
    frontend.extend(several(random, (0, 3), random_rule));
    let mut backends = Vec::new();
    for (index, name) in BACKENDS.iter().take(1 + random.next_below(3)).enumerate() {
        frontend.push(line(match index {
            0 => format!("default_backend {name}§"),
            _ => format!("use_backend {name}§ {}", random_condition(random)),
        }));
        let mut items = vec![line(format!("server one 127.9.§.{}:9000", index + 1))];
        items.extend(several(random, (0, 1), random_rule));
        backends.push(block(format!("backend {name}§"), items));
    }
    [vec![block("frontend front§", frontend)], backends].concat()
}

fn random_rule(random: &mut Random) -> Directive {
    let (action, needs_condition) = match random.next_below(10) {
        0..4 => (random.pick(&["deny", "deny", "deny", "allow"]).to_owned(), true),
        4 => {
            let (to, status) = (random.pick(&REDIRECTS), random.pick(&REDIRECT_STATUSES));
            (format!("redirect {to} code {status}"), true)
        }
        _ => (random_rewrite(random), false),
    };
    match needs_condition || random.chance(40) {
        true => line(format!("http-request {action} {}", random_condition(random))),
        false => line(format!("http-request {action}")),
    }
}

/// Returns a rewrite that leaves a leading slash.
fn random_rewrite(random: &mut Random) -> String {
    let prefix = random.pick(&PATHS).replace("%20", ".") + random.pick(&["", "/"]);
    match random.next_below(7) {
        0 | 1 => format!("set-path %[path,regsub(^{prefix},/)]"),
        2 => format!(r"replace-path ^{prefix}(.*) /\1"),
        3 => format!(r"replace-path {prefix}(.*) /admin\1"),
        4 | 5 => random.pick(&["set-path /api%[path]", "set-path /admin"]).to_owned(),
        _ => random.pick(&QUERY_REWRITES).to_owned(),
    }
}

fn random_condition(random: &mut Random) -> String {
    let keyword = if random.chance(85) { "if" } else { "unless" };
    let count = if random.chance(30) { 2 } else { 1 };
    let tests = several(random, (count, count), |random| {
        let not = if random.chance(20) { "!" } else { "" };
        format!("{not}{{ {} }}", random_acl(random))
    });
    format!("{keyword} {}", tests.join(random.pick(&[" ", " or "])))
}

fn random_acl(random: &mut Random) -> String {
    let case = if random.chance(25) { " -i" } else { "" };
    match random.next_below(12) {
        0..8 => {
            let sample = random.pick(&["path", "path", "path", "path", "url"]);
            let suffix = random.pick(&["beg", "beg", "end", "sub", "dir", "reg"]);
            let converter = random.pick(&["", "", ",lower", ",url_dec"]);
            let method = random.pick(&["beg", "beg", "end", "sub", "dir", "reg", "str"]);
            let path = random_path(random);
            match random.next_below(10) {
                0..5 => format!("{sample}_{suffix}{case} {path}"),
                5 => format!("{sample}_{suffix}{case} -m {method} {path}"),
                _ => format!("{sample}{converter}{case} -m {method} {path}"),
            }
        }
        8 => {
            let method = random.pick(&["str", "beg", "end", "sub"]);
            format!("url_param(q){case} -m {method} {}", random.pick(&["1", "2", "a+b"]))
        }
        9 => {
            let sample = random.pick(&["hdr(host)", "hdr(host),field(1,:)", "ssl_fc_sni"]);
            let method = random.pick(&["str", "beg", "end", "dom"]);
            format!("{sample}{case} -m {method} {}", random.pick(&[HOST, "any", "test"]))
        }
        _ => random.pick(&OTHER_ACLS).to_owned(),
    }
}

/// A name must not decide anything, whatever it suggests.
const BACKENDS: [&str; 3] = ["app", "auth", "login"];
const REDIRECTS: [&str; 4] = [
    "location /new",
    "location http://%[hdr(host)]/new%[path]",
    "prefix /new",
    "prefix /new drop-query",
];
const QUERY_REWRITES: [&str; 4] =
    ["set-uri /admin?q=1", "set-uri /api%[url]", "set-pathq /admin", "set-query q=1"];
const OTHER_ACLS: [&str; 6] =
    ["method POST", "method GET", "ssl_fc", "ssl_fc_sni any.test", "dst_port 8§", "req.ver 1.0"];
