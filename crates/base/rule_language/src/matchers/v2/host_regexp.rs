//! hot path
//!
//! `HostRegexp` of v2: case-insensitive templates for the whole host.

use go_compat::go_regex::GoRegex;

use crate::index_key::{self, IndexKey};
use crate::matchers::v2::template::{Template, TemplateTarget};
use crate::matchers::{Definition, HttpMatcher, MatcherCondition, require_ascii};

pub(super) const DEFINITION: Definition =
    Definition { name: "HostRegexp", argument_counts: &[], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let hosts = arguments
        .iter()
        .map(|host| {
            let template = Template::parse(require_ascii(host, "HostRegexp")?.as_bytes())?;
            let regex = template.compile(TemplateTarget::Host)?;
            // A literal without brackets or a port can be indexed by name.
            let name = template.as_literal().filter(|name| !name.contains(['[', ':', '*']));
            let key =
                name.map(|name| IndexKey::from_host(&name.to_ascii_lowercase()).into_prefilter());
            Ok(Host { regex, key: key.unwrap_or_default() })
        })
        .collect::<Result<_, String>>()?;
    Ok(HttpMatcher::V2HostRegexp(HostRegexp { hosts }))
}

pub struct HostRegexp {
    hosts: Box<[Host]>,
}

struct Host {
    regex: GoRegex,
    key: IndexKey,
}

impl HostRegexp {
    #[inline]
    pub fn matches(&self, raw_host: &str) -> bool {
        self.hosts.iter().any(|expected| expected.regex.is_match(raw_host))
    }
}

impl MatcherCondition for HostRegexp {
    fn host_substrings(&self) -> Vec<Vec<String>> {
        self.hosts.iter().map(|host| host.regex.required_substrings()).collect()
    }

    fn index_keys(&self) -> Vec<IndexKey> {
        index_key::union_keys(self.hosts.iter().map(|host| host.key.clone()))
    }
}
