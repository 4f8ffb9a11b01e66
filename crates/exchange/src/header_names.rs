//! Names of header fields: those that Traefik manages, and reading names and values of users.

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

/// The headers that say where a request came from. Only trusted peers may send them.
pub const MANAGED: [HeaderName; 13] = [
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

/// Tells whether a header is one of [`MANAGED`], however it is spelt.
pub fn is_managed(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with('x') && MANAGED.iter().any(|managed| is_alike(managed.as_str(), name))
}

/// Tells whether servers may take both names for one: CGI, WSGI and PHP make `X_USER` of `x-user`, of `x_user`, and
/// some of `x.user`.
fn is_alike(one: &str, other: &str) -> bool {
    let plain = |byte| if matches!(byte, b'_' | b'.') { b'-' } else { byte };
    one.len() == other.len()
        && one.bytes().zip(other.bytes()).all(|(one, other)| plain(one) == plain(other))
}

/// Takes off a header that only a middleware may set, however it is spelt (CVE-2026-54763).
pub fn remove_claims(headers: &mut HeaderList, name: &HeaderName) {
    headers.retain(|claimed, _| !is_alike(claimed.as_str(), name.as_str()));
}

/// Takes off what makes a request one for a part of a response, or for none if the client has it already.
pub fn remove_conditions(headers: &mut HeaderList) {
    headers.retain(|name, _| {
        let name = name.as_str();
        name != "range" && !name.starts_with("if-") && !name.starts_with("if_")
    });
}

/// Writes a name as Go does: `X-Auth-User`.
pub fn canonical(name: &HeaderName) -> String {
    let mut starts_word = true;
    name.as_str()
        .chars()
        .map(|character| {
            let written = if starts_word { character.to_ascii_uppercase() } else { character };
            starts_word = character == '-';
            written
        })
        .collect()
}

/// Reads a name that will be set.
///
/// # Errors
/// When no header can have that name.
pub fn read_name(text: &str) -> Result<HeaderName, String> {
    HeaderName::from_bytes(text.as_bytes()).map_err(|_| format!("invalid header name {text:?}"))
}

/// Reads a value that will be set. Line ends, with which YAML's blocks end, become spaces, and those around
/// the value are left out, as where Go writes a response.
///
/// # Errors
/// When no header can have that value; the text names `name`, and the value unless it is secret.
pub fn read_value(name: &str, text: &str) -> Result<HeaderValue, String> {
    let line = text.replace(['\r', '\n'], " ");
    HeaderValue::from_bytes(line.trim_matches([' ', '\t']).as_bytes()).map_err(|_| {
        match config::is_secret(name) {
            true => format!("invalid value of header {name:?}"),
            false => format!("invalid value {text:?} of header {name:?}"),
        }
    })
}

/// Reads names that will be looked for. One that no header can have never matches.
pub fn read_list(texts: &[String]) -> Vec<HeaderName> {
    texts.iter().filter_map(|text| HeaderName::from_bytes(text.as_bytes()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_managed(name: &str, expected: bool) {
        assert_eq!(is_managed(&read_name(name).expect("valid name")), expected, "{name}");
    }

    #[test]
    fn managed_headers_are_known_in_both_spellings() {
        check_managed("X-Forwarded-For", true);
        check_managed("X_Forwarded_Proto", true);
        check_managed("X-Real-Ip", true);
        check_managed("X-Forwarded", false);
        check_managed("Forwarded", false);
    }

    #[test]
    fn claims_are_removed_in_every_spelling() {
        let names = ["Remote-User", "Remote_User", "remote.user", "Remote-Users"];
        let fields =
            names.map(|name| (read_name(name).expect("valid"), HeaderValue::from_static("")));
        let mut headers = HeaderList::from_iter(fields);
        remove_claims(&mut headers, &HeaderName::from_static("remote-user"));
        assert!(headers.keys().eq(["remote-users"]));
    }

    #[test]
    fn canonical_names_begin_every_word_with_a_capital() {
        assert_eq!(canonical(&HeaderName::from_static("x-auth-user")), "X-Auth-User");
        assert_eq!(canonical(&HeaderName::from_static("te")), "Te");
    }
}
