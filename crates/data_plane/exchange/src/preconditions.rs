//! Conditional requests (RFC 9110, 13).

use std::time::SystemTime;

use header_list::HeaderList;
use http::HeaderValue;
use http::header::{
    ETAG, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, LAST_MODIFIED,
};

/// The validators of a representation.
#[derive(Clone, Debug, Default)]
pub struct CacheValidators {
    /// The entity tag.
    pub etag: Option<HeaderValue>,
    /// The last modification time, in whole seconds.
    pub last_modified: Option<SystemTime>,
}

/// The result of evaluating a request's preconditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreconditionResult {
    Met,
    /// 412
    Failed,
    /// 304: the client's copy is current.
    Known,
}

impl CacheValidators {
    /// Extracts the validators from response headers.
    #[must_use]
    pub fn from_headers(headers: &HeaderList) -> Self {
        let last_modified = parse_date(headers.get(LAST_MODIFIED));
        Self { etag: headers.get(ETAG).cloned(), last_modified }
    }

    /// Evaluates the preconditions of a GET or HEAD request in the order of section 13.2.2.
    #[must_use]
    pub fn evaluate_preconditions(&self, headers: &HeaderList) -> PreconditionResult {
        if headers.contains_key(IF_MATCH) {
            if !self.matches_etag(headers, &IF_MATCH, Comparison::Strong) {
                return PreconditionResult::Failed;
            }
        } else if let (Some(date), Some(modified)) =
            (parse_date(headers.get(IF_UNMODIFIED_SINCE)), self.last_modified)
            && modified > date
        {
            return PreconditionResult::Failed;
        }
        if headers.contains_key(IF_NONE_MATCH) {
            if self.matches_etag(headers, &IF_NONE_MATCH, Comparison::Weak) {
                return PreconditionResult::Known;
            }
        } else if let (Some(date), Some(modified)) =
            (parse_date(headers.get(IF_MODIFIED_SINCE)), self.last_modified)
            && modified <= date
        {
            return PreconditionResult::Known;
        }
        PreconditionResult::Met
    }

    /// Returns `true` if `If-Range` is absent or matches (section 13.1.5).
    #[must_use]
    pub fn satisfies_if_range(&self, headers: &HeaderList) -> bool {
        let Some(condition) = headers.get(IF_RANGE) else { return true };
        match condition.as_bytes() {
            [b'"', ..] => self.etag.as_ref() == Some(condition),
            _ => self.last_modified.is_some() && parse_date(Some(condition)) == self.last_modified,
        }
    }

    fn matches_etag(
        &self,
        headers: &HeaderList,
        name: &http::HeaderName,
        comparison: Comparison,
    ) -> bool {
        let current = self.etag.as_ref().map(|current| comparison.opaque_tag(current.as_bytes()));
        let current = current.filter(|current| !current.starts_with(b"W/"));
        let mut tags = headers.get_all(name).flat_map(|field| split_etags(field.as_bytes()));
        tags.any(|tag| tag == b"*" || current == Some(comparison.opaque_tag(tag)))
    }
}

/// Splits a list of entity tags. A quoted tag may contain commas.
fn split_etags(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let tags = list.split(move |byte| {
        is_quoted ^= *byte == b'"';
        *byte == b',' && !is_quoted
    });
    tags.map(<[u8]>::trim_ascii)
}

/// Strong or weak entity tag comparison (section 8.8.3.2).
#[derive(Clone, Copy)]
enum Comparison {
    Strong,
    Weak,
}

impl Comparison {
    /// The part of a tag that is compared.
    fn opaque_tag(self, tag: &[u8]) -> &[u8] {
        match self {
            Self::Strong => tag,
            Self::Weak => tag.strip_prefix(b"W/").unwrap_or(tag),
        }
    }
}

fn parse_date(value: Option<&HeaderValue>) -> Option<SystemTime> {
    httpdate::parse_http_date(value?.to_str().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
    const BEFORE: &str = "Sun, 06 Nov 1994 08:49:36 GMT";
    const AFTER: &str = "Sun, 06 Nov 1994 08:49:38 GMT";

    fn validators() -> CacheValidators {
        let last_modified = httpdate::parse_http_date(DATE).ok();
        CacheValidators { etag: Some(HeaderValue::from_static("\"a\"")), last_modified }
    }

    fn headers(fields: &[(http::HeaderName, &'static str)]) -> HeaderList {
        fields.iter().map(|(name, text)| (name.clone(), HeaderValue::from_static(text))).collect()
    }

    fn check(fields: &[(http::HeaderName, &'static str)], expected: PreconditionResult) {
        assert_eq!(validators().evaluate_preconditions(&headers(fields)), expected, "{fields:?}");
    }

    #[test]
    fn conditional_headers_compare_etag_and_last_modified() {
        check(&[], PreconditionResult::Met);
        check(&[(IF_NONE_MATCH, "\"b\", W/\"a\"")], PreconditionResult::Known);
        check(&[(IF_NONE_MATCH, "*")], PreconditionResult::Known);
        check(&[(IF_NONE_MATCH, "\"b\"")], PreconditionResult::Met);
        check(&[(IF_MODIFIED_SINCE, DATE)], PreconditionResult::Known);
        check(&[(IF_MODIFIED_SINCE, AFTER)], PreconditionResult::Known);
        check(&[(IF_MODIFIED_SINCE, BEFORE)], PreconditionResult::Met);
        check(&[(IF_MODIFIED_SINCE, "yesterday")], PreconditionResult::Met);
        check(&[(IF_MATCH, "\"a\"")], PreconditionResult::Met);
        check(&[(IF_MATCH, "W/\"a\"")], PreconditionResult::Failed);
        check(&[(IF_UNMODIFIED_SINCE, BEFORE)], PreconditionResult::Failed);
        check(&[(IF_UNMODIFIED_SINCE, DATE)], PreconditionResult::Met);
    }

    #[test]
    fn if_none_match_handles_weak_etags_and_commas() {
        let check = |own, condition, expected| {
            let validators =
                CacheValidators { etag: Some(HeaderValue::from_static(own)), last_modified: None };
            let found = validators.evaluate_preconditions(&headers(&[(IF_NONE_MATCH, condition)]));
            assert_eq!(found, expected, "{own} {condition}");
        };
        check("W/\"a\"", "\"a\"", PreconditionResult::Known);
        check("\"a,b\"", "\"c\", \"a,b\"", PreconditionResult::Known);
        check("\"b", "\"a,\"b", PreconditionResult::Met);
    }

    #[test]
    fn etag_conditions_take_precedence_over_dates() {
        check(&[(IF_NONE_MATCH, "\"b\""), (IF_MODIFIED_SINCE, DATE)], PreconditionResult::Met);
        check(&[(IF_MATCH, "\"a\""), (IF_UNMODIFIED_SINCE, BEFORE)], PreconditionResult::Met);
    }

    #[test]
    fn if_range_needs_strong_etag_or_exact_date() {
        let check = |condition, expected| {
            let allows = validators().satisfies_if_range(&headers(&[(IF_RANGE, condition)]));
            assert_eq!(allows, expected, "{condition}");
        };
        check("\"a\"", true);
        check("W/\"a\"", false);
        check("\"b\"", false);
        check(DATE, true);
        check(AFTER, false);
    }
}
