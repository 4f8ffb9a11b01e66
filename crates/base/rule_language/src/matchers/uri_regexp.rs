//! hot path
//!
//! `URIRegexp`: matches a regex against the path and query as the client sent them.

use go_compat::go_regex::GoRegex;

use crate::matchers::{Definition, HttpMatcher, compile_regex};

pub(super) const DEFINITION: Definition =
    Definition { name: "URIRegexp", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let regex = compile_regex(&arguments[0])
        .map_err(|reason| format!("compiling URIRegexp matcher: {reason}"))?;
    Ok(HttpMatcher::UriRegexp(Box::new(UriRegexp { regex })))
}

pub struct UriRegexp {
    regex: GoRegex,
}

impl UriRegexp {
    #[inline]
    pub fn matches(&self, uri: &str) -> bool {
        self.regex.is_match(uri)
    }
}
