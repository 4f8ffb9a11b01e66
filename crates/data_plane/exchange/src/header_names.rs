//! The header names that Traefik manages, and parsing of configured header names and values.

use header_list::HeaderList;
use http::header::{HeaderName, HeaderValue};

pub const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub const X_FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
pub const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub const X_FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
pub const X_REPLACED_PATH: HeaderName = HeaderName::from_static("x-replaced-path");

/// The forwarding headers. Only trusted peers may send them.
pub const MANAGED_HEADERS: [HeaderName; 13] = [
    X_FORWARDED_FOR,
    X_FORWARDED_HOST,
    X_FORWARDED_METHOD,
    X_FORWARDED_PORT,
    X_FORWARDED_PREFIX,
    X_FORWARDED_PROTO,
    HeaderName::from_static("x-forwarded-scheme"),
    HeaderName::from_static("x-forwarded-server"),
    HeaderName::from_static("x-forwarded-tls-client-cert"),
    HeaderName::from_static("x-forwarded-tls-client-cert-info"),
    X_FORWARDED_URI,
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-scheme"),
];

/// Returns `true` if a header is one of [`MANAGED_HEADERS`] or an alias of one.
pub fn is_managed_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with('x') && MANAGED_HEADERS.iter().any(|managed| is_alias(managed.as_str(), name))
}

/// Returns `true` if upstreams may treat both names as the same. CGI, WSGI and PHP map `x-user` and
/// `x_user` to `X_USER`, and some also `x.user`.
fn is_alias(one: &str, other: &str) -> bool {
    let normalize = |byte| if matches!(byte, b'_' | b'.') { b'-' } else { byte };
    one.len() == other.len()
        && one.bytes().zip(other.bytes()).all(|(one, other)| normalize(one) == normalize(other))
}

/// Removes a header that only a middleware may set, including its aliases (CVE-2026-54763).
pub fn remove_with_aliases(headers: &mut HeaderList, name: &HeaderName) {
    headers.retain(|candidate, _| !is_alias(candidate.as_str(), name.as_str()));
}

/// Removes range and conditional headers.
pub fn remove_conditional_headers(headers: &mut HeaderList) {
    headers.retain(|name, _| {
        let name = name.as_str();
        name != "range" && !name.starts_with("if-") && !name.starts_with("if_")
    });
}

/// Returns a name in Go's canonical case: `X-Auth-User`.
pub fn canonical_case(name: &HeaderName) -> String {
    let mut starts_word = true;
    name.as_str()
        .chars()
        .map(|character| {
            let converted = if starts_word { character.to_ascii_uppercase() } else { character };
            starts_word = character == '-';
            converted
        })
        .collect()
}

/// Parses the name of a header to be set.
///
/// # Errors
/// If the name is invalid.
pub fn parse_name(text: &str) -> Result<HeaderName, String> {
    HeaderName::from_bytes(text.as_bytes()).map_err(|_| format!("invalid header name {text:?}"))
}

/// Parses the value of a header to be set. Line breaks, such as the one that ends a YAML block,
/// become spaces, and surrounding whitespace is trimmed, as when Go writes a response.
///
/// # Errors
/// If the value is invalid. The message includes `name`, and the value unless it is secret.
pub fn parse_value(name: &str, text: &str) -> Result<HeaderValue, String> {
    let line = text.replace(['\r', '\n'], " ");
    HeaderValue::from_bytes(line.trim_matches([' ', '\t']).as_bytes()).map_err(|_| {
        match config::is_secret_name(name) {
            true => format!("invalid value of header {name:?}"),
            false => format!("invalid value {text:?} of header {name:?}"),
        }
    })
}

/// Parses header names to match against. Invalid names are dropped, since they can never match.
pub fn parse_names(texts: &[String]) -> Vec<HeaderName> {
    texts.iter().filter_map(|text| HeaderName::from_bytes(text.as_bytes()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_managed(name: &str, expected: bool) {
        assert_eq!(is_managed_header(&parse_name(name).expect("valid name")), expected, "{name}");
    }

    #[test]
    fn forwarded_headers_match_with_hyphen_or_underscore() {
        check_managed("X-Forwarded-For", true);
        check_managed("X_Forwarded_Proto", true);
        check_managed("X-Real-Ip", true);
        check_managed("X-Forwarded", false);
        check_managed("Forwarded", false);
    }

    #[test]
    fn header_removal_covers_underscore_and_dot_aliases() {
        let names = ["Remote-User", "Remote_User", "remote.user", "Remote-Users"];
        let fields =
            names.map(|name| (parse_name(name).expect("valid"), HeaderValue::from_static("")));
        let mut headers = HeaderList::from_iter(fields);
        remove_with_aliases(&mut headers, &HeaderName::from_static("remote-user"));
        assert!(headers.keys().eq(["remote-users"]));
    }

    #[test]
    fn canonical_header_names_are_title_cased() {
        assert_eq!(canonical_case(&HeaderName::from_static("x-auth-user")), "X-Auth-User");
        assert_eq!(canonical_case(&HeaderName::from_static("te")), "Te");
    }
}
