//! HTTP router rules. `routing` evaluates them against requests.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use util::IpRange;
use util::secret_names::MASK;

use crate::index_key::{HostKey, IndexKey};
use crate::language::RuleLanguage;
use crate::lint::RuleAnalysis;
use crate::matcher_tree::MatcherNode;
use crate::matchers::HttpMatcher;
use crate::mismatch::{MatchSubject, Observer};
use crate::narrowing::NarrowingCache;
use crate::syntax_tree::lowercase_arguments;
use crate::{RuleMatcher, RuleMismatch, RuleSyntax, pattern_covers_host, redacted_rule};

/// A parsed HTTP rule.
pub struct Rule {
    pub(crate) text: Arc<str>,
    pub(crate) syntax: RuleSyntax,
    pub(crate) root: MatcherNode,
    host_arguments: Box<[String]>,
    /// `None` if no `Host` is negated.
    positive_hosts: Option<Box<[String]>>,
    /// The arguments of `ClientIP`, negated or not.
    client_ranges: Box<[IpRange]>,
    depends_on_client: bool,
    tests_path: bool,
    negates_path: bool,
    pub(crate) index_keys: Box<[IndexKey]>,
    /// Cached, because linting runs after each change and a rule lives as long as its router.
    pub(crate) analysis: OnceLock<RuleAnalysis>,
    pub(crate) narrowings: NarrowingCache,
}

impl Rule {
    /// Parses a rule.
    ///
    /// # Errors
    /// Returns Traefik's full message, such as
    /// ``error while parsing rule Foo(`/x`): parsing rule Foo(`/x`): unsupported function: Foo``.
    pub fn parse(text: &str, syntax: RuleSyntax) -> Result<Self, String> {
        Self::parse_inner(text, syntax)
            .map_err(|reason| format!("error while parsing rule {text}: {reason}"))
    }

    /// Returns `true` if HTTP rules have a matcher with this name.
    pub fn has_matcher(name: &str, syntax: RuleSyntax) -> bool {
        HttpMatcher::find_matcher(name, syntax).is_some()
    }

    fn parse_inner(text: &str, syntax: RuleSyntax) -> Result<Self, String> {
        let tree = HttpMatcher::parse_tree(text, syntax)
            .map_err(|reason| format!("parsing rule {text}: {reason}"))?
            .ok_or("obtaining build tree")?;
        let root = MatcherNode::<HttpMatcher>::build(&tree, syntax)
            .map_err(|reason| format!("adding rule {text}: {}", mask_arguments(text, reason)))?;
        let matchers = tree.matchers();
        let hosts = lowercase_arguments(&matchers, "Host");
        let positive_hosts = lowercase_arguments(&tree.positive_matchers(), "Host");
        let ranges = lowercase_arguments(&matchers, "ClientIP");
        let tests_url =
            |call: &&RuleMatcher| URL_MATCHERS.iter().any(|it| call.name.starts_with(it));
        let tests_path = |call: &&RuleMatcher| call.name.starts_with("path");
        let index_keys = root.index_keys().into();
        Ok(Self {
            text: text.into(),
            syntax,
            root,
            positive_hosts: (positive_hosts != hosts).then(|| positive_hosts.into()),
            host_arguments: hosts.into(),
            client_ranges: ranges.iter().filter_map(|it| IpRange::parse_strict(it)).collect(),
            depends_on_client: !matchers.iter().all(tests_url),
            tests_path: matchers.iter().any(tests_path),
            negates_path: tree.negated_matchers().iter().any(tests_path),
            index_keys,
            analysis: OnceLock::new(),
            narrowings: NarrowingCache::default(),
        })
    }

    /// Returns the compiled matchers.
    #[inline]
    pub fn root(&self) -> &MatcherNode {
        &self.root
    }

    /// Returns `true` if the rule has a matcher for the path.
    #[inline]
    pub fn tests_path(&self) -> bool {
        self.tests_path
    }

    /// Returns `true` if the rule has a negated matcher for the path.
    #[inline]
    pub fn negates_path(&self) -> bool {
        self.negates_path
    }

    /// Returns `true` if no request matches while the client's address is unknown.
    pub fn requires_address(&self) -> bool {
        self.root.requires_address()
    }

    /// Returns `true` if the rule has a matcher for more than the URL and the method.
    #[inline]
    pub fn depends_on_client(&self) -> bool {
        self.depends_on_client
    }

    /// Returns `true` if the rule has a `ClientIP`.
    #[inline]
    pub fn tests_client_ip(&self) -> bool {
        !self.client_ranges.is_empty()
    }

    /// Returns `true` if a `ClientIP` lists this single address.
    #[inline]
    pub fn lists_address(&self, address: IpAddr) -> bool {
        self.client_ranges.iter().any(|range| range.first() == address && range.last() == address)
    }

    /// Returns `true` if the client's address decides whether the rule matches a request.
    /// `matches` evaluates a node against that request.
    pub fn is_decided_by_address(&self, matches: &dyn Fn(&MatcherNode) -> bool) -> bool {
        self.root.matches_without_address(matches).is_none()
    }

    /// Explains why the rule does not match a request, or returns `None` if it does. `matches`
    /// evaluates a node against that request, and `observe` returns what a matcher inspects in it.
    pub fn find_mismatch(
        &self,
        matches: &dyn Fn(&MatcherNode) -> bool,
        observe: Observer<'_, HttpMatcher>,
    ) -> Option<RuleMismatch> {
        RuleMismatch::explain(
            &self.text,
            self.syntax,
            &self.root,
            &MatchSubject { matches, observe },
        )
    }

    /// Returns `true` if the rule could match this host and routing path. This cheap test excludes
    /// most rules.
    pub fn may_match(&self, host: &str, path: &[u8]) -> bool {
        self.index_keys.iter().any(|key| key.host.matches(host) && key.path.matches(path))
    }

    /// Returns `true` if the rule could match this lowercase hostname, judging by the name alone.
    #[inline]
    pub fn may_match_host(&self, host: &str) -> bool {
        self.root.may_match_host(host)
    }

    /// Returns alternatives. A matching ASCII hostname contains all the strings of one of them.
    pub fn host_substrings(&self) -> Vec<Vec<String>> {
        self.root.host_substrings()
    }

    /// Returns all `Host` arguments in lowercase, including those under `!` and `||`.
    pub fn host_arguments(&self) -> &[String] {
        &self.host_arguments
    }

    /// Returns the non-negated hosts in source order. Traefik selects TLS options by these names.
    pub fn positive_hosts(&self) -> &[String] {
        self.positive_hosts.as_ref().unwrap_or(&self.host_arguments)
    }

    /// Returns the names for which Traefik orders a certificate.
    pub fn certificate_names(&self) -> Vec<String> {
        self.positive_hosts().to_vec()
    }

    /// Returns the hostnames and wildcards that the rule is indexed by or has in a `Host`,
    /// without trailing dots. It may match others too.
    pub fn claimed_hostnames(&self) -> BTreeSet<String> {
        let indexed = self.index_keys.iter().filter_map(|key| match &key.host {
            HostKey::Any => None,
            HostKey::Exact(name) => Some(name.to_string()),
            HostKey::Wildcard(parent) => Some(format!("*.{parent}")),
        });
        let arguments =
            self.host_arguments.iter().map(|name| name.trim_end_matches('.').to_owned());
        indexed.chain(arguments).collect()
    }

    /// Returns `true` if the rule neither matches nor claims a hostname outside `patterns`.
    pub fn is_limited_to(&self, patterns: &BTreeSet<String>) -> bool {
        let is_covered =
            |name: &String| patterns.iter().any(|pattern| pattern_covers_host(pattern, name));
        self.index_keys.iter().all(|key| key.host != HostKey::Any)
            && self.claimed_hostnames().iter().all(is_covered)
    }

    /// Returns the rule's source text.
    #[inline]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the source text without copying it.
    pub fn shared_text(&self) -> Arc<str> {
        Arc::clone(&self.text)
    }

    /// Returns the rule's syntax version.
    pub fn syntax(&self) -> RuleSyntax {
        self.syntax
    }

    /// Returns the necessary conditions for a match; see [`IndexKey`].
    #[inline]
    pub fn index_keys(&self) -> &[IndexKey] {
        &self.index_keys
    }
}

/// Masks what the error of a `Header` or `Query` matcher quotes, if the rule has a secret. Redacting
/// the message later cannot tell that a part of a regex belongs to one.
fn mask_arguments(rule: &str, reason: String) -> String {
    let step = reason.split(':').next().unwrap_or_default();
    let compares_value = step.contains(" rule Header") || step.contains(" rule Query");
    match reason.find(['`', '"', '[']) {
        Some(start) if compares_value && redacted_rule(rule) != rule => {
            format!("{}{}", &reason[..start], MASK)
        }
        _ => reason,
    }
}

impl std::fmt::Debug for Rule {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Rule({})", self.text)
    }
}

/// Returns the default priority: the rule's length in bytes, so ``PathPrefix(`/`)`` (15) precedes
/// ``Path(`/empty`)`` (14).
pub fn default_priority(rule_text: &str) -> i64 {
    i64::try_from(rule_text.len()).unwrap_or(i64::MAX)
}

/// How the names of the matchers for the URL and the method begin.
const URL_MATCHERS: [&str; 5] = ["host", "path", "query", "uri", "method"];
