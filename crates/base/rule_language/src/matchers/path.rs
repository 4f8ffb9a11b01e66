//! hot path
//!
//! `Path`: matches the whole routing path.

use std::sync::Arc;

use crate::go_text::quote;
use crate::index_key::{IndexKey, PathKey};
use crate::matchers::{Definition, HttpMatcher, MatcherCondition};
use crate::symbolic_condition::{Term, invalid_path_reason};

pub(super) const DEFINITION: Definition = Definition { name: "Path", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let path = require_leading_slash(&arguments[0])?.into();
    Ok(HttpMatcher::Path(Path { path }))
}

pub(super) fn require_leading_slash(path: &[u8]) -> Result<&[u8], String> {
    if path.starts_with(b"/") {
        Ok(path)
    } else {
        Err(format!("path {} does not start with a '/'", quote(path)))
    }
}

pub struct Path {
    pub(super) path: Arc<[u8]>,
}

impl Path {
    #[inline]
    pub fn matches(&self, routing_path: &[u8]) -> bool {
        *routing_path == *self.path
    }
}

impl MatcherCondition for Path {
    fn index_keys(&self) -> Vec<IndexKey> {
        vec![IndexKey::from_path(PathKey::Exact(self.path.clone()))]
    }

    fn literal_paths(&self) -> Vec<PathKey> {
        vec![PathKey::Exact(self.path.clone())]
    }

    fn terms(&self) -> Vec<Term<'_>> {
        vec![
            invalid_path_reason(&self.path).map_or(Term::Path((&*self.path).into()), Term::Nothing),
        ]
    }
}
