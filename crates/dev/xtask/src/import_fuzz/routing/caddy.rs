//! Generates Caddy sites with overlapping addresses, matchers and rewrites.
//!
//! Caddy's releases sort directives differently if a path is exact, differs from another only by
//! case, or is in a named matcher. The sites avoid these forms, so that any release can judge.

use std::collections::BTreeSet;

use super::{HOST, HOSTS, PATHS, REDIRECT_STATUSES, ROOTS, random_path, random_upstream, several};
use crate::import_fuzz::PORT_TEMPLATE;
use crate::import_fuzz::caddy::PASSWORD_HASH;
use crate::import_fuzz::directive::{Directive, block, line};
use crate::random::Random;

pub(in crate::import_fuzz) fn global_directives(random: &mut Random) -> Vec<Directive> {
    let mut options = vec![line("admin off"), line("auto_https off")];
    if random.chance(50) {
        let mut names =
            ["basicauth", "redir", "respond", "reverse_proxy", "rewrite", "route", "uri"];
        random.shuffle(&mut names);
        let place = random.pick(&["before", "after"]);
        options.push(line(format!("order {} {place} {}", names[0], names[1])));
    }
    vec![block("", options)]
}

pub(in crate::import_fuzz) fn random_site(random: &mut Random) -> Vec<Directive> {
    if random.chance(35) {
        return competing_sites(random);
    }
    let mut items = vec![
        line(format!("@a {}", random_condition(random))),
        line(format!("@b {}", random_condition(random))),
        line(format!("root * {}", ROOTS[0])),
    ];
    if random.chance(20) {
        items.push(line(format!("root {} {}", random_matcher(random), ROOTS[1])));
    }
    items.extend(several(random, (1, 3), |random| random_directive(random, 0)));
    items.push(random_handler(random));
    vec![block(format!("http://{HOST}:{PORT_TEMPLATE}"), items)]
}

/// Returns site blocks that share a port.
fn competing_sites(random: &mut Random) -> Vec<Directive> {
    let (mut sites, mut taken) = (Vec::new(), BTreeSet::new());
    for _ in 0..2 + random.next_below(3) {
        // Caddy drops an address of a block that has both a path and an address without a host.
        let has_paths = random.chance(25);
        let mut addresses = several(random, (1, 2), |random| {
            let host = match random.next_below(9) {
                0 => "*.*.test",
                1 if !has_paths => "",
                _ => random.pick(&HOSTS),
            };
            let path = (has_paths && random.chance(70)).then(|| random_pattern(random));
            format!("http://{host}:{PORT_TEMPLATE}{}", path.unwrap_or_default())
        });
        addresses.retain(|address| taken.insert(address.clone()));
        let handler = if random.chance(75) { reverse_proxy(random) } else { line("respond 403") };
        if !addresses.is_empty() {
            sites.push(block(addresses.join(", "), vec![handler]));
        }
    }
    sites
}

fn random_directive(random: &mut Random, depth: usize) -> Directive {
    let (matcher, path) = (random_matcher(random), random.pick(&PATHS).to_lowercase());
    match random.next_below(if depth < 2 { 15 } else { 10 }) {
        0 | 1 => line(format!("respond {matcher} 403")),
        2 => block(format!("basicauth {matcher}"), vec![line(format!("ann {PASSWORD_HASH}"))]),
        3 | 4 => line(format!("reverse_proxy {matcher} {}", random_upstream(random))),
        5 => line(match random.next_below(3) {
            0 => format!("uri {path}/* strip_prefix {path}"),
            1 => format!("uri {matcher} strip_suffix /"),
            _ => format!("uri {matcher} replace {path} /admin"),
        }),
        6 => {
            let to = random.pick(&["/admin", "/api{uri}", "/api{uri}", "/admin/x?q=1"]);
            line(format!("rewrite {matcher} {to}"))
        }
        7 | 8 => {
            let origin = random.pick(&["", "", "http://{host}", "http://{hostport}"]);
            let rest = random.pick(&["", "{uri}", "{uri}"]);
            line(format!("redir {matcher} {origin}/new{rest} {}", random.pick(&REDIRECT_STATUSES)))
        }
        // These may leave a path without its leading slash, which no later matcher must see.
        9 if random.chance(60) => {
            let strip = line(format!("uri strip_prefix {}", random_path(random)));
            block(format!("route {matcher}"), vec![strip, reverse_proxy(random)])
        }
        9 => block(format!("handle_path {}", random_prefix(random)), vec![reverse_proxy(random)]),
        10..=12 => block(format!("handle_path {path}/*"), nested_directives(random, depth)),
        13 => block(format!("handle {matcher}"), nested_directives(random, depth)),
        _ => block(format!("route {matcher}"), nested_directives(random, depth)),
    }
}

fn nested_directives(random: &mut Random, depth: usize) -> Vec<Directive> {
    let mut items = several(random, (0, 2), |random| random_directive(random, depth + 1));
    if random.chance(85) {
        items.push(random_handler(random));
    }
    items
}

fn random_handler(random: &mut Random) -> Directive {
    if random.chance(30) { line("file_server") } else { reverse_proxy(random) }
}

fn reverse_proxy(random: &mut Random) -> Directive {
    line(format!("reverse_proxy {}", random_upstream(random)))
}

fn random_matcher(random: &mut Random) -> String {
    match random.next_below(10) {
        0..5 => random_prefix(random),
        5 => format!("\"{}\"", random_prefix(random)),
        _ => random.pick(&["*", "*", "@a", "@a", "@b"]).to_owned(),
    }
}

fn random_prefix(random: &mut Random) -> String {
    format!("{}*", random_path(random).to_lowercase())
}

/// Returns a path pattern that is mostly a prefix, and otherwise exact.
fn random_pattern(random: &mut Random) -> String {
    format!("{}{}", random_path(random), random.pick(&["*", "*", "*", ""]))
}

/// Returns the definition of a named matcher.
fn random_condition(random: &mut Random) -> String {
    let not = if random.chance(25) { "not " } else { "" };
    let pattern =
        |random: &mut Random| format!("{}{}", random.pick(&["", "", "*"]), random_pattern(random));
    let condition = match random.next_below(4) {
        0 | 1 => return format!("not path {}", several(random, (1, 2), pattern).join(" ")),
        2 => {
            let (start, end) = (random.pick(&["^", "^", "(?i)^", ""]), random.pick(&["", "$"]));
            format!("path_regexp {start}{}{end}", random_path(random).replace("%20", "."))
        }
        _ => random.pick(&OTHER_CONDITIONS).to_owned(),
    };
    format!("{not}{condition}")
}

const OTHER_CONDITIONS: [&str; 6] =
    ["method POST", "query q=1", "query q=*", "query \"q=a b\"", "host any.test", "host *.test"];
