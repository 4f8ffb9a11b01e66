//! The self-signed fallback certificate, generated once per process.

use std::sync::{Arc, OnceLock, mpsc};
use std::thread;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair,
    PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, RsaKeySize, date_time_ymd,
};
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use util::hex;

use crate::certificate::{Certificate, Digest, KeyPairError};
use crate::session_tickets::shared_ticket_seed;
use crate::{Error, init_thread_rng};

/// A self-signed certificate.
///
/// Traefik: RSA-2048, valid for a year, regenerated at each reload. This one is ECDSA P-256, which
/// signs thirty times faster, never expires and survives reloads. An RSA variant serves clients or
/// options that only accept RSA.
#[derive(Debug)]
pub(super) struct SelfSignedCertificate {
    pub(super) certificate: Arc<Certificate>,
    rsa_variant: Arc<OnceLock<Certificate>>,
}

impl SelfSignedCertificate {
    /// Returns the certificate of this process.
    pub(super) fn shared() -> Result<&'static Self, Error> {
        static SHARED: OnceLock<SelfSignedCertificate> = OnceLock::new();
        if let Some(shared) = SHARED.get() {
            return Ok(shared);
        }
        let generated = Self::new()?;
        Ok(SHARED.get_or_init(|| generated))
    }

    /// The RSA variant takes about 100 ms, so it is generated in the background. Until then, the
    /// few clients that need it are rejected.
    fn new() -> Result<Self, Error> {
        let certificate = generate_certificate(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)?;
        let rsa_variant = Arc::new(OnceLock::new());
        let slot = Arc::clone(&rsa_variant);
        let (begins, has_begun) = mpsc::channel::<()>();
        let generate = move || {
            init_thread_rng();
            drop(begins);
            let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048);
            if let Ok(twin) = key.map_err(Error::from).and_then(generate_certificate) {
                slot.get_or_init(|| twin);
            }
        };
        // If no thread can be spawned, there is no RSA variant.
        drop(thread::Builder::new().name("default-certificate".to_owned()).spawn(generate));
        // The thread is never joined, and the process may exit immediately, as `check` does.
        let _ = has_begun.recv();
        Ok(Self { certificate: Arc::new(certificate), rsa_variant })
    }

    /// Returns the variant that a client with these signature schemes can verify.
    pub(super) fn key_for_schemes(&self, schemes: &[SignatureScheme]) -> &Arc<CertifiedKey> {
        if schemes.contains(&SignatureScheme::ECDSA_NISTP256_SHA256) {
            return self.certificate.certified_key();
        }
        self.rsa_variant.get().unwrap_or(&self.certificate).certified_key()
    }

    #[cfg(test)]
    pub(super) fn wait_for_rsa_variant(&self) -> &Certificate {
        self.rsa_variant.wait()
    }
}

fn generate_certificate(key: KeyPair) -> Result<Certificate, Error> {
    let mut own = [0; 32];
    rand::fill(&mut own).map_err(|_| rcgen::Error::RingUnspecified)?;
    // Nodes of a cluster recognize each other by this name.
    if let Some(seed) = shared_ticket_seed() {
        own.copy_from_slice(digest(&SHA256, &[&seed[..], NAME_LABEL].concat()).as_ref());
    }
    let name = hex::encode(&own);
    let (first, second) = name.split_at(32);

    let mut params =
        CertificateParams::new(vec![format!("{first}.{second}{GENERATED_NAME_SUFFIX}")])?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Ferrovia");
    // Traefik's name, which monitoring and runbooks look for.
    params.distinguished_name.push(DnType::CommonName, "TRAEFIK DEFAULT CERT");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.not_before = date_time_ymd(2025, 1, 1);
    // "No well-defined expiration date": RFC 5280 section 4.1.2.5.
    params.not_after = date_time_ymd(9999, 12, 31);
    let certificate = params.self_signed(&key)?;
    let chain = vec![certificate.der().clone()];
    let key = PrivateKeyDer::try_from(key.serialize_der())
        .map_err(|_| Error::NoKey { label: ERROR_LABEL.to_owned(), hint: "" })?;
    Certificate::new(chain, key, Digest::default()).map_err(|fault| match fault {
        KeyPairError::Certificate(reason) => {
            Error::Certificate { label: ERROR_LABEL.to_owned(), reason }
        }
        KeyPairError::Key(source) => Error::Key { label: ERROR_LABEL.to_owned(), source },
        KeyPairError::Mismatch => {
            Error::KeyMismatch { certificate: ERROR_LABEL.to_owned(), key: ERROR_LABEL.to_owned() }
        }
    })
}

/// The suffix of a generated certificate's DNS name.
pub(crate) const GENERATED_NAME_SUFFIX: &str = ".ferrovia.default";
const NAME_LABEL: &[u8] = b"default certificate";
const ERROR_LABEL: &str = "generated certificate";
