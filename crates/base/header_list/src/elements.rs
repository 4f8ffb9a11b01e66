//! hot path: headers whose value is a comma-separated list (RFC 9110, 5.6.1).

use http::header::ACCEPT_ENCODING;

use crate::{AsHeaderName, HeaderList};

impl HeaderList {
    /// Returns the trimmed elements of all values for a name, including empty ones. The list must
    /// not allow quoted commas.
    ///
    /// An element that is not UTF-8 becomes U+FFFD. It does not hide the others, which a trusted
    /// proxy may have appended to the client's line.
    #[inline]
    pub fn list_elements<N: AsHeaderName>(
        &self,
        name: N,
    ) -> impl DoubleEndedIterator<Item = &str> + use<'_, N> {
        let fields = self.fields.iter().chain(self.encoded_fields());
        fields
            .filter(move |field| name.equals_name(&field.name))
            .flat_map(|field| field.value.as_bytes().split(|byte| *byte == b','))
            .map(|element| std::str::from_utf8(element.trim_ascii()).unwrap_or("\u{fffd}"))
    }

    /// Returns `true` if a list header has an element, in any case.
    #[inline(always)]
    pub fn has_token(&self, name: impl AsHeaderName, token: &str) -> bool {
        self.may_contain(&name) && self.find_token(name, token)
    }

    #[inline(never)]
    fn find_token(&self, name: impl AsHeaderName, token: &str) -> bool {
        self.list_elements(name).any(|element| element.eq_ignore_ascii_case(token))
    }

    /// Returns the codings in `Accept-Encoding`, and whether each is acceptable (RFC 9110, 12.5.3).
    /// An invalid weight counts as zero.
    #[inline]
    pub fn parse_accept_encoding(&self) -> impl Iterator<Item = (&str, bool)> {
        self.list_elements(ACCEPT_ENCODING).filter(|element| !element.is_empty()).map(|element| {
            let Some((coding, parameters)) = element.split_once(';') else {
                return (element, true);
            };
            let mut parameters = parameters.split(';').filter_map(|it| it.split_once('='));
            let weight = parameters.find(|(name, _)| matches!(name.trim(), "q" | "Q"));
            let weight = weight.map_or(1.0_f32, |(_, text)| text.trim().parse().unwrap_or(0.0));
            (coding.trim_end(), weight > 0.0)
        })
    }

    /// Returns `true` if `Accept-Encoding` is far longer than any real client's. Caching and
    /// compression are optional, and skip such a request.
    #[must_use]
    pub fn has_oversized_accept_encoding(&self) -> bool {
        let lengths = self.get_all(ACCEPT_ENCODING).map(http::HeaderValue::len);
        lengths.sum::<usize>() > ACCEPT_ENCODING_BYTES_MAX
    }

    /// Returns `true` if `Accept-Encoding` accepts a coding by name.
    #[must_use]
    pub fn accepts_encoding(&self, coding: &str) -> bool {
        self.parse_accept_encoding()
            .any(|(name, is_accepted)| is_accepted && name.eq_ignore_ascii_case(coding))
    }
}

/// The limit for all `Accept-Encoding` headers of a request. Browsers send less than 40 bytes.
pub const ACCEPT_ENCODING_BYTES_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(values: &[&[u8]]) -> HeaderList {
        let mut headers = HeaderList::new();
        for value in values {
            headers.append(ACCEPT_ENCODING, http::HeaderValue::from_bytes(value).expect("a value"));
        }
        headers
    }

    #[test]
    fn non_utf8_element_does_not_hide_others() {
        let headers = headers(&[b"a ,\xff, b", b",c"]);
        assert_eq!(
            headers.list_elements(ACCEPT_ENCODING).collect::<Vec<_>>(),
            ["a", "\u{fffd}", "b", "", "c"]
        );
    }

    #[test]
    fn accept_encoding_requires_positive_q_value() {
        let accepts = |value: &str| headers(&[value.as_bytes()]).accepts_encoding("gzip");
        assert_eq!(["gzip", "br, GZIP ; q=0.5", "gzip;a=0"].map(accepts), [true; 3]);
        assert_eq!(["*", "gzip;q=0", "gzip;a=1; Q = 0.0", "gzip;q=x"].map(accepts), [false; 4]);
    }
}
