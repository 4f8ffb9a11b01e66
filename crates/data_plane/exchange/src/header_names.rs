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
pub const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
pub const X_REPLACED_PATH: HeaderName = HeaderName::from_static("x-replaced-path");

/// Returns `true` for a header that only Ferrovia and trusted peers may set, in any spelling.
#[inline]
pub fn is_managed_header(name: &HeaderName) -> bool {
    header_list::find_managed_header(name.as_ref()).is_some()
}

/// Returns `true` for the headers that name the scheme beside `X-Forwarded-Proto`. Ferrovia has no
/// value of its own for them, so a middleware may ask for those of an untrusted peer.
pub fn is_scheme_header(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "forwarded"
            | "front-end-https"
            | "x-forwarded-protocol"
            | "x-forwarded-scheme"
            | "x-forwarded-ssl"
            | "x-scheme"
            | "x-url-scheme"
    )
}

/// Returns `true` for the headers from which authentication servers read the method, URI or host.
pub fn describes_request(name: &HeaderName) -> bool {
    const NAMES: [&str; 10] = [
        "forwarded",
        "x-forwarded-host",
        "x-forwarded-method",
        "x-forwarded-prefix",
        "x-forwarded-uri",
        "x-forwarded-url",
        "x-original-host",
        "x-original-method",
        "x-original-uri",
        "x-original-url",
    ];
    let name = name.as_str();
    // Most headers pay only for the first check.
    name.starts_with(['f', 'x']) && NAMES.iter().any(|known| header_list::is_alias(known, name))
}

/// Returns `true` if a pattern accepts a name in canonical case, or its alias with hyphens.
pub fn matches_any_spelling(name: &HeaderName, accepts: impl Fn(&str) -> bool) -> bool {
    let hyphenated = name.as_str().replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    accepts(&canonical_case(name))
        || hyphenated != name.as_str()
            && parse_name(&hyphenated).is_ok_and(|alias| accepts(&canonical_case(&alias)))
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

    #[test]
    fn canonical_header_names_are_title_cased() {
        assert_eq!(canonical_case(&HeaderName::from_static("x-auth-user")), "X-Auth-User");
        assert_eq!(canonical_case(&HeaderName::from_static("te")), "Te");
    }
}
