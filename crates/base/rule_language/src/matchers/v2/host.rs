//! hot path
//!
//! `Host` of v2: several names, without wildcard support.

use crate::index_key::{self, IndexKey};
use crate::matchers::host::matches_ignoring_root_dot;
use crate::matchers::{Definition, HttpMatcher, MatcherCondition, require_ascii};
use crate::symbolic_condition::{Term, invalid_host_reason};

pub(super) const DEFINITION: Definition = Definition { name: "Host", argument_counts: &[], build };

pub(super) fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let names = arguments
        .iter()
        .map(|name| Ok(require_ascii(name, "\"Host\"")?.to_ascii_lowercase()))
        .collect::<Result<_, String>>()?;
    Ok(HttpMatcher::V2Hosts(Hosts { names }))
}

pub struct Hosts {
    names: Box<[String]>,
}

impl Hosts {
    #[inline]
    pub fn matches(&self, host: &str) -> bool {
        self.names
            .iter()
            .any(|name| matches_ignoring_root_dot(host, name, |host, name| host == name))
    }
}

impl MatcherCondition for Hosts {
    fn index_keys(&self) -> Vec<IndexKey> {
        // A name with an asterisk matches no real host, so it is not indexed.
        let key = |name: &String| {
            if name.contains('*') { IndexKey::default() } else { IndexKey::from_host(name) }
        };
        index_key::union_keys(self.names.iter().map(key))
    }

    fn terms(&self) -> Vec<Term<'_>> {
        let term = |name: &'_ String| {
            let name = name.strip_suffix('.').unwrap_or(name);
            match invalid_host_reason(name) {
                _ if name.contains('*') => {
                    Term::Nothing("v2 rules do not support wildcards in Host")
                }
                Some(reason) => Term::Nothing(reason),
                None => Term::Host(name.to_owned().into()),
            }
        };
        self.names.iter().map(term).collect()
    }
}
