//! The `traefik.io/tls-*` options of listeners and BackendTLSPolicies.

use std::collections::BTreeMap;

use tls::{ClientSettings, build_client_config};

/// The allowed TLS versions, cipher suites and curves. Empty values select the defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TlsAlgorithms {
    pub(super) min_version: String,
    pub(super) max_version: String,
    pub(super) cipher_suites: Vec<String>,
    pub(super) curve_preferences: Vec<String>,
}

impl TlsAlgorithms {
    /// Reads an `options` map. Keys with another prefix belong to other implementations. The error
    /// is a user-facing message.
    pub(super) fn parse(options: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut read = Self::default();
        for (key, value) in options {
            if !key.trim_start().to_ascii_lowercase().starts_with("traefik.io/") {
                continue;
            }
            match key.as_str() {
                "traefik.io/tls-min-version" => read.min_version = parse_version(key, value)?,
                "traefik.io/tls-max-version" => read.max_version = parse_version(key, value)?,
                "traefik.io/tls-cipher-suites" => read.cipher_suites = parse_list(value),
                "traefik.io/tls-curve-preferences" => read.curve_preferences = parse_list(value),
                _ => return Err(format!("unknown TLS option {key:?}; use {SUPPORTED_KEYS_HINT}")),
            }
        }
        if !read.is_default() {
            read.validate()?;
        }
        Ok(read)
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Clients and servers accept the same names, and a client needs no certificate.
    fn validate(&self) -> Result<(), String> {
        let Self { min_version, max_version, cipher_suites, curve_preferences } = self.clone();
        let settings = ClientSettings {
            min_version,
            max_version,
            cipher_suites,
            curve_preferences,
            insecure_skip_verify: true,
            ..ClientSettings::default()
        };
        build_client_config(&settings).map(drop).map_err(|error| format!("TLS options: {error}"))
    }
}

config::stable_record!(TlsAlgorithms as "TlsAlgorithms" {
    min_version: "min_version",
    max_version: "max_version",
    cipher_suites: "cipher_suites",
    curve_preferences: "curve_preferences",
});

/// Rejects an unknown version, which TLS options would ignore.
fn parse_version(key: &str, value: &str) -> Result<String, String> {
    match value.trim() {
        known @ ("VersionTLS10" | "VersionTLS11" | "VersionTLS12" | "VersionTLS13") => {
            Ok(known.to_owned())
        }
        other => Err(format!("{key} cannot be {other:?}; use VersionTLS12 or VersionTLS13")),
    }
}

fn parse_list(value: &str) -> Vec<String> {
    let names = value.split(|it: char| it == ',' || it.is_whitespace());
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

const SUPPORTED_KEYS_HINT: &str =
    "traefik.io/tls-min-version, tls-max-version, tls-cipher-suites or tls-curve-preferences";

#[cfg(test)]
mod tests {
    use super::*;

    fn read(key: &str, value: &str) -> Result<TlsAlgorithms, String> {
        TlsAlgorithms::parse(&BTreeMap::from([(key.to_owned(), value.to_owned())]))
    }

    #[test]
    fn curve_preference_list_ignores_spaces_and_newlines() {
        let curves = read("traefik.io/tls-curve-preferences", "X25519,\n CurveP256\n");
        assert_eq!(curves.expect("valid options").curve_preferences, ["X25519", "CurveP256"]);
    }

    #[test]
    fn options_of_other_implementations_are_ignored() {
        assert_eq!(read("example.org/tls-min-version", "1.3"), Ok(TlsAlgorithms::default()));
    }

    #[test]
    fn unknown_keys_and_values_are_errors() {
        assert!(read("traefik.io/tls-minversion", "VersionTLS13").is_err());
        assert!(read("Traefik.io/tls-min-version", "VersionTLS13").is_err());
        assert!(read("traefik.io/tls-min-version", "1.3").is_err());
        assert!(read("traefik.io/tls-max-version", "VersionTLS11").is_err());
        assert!(read("traefik.io/tls-cipher-suites", "AES").is_err());
        assert!(read("traefik.io/tls-curve-preferences", "P-256").is_err());
    }
}
