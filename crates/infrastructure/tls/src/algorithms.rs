//! Maps Go's names of TLS versions, cipher suites and curves to rustls.
//!
//! By design, rustls supports neither TLS 1.0 and 1.1 nor CBC and RSA key exchange suites. Such
//! values are ignored with a warning. It is an error only if nothing remains.

use std::sync::{Arc, LazyLock};

use rustls::crypto::aws_lc_rs::{ALL_KX_GROUPS, cipher_suite, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::version::{TLS12, TLS13};
use rustls::{NamedGroup, SupportedCipherSuite, SupportedProtocolVersion};

use crate::{Error, crypto_provider};

/// The crypto provider with rustls's safe defaults. Never installed process-wide.
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(crypto_provider::for_this_cpu()));

/// The algorithms and versions that a connection may negotiate.
pub(crate) struct EnabledAlgorithms {
    pub(crate) provider: Arc<CryptoProvider>,
    /// Never empty.
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
}

/// The configured versions, cipher suites and curves.
pub(crate) struct AlgorithmSettings<'a> {
    pub(crate) min_version: &'a str,
    pub(crate) max_version: &'a str,
    pub(crate) cipher_suites: &'a [String],
    pub(crate) curves: &'a [String],
}

impl AlgorithmSettings<'_> {
    /// Selects the values that rustls supports. Each value without effect adds a warning.
    pub(crate) fn resolve(&self, warnings: &mut Vec<String>) -> Result<EnabledAlgorithms, Error> {
        let (min, max) = self.resolve_versions(warnings)?;
        let mut provider = CryptoProvider::clone(&PROVIDER);
        if !self.cipher_suites.is_empty() {
            provider.cipher_suites = self.resolve_suites(warnings)?;
        }
        if !self.curves.is_empty() {
            provider.kx_groups = self.resolve_groups(warnings)?;
        }
        let has_tls12_suite = provider.cipher_suites.iter().any(|suite| suite.tls13().is_none());
        let mut versions = Vec::with_capacity(2);
        if max >= 13 {
            versions.push(&TLS13);
        }
        if min <= 12 && has_tls12_suite {
            versions.push(&TLS12);
        } else if min <= 12 {
            warnings.push(
                "cipherSuites: no supported TLS 1.2 suite is left, so TLS 1.2 is disabled"
                    .to_owned(),
            );
        }
        if versions.is_empty() {
            return Err(Error::NoCipherSuite);
        }
        Ok(EnabledAlgorithms { provider: Arc::new(provider), versions })
    }

    fn resolve_versions(&self, warnings: &mut Vec<String>) -> Result<(u8, u8), Error> {
        let mut read = |key: &str, name: &str| match name {
            "" => None,
            "VersionTLS10" => Some(10),
            "VersionTLS11" => Some(11),
            "VersionTLS12" => Some(12),
            "VersionTLS13" => Some(13),
            // Traefik: ignored silently.
            unknown => {
                warnings.push(format!("{key}: unknown version {unknown:?} is ignored"));
                None
            }
        };
        let min = read("minVersion", self.min_version).unwrap_or(12);
        let max = read("maxVersion", self.max_version).unwrap_or(13);
        if max < 12 {
            return Err(Error::MaxVersion(self.max_version.to_owned()));
        }
        if min > max {
            return Err(Error::VersionOrder);
        }
        if min < 12 {
            let name = self.min_version;
            warnings.push(format!("minVersion: {name} is not supported, VersionTLS12 is used"));
        }
        Ok((min.max(12), max))
    }

    /// The TLS 1.3 suites are always enabled, as in Go.
    fn resolve_suites(
        &self,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<SupportedCipherSuite>, Error> {
        let (mut chosen, mut others, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        for name in self.cipher_suites {
            match parse_suite(name) {
                Some(AlgorithmSupport::Supported(suite)) => chosen.push(suite),
                Some(AlgorithmSupport::Unsupported) => others.push(name.as_str()),
                None => unknown.push(name.as_str()),
            }
        }
        if !unknown.is_empty() {
            return Err(Error::CipherSuite(unknown.join(", ")));
        }
        warnings.extend(unsupported_warning("cipherSuites", &others));
        let all = &PROVIDER.cipher_suites;
        Ok(all
            .iter()
            .filter(|suite| suite.tls13().is_some() || chosen.contains(suite))
            .copied()
            .collect())
    }

    /// Uses rustls's order. Go ignores the configured order since 1.24.
    fn resolve_groups(
        &self,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<&'static dyn SupportedKxGroup>, Error> {
        let (mut chosen, mut others) = (Vec::<NamedGroup>::new(), Vec::new());
        for name in self.curves {
            match parse_curve(name) {
                Some(AlgorithmSupport::Supported(group)) => chosen.push(group.name()),
                Some(AlgorithmSupport::Unsupported) => others.push(name.as_str()),
                None => return Err(Error::Curve(name.clone())),
            }
        }
        warnings.extend(unsupported_warning("curvePreferences", &others));
        let groups: Vec<_> =
            ALL_KX_GROUPS.iter().filter(|group| chosen.contains(&group.name())).copied().collect();
        if groups.is_empty() { Err(Error::NoCurve) } else { Ok(groups) }
    }
}

/// Formats a warning about the unsupported values of an option.
fn unsupported_warning(option: &str, names: &[&str]) -> Option<String> {
    let verb = if names.len() > 1 { "are" } else { "is" };
    let names = names.join(", ");
    (!names.is_empty()).then(|| format!("{option}: {names} {verb} not supported and ignored"))
}

/// Returns the IANA name of a suite, which Go uses too. rustls has its own names for TLS 1.3
/// suites.
pub(crate) fn suite_name(suite: SupportedCipherSuite) -> &'static str {
    match suite.suite() {
        rustls::CipherSuite::TLS13_AES_128_GCM_SHA256 => "TLS_AES_128_GCM_SHA256",
        rustls::CipherSuite::TLS13_AES_256_GCM_SHA384 => "TLS_AES_256_GCM_SHA384",
        rustls::CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => "TLS_CHACHA20_POLY1305_SHA256",
        other => other.as_str().unwrap_or("unknown"),
    }
}

enum AlgorithmSupport<T> {
    Supported(T),
    Unsupported,
}

fn parse_suite(name: &str) -> Option<AlgorithmSupport<SupportedCipherSuite>> {
    use AlgorithmSupport::{Supported, Unsupported};
    Some(match name {
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256" => {
            Supported(cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256)
        }
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384" => {
            Supported(cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384)
        }
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"
        | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256" => {
            Supported(cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256)
        }
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256" => {
            Supported(cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256)
        }
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384" => {
            Supported(cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384)
        }
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" | "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256" => {
            Supported(cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256)
        }
        "TLS_AES_128_GCM_SHA256" => Supported(cipher_suite::TLS13_AES_128_GCM_SHA256),
        "TLS_AES_256_GCM_SHA384" => Supported(cipher_suite::TLS13_AES_256_GCM_SHA384),
        "TLS_CHACHA20_POLY1305_SHA256" => Supported(cipher_suite::TLS13_CHACHA20_POLY1305_SHA256),
        "TLS_RSA_WITH_RC4_128_SHA"
        | "TLS_RSA_WITH_3DES_EDE_CBC_SHA"
        | "TLS_RSA_WITH_AES_128_CBC_SHA"
        | "TLS_RSA_WITH_AES_256_CBC_SHA"
        | "TLS_RSA_WITH_AES_128_CBC_SHA256"
        | "TLS_RSA_WITH_AES_128_GCM_SHA256"
        | "TLS_RSA_WITH_AES_256_GCM_SHA384"
        | "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA"
        | "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"
        | "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA"
        | "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256"
        | "TLS_ECDHE_RSA_WITH_RC4_128_SHA"
        | "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA"
        | "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"
        | "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA"
        | "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256"
        | "TLS_FALLBACK_SCSV" => Unsupported,
        _ => return None,
    })
}

fn parse_curve(name: &str) -> Option<AlgorithmSupport<&'static dyn SupportedKxGroup>> {
    use AlgorithmSupport::{Supported, Unsupported};
    Some(match name {
        "X25519" | "x25519" => Supported(kx_group::X25519),
        "CurveP256" | "secp256r1" => Supported(kx_group::SECP256R1),
        "CurveP384" | "secp384r1" => Supported(kx_group::SECP384R1),
        "X25519MLKEM768" | "x25519mlkem768" => Supported(kx_group::X25519MLKEM768),
        "SecP256r1MLKEM768" | "secp256r1mlkem768" => Supported(kx_group::SECP256R1MLKEM768),
        "CurveP521" | "secp521r1" | "SecP384r1MLKEM1024" | "secp384r1mlkem1024" => Unsupported,
        _ => return None,
    })
}
