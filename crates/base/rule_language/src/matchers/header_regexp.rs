//! hot path
//!
//! `HeaderRegexp`: matches a regex against a header's values.

use go_compat::go_regex::GoRegex;
use http::HeaderName;
use http::header::HOST;

use crate::go_text::decode_lossy;
use crate::matchers::{Definition, HttpMatcher, MatcherCondition, compile_regex, header};
use crate::symbolic_condition::{Pattern, Term};

pub(super) const DEFINITION: Definition =
    Definition { name: "HeaderRegexp", argument_counts: &[2], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let name = HeaderName::from_bytes(&arguments[0]).ok();
    let regex = compile_regex(&arguments[1])
        .map_err(|reason| format!("compiling HeaderRegexp matcher: {reason}"))?;
    Ok(HttpMatcher::HeaderRegexp(Box::new(HeaderRegexp { name, regex })))
}

pub struct HeaderRegexp {
    /// `None` if it is invalid.
    pub name: Option<HeaderName>,
    regex: GoRegex,
}

impl HeaderRegexp {
    #[inline]
    pub fn matches_value(&self, value: &[u8]) -> bool {
        self.regex.is_match(&decode_lossy(value))
    }
}

impl MatcherCondition for HeaderRegexp {
    fn terms(&self) -> Vec<Term<'_>> {
        vec![match &self.name {
            Some(name) if *name != HOST => Term::HeaderPattern(name, Pattern::new(&self.regex)),
            name => Term::Nothing(header::never_matches_reason(name.as_ref())),
        }]
    }
}
