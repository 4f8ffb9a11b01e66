//! Verification of server certificates.

use config::dynamic::PeerCertSan;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, SignatureScheme};
use x509_parser::extensions::GeneralName;

use crate::Error;
use crate::algorithms::PROVIDER;
use crate::certificate::{parse, sha256};
use crate::handshake_signatures::verify_handshake_signatures;
use crate::key_usage::PeerRole;
use crate::trust_store::TrustStore;

use super::ClientSettings;

#[derive(Debug)]
pub(super) struct ServerVerifier {
    /// `None` accepts any chain.
    trust_store: Option<TrustStore>,
    verifies_name: bool,
    /// A required URI SAN.
    required_uri: Option<String>,
    /// SANs, of which one is required. An empty list accepts any.
    accepted_sans: Vec<AlternativeName>,
}

#[derive(Debug)]
enum AlternativeName {
    Host(String),
    Uri(String),
    /// For a certificate without names: its SHA-256, in hex.
    Fingerprint(String),
}

impl ServerVerifier {
    pub(super) fn new(
        settings: &ClientSettings,
        trust_store: Option<TrustStore>,
    ) -> Result<Self, Error> {
        let sans = &settings.peer_cert_sans;
        let mut accepted_sans =
            sans.iter().map(AlternativeName::new).collect::<Result<Vec<_>, _>>()?;
        let mut uri = Some(settings.peer_cert_uri.clone()).filter(|uri| !uri.is_empty());
        // Traefik: typed names add to the hostname check, and `peerCertURI` is one more of them.
        let is_typed = sans.iter().any(|san| !san.is_plain);
        if is_typed {
            accepted_sans.extend(uri.take().map(AlternativeName::Uri));
        }
        let verifies_name = !settings.insecure_skip_verify && (is_typed || sans.is_empty());
        Ok(Self { trust_store, verifies_name, required_uri: uri, accepted_sans })
    }

    /// With `insecureSkipVerify` the key is unauthenticated, so its signatures prove nothing.
    /// webpki would also reject keys that such servers have and Go accepts: 1024-bit RSA and X.509
    /// v1.
    fn accepts_any_key(&self) -> bool {
        self.trust_store.is_none()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(authorities) = &self.trust_store {
            authorities.verify(leaf, intermediates, now, PeerRole::Server)?;
        }
        if self.verifies_name {
            verify_server_name(&ParsedCertificate::try_from(leaf)?, server_name)?;
        }
        if let Some(uri) = &self.required_uri
            && !has_uri(leaf, uri)
        {
            return Err(CertificateError::NotValidForName.into());
        }
        if !self.accepted_sans.is_empty()
            && !self.accepted_sans.iter().any(|name| name.matches_certificate(leaf))
        {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake_signatures!(unless accepts_any_key);

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

impl AlternativeName {
    fn new(san: &PeerCertSan) -> Result<Self, Error> {
        let value = san.value.clone();
        if let Some(hex) = value.strip_prefix(FINGERPRINT_PREFIX).filter(|_| san.is_plain) {
            return Ok(Self::Fingerprint(hex.replace(':', "").to_ascii_lowercase()));
        }
        match san.kind.as_str() {
            _ if san.is_plain && value.contains(':') => Ok(Self::Uri(value)),
            _ if san.is_plain => Ok(Self::Host(value)),
            _ if value.is_empty() => Err(Error::Empty("a value in peerCertSANs")),
            "DNSName" => Ok(Self::Host(value)),
            "URI" => Ok(Self::Uri(value)),
            unknown => Err(Error::SanType(unknown.to_owned())),
        }
    }

    fn matches_certificate(&self, leaf: &CertificateDer<'_>) -> bool {
        match self {
            Self::Host(name) => has_host(leaf, name),
            Self::Uri(uri) => has_uri(leaf, uri),
            Self::Fingerprint(hex) => *hex == util::hex::encode(&sha256(leaf)),
        }
    }
}

/// Returns `true` if a certificate is valid for a DNS name or an IP address.
pub(super) fn has_host(leaf: &CertificateDer<'_>, expected: &str) -> bool {
    let (Ok(name), Ok(parsed)) =
        (ServerName::try_from(expected), ParsedCertificate::try_from(leaf))
    else {
        return false;
    };
    verify_server_name(&parsed, &name).is_ok()
}

/// Traefik: one URI SAN must match, case-insensitively.
fn has_uri(leaf: &CertificateDer<'_>, expected: &str) -> bool {
    let Ok(parsed) = parse(leaf) else { return false };
    let Ok(Some(extension)) = parsed.subject_alternative_name() else { return false };
    let mut names = extension.value.general_names.iter();
    names.any(|name| matches!(name, GeneralName::URI(uri) if uri.eq_ignore_ascii_case(expected)))
}

pub(super) const FINGERPRINT_PREFIX: &str = "sha256:";
