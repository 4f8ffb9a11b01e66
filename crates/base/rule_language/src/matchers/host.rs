//! hot path
//!
//! `Host`: matches an exact hostname, a `*.parent` wildcard, or every request with `*`.

use crate::index_key::IndexKey;
use crate::matchers::{Definition, HttpMatcher, MatcherCondition, require_ascii};
use crate::symbolic_condition::{Term, invalid_host_reason};

pub(super) const DEFINITION: Definition = Definition { name: "Host", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    if arguments[0] == b"*" {
        return Ok(HttpMatcher::AnyHost);
    }
    let expression = require_ascii(&arguments[0], "Host")?.to_ascii_lowercase().into_boxed_str();
    Ok(HttpMatcher::Host(Host { expression }))
}

/// `*`, which also matches requests without a host.
pub(super) struct Anything;

impl MatcherCondition for Anything {
    fn matches_host(&self, _host: &str) -> Option<bool> {
        Some(true)
    }

    fn index_keys(&self) -> Vec<IndexKey> {
        vec![IndexKey::match_all()]
    }

    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::Anything]
    }
}

pub struct Host {
    expression: Box<str>,
}

impl Host {
    #[inline]
    pub fn matches(&self, host: &str) -> bool {
        matches_ignoring_root_dot(host, &self.expression, matches_pattern)
    }
}

impl MatcherCondition for Host {
    fn matches_host(&self, host: &str) -> Option<bool> {
        Some(self.matches(host))
    }

    fn index_keys(&self) -> Vec<IndexKey> {
        vec![IndexKey::from_host(&self.expression)]
    }

    fn terms(&self) -> Vec<Term<'_>> {
        let expression = self.expression.strip_suffix('.').unwrap_or(&self.expression);
        vec![match (invalid_host_reason(expression), expression.strip_prefix("*.")) {
            (Some(reason), _) => Term::Nothing(reason),
            (None, Some(parent)) => Term::HostBelow(parent),
            (None, None) => Term::Host(expression.into()),
        }]
    }
}

/// Compares names, ignoring one trailing dot on either side, but not on both.
#[inline]
pub(super) fn matches_ignoring_root_dot(
    host: &str,
    expression: &str,
    is_match: fn(&str, &str) -> bool,
) -> bool {
    !host.is_empty()
        && (is_match(host, expression)
            || expression.strip_suffix('.').is_some_and(|expression| is_match(host, expression))
            || host.strip_suffix('.').is_some_and(|host| is_match(host, expression)))
}

/// The asterisk matches exactly the first label, which may be empty.
#[inline]
fn matches_pattern(host: &str, expression: &str) -> bool {
    match expression.strip_prefix('*') {
        None => host == expression,
        Some(parent) => host.find('.').map_or("", |dot| &host[dot..]) == parent,
    }
}
