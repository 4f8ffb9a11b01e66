//! hot path
//!
//! `Method`: matches the request method. The rule may use lowercase.

use crate::matchers::{Definition, HttpMatcher, MatcherCondition};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition =
    Definition { name: "Method", argument_counts: &[1], build };

pub(super) fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let methods = arguments.iter().map(|method| method.to_ascii_uppercase()).collect();
    Ok(HttpMatcher::Methods(Methods { methods }))
}

fn method_term(method: &[u8]) -> Term<'_> {
    match http::Method::from_bytes(method) {
        Ok(_) => Term::Method(method),
        Err(_) => {
            Term::Nothing("Method takes one name; for several, write Method(`A`) || Method(`B`)")
        }
    }
}

pub struct Methods {
    methods: Box<[Vec<u8>]>,
}

impl Methods {
    #[inline]
    pub fn matches(&self, method: &str) -> bool {
        self.methods.iter().any(|expected| expected == method.as_bytes())
    }
}

impl MatcherCondition for Methods {
    fn terms(&self) -> Vec<Term<'_>> {
        self.methods.iter().map(|method| method_term(method)).collect()
    }
}
