//! A TLS client that pins one certificate, regardless of the server name.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, SignatureScheme};

use crate::algorithms::PROVIDER;
use crate::certificates::GENERATED_NAME_SUFFIX;
use crate::handshake_signatures::verify_handshake_signatures;
use crate::{Certificate, Error};

/// Builds a client configuration that accepts only this certificate. Generated certificates differ
/// between nodes, so for those the DNS name is compared. That name can be forged: the check
/// identifies hosts of the cluster, but protects no data.
///
/// # Errors
/// Fails if the crypto provider supports no TLS version.
pub fn pinned_client_config(certificate: &Certificate) -> Result<Arc<ClientConfig>, Error> {
    let names = certificate.info().sans.iter();
    let expected = PinnedCertVerifier {
        certificate: certificate.chain().first().cloned(),
        generated_name: names
            .into_iter()
            .find(|name| name.ends_with(GENERATED_NAME_SUFFIX))
            .cloned(),
    };
    let config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(expected))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[derive(Debug)]
struct PinnedCertVerifier {
    certificate: Option<CertificateDer<'static>>,
    generated_name: Option<String>,
}

impl ServerCertVerifier for PinnedCertVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_generated = self
            .generated_name
            .as_ref()
            .is_some_and(|name| leaf.windows(name.len()).any(|bytes| bytes == name.as_bytes()));
        match is_generated || self.certificate.as_ref().is_some_and(|expected| expected == leaf) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    verify_handshake_signatures!();

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}
