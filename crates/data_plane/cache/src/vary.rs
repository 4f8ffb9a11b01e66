//! Variant matching by request headers: `Vary` (RFC 9111, 4.1).

use header_list::HeaderList;
use http::HeaderName;
use http::header::{ACCEPT, ACCEPT_CHARSET, ACCEPT_ENCODING, ACCEPT_LANGUAGE, VARY};

use crate::accept_encoding_check::CodingConstraint;
use crate::derived_values::DerivedValues;

/// The secondary cache key: what a request must share with the original request to match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VaryKey {
    /// The headers listed in `Vary`.
    headers: Box<[VaryHeader]>,
    coding_constraint: CodingConstraint,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct VaryHeader {
    name: HeaderName,
    /// `None` if the request lacked the header.
    value: Option<Value>,
}

#[derive(Clone, Debug)]
struct Value {
    /// The raw value, which matches nearly all requests.
    raw: Box<[u8]>,
    /// The normalized value, equal for all equivalent spellings.
    normalized: Box<[u8]>,
}

/// Compares the normalized values.
impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.normalized == other.normalized
    }
}

impl Eq for Value {}

/// Maximum number of headers in `Vary`.
const NAMES_MAX: usize = 16;

/// Returns `true` if requests can be matched against the response's `Vary`.
pub(crate) fn is_matchable(headers: &HeaderList) -> bool {
    let mut count = 0;
    header_names(headers).all(|name| {
        count += 1;
        // The client IP is appended to `X-Forwarded-For` only when the request is forwarded.
        count <= NAMES_MAX
            && name != b"*"
            && HeaderName::from_bytes(name).is_ok()
            && !name.eq_ignore_ascii_case(b"x-forwarded-for")
    })
}

pub(crate) fn names_cookie(response: &HeaderList) -> bool {
    header_names(response).any(|name| name.eq_ignore_ascii_case(b"cookie"))
}

/// Returns the headers in a response's `Vary`, or `None` if requests cannot be matched against it.
#[must_use]
pub fn vary_names(response: &HeaderList) -> Option<Vec<HeaderName>> {
    let names = header_names(response).filter_map(|name| HeaderName::from_bytes(name).ok());
    is_matchable(response).then(|| names.collect())
}

/// Returns `true` if the request has another spelling of a header, such as `Accept_Encoding`, which
/// some upstreams treat as the same header.
#[must_use]
pub fn has_alias(request: &HeaderList, name: &HeaderName) -> bool {
    let is_alias = |other: &HeaderName| hyphenated(other.as_str()).eq(hyphenated(name.as_str()));
    request.keys().any(|other| other != name && is_alias(other))
}

/// Returns a header's name with hyphens for all that CGI servers may turn into an underscore.
pub fn hyphenated(name: &str) -> impl Iterator<Item = char> {
    name.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '-' })
}

fn header_names(headers: &HeaderList) -> impl Iterator<Item = &[u8]> {
    let names =
        headers.get_all(VARY).flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    names.map(<[u8]>::trim_ascii).filter(|name| !name.is_empty())
}

impl VaryKey {
    /// Captures the request headers that the response's `Vary` lists.
    pub(crate) fn new(response: &HeaderList, request: &HeaderList) -> Self {
        let mut selected: Vec<VaryHeader> = Vec::new();
        for name in header_names(response).filter_map(|name| HeaderName::from_bytes(name).ok()) {
            if selected.iter().all(|known| known.name != name) {
                let normal = normalize_values(request, &name);
                let is_one = request.get_all(&name).nth(1).is_none();
                let value = request.get(&name).map(|first| Value {
                    // With several values, the first alone must not match.
                    raw: if is_one { first.as_bytes() } else { &normal }.into(),
                    normalized: normal.as_slice().into(),
                });
                selected.push(VaryHeader { name, value });
            }
        }
        selected.sort_unstable_by(|one, other| one.name.as_str().cmp(other.name.as_str()));
        let coding_constraint = match selected.iter().any(|it| it.name == ACCEPT_ENCODING) {
            true => CodingConstraint::All,
            false => CodingConstraint::new(response, request),
        };
        Self { headers: selected.into(), coding_constraint }
    }

    /// Returns `true` if the request matches this variant.
    #[inline]
    pub(crate) fn matches(&self, request: &HeaderList, derived: &mut DerivedValues) -> bool {
        self.headers.iter().all(|selected| selected.matches(request, derived))
            && self.coding_constraint.matches(request)
    }

    /// Returns `true` if the request has an alias of a header that selects this variant.
    #[cold]
    pub(crate) fn is_aliased_in(&self, request: &HeaderList) -> bool {
        self.headers.iter().any(|selected| has_alias(request, &selected.name))
    }

    /// Passes to `visit` the values that other requests must share with this one to get the same
    /// response.
    pub(crate) fn for_each_value(&self, request: &HeaderList, visit: &mut impl FnMut(&[u8])) {
        for VaryHeader { name, .. } in &self.headers {
            visit(name.as_str().as_bytes());
            visit(&normalize_values(request, name));
        }
        if self.coding_constraint != CodingConstraint::All {
            visit(if self.coding_constraint.matches(request) { b"reads" } else { b"" });
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let value = |value: &Value| value.raw.len() + value.normalized.len();
        let field = |it: &VaryHeader| it.value.as_ref().map_or(0, value) + size_of::<VaryHeader>();
        self.headers.iter().map(field).sum::<usize>() + self.coding_constraint.size_bytes()
    }
}

impl VaryHeader {
    fn matches(&self, request: &HeaderList, derived: &mut DerivedValues) -> bool {
        let mut fields = request.get_all(&self.name);
        match (&self.value, fields.next()) {
            (None, None) => true,
            (Some(value), Some(field)) => {
                fields.next().is_none() && field.as_bytes() == &*value.raw
                    || *derived.normalized_header(request, &self.name) == *value.normalized
            }
            _ => false,
        }
    }
}

/// Joins the values of a header and removes whitespace around commas. Encodings, languages and
/// media types are case-insensitive, and encodings are sorted.
pub(crate) fn normalize_values(request: &HeaderList, name: &HeaderName) -> Vec<u8> {
    let items = request.get_all(name).flat_map(|field| {
        let mut is_quoted = false;
        let split = field.as_bytes().split(move |byte| {
            is_quoted ^= *byte == b'"';
            *byte == b',' && !is_quoted
        });
        split.map(<[u8]>::trim_ascii)
    });
    let mut joined = Vec::new();
    let append = |item: &[u8]| {
        joined.extend_from_slice(item);
        joined.push(b',');
    };
    if name == ACCEPT_ENCODING {
        let mut items: Vec<&[u8]> = items.collect();
        items.sort_by_cached_key(|item| item.to_ascii_lowercase());
        items.into_iter().for_each(append);
    } else {
        items.for_each(append);
    }
    joined.pop();
    if matches!(*name, ACCEPT | ACCEPT_CHARSET | ACCEPT_ENCODING | ACCEPT_LANGUAGE) {
        joined.make_ascii_lowercase();
        joined.retain(|byte| *byte != b' ');
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::headers;

    fn check(
        vary: &'static str,
        request: &[(&'static str, &'static str)],
        other: &[(&'static str, &'static str)],
        expected: bool,
    ) {
        let selection = VaryKey::new(&headers(&[("vary", vary)]), &headers(request));
        let is_match = selection.matches(&headers(other), &mut DerivedValues::default());
        assert_eq!(is_match, expected, "{vary}: {request:?} {other:?}");
    }

    #[test]
    fn variant_matches_only_equal_vary_headers() {
        check("", &[("foo", "1")], &[("foo", "2")], true);
        check("Foo", &[("foo", "1")], &[("foo", "1"), ("bar", "2")], true);
        check("Foo", &[("foo", "1")], &[("foo", "2")], false);
        check("Foo", &[("foo", "1")], &[], false);
        check("Foo", &[], &[("foo", "1")], false);
        check("Foo, Bar", &[("foo", "1")], &[("foo", "1")], true);
        check("Foo, Bar", &[("foo", "1")], &[("foo", "1"), ("bar", "")], false);
    }

    #[test]
    fn vary_header_values_are_normalized_before_comparison() {
        check("foo", &[("foo", "1, 2")], &[("foo", "1"), ("foo", "2")], true);
        check("foo", &[("foo", "1,2")], &[("foo", "1 , 2")], true);
        check("foo", &[("foo", "\"1,2\"")], &[("foo", "\"1, 2\"")], false);
        check("foo", &[("foo", "a")], &[("foo", "A")], false);
        check("foo", &[("foo", "1"), ("foo", "2")], &[("foo", "1")], false);
        check("accept-user", &[("accept-user", "Ann")], &[("accept-user", "ann")], false);
        check(
            "accept-encoding",
            &[("accept-encoding", "gzip, br")],
            &[("accept-encoding", "br,GZIP")],
            true,
        );
        check(
            "accept-language",
            &[("accept-language", "en, de")],
            &[("accept-language", "de, en")],
            false,
        );
    }

    #[test]
    fn vary_star_forwarded_for_or_malformed_never_matches() {
        let check = |vary, expected| {
            assert_eq!(is_matchable(&headers(&[("vary", vary)])), expected, "{vary}");
        };
        check("Accept, Cookie", true);
        check(", *", false);
        check("X-Forwarded-For", false);
        check("Accept; Cookie", false);
        check("\"Cookie\"", false);
    }
}
