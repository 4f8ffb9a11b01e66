//! Caddy's directive order, which is independent of the order in the file.

use crate::caddy::matchers::DirectiveMatcher;
use crate::caddy::parse::Directive;

/// Sorts the directives of a block into execution order. `order` lists all directive names in that
/// order.
pub(super) fn sort<T>(directives: &mut [(&Directive, DirectiveMatcher, T)], order: &[String]) {
    // The comparison is not transitive, so the result depends on the sorting algorithm.
    for start in 1..directives.len() {
        for at in (1..=start).rev() {
            let (one, other) = (&directives[at], &directives[at - 1]);
            if !sorts_before((one.0, &one.1), (other.0, &other.1), order) {
                break;
            }
            directives.swap(at, at - 1);
        }
    }
}

fn sorts_before(
    one: (&Directive, &DirectiveMatcher),
    other: (&Directive, &DirectiveMatcher),
    order: &[String],
) -> bool {
    let position = |line: &Directive| {
        let position = order.iter().position(|known| known == canonical_name(line.name()));
        // The position of plugin directives is unknown. Sort them first, so that they deny before
        // anything responds.
        position.map_or(0, |position| position + 1)
    };
    let (first, second) = (position(one.0), position(other.0));
    if first != second {
        return first < second;
    }
    let (Some(path), Some(others)) = (&one.1.path, &other.1.path) else {
        return one.1.has_matcher && !other.1.has_matcher;
    };
    let (start, others_start) = (path.trim_end_matches('*'), others.trim_end_matches('*'));
    match start == others_start {
        true => path.len() < others.len(),
        false => (others_start.len(), start) < (start.len(), others_start),
    }
}

/// Returns Caddy's default order, adjusted by the `order` global option.
pub(super) fn effective_order(options: &[Directive]) -> Vec<String> {
    let mut order: Vec<String> = DEFAULT_ORDER.iter().map(ToString::to_string).collect();
    for option in options.iter().filter(|option| option.name() == "order") {
        let [name, place, anchor] = [1, 2, 3].map(|at| option.consume_word(at));
        // Moving `handle_path` must not move `handle`.
        let name = if name == "handle_path" { name } else { canonical_name(name) };
        let anchor = canonical_name(anchor);
        let mut others: Vec<String> = order.iter().filter(|it| *it != name).cloned().collect();
        let position = match (place, others.iter().position(|known| known == anchor)) {
            ("first", _) => 0,
            ("last", _) => others.len(),
            ("before", Some(at)) => at,
            ("after", Some(at)) => at + 1,
            // The anchor is a plugin's directive. A guess could move a guard behind what it guards.
            _ => continue,
        };
        others.insert(position, name.to_owned());
        order = others;
    }
    order
}

/// Maps aliases and legacy names to the directive that they sort as.
fn canonical_name(name: &str) -> &str {
    match name {
        "basicauth" => "basic_auth",
        "skip_log" => "log_skip",
        // They are mutually exclusive, so the longest path among both comes first.
        "handle_path" => "handle",
        name => name,
    }
}

const DEFAULT_ORDER: &[&str] = &[
    // A rejected `tls` denies the whole site.
    "tls",
    "tracing",
    "map",
    "vars",
    "fs",
    "root",
    "log_append",
    "log_skip",
    "log_name",
    "header",
    "copy_response_headers",
    "request_body",
    "redir",
    "method",
    "rewrite",
    "uri",
    "try_files",
    "basic_auth",
    "forward_auth",
    "request_header",
    "encode",
    "push",
    "intercept",
    "templates",
    "invoke",
    "handle",
    "route",
    "abort",
    "error",
    "copy_response",
    "respond",
    "metrics",
    "reverse_proxy",
    "php_fastcgi",
    "file_server",
    "acme_server",
    "log",
    "handle_errors",
];
