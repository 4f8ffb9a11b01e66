//! Traefik-compatible name normalization, hashing and regex escaping. Metrics, dashboards and
//! references depend on these names.

use aws_lc_rs::digest::{SHA256, digest};
use util::hex;

pub(crate) use go_compat::go_expression::go_string::quote;

/// Normalizes a name by replacing each run of non-alphanumeric characters with a hyphen.
pub(crate) fn normalize_name(words: &str) -> String {
    let parts = words.split(|letter: char| !letter.is_alphanumeric());
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-")
}

pub(crate) const SHORT_HASH_LENGTH: usize = 20;

/// Returns the first 20 hex digits of the SHA-256 of a string.
pub(crate) fn short_hash(text: &str) -> String {
    hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..SHORT_HASH_LENGTH / 2])
}

/// Escapes regex metacharacters, and nothing else.
pub(crate) fn escape_regex(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len() + 4);
    for character in text.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalized_names_and_hashes_match_traefik() {
        assert_eq!(
            normalize_name("chart-chart-app-chart.test/api"),
            "chart-chart-app-chart-test-api"
        );
        assert_eq!(
            short_hash(r#"Host("twice.test") && PathPrefix("/a_b")"#),
            "d220ed294ae4b09ade38"
        );
    }
}
