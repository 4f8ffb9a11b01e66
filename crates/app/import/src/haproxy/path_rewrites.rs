//! Translates path rewrites such as `set-path` and `replace-path`.

use crate::condition::Condition;
use crate::haproxy::Reader;
use crate::haproxy::parse::Line;
use crate::haproxy::sample::SampleExpression;
use crate::middleware_steps::MiddlewareStep;
use crate::path_rewrite::{PathRewrite, QueryRewrite};
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::string_template::path_prefix_regex;

impl Reader<'_> {
    pub(super) fn translate_path_rewrite(
        &mut self,
        line: &Line,
        keyword: &str,
        at: usize,
    ) -> Option<FlowEffect> {
        let first = line.consume_word(at);
        let (regex, replacement) = match keyword {
            "replace-uri" | "replace-pathq" if !keeps_query(first, line.peek(at + 1)) => {
                return None;
            }
            "replace-path" | "replace-uri" | "replace-pathq" => {
                if line.peek(at + 1).contains('%') {
                    return None;
                }
                (full_match_regex(first), convert_backreferences(line.consume_word(at + 1)))
            }
            _ => {
                // The common forms are `%[path,regsub(^/api/,/)]` and `/prefix%[path]`.
                match first.strip_suffix("%[path]") {
                    Some(prefix) if !prefix.contains('%') => {
                        ("^(.*)".to_owned(), format!("{prefix}$1"))
                    }
                    _ => parse_substitution(first)?,
                }
            }
        };
        go_compat::go_regex::GoRegex::new(&regex).ok()?;
        if !is_known_rewrite(&regex, &replacement) {
            return None;
        }
        let view = crate::string_template::classify_rewrite(&regex, &replacement);
        let step = MiddlewareStep::replace_path(&regex, &replacement, &line.span);
        let rewrite = FlowEffect::Path(step, view);
        let copies_query = first.starts_with("%[url") || first.starts_with("%[pathq");
        if copies_query || !["set-uri", "set-pathq"].contains(&keyword) {
            return Some(rewrite);
        }
        self.report.mark_approximate(&line.span, "the client's query string is kept");
        let item = |effect| FlowItem::new(Condition::Always, effect, &line.span);
        Some(FlowEffect::Enter(vec![item(rewrite), item(FlowEffect::Query(QueryRewrite::Removed))]))
    }
}

/// Returns `false` if a rewrite has an escape, which rules and middlewares see in other forms than
/// HAProxy, or starts a query, which the middleware would encode as part of the path.
fn is_known_rewrite(regex: &str, replacement: &str) -> bool {
    !regex.contains('%') && !replacement.contains(['%', '?'])
}

/// Returns `true` if a regex for the path and the query cannot match the `?` between them.
fn stays_in_path(regex: &str) -> bool {
    let is_listed = |c: char| c.is_ascii_alphanumeric() || "/_-()[]*+?".contains(c);
    let rest = regex.trim_start_matches("(?i)").strip_prefix('^');
    let mut classes = regex.split('[').skip(1).filter_map(|it| it.split(']').next());
    !classes.any(|class| class.contains('?'))
        && rest
            .is_some_and(|rest| rest.replace(r"\.", "").replace(r"\d", "").chars().all(is_listed))
}

/// Returns `true` if a rewrite of path and query only swaps a literal prefix.
fn keeps_query(regex: &str, replacement: &str) -> bool {
    let Some(prefix) = regex.trim_end_matches('$').strip_suffix("(.*)") else { return false };
    let literal = prefix.trim_start_matches('^').trim_end_matches("(/)?").trim_end_matches("/?");
    let last_group = format!(r"\{}", regex.matches('(').count());
    let is_literal = |text: &str| text.chars().all(|c| c.is_alphanumeric() || "/_-".contains(c));
    literal.starts_with('/')
        && is_literal(literal)
        && replacement.strip_suffix(&last_group).is_some_and(is_literal)
}

/// Translates `reqrep ^([^\ ]*)\ /old/(.*) \1\ /new/\2`, which matches the request line, starting
/// with the method.
pub(super) fn translate_reqrep(line: &Line) -> Option<(MiddlewareStep, PathRewrite)> {
    let (pattern, to) = (line.consume_word(1), line.consume_word(2).strip_prefix(r"\1 ")?);
    let methods = ["^([^ :]*) ", "^([^ ]*) ", "^([^ ]+) "];
    let path = methods.iter().find_map(|method| pattern.strip_prefix(method))?;
    // The last group also captures the HTTP version.
    if !path.starts_with('/') || !path.ends_with("(.*)") || path.contains([' ', '|']) {
        return None;
    }
    let mut shifted = String::new();
    let mut pieces = to.split('\\');
    shifted.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        let number = piece.chars().next()?.to_digit(10)?.checked_sub(1).filter(|it| *it > 0)?;
        shifted.push_str(&format!(r"\{number}{}", &piece[1..]));
    }
    let flags = if line.consume_word(0) == "reqirep" { "(?i)" } else { "" };
    let (regex, to) = (format!("{flags}^{path}"), convert_backreferences(&shifted));
    if go_compat::go_regex::GoRegex::new(&regex).is_err() || !is_known_rewrite(&regex, &to) {
        return None;
    }
    let view = crate::string_template::classify_rewrite(&regex, &to);
    Some((MiddlewareStep::replace_path(&regex, &to, &line.span), view))
}

/// Translates `%[path,regsub(a,b)]` or a fixed path.
fn parse_substitution(text: &str) -> Option<(String, String)> {
    let Some(inside) = text.strip_prefix("%[").and_then(|it| it.strip_suffix(']')) else {
        return (!text.contains('%')).then(|| ("^.*$".to_owned(), text.replace('$', "$$")));
    };
    let sample = SampleExpression::parse(inside);
    let [converter] = &sample.converters[..] else { return None };
    if !["path", "pathq", "url"].contains(&sample.name.as_str()) {
        return None;
    }
    let inside = converter.strip_prefix("regsub(")?.strip_suffix(')')?;
    let mut parts = inside.split(',').map(|part| part.trim_matches(['"', '\'']));
    let (regex, to) = (parts.next()?, convert_backreferences(parts.next().unwrap_or_default()));
    let flags = parts.next().unwrap_or_default();
    let regex = if flags.contains('i') { format!("(?i){regex}") } else { regex.to_owned() };
    // A comma inside the regex would have split it.
    if !flags.chars().all(|flag| "gi".contains(flag)) {
        return None;
    }
    if sample.name != "path" && !stays_in_path(&regex) {
        return None;
    }
    match regex.strip_prefix('^') {
        Some(start) if !start.contains(['\\', '(', '[', '*', '+', '?', '.', '|', '$', '{']) => {
            Some((path_prefix_regex(start), format!("{to}$1")))
        }
        // Ferrovia replaces all matches, which is equivalent if the regex is anchored at the start.
        _ if flags.contains('g')
            || regex.trim_start_matches("(?i)").starts_with('^') && !regex.contains('|') =>
        {
            Some((regex, to))
        }
        _ => None,
    }
}

/// Extends a regex to match the whole value, because all of it is replaced.
pub(super) fn full_match_regex(regex: &str) -> String {
    let is_plain = !regex.contains('|');
    let start = if is_plain && regex.starts_with('^') { "" } else { "^.*?" };
    let has_end = is_plain && [".*)", ".*", "$"].iter().any(|end| regex.ends_with(end));
    let end = if has_end { "" } else { ".*$" };
    match is_plain {
        true => format!("{start}{regex}{end}"),
        false => format!("{start}(?:{regex}){end}"),
    }
}

/// Writes `\\1` as `$1`, or as `${1}` before a letter, a digit or `_`.
fn convert_backreferences(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match (c, rest.peek().copied()) {
            ('\\', Some(digit)) if digit.is_ascii_digit() => {
                rest.next();
                let is_longer = rest.peek().is_some_and(|c| c.is_ascii_alphanumeric() || *c == '_');
                out += &if is_longer { format!("${{{digit}}}") } else { format!("${digit}") };
            }
            ('$', _) => out.push_str("$$"),
            _ => out.push(c),
        }
    }
    out
}
