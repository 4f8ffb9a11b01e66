//! Generates nginx servers with overlapping names, locations and rewrites.

use std::collections::BTreeSet;

use super::{HOST, HOSTS, REDIRECT_STATUSES, random_path, random_upstream, several};
use crate::import_fuzz::PORT_TEMPLATE;
use crate::import_fuzz::directive::{Directive, block, line};
use crate::random::Random;

pub(in crate::import_fuzz) fn random_site(random: &mut Random) -> Vec<Directive> {
    if random.chance(45) {
        return competing_servers(random);
    }
    let mut items =
        vec![line(format!("listen {PORT_TEMPLATE};")), line(format!("server_name {HOST};"))];
    items.extend(random_rules(random));
    let mut taken = BTreeSet::new();
    for _ in 0..1 + random.next_below(4) {
        let (modifier, path) = (random.pick(&MODIFIERS), random_decoded_path(random));
        // `^~` makes no other location of a prefix.
        if taken.insert((modifier.trim_start_matches("^~ "), path.clone())) {
            items.push(random_location(random, modifier, &path));
        }
    }
    items.push(block("location /", vec![proxy_pass(random, "")]));
    vec![block("server", items)]
}

/// Returns servers that share a port.
fn competing_servers(random: &mut Random) -> Vec<Directive> {
    let count = 2 + random.next_below(3);
    // Half of the groups name no default server.
    let default = random.next_below(2 * count);
    let server = |index: usize| {
        let names = several(random, (1, 2), |random| match random.chance(55) {
            true => random.pick(&HOSTS),
            false => random.pick(&OTHER_NAMES),
        });
        let flag = if index == default { " default_server" } else { "" };
        let handler = if random.chance(75) { proxy_pass(random, "") } else { line("return 403;") };
        let items = vec![
            line(format!("listen {PORT_TEMPLATE}{flag};")),
            line(format!("server_name {};", names.join(" "))),
            block("location /", vec![handler]),
        ];
        block("server", items)
    };
    (0..count).map(server).collect()
}

fn random_location(random: &mut Random, modifier: &str, path: &str) -> Directive {
    let is_regex = modifier.starts_with('~');
    let mut items = random_rules(random);
    items.push(match random.next_below(10) {
        0 => line("return 403;"),
        1 => {
            let origin = random.pick(&["", "", "http://$host", "http://$http_host"]);
            let rest = random.pick(&["", "$request_uri", "$uri"]);
            line(format!("return {} {origin}/new{rest};", random.pick(&REDIRECT_STATUSES)))
        }
        2..6 if !is_regex => {
            let replacement = random.pick(&["/", "/admin", "/admin/"]);
            proxy_pass(random, replacement)
        }
        _ => proxy_pass(random, ""),
    });
    let (start, end) = match is_regex {
        true => (random.pick(&["^", "^", ""]), random.pick(&["", "$"])),
        false => ("", ""),
    };
    block(format!("location {modifier}\"{start}{path}{end}\""), items)
}

/// Returns directives that both a server and a location may have.
fn random_rules(random: &mut Random) -> Vec<Directive> {
    let mut items = Vec::new();
    if random.chance(15) {
        let from = random_decoded_path(random);
        let to = random.pick(&["/$1", "/admin$1", "/api/$1", "/admin?q=1", "/admin$1?"]);
        let flag = random.pick(&["", " break", " break", " last", " redirect", " permanent"]);
        items.push(line(format!("rewrite \"^{from}(.*)$\" {to}{flag};")));
    }
    if random.chance(15) {
        items.push(line(random.pick(&["deny all;", "allow all;"])));
    }
    items
}

fn proxy_pass(random: &mut Random, path: &str) -> Directive {
    line(format!("proxy_pass http://{}{path};", random_upstream(random)))
}

fn random_decoded_path(random: &mut Random) -> String {
    random_path(random).replace("%20", " ")
}

const MODIFIERS: [&str; 7] = ["", "", "", "= ", "^~ ", "~ ", "~* "];
const OTHER_NAMES: [&str; 6] = [".any.test", "any.*", "any.any.*", "~^any", "~test$", "ANY.test"];
