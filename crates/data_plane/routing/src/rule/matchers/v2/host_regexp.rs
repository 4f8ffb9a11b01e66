//! hot path
//!
//! `HostRegexp` of v2: case-insensitive templates for the whole host.

use go_compat::go_regex::GoRegex;

use crate::rule::RequestView;
use crate::rule::index_key::{self, IndexKey};
use crate::rule::matchers::v2::template::{Template, TemplateTarget};
use crate::rule::matchers::{self, Definition, HttpMatcher, require_ascii};

pub(super) const DEFINITION: Definition = Definition {
    name: "HostRegexp",
    argument_counts: &[],
    build,
    observe: matchers::host::observe,
};

fn build(arguments: &[Vec<u8>]) -> Result<Box<dyn HttpMatcher>, String> {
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
    Ok(Box::new(HostRegexp { hosts }))
}

struct HostRegexp {
    hosts: Box<[Host]>,
}

struct Host {
    regex: GoRegex,
    key: IndexKey,
}

impl HttpMatcher for HostRegexp {
    fn matches(&self, view: &RequestView<'_>) -> bool {
        let host = view.raw_host();
        self.hosts.iter().any(|expected| expected.regex.is_match(host))
    }

    fn host_substrings(&self) -> Vec<Vec<String>> {
        self.hosts.iter().map(|host| host.regex.required_substrings()).collect()
    }

    fn index_keys(&self) -> Vec<IndexKey> {
        index_key::union_keys(self.hosts.iter().map(|host| host.key.clone()))
    }
}
