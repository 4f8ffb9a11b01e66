//! hot path
//!
//! `HeadersRegexp` of v2: name and regex pairs, all of which must match.

use go_compat::go_regex::GoRegex;
use http::HeaderName;

use crate::go_text::decode_lossy;
use crate::matchers::{Definition, HttpMatcher, compile_regex, v2};

pub(super) const DEFINITION: Definition =
    Definition { name: "HeadersRegexp", argument_counts: &[], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let mut headers: Vec<HeaderPattern> = Vec::new();
    for (name, pattern) in v2::argument_pairs(arguments)? {
        let regex = compile_regex(pattern)?;
        // The last regex wins for names with identical spelling.
        headers.retain(|field| *field.raw_name != *name);
        let raw_name = name.into();
        headers.push(HeaderPattern { raw_name, name: HeaderName::from_bytes(name).ok(), regex });
    }
    Ok(HttpMatcher::V2HeadersRegexp(headers.into()))
}

pub struct HeaderPattern {
    raw_name: Box<[u8]>,
    /// `None` if it is invalid.
    pub name: Option<HeaderName>,
    regex: GoRegex,
}

impl HeaderPattern {
    #[inline]
    pub fn matches_value(&self, value: &[u8]) -> bool {
        self.regex.is_match(&decode_lossy(value))
    }
}
