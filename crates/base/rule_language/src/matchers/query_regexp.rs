//! hot path
//!
//! `QueryRegexp`: matches a regex against a query parameter's values. With one argument, it equals
//! `Query`.

use go_compat::go_regex::GoRegex;

use crate::go_text::decode_lossy;
use crate::matchers::{Definition, HttpMatcher, MatcherCondition, compile_regex, query};
use crate::symbolic_condition::{Pattern, Term};

pub(super) const DEFINITION: Definition =
    Definition { name: "QueryRegexp", argument_counts: &[1, 2], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let [name, pattern] = arguments else { return query::build(arguments) };
    let regex = compile_regex(pattern)
        .map_err(|reason| format!("compiling QueryRegexp matcher: {reason}"))?;
    Ok(HttpMatcher::QueryRegexp(Box::new(QueryRegexp { name: name.as_slice().into(), regex })))
}

pub struct QueryRegexp {
    pub name: Box<[u8]>,
    regex: GoRegex,
}

impl QueryRegexp {
    #[inline]
    pub fn matches_value(&self, value: &[u8]) -> bool {
        self.regex.is_match(&decode_lossy(value))
    }
}

impl MatcherCondition for QueryRegexp {
    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::QueryPattern(&self.name, Pattern::new(&self.regex))]
    }
}
