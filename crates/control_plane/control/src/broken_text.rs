//! Reads the hostnames and paths out of a rule that does not parse, or of a file that does not.
//!
//! The scan pairs neither quotes nor parentheses, because those are what people get wrong. It finds
//! the calls, and keeps the values that make a valid matcher.

use std::ops::Range;

use config::suggest;
use rule_language::{ConnectionRule, Rule, RuleSyntax};

/// One alternative of a rule. Each part is a valid matcher in the v3 syntax.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Alternative {
    /// `None` if the rule names no readable hostname.
    pub(crate) host: Option<String>,
    pub(crate) path: Option<String>,
    pub(crate) conditions: Vec<String>,
    /// The matchers that [`Self::to_rule`] leaves out. With any, it selects more than the text meant.
    pub(crate) omitted: Vec<String>,
}

impl Alternative {
    pub(crate) fn to_rule(&self) -> String {
        let parts = self.host.iter().chain(&self.path).chain(&self.conditions);
        Vec::from_iter(parts.map(String::as_str)).join(" && ")
    }
}

/// What a rule's text names.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ScannedRule {
    pub(crate) alternatives: Vec<Alternative>,
    /// Whether a hostname is empty or unreadable.
    pub(crate) has_lost_host: bool,
}

pub(crate) fn scan_rule(text: &str, is_tcp: bool) -> ScannedRule {
    let text = if text.contains('(') { text.to_owned() } else { rewrite_traefik_1(text) };
    let calls = find_calls(&text);
    let mut scanned = ScannedRule::default();
    let parts = split_alternatives(&text, &calls).map(|calls| Matchers::new(&text, calls, is_tcp));
    let parts: Vec<Matchers> = parts.collect();
    let all_hosts: Vec<String> = parts.iter().flat_map(|part| part.hosts.clone()).collect();
    for part in parts {
        scanned.has_lost_host |= part.has_lost_host;
        // A lost parenthesis must not widen a path of one site to all sites.
        let hosts =
            if part.hosts.is_empty() && !part.has_lost_host { &all_hosts } else { &part.hosts };
        let mut hosts: Vec<_> = hosts.iter().cloned().map(Some).collect();
        if hosts.is_empty() || part.has_lost_host {
            hosts.push(None);
        }
        let mut paths: Vec<_> = part.paths.iter().cloned().map(Some).collect();
        if paths.is_empty() || part.has_lost_path && !part.hosts.is_empty() {
            paths.push(None);
        }
        if hosts.len() * paths.len() > ALTERNATIVES_MAX {
            paths = vec![None];
        }
        for host in hosts {
            scanned.alternatives.extend(paths.iter().map(|path| Alternative {
                host: host.clone(),
                path: path.clone(),
                conditions: part.conditions.clone(),
                omitted: part.omitted.clone(),
            }));
        }
    }
    scanned.alternatives.retain(|alternative| !alternative.to_rule().is_empty());
    scanned
}

/// Returns the rules in a file: each run of calls that only operators separate.
pub(crate) fn find_rules(text: &str) -> Vec<&str> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    let is_matcher = |call: &Call<'_>| nearest_matcher(call.name).is_some();
    for call in find_calls(text).into_iter().filter(is_matcher) {
        let continues = |run: &&mut Range<usize>| {
            text[run.end..call.span.start]
                .chars()
                .all(|it| it.is_whitespace() || "&|!()\\".contains(it))
        };
        match runs.last_mut().filter(continues) {
            Some(run) => run.end = call.span.end,
            None => {
                let start = text[..call.span.start].trim_end_matches(['!', '(']).len();
                runs.push(start..call.span.end);
            }
        }
    }
    let with_closing = |run: Range<usize>| {
        let rest = text[run.end..].trim_start_matches(')');
        &text[run.start..text.len() - rest.len()]
    };
    runs.into_iter().map(with_closing).collect()
}

/// Returns `true` if a rule has a matcher that only TCP routers have.
pub(crate) fn is_tcp_rule(text: &str) -> bool {
    let mut names = find_calls(text).into_iter().filter_map(|call| nearest_matcher(call.name));
    names.any(|name| name.starts_with("HostSNI") || name == "ALPN")
}

/// Removes the comments of YAML and TOML.
pub(crate) fn without_comments(text: &str) -> String {
    let code = text.lines().map(|line| {
        let is_comment = |(at, _): &(usize, &str)| {
            line[..*at].chars().next_back().is_none_or(char::is_whitespace)
        };
        line.match_indices('#').find(is_comment).map_or(line, |(at, _)| &line[..at])
    });
    Vec::from_iter(code).join("\n")
}

/// Returns `true` if an unparsable file may require client certificates in the default TLS options.
/// A router that names other options of that file is closed anyway, because those are missing.
pub(crate) fn requires_default_client_auth(text: &str) -> bool {
    let code = without_comments(text);
    let has = |wanted: &str| words(&code).any(|word| word.eq_ignore_ascii_case(wanted));
    let is_optional =
        ["NoClientCert", "RequestClientCert", "VerifyClientCertIfGiven"].into_iter().any(has)
            && !["RequireAndVerifyClientCert", "RequireAnyClientCert"].into_iter().any(has);
    let lowercase = code.to_ascii_lowercase();
    let mut keys = lowercase.match_indices("clientauth");
    has("default") && !is_optional && keys.any(|(at, _)| !ends_in_named_options(&lowercase[..at]))
}

/// Returns `true` if the last name in a lowercase text is that of TLS options other than `default`.
fn ends_in_named_options(text: &str) -> bool {
    let is_name = |word: &&str| suggest::nearest(word, TLS_OPTION_KEYS).is_none();
    let last_word = |piece| words(piece).filter(|word| !word.is_empty()).last();
    let name = match text.lines().rfind(|line| line.trim_start().starts_with("[tls")) {
        Some(toml_header) => words(toml_header).filter(|it| !it.is_empty()).filter(is_name).last(),
        None => text.rsplit(':').skip(1).filter_map(last_word).find(is_name),
    };
    name.is_some_and(|name| !["default", "options", "tls"].contains(&name))
}

const TLS_OPTION_KEYS: [&str; 12] = [
    "minVersion",
    "maxVersion",
    "cipherSuites",
    "curvePreferences",
    "sniStrict",
    "alpnProtocols",
    "disableSessionTickets",
    "preferServerCipherSuites",
    "clientAuth",
    "clientAuthType",
    "caFiles",
    "crlFiles",
];

pub(crate) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && !"-_".contains(it))
}

/// Turns `Host:a;PathPrefix:/b` into calls.
fn rewrite_traefik_1(text: &str) -> String {
    let rewrite = |part: &str| match part.split_once(':') {
        Some((name, values)) => format!("{name}({values})"),
        None => part.to_owned(),
    };
    Vec::from_iter(text.split(';').map(rewrite)).join(" && ")
}

struct Call<'a> {
    name: &'a str,
    /// The text between its parentheses.
    arguments: &'a str,
    span: Range<usize>,
    /// The number of groups around it.
    depth: isize,
    /// Whether `!` applies to the call itself, or to a group around it.
    negation: Negation,
}

#[derive(Clone, Copy, PartialEq)]
enum Negation {
    None,
    Own,
    Group,
}

fn find_calls(text: &str) -> Vec<Call<'_>> {
    let (mut calls, mut at, mut depth) = (Vec::new(), 0, 0);
    let (mut negated_depth, mut is_negated) = (None, false);
    while let Some(character) = text[at..].chars().next() {
        if character.is_ascii_alphabetic() {
            let rest = text[at..].trim_start_matches(|it: char| it.is_ascii_alphanumeric());
            let name = &text[at..text.len() - rest.len()];
            let opening = rest.trim_start_matches(' ');
            // The opening parenthesis may be the missing one.
            let Some(inside) =
                opening.strip_prefix('(').or(opening.starts_with('`').then_some(opening))
            else {
                (at, is_negated) = (at + name.len(), false);
                continue;
            };
            let arguments = &inside[..arguments_length(inside)];
            let after = &inside[arguments.len()..];
            let end = text.len() - after.strip_prefix(')').unwrap_or(after).len();
            let negation = match (negated_depth, is_negated) {
                (Some(_), _) => Negation::Group,
                (None, true) => Negation::Own,
                (None, false) => Negation::None,
            };
            calls.push(Call { name, arguments, span: at..end, depth, negation });
            (at, is_negated) = (end, false);
            continue;
        }
        match character {
            '!' => is_negated = !is_negated,
            '(' => {
                negated_depth = negated_depth.or(std::mem::take(&mut is_negated).then_some(depth));
                depth += 1;
            }
            ')' => {
                depth -= 1;
                negated_depth = negated_depth.filter(|outside| depth > *outside);
            }
            _ => {}
        }
        at += character.len_utf8();
    }
    calls
}

/// Arguments end at their parenthesis, or else at an operator or with the line.
fn arguments_length(inside: &str) -> usize {
    let mut depth = 0_usize;
    for (at, character) in inside.char_indices() {
        match character {
            '(' => depth += 1,
            ')' if depth > 0 => depth -= 1,
            ')' | '\n' => return at,
            _ if inside[at..].starts_with("&&") || inside[at..].starts_with("||") => return at,
            _ => {}
        }
    }
    inside.len()
}

/// Splits the calls at each `||` outside all groups. With unbalanced parentheses, no group is certain.
fn split_alternatives<'a>(
    text: &'a str,
    calls: &'a [Call<'a>],
) -> impl Iterator<Item = &'a [Call<'a>]> {
    let is_balanced = text.matches('(').count() == text.matches(')').count();
    calls.chunk_by(move |before, after| {
        let between = &text[before.span.end..after.span.start];
        let closed_groups = between.split('|').next().unwrap_or_default().matches(')').count();
        !(is_balanced && between.contains('|') && before.depth <= closed_groups.cast_signed())
    })
}

/// The valid matchers among some calls.
#[derive(Default)]
struct Matchers {
    hosts: Vec<String>,
    paths: Vec<String>,
    conditions: Vec<String>,
    omitted: Vec<String>,
    has_lost_host: bool,
    has_lost_path: bool,
}

impl Matchers {
    fn new(text: &str, calls: &[Call<'_>], is_tcp: bool) -> Self {
        let mut matchers = Self::default();
        for call in calls {
            let values = split_values(call);
            let name = intended_matcher(call.name, &values, is_tcp);
            let Some(name) = name.filter(|_| call.negation != Negation::Group) else {
                matchers.omit(call, &values);
                continue;
            };
            let each = values.iter().map(|value| build_matcher(name, &[value], is_tcp));
            let each: Vec<Option<String>> = each.collect();
            if call.negation == Negation::None && name.starts_with("Host") {
                matchers.has_lost_host |= each.contains(&None);
                matchers.hosts.extend(each.into_iter().flatten());
            } else if call.negation == Negation::None && name.starts_with("Path") {
                if each.contains(&None) {
                    matchers.has_lost_path = true;
                    matchers.omit(call, &values);
                }
                matchers.paths.extend(each.into_iter().flatten());
            } else {
                let whole = build_matcher(name, &Vec::from_iter(&values), is_tcp);
                let any = || {
                    Some(format!(
                        "({})",
                        each.into_iter().collect::<Option<Vec<_>>>()?.join(" || ")
                    ))
                };
                let sign = if call.negation == Negation::Own { "!" } else { "" };
                match whole.or_else(any) {
                    Some(condition) => matchers.conditions.push(format!("{sign}{condition}")),
                    None => matchers.omit(call, &values),
                }
            }
        }
        if matchers.has_lost_path && matchers.paths.is_empty() && matchers.hosts.is_empty() {
            // Its other conditions alone would claim requests of every site.
            matchers.conditions.clear();
        }
        // Among alternatives, a condition may apply to only some of the hostnames and paths.
        let span =
            calls.first().zip(calls.last()).map(|(first, last)| first.span.end..last.span.start);
        let has_alternatives = span.and_then(|it| text.get(it)).is_some_and(|it| it.contains("||"));
        if has_alternatives && !(matchers.hosts.is_empty() && matchers.paths.is_empty()) {
            matchers.omitted.append(&mut matchers.conditions);
        }
        // ``PathPrefix(`/`)`` names no path, and includes all others.
        if matchers.paths.iter().any(|path| path == "PathPrefix(`/`)") {
            matchers.paths.clear();
        }
        matchers
    }

    fn omit(&mut self, call: &Call<'_>, values: &[String]) {
        self.omitted.extend(values.iter().map(|value| format!("{}({value})", call.name)));
    }
}

fn split_values(call: &Call<'_>) -> Vec<String> {
    let is_regex = call.name.to_ascii_lowercase().contains("regexp");
    // A regex may contain commas, so there only one after a quote separates values.
    let separated = call.arguments.replace("`,", "`\n").replace("\",", "\"\n").replace("',", "'\n");
    let values = separated.split(|it| it == '\n' || it == ',' && !is_regex);
    let is_quoting = |it: char| it.is_whitespace() || "`\"'‘’“”´".contains(it);
    let unquote = |value: &str| {
        let value = value.replace("\\\"", "\"").replace("\\`", "`");
        let value = value.trim_matches(is_quoting);
        // What follows a quote belongs to a damaged operator.
        value.split('`').next().unwrap_or_default().to_owned()
    };
    values.map(unquote).collect()
}

/// Returns the matcher that a name spells or resembles, or else the one that fits its value.
fn intended_matcher(name: &str, values: &[String], is_tcp: bool) -> Option<&'static str> {
    let by_value = || match values.first()? {
        path if path.starts_with('/') => Some("PathPrefix"),
        host if is_hostname(host) && host.contains(char::is_alphabetic) && host.contains('.') => {
            Some("Host")
        }
        _ => None,
    };
    Some(match (nearest_matcher(name).or_else(by_value)?, is_tcp) {
        ("Host" | "HostHeader" | "HostSNI", true) => "HostSNI",
        ("Host" | "HostHeader" | "HostSNI", false) => "Host",
        ("HostRegexp" | "HostSNIRegexp", true) => "HostSNIRegexp",
        ("HostRegexp" | "HostSNIRegexp", false) => "HostRegexp",
        ("PathPrefixStrip", _) => "PathPrefix",
        (other, _) => other,
    })
}

fn nearest_matcher(name: &str) -> Option<&'static str> {
    suggest::nearest(name, MATCHERS)
}

/// Returns `None` unless the call is valid.
fn build_matcher(name: &str, values: &[&String], is_tcp: bool) -> Option<String> {
    let repair = |value: &&String| match name {
        _ if value.is_empty() => None,
        "Host" | "HostSNI" => is_hostname(value).then(|| value.to_ascii_lowercase()),
        "Path" | "PathPrefix" if !value.starts_with('/') => Some(format!("/{value}")),
        _ => Some((*value).clone()),
    };
    let values: Vec<String> = values.iter().map(repair).collect::<Option<_>>()?;
    let matcher = format!("{name}(`{}`)", values.join("`, `"));
    let is_valid = match is_tcp {
        true => ConnectionRule::parse(&matcher, RuleSyntax::V3).is_ok(),
        false => Rule::parse(&matcher, RuleSyntax::V3).is_ok(),
    };
    is_valid.then_some(matcher)
}

fn is_hostname(text: &str) -> bool {
    text.chars().all(|it| it.is_ascii_alphanumeric() || ".-_*:".contains(it))
}

/// The matchers of all versions of Traefik. `Headers` resembles `Header`.
const MATCHERS: [&str; 17] = [
    "Host",
    "HostHeader",
    "HostRegexp",
    "HostSNI",
    "HostSNIRegexp",
    "Path",
    "PathPrefix",
    "PathPrefixStrip",
    "PathRegexp",
    "Method",
    "Header",
    "HeaderRegexp",
    "Query",
    "QueryRegexp",
    "ClientIP",
    "PeerIP",
    "ALPN",
];
/// With more pairs of a hostname and a path, a rule claims its whole hostnames.
const ALTERNATIVES_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[&str]) {
        let scanned = scan_rule(text, false);
        let rules = Vec::from_iter(scanned.alternatives.iter().map(Alternative::to_rule));
        assert_eq!(rules, expected, "{text}");
    }

    #[test]
    fn hostname_and_path_survive_common_mistakes() {
        for text in [
            "Host(`a.test`) && (PathPrefix(`/admin`)",
            "Host(`a.test`) && PathPrefix(`/admin`))",
            "Host(`a.test` && PathPrefix(`/admin`)",
            "Host(`a.test) && PathPrefix(`/admin`)",
            "Host(`a.test`) && PathPrefix`/admin`)",
            "Host('a.test') && PathPrefix('/admin')",
            "Host(a.test) && PathPrefix(/admin)",
            "Host(`A.test`) & PathPrefix(`admin`)",
            "Host(`a.test`) and Prefix(`/admin`) &&",
            "Hots(`a.test`) PathPrefx(`/admin`)",
            "Host:a.test;PathPrefixStrip:/admin",
            "Host(`a.test`) && PathPrefix(`/admin`) && ClientIP(`10.0.0.0/33`)",
            "Host(`a.test`) && !(Path(`/x`) || Path(`/y`)) && PathPrefix('/admin')",
        ] {
            check(text, &["Host(`a.test`) && PathPrefix(`/admin`)"]);
        }
    }

    #[test]
    fn lists_and_alternatives_claim_each_combination() {
        let both = ["Host(`a`) && Path(`/x`)", "Host(`a`) && Path(`/y`)"];
        check("Host(`a`) && Path(`/x`, `/y`)", &both);
        check("Host(`a`) && (Path('/x') || Path('/y'))", &both);
        check("Host(`a`) && Path(`/x`) || Path(`/y`))", &both);
        check("Host('a') || Host(`b`) && Path(`/x`)", &["Host(`a`)", "Host(`b`) && Path(`/x`)"]);
    }

    #[test]
    fn readable_conditions_narrow_the_claim() {
        check("Host(`a`) && Headers(`X-A`, `b`)", &["Host(`a`) && Header(`X-A`, `b`)"]);
        check("Host(`a`) && !PathPrefix('/open')", &["Host(`a`) && !PathPrefix(`/open`)"]);
        check(
            "Host(`a`) && Method(`GET`, `PUT`)",
            &["Host(`a`) && (Method(`GET`) || Method(`PUT`))"],
        );
    }

    #[test]
    fn empty_hostname_is_reported_and_text_without_names_claims_nothing() {
        assert!(scan_rule("Host(``) && PathPrefix(`/api`)", false).has_lost_host);
        assert!(scan_rule("Host(`${DOMAIN}`) && Path('/')", false).has_lost_host);
        for text in ["", "true", "Host(``)", "PathPrefix('/')", "Future(`x`)"] {
            check(text, &[]);
        }
    }

    #[test]
    fn rules_are_found_in_a_file_but_not_in_its_comments() {
        let text = "a:\n  rule: \"(Host(`a`) ||\n    Host(`b`)) && Path(`/x`)\" # Host(`c`)\n\
                    # rule: Host(`d`)\n  regex: ^/(.*)\nb: {rule: HostSNI(`e`), service: s}";
        let code = without_comments(text);
        assert_eq!(
            find_rules(&code),
            ["(Host(`a`) ||\n    Host(`b`)) && Path(`/x`)", "HostSNI(`e`)"]
        );
    }

    #[test]
    fn any_text_gives_valid_rules() {
        let pieces = [
            "Host",
            "PathPrefix",
            "HostRegexp",
            "Method",
            "(",
            "(",
            ")",
            "`",
            "`",
            "'",
            "\"",
            "\\",
            "&&",
            "||",
            "!",
            ",",
            " ",
            "a.b",
            "/é",
            ":",
            ";",
            "#",
            "\n",
        ];
        let mut random = fastrand::Rng::with_seed(159);
        for _ in 0..5000 {
            let text: String = (0..12).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let code = without_comments(&text);
            for rule in find_rules(&code).into_iter().chain([text.as_str()]) {
                for alternative in scan_rule(rule, false).alternatives {
                    let claim = alternative.to_rule();
                    assert!(Rule::parse(&claim, RuleSyntax::V3).is_ok(), "{text:?} gave {claim}");
                }
            }
        }
    }
}
