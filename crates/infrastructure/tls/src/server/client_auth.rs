//! Client certificate verification, with Go's five client authentication modes.

use std::sync::Arc;

use config::dynamic::ClientAuth;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme,
};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;

use crate::Error;
use crate::algorithms::PROVIDER;
use crate::certificate;
use crate::key_usage::PeerRole;
use crate::revocation::RevocationLists;
use crate::rsa_size;
use crate::trust_store::TrustStore;

/// Builds the verifier for a mode. `ca_certificates` has the certificates from `caFiles`.
pub(super) fn build_verifier(
    settings: &ClientAuth,
    ca_certificates: &[CertificateDer<'static>],
    revocation: &Arc<RevocationLists>,
    warnings: &mut Vec<String>,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let mode = match settings.client_auth_type.as_str() {
        "" if settings.ca_files.is_empty() => "NoClientCert",
        "" => "RequireAndVerifyClientCert",
        mode => mode,
    };
    let verified = |is_mandatory, warnings: &mut Vec<String>| {
        if settings.ca_files.is_empty() {
            return Err(Error::AuthoritiesRequired(mode.to_owned()));
        }
        let authorities = TrustStore::new(ca_certificates.to_vec(), warnings)?
            .with_revocation_lists(Arc::clone(revocation));
        let ca_subjects = authorities.subjects();
        let verifier = Verifier { is_mandatory, trust_store: Some(authorities), ca_subjects };
        Ok(Arc::new(verifier) as Arc<dyn ClientCertVerifier>)
    };
    match mode {
        "NoClientCert" | "RequestClientCert" | "RequireAnyClientCert" if !revocation.is_empty() => {
            Err(Error::RevocationWithoutVerification(mode.to_owned()))
        }
        "NoClientCert" => Ok(WebPkiClientVerifier::no_client_auth()),
        "RequestClientCert" => Ok(Arc::new(Verifier::accept_any(false, ca_certificates))),
        "RequireAnyClientCert" => Ok(Arc::new(Verifier::accept_any(true, ca_certificates))),
        "VerifyClientCertIfGiven" => verified(false, warnings),
        "RequireAndVerifyClientCert" => verified(true, warnings),
        unknown => Err(Error::ClientAuthType(unknown.to_owned())),
    }
}

/// Verifies that the client has its certificate's key, and that a trusted CA issued the
/// certificate.
#[derive(Debug)]
struct Verifier {
    is_mandatory: bool,
    /// `None` accepts any certificate.
    trust_store: Option<TrustStore>,
    ca_subjects: Vec<DistinguishedName>,
}

impl Verifier {
    /// Still names the CAs, as Go does: clients choose their certificate by them.
    fn accept_any(is_mandatory: bool, ca_certificates: &[CertificateDer<'static>]) -> Self {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(ca_certificates.iter().cloned());
        Self { is_mandatory, trust_store: None, ca_subjects: store.subjects() }
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        match &self.trust_store {
            Some(authorities) => authorities.verify(leaf, intermediates, now, PeerRole::Client)?,
            None => drop(parse(leaf)?),
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        if is_parsable_by_webpki(certificate) {
            return verify_tls12_signature(message, certificate, signature, algorithms)
                .map_err(|error| rsa_size::refine_error(error, certificate));
        }
        let parsed = parse(certificate)?;
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, one scheme maps to several algorithms.
        let candidates =
            algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        let mut candidates = candidates.flat_map(|(_, candidates)| *candidates);
        let is_valid =
            candidates.any(|it| key.verify_signature(*it, message, signature.signature()).is_ok());
        match is_valid {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => {
                Err(rsa_size::refine_error(CertificateError::BadSignature.into(), certificate))
            }
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        if is_parsable_by_webpki(certificate) {
            return verify_tls13_signature(message, certificate, signature, algorithms)
                .map_err(|error| rsa_size::refine_error(error, certificate));
        }
        let parsed = parse(certificate)?;
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
            .map_err(|error| rsa_size::refine_error(error, certificate))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

/// Unlike Go, webpki parses neither X.509 v1 nor unknown critical extensions.
fn is_parsable_by_webpki(certificate: &CertificateDer<'_>) -> bool {
    ParsedCertificate::try_from(certificate).is_ok()
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    certificate::parse(certificate).map_err(|_| CertificateError::BadEncoding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_without_verification_name_the_authorities() {
        let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).expect("a CA");
        let authorities = [authority.cert.der().clone()];
        for mode in ["RequestClientCert", "RequireAnyClientCert"] {
            let settings =
                ClientAuth { client_auth_type: mode.to_owned(), ..ClientAuth::default() };
            let verifier =
                build_verifier(&settings, &authorities, &Arc::default(), &mut Vec::new());
            assert_eq!(verifier.expect(mode).root_hint_subjects().len(), 1, "{mode}");
        }
    }
}
