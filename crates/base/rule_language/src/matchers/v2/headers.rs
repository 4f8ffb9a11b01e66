//! hot path
//!
//! `Headers` of v2: name and value pairs, all of which must match.

use http::HeaderName;

use crate::matchers::{Definition, HttpMatcher, v2};

pub(super) const DEFINITION: Definition =
    Definition { name: "Headers", argument_counts: &[], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let mut headers: Vec<HeaderLiteral> = Vec::new();
    for (name, value) in v2::argument_pairs(arguments)? {
        // The last value wins for names with identical spelling.
        headers.retain(|field| *field.raw_name != *name);
        headers.push(HeaderLiteral {
            raw_name: name.into(),
            name: HeaderName::from_bytes(name).ok(),
            value: value.into(),
        });
    }
    Ok(HttpMatcher::V2Headers(headers.into()))
}

pub struct HeaderLiteral {
    raw_name: Box<[u8]>,
    /// `None` if it is invalid.
    pub name: Option<HeaderName>,
    value: Box<[u8]>,
}

impl HeaderLiteral {
    #[inline]
    pub fn matches_value(&self, value: &[u8]) -> bool {
        *value == *self.value
    }
}
