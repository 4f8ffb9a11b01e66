//! Deferred verification of client certificates that the handshake accepted unverified.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};

use crate::Error;
use crate::key_usage::PeerRole;
use crate::pem_source::PemSource;
use crate::revocation::{RevocationLists, RevocationSources};
use crate::trust_store::TrustStore;

/// The CAs that may issue client certificates.
#[derive(Clone, Debug)]
pub struct ClientTrustStore(TrustStore);

impl ClientTrustStore {
    /// Parses CA certificates and revocation lists from PEM.
    ///
    /// # Errors
    /// Fails if no CA is usable, or if a list is not.
    pub fn new(pem: &str, crls: &[String]) -> Result<Self, Error> {
        let material = PemSource::new(pem);
        let certificates = material.parse_certificates(&material.read()?)?;
        let lists = RevocationLists::new(&RevocationSources::read(crls)?, &certificates)?;
        Ok(Self(
            TrustStore::new(certificates, &mut Vec::new())?.with_revocation_lists(Arc::new(lists)),
        ))
    }

    /// Verifies a chain in DER, leaf first.
    ///
    /// # Errors
    /// Returns why the chain is invalid.
    pub fn verify(&self, chain: &[Vec<u8>]) -> Result<(), rustls::Error> {
        let mut chain = chain.iter().map(|der| CertificateDer::from(der.as_slice()));
        let leaf = chain.next().ok_or(rustls::Error::NoCertificatesPresented)?;
        let intermediates: Vec<CertificateDer<'_>> = chain.collect();
        self.0.verify(&leaf, &intermediates, UnixTime::now(), PeerRole::Client)
    }
}
