//! Translates Caddy's matchers: `/path/*`, `@name` and their definitions.

use std::collections::BTreeMap;

use crate::caddy::captures::PathCaptures;
use crate::caddy::cel_expression;
use crate::caddy::parse::Directive;
use crate::condition::{Condition, UnknownCondition, escape_regex, is_forwarded_header};
use crate::directive_support::is_listed;
use crate::invalid_utf8::has_invalid_bytes;
use crate::ip_allowlist::parse_ip_range;
use crate::ip_family::is_ipv4_mapped;
use crate::source_files::{ParseError, SourceSpan};
use crate::source_word::{SourceWord, rejection_cause};

/// The named matchers of a site, and the problems found in them.
#[derive(Debug, Default)]
pub(super) struct NamedMatchers {
    definitions: BTreeMap<String, Vec<Directive>>,
    /// Whether clients connect over TLS.
    pub(super) is_tls: bool,
    pub(super) client_ip_source: ClientIpSource,
    /// The hostnames of the site. Empty if it has a wildcard.
    pub(super) hosts: Vec<String>,
    /// The first unsupported matcher.
    pub(super) first_unsupported: Option<String>,
    pub(super) parse_errors: Vec<ParseError>,
}

/// The address that `client_ip` and `remote_ip` refer to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ClientIpSource {
    /// Both are the peer address.
    #[default]
    Sender,
    /// A trusted proxy supplies the client address.
    Named,
    /// The trusted proxies cannot be determined.
    Unknown,
}

/// The translated matcher of a directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DirectiveMatcher {
    pub(super) condition: Condition,
    /// The matcher's only path, which determines the order of directives.
    pub(super) path: Option<String>,
    /// Whether the first word was a matcher.
    pub(super) is_explicit: bool,
    /// Whether there is a matcher other than `*`. Affects the order of directives.
    pub(super) has_matcher: bool,
    pub(super) captures: Option<PathCaptures>,
}

impl DirectiveMatcher {
    /// Returns the prefix that `handle_path` strips with this matcher.
    pub(super) fn stripped_prefix(&self) -> &str {
        self.path.as_deref().unwrap_or_default().trim_end_matches('*').trim_end_matches('/')
    }
}

impl NamedMatchers {
    pub(super) fn new(is_tls: bool, client_ip_source: ClientIpSource) -> Self {
        Self { is_tls, client_ip_source, ..Self::default() }
    }

    /// Registers the matcher definitions of a block.
    pub(super) fn define(&mut self, lines: &[Directive]) {
        for line in lines.iter().filter(|line| line.name().starts_with('@')) {
            let definition = match &line.block {
                Some(block) if line.words.len() == 1 => block.clone(),
                // In `@name not { … }` the block belongs to the matcher.
                block => {
                    let mut words = line.words.clone();
                    let first = words.remove(0);
                    // A lone quoted string is an expression.
                    if words.first().is_some_and(|word| word.is_quoted) {
                        words.insert(0, SourceWord::new("expression", &first.span));
                    }
                    vec![Directive { words, block: block.clone(), span: line.span.clone() }]
                }
            };
            self.definitions.insert(line.name().to_owned(), definition);
        }
    }

    /// Translates the optional matcher in a directive's first argument.
    pub(super) fn resolve(&mut self, word: &str, span: &SourceSpan) -> DirectiveMatcher {
        self.first_unsupported = None;
        let condition = Condition::Always;
        let all = DirectiveMatcher {
            condition,
            path: None,
            is_explicit: false,
            has_matcher: false,
            captures: None,
        };
        match word.chars().next() {
            Some('*') if word == "*" => DirectiveMatcher { is_explicit: true, ..all },
            Some('/') => {
                let words = ["path", word].map(|text| SourceWord::new(text, span));
                let line = Directive { words: words.into(), block: None, span: span.clone() };
                DirectiveMatcher {
                    condition: self.translate_matcher(&line),
                    path: Some(word.to_owned()),
                    is_explicit: true,
                    has_matcher: true,
                    captures: None,
                }
            }
            Some('@') => {
                let Some(lines) = self.definitions.get(word).cloned() else {
                    self.parse_errors
                        .push(ParseError::with_span(span, format!("unknown matcher {word:?}")));
                    return DirectiveMatcher { is_explicit: true, ..all };
                };
                let paths = lines.iter().filter(|line| line.name() == "path");
                let paths: Vec<&str> = paths.flat_map(Directive::consume_arguments).collect();
                let path = match paths[..] {
                    [path] => Some(path.to_owned()),
                    _ => None,
                };
                DirectiveMatcher {
                    condition: self.translate_definition(&lines),
                    path,
                    is_explicit: true,
                    has_matcher: true,
                    captures: path_captures(word, &lines),
                }
            }
            _ => all,
        }
    }

    /// Combines the matchers of a definition with AND. Lines with the same matcher are merged.
    pub(super) fn translate_definition(&mut self, lines: &[Directive]) -> Condition {
        let mut merged: Vec<Directive> = Vec::new();
        for line in lines {
            let same = merged.iter_mut().find(|it| it.name() == line.name());
            match same.filter(|_| MERGED_MATCHERS.contains(&line.name()) && line.block.is_none()) {
                Some(known) => known.words.extend(line.words.iter().skip(1).cloned()),
                None => merged.push(line.clone()),
            }
        }
        let conditions: Vec<Condition> =
            merged.iter().map(|line| self.translate_matcher(line)).collect();
        Condition::all(conditions)
    }

    fn translate_matcher(&mut self, line: &Directive) -> Condition {
        let arguments = line.consume_arguments();
        let any = |make: &dyn Fn(&str) -> Option<Condition>| {
            let all: Option<Vec<_>> = arguments.iter().map(|argument| make(argument)).collect();
            all.map(Condition::any)
        };
        let has_placeholder =
            ["path", "host", "method", "remote_ip", "client_ip", "header", "query"]
                .contains(&line.name())
                && arguments.iter().any(|argument| argument.contains('{'));
        let known = match line.consume_word(0) {
            _ if has_placeholder || rejection_cause(&line.words).is_some() => None,
            _ if arguments.iter().any(|argument| has_invalid_bytes(argument)) => None,
            name if name != "not" && (line.block.is_some() || arguments.is_empty()) => None,
            "query" if arguments == [""] => {
                Some(Condition::from_matcher("URIRegexp", r"\?.").negate())
            }
            "path" => any(&path_condition),
            "host" => any(&|name| Some(host_condition(name))),
            "method" => any(&|name| Some(Condition::from_matcher("Method", name.to_uppercase()))),
            "protocol" => match arguments[..] {
                ["https"] => Some(constant_condition(self.is_tls)),
                ["http"] => Some(constant_condition(!self.is_tls)),
                ["grpc"] => regex_condition(Some("Content-Type"), "^application/grpc"),
                _ => None,
            },
            "path_regexp" => match arguments[..] {
                [pattern] | [_, pattern] => regex_condition(None, pattern),
                _ => None,
            },
            "header_regexp" => match &arguments[..] {
                [field, pattern] | [_, field, pattern] => regex_condition(Some(field), pattern),
                _ => None,
            },
            "header" => header_condition(&arguments),
            "query" => Some(query_condition(&arguments)),
            "remote_ip" | "client_ip" => self.ip_condition(line.name(), &arguments),
            "expression" => {
                // Among several words, quotes are part of the expression.
                let raw = |it: &SourceWord| {
                    if it.is_quoted && arguments.len() > 1 {
                        format!("\"{}\"", it.text)
                    } else {
                        it.text.clone()
                    }
                };
                let text = line.words[1..].iter().map(raw).collect::<Vec<_>>().join(" ");
                cel_expression::parse(&text, &line.span, self)
            }
            "not" => {
                let inner = match &line.block {
                    Some(block) if arguments.is_empty() => self.translate_definition(block),
                    block => {
                        let words = line.words.get(1..).unwrap_or_default().to_vec();
                        self.translate_matcher(&Directive {
                            words,
                            block: block.clone(),
                            span: line.span.clone(),
                        })
                    }
                };
                return inner.negate();
            }
            _ => None,
        };
        known
            .filter(|it| it.is_translatable() && !self.tests_overwritten_header(it))
            .unwrap_or_else(|| {
                self.first_unsupported.get_or_insert_with(|| line.name().to_owned());
                Condition::Unknown(UnknownCondition::Other)
            })
    }

    /// Returns `true` if a condition tests a header that Ferrovia overwrites before routing.
    fn tests_overwritten_header(&self, condition: &Condition) -> bool {
        match condition {
            Condition::All(inner) | Condition::Any(inner) => {
                inner.iter().any(|it| self.tests_overwritten_header(it))
            }
            Condition::Not(inner) => self.tests_overwritten_header(inner),
            Condition::Is("Header" | "HeaderRegexp", arguments) => {
                let is_trusted = self.client_ip_source == ClientIpSource::Named
                    && arguments[0].eq_ignore_ascii_case("x-forwarded-proto");
                is_forwarded_header(&arguments[0]) && !is_trusted
            }
            _ => false,
        }
    }

    fn ip_condition(&self, name: &str, arguments: &[&str]) -> Option<Condition> {
        let matcher = match (name, self.client_ip_source) {
            ("client_ip", ClientIpSource::Unknown) => return None,
            ("remote_ip", ClientIpSource::Named) => "PeerIP",
            _ => "ClientIP",
        };
        let ranges = arguments.iter().flat_map(|range| expand_private_ranges(range));
        let ranges = ranges.map(|text| {
            // Caddy compares IPv4 clients only with IPv4 ranges.
            Some(if is_ipv4_mapped(parse_ip_range(&text)?) {
                Condition::Never
            } else {
                Condition::from_matcher(matcher, text)
            })
        });
        ranges.collect::<Option<Vec<_>>>().map(Condition::any)
    }
}

/// Rejects a matcher at `span` that compares what clients send with an unset variable. If Caddy has
/// the variable, the empty string would replace a secret.
pub(super) fn reject_empty_secrets(lines: &[Directive], span: &SourceSpan) {
    let definitions =
        lines.iter().flat_map(Directive::subtree).filter(|it| it.name().starts_with('@'));
    for line in definitions.flat_map(Directive::subtree) {
        let is_here = line.span.file == span.file
            && (line.span.line..=line.span.last_line).contains(&span.line);
        let is_list =
            line.words.iter().any(|it| is_listed("host method remote_ip client_ip path", &it.text));
        line.words.last().filter(|_| is_here && !is_list).into_iter().for_each(SourceWord::reject);
    }
}

/// Returns the `path_regexp` of a matcher. Without a name of its own, it has the matcher's.
fn path_captures(matcher: &str, lines: &[Directive]) -> Option<PathCaptures> {
    let (name, pattern) =
        match lines.iter().find(|it| it.name() == "path_regexp")?.peek_arguments()[..] {
            [pattern] => (&matcher[1..], pattern),
            [name, pattern] => (name, pattern),
            _ => return None,
        };
    let is_sole_regex = lines.iter().filter(|it| it.name().ends_with("_regexp")).count() == 1;
    Some(PathCaptures { name: name.to_owned(), pattern: pattern.to_owned(), is_sole_regex })
}

/// Matchers whose lines within one definition are merged.
const MERGED_MATCHERS: &[&str] =
    &["path", "host", "method", "remote_ip", "client_ip", "header", "query", "vars"];

fn constant_condition(holds: bool) -> Condition {
    if holds { Condition::Always } else { Condition::Never }
}

/// Translates a path pattern, which Caddy matches case-insensitively. Returns `None` if it matches
/// percent-encoding or double slashes, which rules do not see.
pub(super) fn path_condition(pattern: &str) -> Option<Condition> {
    if pattern == "*" || pattern == "/*" {
        return Some(Condition::Always);
    }
    if pattern.contains('%') || pattern.contains("//") {
        return None;
    }
    let has_letters = pattern.chars().any(char::is_alphabetic);
    let inner = pattern.strip_suffix('*').unwrap_or(pattern);
    if !has_letters && !inner.contains(['*', '?', '[', '\\']) && pattern.starts_with('/') {
        let matcher = if inner.len() < pattern.len() { "PathPrefix" } else { "Path" };
        return Some(Condition::from_matcher(matcher, inner));
    }
    Some(Condition::from_matcher("PathRegexp", format!("(?i){}", wildcard_to_regex(pattern)?)))
}

/// Converts a wildcard pattern to a regex. If `*` occurs only at the ends, it matches any string.
/// Otherwise it matches within one segment.
pub(super) fn wildcard_to_regex(pattern: &str) -> Option<String> {
    let inner = pattern.trim_start_matches('*').trim_end_matches('*');
    let is_simple = !inner.contains('*') && pattern.len() - inner.len() <= 2;
    if is_simple && pattern.contains('*') {
        let start = if pattern.starts_with('*') { "" } else { "^" };
        let end = if pattern.ends_with('*') { "" } else { "$" };
        return Some(format!("{start}{}{end}", escape_regex(inner)));
    }
    let (mut regex, mut letters) = (String::from("^"), pattern.chars());
    while let Some(letter) = letters.next() {
        regex += &match letter {
            '*' => "[^/]*".to_owned(),
            '?' => "[^/]".to_owned(),
            '\\' => escape_regex(&letters.next()?.to_string()),
            '[' => {
                let (class, rest) = letters.as_str().split_once(']')?;
                letters = rest.chars();
                if class.contains(['[', '\\']) || class.trim_start_matches('^').is_empty() {
                    return None;
                }
                format!("[{class}]")
            }
            letter => escape_regex(&letter.to_string()),
        };
    }
    regex.push('$');
    go_compat::go_regex::GoRegex::new(&regex).is_ok().then_some(regex)
}

pub(super) fn host_condition(name: &str) -> Condition {
    match name.strip_prefix("*.") {
        Some(rest) if !rest.contains('*') => Condition::host(name),
        _ if name.contains('*') => {
            let labels: Vec<String> = name.split('*').map(escape_regex).collect();
            Condition::from_matcher("HostRegexp", format!("^{}$", labels.join("[^.]+")))
        }
        _ => Condition::host(name),
    }
}

/// Builds a regex condition for a header or the path.
fn regex_condition(field: Option<&str>, pattern: &str) -> Option<Condition> {
    go_compat::go_regex::GoRegex::new(pattern).ok()?;
    Some(match field {
        Some(field) => Condition::header_regexp(field, pattern),
        None => Condition::from_matcher("PathRegexp", pattern),
    })
}

/// Translates repeated `header Field value`. Every header must be present with one of its values.
fn header_condition(arguments: &[&str]) -> Option<Condition> {
    let mut fields: Vec<(&str, Vec<Condition>)> = Vec::new();
    let mut rest = arguments;
    while let Some((field, others)) = rest.split_first() {
        if let Some(field) = field.strip_prefix('!') {
            fields.push((field, vec![header_value_condition(field, "*").negate()]));
            rest = others;
            continue;
        }
        let (value, others) = others.split_first()?;
        rest = others;
        let condition = header_value_condition(field, value);
        match fields.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(field)) {
            Some((_, values)) => values.push(condition),
            None => fields.push((field, vec![condition])),
        }
    }
    Some(Condition::all(fields.into_iter().map(|(_, values)| Condition::any(values))))
}

/// A leading or trailing `*` in the value matches any string.
fn header_value_condition(field: &str, value: &str) -> Condition {
    // Caddy drops such headers before matching.
    if !field.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Condition::Never;
    }
    let inner = value.trim_start_matches('*').trim_end_matches('*');
    let is_inside = value.starts_with('*') && value.ends_with('*');
    let pattern = match (value, inner) {
        (_, "") if value.contains('*') => ".*".to_owned(),
        _ if is_inside => escape_regex(&value[1..value.len() - 1]),
        _ if value.starts_with('*') => format!("{}$", escape_regex(&value[1..])),
        _ if value.ends_with('*') => format!("^{}", escape_regex(&value[..value.len() - 1])),
        _ => return Condition::header(field, value),
    };
    Condition::header_regexp(field, &pattern)
}

/// Translates `query a=1 a=2 b=*`. Every parameter must be present with one of its values.
fn query_condition(arguments: &[&str]) -> Condition {
    let mut parameters: Vec<(&str, Vec<Condition>)> = Vec::new();
    for argument in arguments {
        let (name, value) = argument.split_once('=').unwrap_or((argument, ""));
        let condition = match value {
            "*" => Condition::Is("QueryRegexp", vec![name.to_owned(), ".*".to_owned()]),
            _ => Condition::Is("Query", vec![name.to_owned(), value.to_owned()]),
        };
        match parameters.iter_mut().find(|(known, _)| *known == name) {
            Some((_, values)) => values.push(condition),
            None => parameters.push((name, vec![condition])),
        }
    }
    Condition::all(parameters.into_iter().map(|(_, values)| Condition::any(values)))
}

/// Expands the `private_ranges` shorthand.
pub(super) fn expand_private_ranges(word: &str) -> Vec<String> {
    match word {
        "private_ranges" => PRIVATE_RANGES.iter().map(ToString::to_string).collect(),
        range => vec![range.to_owned()],
    }
}

const PRIVATE_RANGES: &[&str] =
    &["192.168.0.0/16", "172.16.0.0/12", "10.0.0.0/8", "127.0.0.1/8", "fd00::/8", "::1"];

#[cfg(test)]
mod tests;
