//! The headers of a cached response.

use std::sync::Arc;

use bytes::Bytes;
use header_list::{EncodedHeaders, HeaderList};
use http::header::{
    ALT_SVC, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, SET_COOKIE,
    TRANSFER_ENCODING, VARY,
};
use http::{HeaderName, HeaderValue};

/// Compactly stored headers, ready to be added to many responses.
pub(crate) enum StoredHeaders {
    AtOnce(Arc<EncodedHeaders>),
    /// Used if a header name is repeated.
    OneByOne(HeaderList),
}

impl StoredHeaders {
    /// Copies the storable headers, because the originals keep their read buffer alive.
    pub(crate) fn new(headers: &HeaderList, excluded: &[HeaderName]) -> Self {
        let kept =
            headers.iter().filter(|(name, _)| !is_unstorable(name) && !excluded.contains(name));
        let kept: Vec<_> = kept.collect();
        let length = kept.iter().map(|(_, value)| value.len()).sum();
        let mut text = Vec::with_capacity(length);
        kept.iter().for_each(|(_, value)| text.extend_from_slice(value.as_bytes()));
        let mut text = Bytes::from(text);
        let copied = kept.into_iter().filter_map(|(name, value)| {
            let value = HeaderValue::from_maybe_shared(text.split_to(value.len())).ok()?;
            Some((HeaderName::from_bytes(name.as_str().as_bytes()).ok()?, value))
        });
        let mut fields = HeaderList::with_capacity(headers.len());
        fields.extend(copied);
        codec::pre_encode(fields.clone()).map_or(Self::OneByOne(fields), Self::AtOnce)
    }

    /// Appends the headers to `headers`.
    #[inline]
    pub(crate) fn append_to(&self, headers: &mut HeaderList) {
        match self {
            Self::AtOnce(prepared) => headers.append_encoded(prepared),
            Self::OneByOne(fields) => {
                headers.extend(fields.iter().map(|(name, value)| (name.clone(), value.clone())));
            }
        }
    }

    pub(crate) fn to_list(&self) -> HeaderList {
        let mut list = HeaderList::new();
        self.append_to(&mut list);
        list
    }

    /// Returns the headers updated with those of a revalidation response (RFC 9111, 3.2).
    /// `Vary` only grows, because the stored body still depends on the headers that it named.
    pub(crate) fn with_updates(&self, updates: &HeaderList) -> HeaderList {
        let is_news = |name: &HeaderName| {
            !is_unstorable(name) && !matches!(*name, CONTENT_ENCODING | CONTENT_RANGE | VARY)
        };
        let mut list = self.to_list();
        list.retain(|name, _| !(is_news(name) && updates.contains_key(name)));
        let news = updates.iter().filter(|(name, _)| is_news(name));
        list.extend(news.map(|(name, value)| (name.clone(), value.clone())));
        for name in updates.list_elements(VARY) {
            if !list.list_elements(VARY).any(|known| known.eq_ignore_ascii_case(name)) {
                list.extend(HeaderValue::from_str(name).ok().map(|name| (VARY, name)));
            }
        }
        list
    }

    /// Returns the approximate size in memory, in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        let field = |(name, value): (&HeaderName, &HeaderValue)| {
            size_of::<(HeaderName, HeaderValue)>() + name.as_str().len() + value.len()
        };
        match self {
            Self::AtOnce(prepared) => {
                prepared.iter().map(field).sum::<usize>() + prepared.wire_bytes().len()
            }
            Self::OneByOne(fields) => fields.iter().map(field).sum(),
        }
    }
}

/// Returns `true` if a header is specific to one message or to this proxy.
fn is_unstorable(name: &HeaderName) -> bool {
    matches!(*name, CONTENT_LENGTH | TRANSFER_ENCODING | CONNECTION | SET_COOKIE | ALT_SVC)
        || matches!(name.as_str(), "age" | "proxy-authentication-info" | "x-cache-status")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::headers;

    #[test]
    fn age_content_length_and_set_cookie_are_not_stored() {
        let unstored = [HeaderName::from_static("x-user")];
        let kept = [("etag", "\"a\""), ("x-test", ""), ("date", "today")];
        let others = [("age", "5"), ("content-length", "7"), ("x-user", "me"), ("set-cookie", "a")];
        let fields = StoredHeaders::new(&headers(&[&kept[..], &others].concat()), &unstored);
        assert!(matches!(fields, StoredHeaders::AtOnce(_)));
        assert_eq!(fields.to_list(), headers(&kept));
        let twice = headers(&[("link", "a"), ("link", "b")]);
        assert_eq!(StoredHeaders::new(&twice, &[]).to_list(), twice);
    }

    #[test]
    fn revalidation_only_adds_to_vary() {
        let fields = StoredHeaders::new(&headers(&[("vary", "Cookie, Origin")]), &[]);
        let updated = fields.with_updates(&headers(&[("vary", "origin, Accept")]));
        assert_eq!(updated, headers(&[("vary", "Cookie, Origin"), ("vary", "Accept")]));
    }

    #[test]
    fn revalidation_updates_headers_except_encoding_and_length() {
        let fields = StoredHeaders::new(
            &headers(&[("x-one", "1"), ("x-two", "2"), ("content-encoding", "gzip")]),
            &[],
        );
        let news = headers(&[("x-two", "3"), ("content-encoding", "br"), ("content-length", "9")]);
        let expected = headers(&[("x-one", "1"), ("content-encoding", "gzip"), ("x-two", "3")]);
        assert_eq!(fields.with_updates(&news), expected);
    }
}
