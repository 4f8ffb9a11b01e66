//! hot path
//!
//! `PathPrefix`: matches a byte prefix of the routing path, so `/foo` also matches `/foobar`.

use std::sync::Arc;

use crate::index_key::{IndexKey, PathKey};
use crate::matchers::path::require_leading_slash;
use crate::matchers::{Definition, HttpMatcher, MatcherCondition};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition =
    Definition { name: "PathPrefix", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let prefix = require_leading_slash(&arguments[0])?.into();
    Ok(HttpMatcher::PathPrefix(PathPrefix { prefix }))
}

pub struct PathPrefix {
    pub(super) prefix: Arc<[u8]>,
}

impl PathPrefix {
    #[inline]
    pub fn matches(&self, routing_path: &[u8]) -> bool {
        routing_path.starts_with(&self.prefix)
    }
}

impl MatcherCondition for PathPrefix {
    fn index_keys(&self) -> Vec<IndexKey> {
        vec![IndexKey::from_path(PathKey::Prefix(self.prefix.clone()))]
    }

    fn literal_paths(&self) -> Vec<PathKey> {
        vec![PathKey::Prefix(self.prefix.clone())]
    }

    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::from_path_prefix(&self.prefix)]
    }
}
