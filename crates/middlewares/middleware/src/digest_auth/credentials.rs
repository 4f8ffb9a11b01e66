//! Parser for the `Authorization: Digest …` header.

/// Digest parameters. Missing ones are empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DigestCredentials {
    pub(super) user: String,
    pub(super) nonce: String,
    /// The raw nonce count (`nc`).
    pub(super) nonce_count: String,
    pub(super) client_nonce: String,
    pub(super) uri: String,
    pub(super) response: String,
    pub(super) opaque: String,
    pub(super) algorithm: Option<String>,
    pub(super) qop: String,
}

impl DigestCredentials {
    /// Parses a header value. Returns `None` for another scheme.
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(value.strip_prefix(b"Digest ")?).into_owned();
        let mut credentials = Self::default();
        for parameter in split_parameters(text.trim()) {
            let (name, value) = parameter.split_once('=').unwrap_or((&parameter, ""));
            let value = value
                .strip_prefix('"')
                .and_then(|value| value.strip_suffix('"'))
                .unwrap_or(value)
                .to_owned();
            match name {
                "username" => credentials.user = value,
                "nonce" => credentials.nonce = value,
                "nc" => credentials.nonce_count = value,
                "cnonce" => credentials.client_nonce = value,
                "uri" => credentials.uri = value,
                "response" => credentials.response = value,
                "opaque" => credentials.opaque = value,
                "algorithm" => credentials.algorithm = Some(value),
                "qop" => credentials.qop = value,
                _ => {}
            }
        }
        Some(credentials)
    }
}

/// Splits at commas outside quoted strings, in which a backslash escapes the next character.
fn split_parameters(text: &str) -> Vec<String> {
    let mut parameters = Vec::new();
    let mut current = String::new();
    let mut is_quoted = false;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' if is_quoted => current.extend(characters.next()),
            ',' if !is_quoted => {
                parameters.push(current.trim().to_owned());
                current.clear();
            }
            _ => {
                is_quoted ^= character == '"';
                current.push(character);
            }
        }
    }
    parameters.push(current.trim().to_owned());
    parameters
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, user: &str, uri: &str, algorithm: Option<&str>) {
        let read = DigestCredentials::parse(text.as_bytes()).expect("the scheme");
        assert_eq!((read.user.as_str(), read.uri.as_str()), (user, uri), "{text}");
        assert_eq!(read.algorithm.as_deref(), algorithm, "{text}");
    }

    #[test]
    fn quoted_and_unquoted_parameters_are_parsed() {
        check("Digest username=\"me\", uri=\"/a,b\",algorithm=MD5", "me", "/a,b", Some("MD5"));
        check("Digest  username=me,uri=/a", "me", "/a", None);
        check(r#"Digest username="a\"b\\c", uri="/""#, "a\"b\\c", "/", None);
        check("Digest username=\"me", "\"me", "", None);
        check("Digest username=\", uri", "\", uri", "", None);
        check("Digest username=", "", "", None);
        check("Digest ", "", "", None);
        check("Digest username=a, username=b, algorithm", "b", "", Some(""));
    }

    #[test]
    fn non_digest_schemes_are_not_parsed() {
        for text in ["", "Digest", "digest username=me", "Basic eDp5"] {
            assert_eq!(DigestCredentials::parse(text.as_bytes()), None, "{text}");
        }
    }
}
