//! hot path
//!
//! `Query`: matches the decoded value of a query parameter. With one argument, it matches the empty
//! value.

use crate::matchers::{Definition, HttpMatcher, MatcherCondition};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition =
    Definition { name: "Query", argument_counts: &[1, 2], build };

pub(super) fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let value = arguments.get(1).cloned().unwrap_or_default();
    Ok(HttpMatcher::Query(Box::new(Query {
        name: arguments[0].as_slice().into(),
        value: value.into(),
    })))
}

pub struct Query {
    pub name: Box<[u8]>,
    value: Box<[u8]>,
}

impl Query {
    #[inline]
    pub fn matches_value(&self, value: &[u8]) -> bool {
        *value == *self.value
    }
}

impl MatcherCondition for Query {
    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::Query(&self.name, &self.value)]
    }
}
