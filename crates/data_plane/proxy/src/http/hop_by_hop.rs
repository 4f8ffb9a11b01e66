//! hot path
//!
//! Removal of hop-by-hop and framing headers.

use codec::is_forbidden_trailer;
use foldhash::{HashMap, HashSet};
use header_list::HeaderList;
use http::StatusCode;
use http::header::{CONNECTION, HeaderName, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION};

/// Removes every header whose name matches `predicate`.
#[inline]
pub(crate) fn remove_where(headers: &mut HeaderList, predicate: impl Fn(&str) -> bool) {
    headers.retain(|name, _| !predicate(name.as_str()));
}

/// Removes the headers that `Connection` lists and `predicate` matches.
pub(crate) fn remove_listed_in_connection(
    headers: &mut HeaderList,
    predicate: impl Fn(&HeaderName) -> bool,
) {
    let nominated = listed_in_connection(headers);
    headers.retain(|name, _| !nominated.contains(name) || !predicate(name));
}

/// Returns the headers that are present and that `Connection` lists. It may list half a million
/// names against a thousand headers, so a name costs one lookup and no allocation.
pub(crate) fn listed_in_connection(headers: &HeaderList) -> HashSet<HeaderName> {
    let mut unlisted: HashMap<&[u8], &HeaderName> =
        headers.keys().map(|name| (name.as_str().as_bytes(), name)).collect();
    let mut listed = HashSet::default();
    for value in headers.get_all(CONNECTION) {
        let lowercase = value.as_bytes().to_ascii_lowercase();
        let names = lowercase.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        listed.extend(names.filter_map(|name| unlisted.remove::<[u8]>(name)).cloned());
    }
    listed
}

/// The comma-separated tokens of a header's values.
pub(crate) fn tokens<'a>(
    headers: &'a HeaderList,
    name: &'a HeaderName,
) -> impl Iterator<Item = &'a [u8]> {
    headers
        .get_all(name)
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .filter(|token| !token.is_empty())
}

/// Removes the headers that `Connection` lists, and `Connection` itself.
fn strip_connection_headers(headers: &mut HeaderList) {
    if !headers.contains_key(CONNECTION) {
        return;
    }
    remove_listed_in_connection(headers, |_| true);
    headers.remove(CONNECTION);
}

/// Removes the hop-by-hop headers of a request that no later step needs.
pub(crate) fn strip_request(headers: &mut HeaderList) {
    remove_where(headers, |name| matches!(name, "keep-alive" | "proxy-connection" | "trailer"));
}

/// Removes a request's proxy authentication headers.
pub(crate) fn strip_proxy_auth(headers: &mut HeaderList) {
    headers.remove(PROXY_AUTHENTICATE);
    headers.remove(PROXY_AUTHORIZATION);
}

/// Removes a response's hop-by-hop headers. The challenge of a 407 stays for now, because it is meant
/// for the client if an authentication server has sent it.
pub(crate) fn strip_response(headers: &mut HeaderList, status: StatusCode, keeps_trailer: bool) {
    strip_connection_headers(headers);
    if status != StatusCode::PROXY_AUTHENTICATION_REQUIRED {
        headers.remove(PROXY_AUTHENTICATE);
    }
    remove_where(headers, |name| {
        matches!(name, "keep-alive" | "proxy-authorization" | "proxy-connection" | "te" | "upgrade")
    });
    if !keeps_trailer {
        remove_where(headers, |name| name == "trailer");
    }
}

/// Removes the headers that HTTP/2 and HTTP/3 forbid (RFC 9113, 8.2.2; RFC 9114, 4.2).
pub(crate) fn strip_for_multiplexed(headers: &mut HeaderList) {
    for name in CONNECTION_SPECIFIC {
        headers.remove(name);
    }
}

/// Removes the request headers that HTTP/2 forbids, and the host and length, which are set
/// separately.
pub(crate) fn strip_framing(headers: &mut HeaderList) {
    remove_where(headers, |name| {
        matches!(name, "content-length" | "host") || is_connection_specific(name)
    });
}

const CONNECTION_SPECIFIC: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

fn is_connection_specific(name: &str) -> bool {
    CONNECTION_SPECIFIC.contains(&name)
}

/// Removes fields that are forbidden in trailers (RFC 9110, 6.5.1), because only the next hop would
/// honor them.
pub(crate) fn strip_trailers(trailers: &mut HeaderList) {
    remove_where(trailers, |name| {
        is_forbidden_trailer(name.as_bytes()) || is_connection_specific(name)
    });
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn map(names: &[&'static str]) -> HeaderList {
        let field =
            |name: &&'static str| (HeaderName::from_static(name), HeaderValue::from_static("x"));
        names.iter().map(field).collect()
    }

    fn check(strip: fn(&mut HeaderList), left: &[&'static str], taken: &[&'static str]) {
        let mut headers = map(&[left, taken].concat());
        strip(&mut headers);
        assert_eq!(headers, map(left));
    }

    #[test]
    fn framing_and_hop_by_hop_headers_are_stripped() {
        let taken = [
            "connection",
            "content-length",
            "host",
            "keep-alive",
            "proxy-connection",
            "te",
            "transfer-encoding",
            "upgrade",
        ];
        check(strip_framing, &["accept", "expect", "x-forwarded-for", "cookie"], &taken);
    }

    #[test]
    fn only_present_headers_are_collected_from_connection() {
        let mut headers = map(&["x-a", "x-b", "x-c"]);
        let absent: String = (0..1000).map(|number| format!("x-{number},")).collect();
        for value in [format!("{absent} X-A ,,x-a"), "x-C".to_owned()] {
            headers.append(CONNECTION, value.try_into().expect("a value"));
        }
        let expected = ["x-a", "x-c"].map(HeaderName::from_static);
        assert_eq!(listed_in_connection(&headers), HashSet::from_iter(expected));
    }

    #[test]
    fn sensitive_headers_are_stripped_from_trailers() {
        let taken = ["authorization", "connection", "content-length", "te", "x-forwarded-for"];
        check(strip_trailers, &["grpc-status", "x-sum"], &taken);
    }
}
