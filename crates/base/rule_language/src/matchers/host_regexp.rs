//! hot path
//!
//! `HostRegexp`: matches an unanchored regex against the hostname.

use go_compat::go_regex::GoRegex;

use crate::index_key::IndexKey;
use crate::matchers::{Definition, HttpMatcher, MatcherCondition, compile_regex, require_ascii};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition =
    Definition { name: "HostRegexp", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let pattern = require_ascii(&arguments[0], "HostRegexp")?;
    let regex = compile_regex(pattern.as_bytes())
        .map_err(|reason| format!("compiling HostRegexp matcher: {reason}"))?;
    // Traefik: also tests the regex against the CNAME target, which is empty unless CNAME
    // flattening is on. So a regex that matches the empty string matches every request.
    let matches_all = regex.is_match("");
    Ok(HttpMatcher::HostRegexp(Box::new(HostRegexp { regex, matches_all })))
}

pub struct HostRegexp {
    regex: GoRegex,
    matches_all: bool,
}

impl HostRegexp {
    #[inline]
    pub fn matches(&self, host: &str) -> bool {
        self.matches_all || self.regex.is_match(host)
    }
}

impl MatcherCondition for HostRegexp {
    fn matches_host(&self, host: &str) -> Option<bool> {
        Some(self.matches(host))
    }

    fn index_keys(&self) -> Vec<IndexKey> {
        vec![if self.matches_all { IndexKey::match_all() } else { IndexKey::default() }]
    }

    fn host_substrings(&self) -> Vec<Vec<String>> {
        vec![self.regex.required_substrings()]
    }

    fn terms(&self) -> Vec<Term<'_>> {
        vec![if self.matches_all { Term::Anything } else { Term::from_host_regex(&self.regex) }]
    }
}
