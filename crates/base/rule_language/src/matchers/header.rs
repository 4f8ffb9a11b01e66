//! hot path
//!
//! `Header`: matches a header value byte for byte. `Host` does not count as a header.

use http::HeaderName;
use http::header::HOST;

use crate::matchers::{Definition, HttpMatcher, MatcherCondition};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition =
    Definition { name: "Header", argument_counts: &[2], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    // An invalid header name is not an error: the rule just never matches.
    let name = HeaderName::from_bytes(&arguments[0]).ok();
    Ok(HttpMatcher::Header(Box::new(Header { name, value: arguments[1].as_slice().into() })))
}

/// Returns the reason why a rule can never see this header.
pub(super) fn never_matches_reason(name: Option<&HeaderName>) -> &'static str {
    match name {
        Some(_) => "header matchers cannot see the Host header; use the Host matcher",
        None => "the header name is invalid",
    }
}

pub struct Header {
    /// `None` if it is invalid.
    pub name: Option<HeaderName>,
    value: Box<[u8]>,
}

impl Header {
    #[inline]
    pub fn matches_value(&self, value: &[u8]) -> bool {
        *value == *self.value
    }
}

impl MatcherCondition for Header {
    fn terms(&self) -> Vec<Term<'_>> {
        vec![match &self.name {
            _ if self.value.trim_ascii().len() < self.value.len() => {
                Term::Nothing("header values never have leading or trailing whitespace; remove it")
            }
            Some(name) if *name != HOST => Term::Header(name, &self.value),
            name => Term::Nothing(never_matches_reason(name.as_ref())),
        }]
    }
}
