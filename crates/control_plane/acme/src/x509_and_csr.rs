//! Parsing of issued certificates, and generation of keys and CSRs.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::{KeyPair as RsaKeyPair, KeySize};
use config::static_config::Acme;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256,
    PKCS_ECDSA_P384_SHA384,
};
use x509_parser::extensions::ParsedExtension;
use x509_parser::pem::Pem;

use crate::account_key::base64url_encode;

/// The parsed fields of a certificate chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChainInfo {
    /// Subject alternative names, in lowercase.
    pub(crate) names: Vec<String>,
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
    /// The ARI certificate identifier (RFC 9773, 4.1).
    pub(crate) renewal_id: Option<String>,
    /// Issuer common names, from the leaf to the top of the chain.
    pub(crate) issuers: Vec<String>,
}

impl ChainInfo {
    /// Parses a PEM chain.
    pub(crate) fn from_pem(chain: &[u8]) -> Option<Self> {
        // Tailscale writes the key before the chain.
        let blocks = Pem::iter_from_buffer(chain).filter_map(Result::ok);
        let chain: Vec<Pem> = blocks.filter(|block| block.label == "CERTIFICATE").collect();
        let leaf = chain.first()?.parse_x509().ok()?;
        let names = leaf.subject_alternative_name().ok().flatten()?.value.general_names.iter();
        let name = |name: &x509_parser::extensions::GeneralName<'_>| match name {
            x509_parser::extensions::GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            x509_parser::extensions::GeneralName::IPAddress(bytes) => format_ip(bytes),
            _ => None,
        };
        let key_id = leaf.iter_extensions().find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
            _ => None,
        });
        let time = |seconds: i64| {
            UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
        };
        let issuer = |pem: &Pem| {
            let certificate = pem.parse_x509().ok()?;
            let name = certificate.issuer().iter_common_name().next()?;
            name.as_str().ok().map(str::to_owned)
        };
        Some(Self {
            names: names.filter_map(name).collect(),
            not_before: time(leaf.validity().not_before.timestamp()),
            not_after: time(leaf.validity().not_after.timestamp()),
            renewal_id: key_id.map(|id| {
                format!("{}.{}", base64url_encode(id), base64url_encode(leaf.raw_serial()))
            }),
            issuers: chain.iter().filter_map(issuer).collect(),
        })
    }

    pub(crate) fn lifetime(&self) -> Duration {
        self.not_after.duration_since(self.not_before).unwrap_or_default()
    }
}

/// The names of many certificates, indexed for fast coverage checks.
#[derive(Default)]
pub(crate) struct CoveredNames(HashSet<String>);

impl<'a> Extend<&'a String> for CoveredNames {
    fn extend<T: IntoIterator<Item = &'a String>>(&mut self, names: T) {
        self.0.extend(names.into_iter().cloned());
    }
}

impl CoveredNames {
    /// Like [`covers`].
    pub(crate) fn covers(&self, name: &str) -> bool {
        let parent = name.split_once('.').filter(|_| !name.starts_with("*."));
        self.0.contains(name)
            || parent.is_some_and(|(_, parent)| self.0.contains(&format!("*.{parent}")))
    }
}

/// Returns `true` if one of `names`, which may be wildcards, matches `name`.
pub(crate) fn covers(names: &[String], name: &str) -> bool {
    let parent = name.split_once('.').map(|(_, parent)| parent);
    names.iter().any(|known| {
        let wildcard = known.strip_prefix("*.").filter(|_| !name.starts_with("*."));
        known == name || wildcard.is_some() && wildcard == parent
    })
}

fn format_ip(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(|bytes| std::net::IpAddr::from(bytes).to_string());
    v4.ok().or_else(|| {
        <[u8; 16]>::try_from(bytes).ok().map(|bytes| std::net::IpAddr::from(bytes).to_string())
    })
}

/// Generates a certificate key in PEM. A large RSA key takes seconds.
pub(crate) fn generate_key(kind: &str) -> Result<String, String> {
    let failed = |error: rcgen::Error| format!("failed to generate a key: {error}");
    let size = match kind {
        "EC256" => {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
            return Ok(key.serialize_pem());
        }
        "EC384" => {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).map_err(failed)?;
            return Ok(key.serialize_pem());
        }
        "RSA2048" => KeySize::Rsa2048,
        "RSA8192" => KeySize::Rsa8192,
        // Traefik: also the fallback for unknown key types.
        _ => KeySize::Rsa4096,
    };
    let failed = |_| "failed to generate a key".to_owned();
    let pair = RsaKeyPair::generate(size).map_err(failed)?;
    let der: Pkcs8V1Der<'_> = pair.as_der().map_err(failed)?;
    Ok(tls::encode_pem("PRIVATE KEY", der.as_ref()))
}

/// Builds a CSR (RFC 2986) in DER. The first name is the main domain. CAs reject CSRs that have an
/// IP address as the common name or that contain email addresses.
pub(crate) fn build_csr(settings: &Acme, names: &[String], key: &str) -> Result<Vec<u8>, String> {
    let failed = |error: rcgen::Error| format!("failed to build the CSR: {error}");
    let mut params = CertificateParams::new(names).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    let is_host = |name: &&String| name.parse::<IpAddr>().is_err();
    let main = names.iter().find(is_host).filter(|name| name.len() <= COMMON_NAME_MAX);
    if let Some(main) = main.filter(|_| !settings.disable_common_name) {
        params.distinguished_name.push(DnType::CommonName, main.as_str());
    }
    let key = KeyPair::from_pem(key).map_err(failed)?;
    Ok(params.serialize_request(&key).map_err(failed)?.der().to_vec())
}

/// Maximum length of a common name (RFC 5280, appendix A.1).
const COMMON_NAME_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use x509_parser::certification_request::X509CertificationRequest;
    use x509_parser::prelude::FromDer;

    use super::*;

    #[test]
    fn wildcard_covers_exactly_one_label() {
        let names = ["a.org", "*.b.org"].map(str::to_owned);
        let mut all = CoveredNames::default();
        all.extend(&names);
        for (name, expected) in [
            ("a.org", true),
            ("x.b.org", true),
            ("b.org", false),
            ("x.y.b.org", false),
            ("*.b.org", true),
        ] {
            assert_eq!(covers(&names, name), expected, "{name}");
            assert_eq!(all.covers(name), expected, "{name}");
        }
    }

    #[test]
    fn names_and_lifetime_are_parsed_from_pem() {
        let key = KeyPair::from_pem(&generate_key("EC256").expect("a key")).expect("the same key");
        let mut params = CertificateParams::new(["A.example".to_owned(), "192.0.2.1".to_owned()])
            .expect("names");
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 4, 1);
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let info = ChainInfo::from_pem(pem.as_bytes()).expect("facts");
        assert_eq!(info.names, ["a.example", "192.0.2.1"]);
        assert_eq!(info.lifetime(), Duration::from_secs(90 * 86400));
        assert!(ChainInfo::from_pem(b"nothing").is_none());
    }

    #[test]
    fn csr_common_name_is_never_an_ip_address() {
        let key = generate_key("EC256").expect("a key");
        let settings =
            Acme { email_addresses: vec!["admin@a.example".to_owned()], ..Acme::default() };
        for (names, expected) in
            [(vec!["192.0.2.1"], None), (vec!["192.0.2.1", "a.example"], Some("a.example"))]
        {
            let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
            let der = build_csr(&settings, &names, &key).expect("a request");
            let (_, request) =
                X509CertificationRequest::from_der(&der).expect("a request that can be read");
            let subject = &request.certification_request_info.subject;
            let common = subject.iter_common_name().next().and_then(|name| name.as_str().ok());
            assert_eq!(common, expected);
            assert!(!der.windows(5).any(|part| part == b"admin"));
        }
    }

    #[test]
    fn csr_is_built_for_ec_and_rsa_keys() {
        let names = ["a.example".to_owned()];
        for kind in ["EC256", "EC384", "RSA2048"] {
            let key = generate_key(kind).expect("a key");
            let made = build_csr(&Acme::default(), &names, &key);
            assert!(made.is_ok_and(|der| der.len() > 100), "{kind}");
        }
    }
}
