//! The structure of a rule: its matchers, and the operators between them.

use std::fmt;

use go_compat::go_expression::go_string::quote;

use crate::parser;

/// An HTTP or TCP rule of either syntax. Unlike a compiled rule, it may have invalid arguments, and
/// matchers that this release does not know.
#[derive(Clone, Debug, PartialEq)]
pub enum SyntaxTree {
    Matcher(RuleMatcher),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

/// A call such as ``Host(`example.org`)``.
#[derive(Clone, Debug)]
pub struct RuleMatcher {
    /// In lowercase, which is a valid spelling of every matcher.
    pub name: String,
    /// Go's strings, which need not be UTF-8.
    pub arguments: Vec<Vec<u8>>,
}

impl SyntaxTree {
    /// Returns `None` unless the text consists of calls, `!`, `&&`, `||` and parentheses.
    pub fn parse(text: &str) -> Option<Self> {
        parser::parse(text, &|_| true).ok()?
    }

    /// Returns all matchers in source order, negated or not.
    pub fn matchers(&self) -> Vec<&RuleMatcher> {
        match self {
            Self::Matcher(matcher) => vec![matcher],
            Self::Not(inner) => inner.matchers(),
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::matchers).collect(),
        }
    }

    /// Returns `true` if the rule selects whole sites, or matches every request.
    pub fn tests_only_hostnames(&self) -> bool {
        self.matchers().iter().all(|it| it.name.starts_with("host") || it.matches_everything())
    }

    /// Returns `true` for the usual spellings of a catch-all.
    pub fn matches_everything(&self) -> bool {
        match self {
            Self::Matcher(matcher) => matcher.matches_everything(),
            Self::Not(_) => false,
            Self::All(parts) => parts.iter().all(Self::matches_everything),
            Self::Any(parts) => parts.iter().any(Self::matches_everything),
        }
    }

    /// Returns the number of `&&` operators.
    pub fn conjunction_count(&self) -> usize {
        let below = |parts: &[Self]| parts.iter().map(Self::conjunction_count).sum::<usize>();
        match self {
            Self::Matcher(_) => 0,
            Self::Not(inner) => inner.conjunction_count(),
            Self::All(parts) => parts.len().saturating_sub(1) + below(parts),
            Self::Any(parts) => below(parts),
        }
    }

    /// Returns the conditions that `&&` joins at the top level, or else the whole rule.
    pub fn conditions(&self) -> &[Self] {
        match self {
            Self::All(parts) => parts,
            whole => std::slice::from_ref(whole),
        }
    }

    /// Returns the matchers that are under an even number of `!`, in source order.
    pub(crate) fn positive_matchers(&self) -> Vec<&RuleMatcher> {
        self.matchers_with_negation(false)
    }

    /// Returns the matchers that are under an odd number of `!`, in source order.
    pub(crate) fn negated_matchers(&self) -> Vec<&RuleMatcher> {
        self.matchers_with_negation(true)
    }

    fn matchers_with_negation(&self, is_negated: bool) -> Vec<&RuleMatcher> {
        match self {
            Self::Matcher(_) if is_negated => Vec::new(),
            Self::Matcher(matcher) => vec![matcher],
            Self::Not(inner) => inner.matchers_with_negation(!is_negated),
            Self::All(parts) | Self::Any(parts) => {
                parts.iter().flat_map(|it| it.matchers_with_negation(is_negated)).collect()
            }
        }
    }
}

impl RuleMatcher {
    /// Returns the arguments, with U+FFFD in place of invalid UTF-8.
    pub fn text_arguments(&self) -> Vec<String> {
        self.arguments.iter().map(|it| String::from_utf8_lossy(it).into_owned()).collect()
    }

    /// Returns `true` for `ClientIP` and `PeerIP`.
    pub fn tests_address(&self) -> bool {
        [CLIENT_IP, PEER_IP].contains(&self.name.as_str())
    }

    /// Returns `true` for `PeerIP`.
    pub fn tests_peer_address(&self) -> bool {
        self.name == PEER_IP
    }

    fn matches_everything(&self) -> bool {
        let is_any_text = |pattern: &str| {
            // Traefik 2 writes the pattern as `{name:pattern}`.
            let template = pattern.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
            let pattern = template.and_then(|it| it.split_once(':')).map_or(pattern, |it| it.1);
            matches!(pattern.trim_matches(['^', '$', '(', ')']), "." | ".*" | ".+")
        };
        self.text_arguments().iter().any(|argument| match self.name.as_str() {
            "pathprefix" => argument == "/",
            "host" | "hostsni" => argument == "*",
            "hostregexp" | "hostsniregexp" | "pathregexp" => is_any_text(argument),
            _ => false,
        })
    }
}

/// Matchers are equal if they are formatted alike.
impl PartialEq for RuleMatcher {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.text_arguments() == other.text_arguments()
    }
}

/// Formats the matcher as a rule.
impl fmt::Display for RuleMatcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments = Vec::from_iter(self.text_arguments().iter().map(|it| quote(it.as_bytes())));
        write!(formatter, "{}({})", self.name, arguments.join(", "))
    }
}

/// Returns `true` if a rule has `ClientIP` or `PeerIP`. If it does not parse, any such word counts.
pub fn may_test_address(text: &str) -> bool {
    match SyntaxTree::parse(text) {
        Some(rule) => rule.matchers().into_iter().any(RuleMatcher::tests_address),
        None => [CLIENT_IP, PEER_IP].iter().any(|name| text.to_ascii_lowercase().contains(name)),
    }
}

/// Returns the arguments of the calls to `function`, in lowercase.
pub(crate) fn lowercase_arguments(matchers: &[&RuleMatcher], function: &str) -> Vec<String> {
    let calls = matchers.iter().filter(|it| it.name.eq_ignore_ascii_case(function));
    let arguments = calls.flat_map(|it| &it.arguments);
    arguments.map(|it| String::from_utf8_lossy(it).to_ascii_lowercase()).collect()
}

const CLIENT_IP: &str = "clientip";
const PEER_IP: &str = "peerip";
