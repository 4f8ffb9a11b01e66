//! hot path
//!
//! Certificate selection for a ClientHello.

use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::CertificateStore;
use crate::host_map::canonical_name;

/// Selects the certificate by SNI.
#[derive(Debug)]
pub(super) struct SniCertResolver {
    pub(super) certificates: Arc<CertificateStore>,
    /// Whether to reject names without a matching certificate.
    pub(super) is_sni_strict: bool,
    /// Replaces the default certificate for one connection: an on-demand certificate, or the one
    /// for the address that the client connected to.
    pub(super) fallback_certificate: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for SniCertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().map(canonical_name);
        if hello.alpn().is_some_and(|mut offered| offered.any(|offer| offer == ACME_TLS_ALPN)) {
            // RFC 8737 section 3: only the challenge certificate may be presented.
            let challenge = self.certificates.find_challenge(name.as_deref()?)?;
            return Some(Arc::clone(challenge.certified_key()));
        }
        let schemes = hello.signature_schemes();
        let found = name.and_then(|name| self.certificates.find_for_schemes(&name, schemes));
        if let Some(certificate) = found {
            return Some(certificate.served_key());
        }
        if let Some(key) = &self.fallback_certificate {
            return Some(Arc::clone(key));
        }
        if self.is_sni_strict {
            return None;
        }
        self.certificates.default_key(schemes)
    }
}

const ACME_TLS_ALPN: &[u8] = b"acme-tls/1";
