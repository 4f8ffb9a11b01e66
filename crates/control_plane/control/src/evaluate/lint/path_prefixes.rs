//! Tracks the possible request paths through a middleware chain.

use config::dynamic::{Middleware, MiddlewarePathEffect};
use rule_language::{RequiredPathPrefix, Rule};

/// The prefixes that a path can start with, or `None` if unknown.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PossiblePaths(Option<Vec<RequiredPathPrefix>>);

impl PossiblePaths {
    /// Returns the paths that a rule matches.
    pub(super) fn from_rule(rule: &Rule) -> Self {
        Self(rule.path_prefixes())
    }

    /// Returns `true` if a path may start with one of these prefixes.
    pub(super) fn may_start_with(&self, prefixes: &[String]) -> bool {
        self.0.as_ref().is_none_or(|beginnings| {
            beginnings.iter().any(|beginning| {
                prefixes.iter().any(|prefix| may_overlap(beginning, prefix.trim()))
            })
        })
    }

    /// Returns the possible paths after a middleware has run.
    #[must_use]
    pub(super) fn apply_middleware(&self, middleware: &Middleware) -> Self {
        match middleware.path_effect() {
            MiddlewarePathEffect::Prefixed(prefix) => self.with_prefix(prefix),
            MiddlewarePathEffect::Replaced(path) => Self::from_literal(path, true),
            MiddlewarePathEffect::Stripped(prefixes) if !self.may_start_with(prefixes) => {
                self.clone()
            }
            MiddlewarePathEffect::Stripped(_) | MiddlewarePathEffect::Unknown => Self(None),
            MiddlewarePathEffect::None => self.clone(),
        }
    }

    fn with_prefix(&self, prefix: &str) -> Self {
        let Some(beginnings) = &self.0 else { return Self::from_literal(prefix, false) };
        let slash = if prefix.starts_with('/') { "" } else { "/" };
        let put_before = |beginning: &RequiredPathPrefix| RequiredPathPrefix {
            text: format!("{slash}{prefix}{}", beginning.text),
            is_exact: beginning.is_exact,
        };
        if !needs_no_encoding(prefix) {
            return Self(None);
        }
        Self(Some(beginnings.iter().map(put_before).collect()))
    }

    fn from_literal(text: &str, is_exact: bool) -> Self {
        let slash = if text.starts_with('/') { "" } else { "/" };
        let beginning = RequiredPathPrefix { text: format!("{slash}{text}"), is_exact };
        Self(needs_no_encoding(text).then(|| vec![beginning]))
    }
}

fn may_overlap(required: &RequiredPathPrefix, prefix: &str) -> bool {
    // With percent-encoding, different strings may denote the same path.
    !needs_no_encoding(prefix)
        || required.text.starts_with(prefix)
        || (!required.is_exact && prefix.starts_with(&required.text))
}

/// Returns `true` if percent-encoding does not change the string.
fn needs_no_encoding(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'/' | b'-' | b'.' | b'_' | b'~'))
}
