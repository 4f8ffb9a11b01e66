//! hot path
//!
//! `AuthorityRegexp`: matches a regex against the host and port as the client sent them.

use go_compat::go_regex::GoRegex;

use crate::matchers::{Definition, HttpMatcher, compile_regex};

pub(super) const DEFINITION: Definition =
    Definition { name: "AuthorityRegexp", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let regex = compile_regex(&arguments[0])
        .map_err(|reason| format!("compiling AuthorityRegexp matcher: {reason}"))?;
    Ok(HttpMatcher::AuthorityRegexp(Box::new(AuthorityRegexp { regex })))
}

pub struct AuthorityRegexp {
    regex: GoRegex,
}

impl AuthorityRegexp {
    #[inline]
    pub fn matches(&self, authority: &str) -> bool {
        self.regex.is_match(authority)
    }
}
