//! Finds the hostnames that rules name, and removes them from other rules.

use std::collections::HashSet;

use config::host_limit::patterns_overlap;
use rule_language::{RuleMatcher, SyntaxTree};

/// The hostnames that some rules name, in lowercase.
#[derive(Default)]
pub(super) struct NamedHostnames {
    exact: HashSet<String>,
    wildcards: Vec<String>,
    /// Whether a rule may match any hostname, such as one with only a path or a regex.
    has_all: bool,
    /// Whether a rule has lost its hostnames to a mistake, so that they could be any.
    pub(super) has_lost_hostnames: bool,
}

impl NamedHostnames {
    pub(super) fn add(&mut self, rule: &str) {
        let hostnames = match SyntaxTree::parse(rule) {
            Some(rule) => limiting_hostnames(&rule),
            None => possible_hostnames(rule),
        };
        let is_lost = has_lost_hostnames(rule);
        self.has_lost_hostnames |= is_lost;
        self.has_all |= hostnames.is_none() && !is_lost;
        for hostname in hostnames.into_iter().flatten() {
            if hostname.contains('*') {
                self.wildcards.push(hostname);
            } else {
                self.exact.insert(hostname);
            }
        }
    }

    /// Returns a rule without these hostnames, or `None` if it names no others.
    pub(super) fn remove_from(&self, text: &str) -> Option<String> {
        // Such a router cannot be built. If it has any matcher, it claims what it would without the conflict.
        if has_lost_hostnames(text) && text.contains('(') {
            return (!self.has_all).then(|| text.to_owned());
        }
        let rule = SyntaxTree::parse(text);
        let hostnames =
            rule.as_ref().map_or_else(|| possible_hostnames(text), limiting_hostnames)?;
        if !hostnames.iter().any(|hostname| self.contains(hostname)) {
            return Some(text.to_owned());
        }
        self.print_without(&rule?)
    }

    /// Returns the hostnames and wildcards in order, or only `*` if a rule may have any hostname.
    pub(super) fn into_patterns(self) -> Vec<String> {
        if self.has_all || self.has_lost_hostnames {
            return vec![ANY_HOSTNAME.to_owned()];
        }
        let mut patterns = Vec::from_iter(self.exact.into_iter().chain(self.wildcards));
        patterns.sort_unstable();
        patterns
    }

    fn contains(&self, hostname: &str) -> bool {
        let overlaps = |other: &String| patterns_overlap(hostname, other);
        self.has_all
            || self.exact.contains(hostname)
            || self.wildcards.iter().any(overlaps)
            || hostname.contains('*') && self.exact.iter().any(overlaps)
    }

    /// The result must not mention a removed hostname: a router's TLS options and certificate
    /// apply to all that its rule names.
    fn print_without(&self, rule: &SyntaxTree) -> Option<String> {
        match rule {
            SyntaxTree::Matcher(matcher) if is_host_matcher(matcher) => {
                let mut rest = matcher.clone();
                rest.arguments
                    .retain(|it| !self.contains(&normalize(&String::from_utf8_lossy(it))));
                (!rest.arguments.is_empty()).then(|| rest.to_string())
            }
            SyntaxTree::Matcher(matcher) => Some(matcher.to_string()),
            SyntaxTree::Not(inner) => Some(format!("!({})", Self::default().print_without(inner)?)),
            SyntaxTree::All(parts) => {
                let parts: Option<Vec<_>> = parts.iter().map(|it| self.print_without(it)).collect();
                Some(parts?.join(" && "))
            }
            SyntaxTree::Any(parts) => {
                let parts = Vec::from_iter(parts.iter().filter_map(|it| self.print_without(it)));
                (!parts.is_empty()).then(|| format!("({})", parts.join(" || ")))
            }
        }
    }
}

/// Returns the wildcards that cover a hostname: `*.b.c` and `*` for `a.b.c`.
pub(super) fn enclosing_wildcards(hostname: &str) -> impl Iterator<Item = String> {
    let parent = hostname.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    parent.into_iter().chain([ANY_HOSTNAME.to_owned()])
}

/// Returns `true` if a rule can match a request with any hostname only because it is broken.
fn has_lost_hostnames(text: &str) -> bool {
    let Some(rule) = SyntaxTree::parse(text) else { return possible_hostnames(text).is_none() };
    let is_empty = |matcher: &RuleMatcher| {
        is_host_matcher(matcher)
            && (matcher.arguments.is_empty() || matcher.arguments.iter().any(Vec::is_empty))
    };
    rule.matchers().into_iter().any(is_empty)
}

/// Returns `true` if every request that a rule matches has a hostname that it names.
pub(super) fn names_hostnames(text: &str) -> bool {
    SyntaxTree::parse(text).is_some_and(|rule| limiting_hostnames(&rule).is_some())
}

/// Returns `true` if a valid rule has no matcher for hostnames, not even one with a regex.
pub(super) fn ignores_hostname(text: &str) -> bool {
    let tests_hostname = |matcher: &RuleMatcher| matcher.name.starts_with("host");
    SyntaxTree::parse(text).is_some_and(|rule| !rule.matchers().into_iter().any(tests_hostname))
}

/// Returns the hostnames of which every matching request has one, or `None` if it may have any.
fn limiting_hostnames(rule: &SyntaxTree) -> Option<Vec<String>> {
    match rule {
        SyntaxTree::Matcher(matcher) => {
            // An empty hostname is an unset variable, which could have been anything.
            let is_known = |hostname: &String| !matches!(hostname.as_str(), "" | "*");
            let hostnames = matcher.text_arguments();
            (is_host_matcher(matcher) && hostnames.iter().all(is_known))
                .then(|| hostnames.iter().map(|hostname| normalize(hostname)).collect())
        }
        SyntaxTree::Not(_) => None,
        SyntaxTree::All(parts) => parts.iter().find_map(limiting_hostnames),
        SyntaxTree::Any(parts) => {
            let parts: Option<Vec<_>> = parts.iter().map(limiting_hostnames).collect();
            Some(parts?.concat())
        }
    }
}

/// Returns the words of a rule with a syntax error, if it has a matcher for literal hostnames.
fn possible_hostnames(text: &str) -> Option<Vec<String>> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"-_.*".contains(letter);
    let words = text.split(is_separator).filter(|word| !word.is_empty()).map(normalize);
    let (matchers, words): (Vec<_>, Vec<_>) =
        words.partition(|word| HOST_MATCHERS.contains(&word.as_str()));
    (!matchers.is_empty() && !words.is_empty()).then_some(words)
}

fn is_host_matcher(matcher: &RuleMatcher) -> bool {
    HOST_MATCHERS.contains(&matcher.name.as_str())
}

fn normalize(hostname: &str) -> String {
    hostname.trim_end_matches('.').to_lowercase()
}

const ANY_HOSTNAME: &str = "*";
const HOST_MATCHERS: [&str; 3] = ["host", "hostheader", "hostsni"];

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(winner: &str, loser: &str, expected: Option<&str>) {
        let mut named = NamedHostnames::default();
        named.add(winner);
        assert_eq!(named.remove_from(loser).as_deref(), expected);
    }

    #[test]
    fn only_hostnames_that_the_winner_does_not_name_remain() {
        check("Host(`a`)", "Host(`b`) && Path(`/x`)", Some("Host(`b`) && Path(`/x`)"));
        check("Host(`a`) && ClientIP(`::1`)", "Host(`A.`)", None);
        check("Host(`*.a`)", "Host(`x.a`)", None);
        check("Host(`x.a`)", "Host(`*.a`)", None);
        check("HostSNI(`a`)", "HostSNI(`a`, `b`)", Some(r#"hostsni("b")"#));
        let rest = r#"(host("b")) && !(path("/x"))"#;
        check("Host(`a`)", "(Host(`a`) || Host(`b`)) && !Path(`/x`)", Some(rest));
    }

    #[test]
    fn rule_without_literal_hostnames_names_all() {
        for rule in ["Path(`/`)", "HostRegexp(`a`)", "Host(`a`) || Path(`/`)"] {
            check(rule, "Host(`b`)", None);
            check("Host(`b`)", rule, None);
        }
    }

    #[test]
    fn rule_that_has_lost_its_hostnames_leaves_them_in_doubt() {
        for rule in ["Host(``)", "Hots('a')", ""] {
            let mut named = NamedHostnames::default();
            named.add(rule);
            assert!(named.has_lost_hostnames, "{rule}");
            check(rule, "Host(`b`)", Some("Host(`b`)"));
        }
        check("Host(`b`)", "Host(``)", Some("Host(``)"));
        check("Path(`/`)", "Host(``)", None);
        check("Host(`b`)", "", None);
    }

    #[test]
    fn rule_with_a_syntax_error_names_its_words() {
        check("Host(`a`", "Host(`a`)", None);
        check("Host(`a`", "Host(`b`)", Some("Host(`b`)"));
        check("Host(`a`)", "Host(`b`", Some("Host(`b`"));
        check("Host(`a`)", "Host(`a`) &&", None);
    }
}
