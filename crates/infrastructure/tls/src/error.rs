//! Errors in certificates, TLS options and transports.

use std::fmt;
use std::sync::Arc;

use config::FileError;
use rustls::{CertificateError, OtherError};
use util::shell;

use crate::RsaSizeError;

/// An error in the TLS configuration. Never includes PEM, which may be a private key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{label}: {source}")]
    Read { label: String, source: FileError },
    #[error("{label}: not valid PEM: {reason}")]
    Pem { label: String, reason: String },
    #[error("{label}: no certificate found{hint}")]
    NoCertificate { label: String, hint: &'static str },
    #[error("{label}: no private key found{hint}")]
    NoKey { label: String, hint: &'static str },
    #[error(
        "{0}: the private key is encrypted; decrypt it with openssl pkey -in {file} -out plain.key",
        file = shell::quote_path(.0)
    )]
    EncryptedKey(String),
    #[error(
        "{0} is a PKCS#12 store; convert it with openssl pkcs12 -in {file} -nodes -out both.pem",
        file = shell::quote_path(.0)
    )]
    Pkcs12(String),
    #[error("{label}: unable to parse certificate: {reason}")]
    Certificate { label: String, reason: String },
    #[error("{label}: unusable private key: {source}")]
    Key { label: String, source: rustls::Error },
    #[error("{label}: {source}")]
    KeySize { label: String, source: RsaSizeError },
    #[error("{key}: private key does not belong to {certificate}")]
    KeyMismatch { certificate: String, key: String },
    #[error("{0} is empty")]
    Empty(&'static str),
    #[error("invalid certificate(s) in {0}")]
    Authorities(String),
    #[error("invalid CipherSuite: {0}")]
    CipherSuite(String),
    #[error("invalid CurveID in curvePreferences: {0}")]
    Curve(String),
    #[error("curvePreferences: none of the curves is supported")]
    NoCurve,
    #[error("maxVersion: {0} is not supported, VersionTLS12 is the lowest")]
    MaxVersion(String),
    #[error("minVersion is above maxVersion")]
    VersionOrder,
    #[error("cipherSuites: none of them is supported, and maxVersion excludes TLS 1.3")]
    NoCipherSuite,
    #[error("invalid clientAuthType: {0}, CAFiles is required")]
    AuthoritiesRequired(String),
    #[error("unknown client auth type {0:?}")]
    ClientAuthType(String),
    #[error("crlFiles: {label}: {reason}")]
    RevocationList { label: String, reason: String },
    #[error(
        "crlFiles has no effect with clientAuthType {0}; set caFiles, and use \
         RequireAndVerifyClientCert or VerifyClientCertIfGiven"
    )]
    RevocationWithoutVerification(String),
    #[error("both TLS cert and key must be defined")]
    CertificateWithoutKey,
    #[error("peerCertSANs: type is {0:?}; use DNSName or URI")]
    SanType(String),
    #[error("SPIFFE is enabled for this transport, but not configured")]
    Spiffe,
    #[error("unable to generate the default certificate: {0}")]
    Generate(#[from] rcgen::Error),
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// Rejects a peer's certificate for a cause that rustls has no variant for.
pub(crate) fn certificate_rejection(cause: String) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(RejectionCause(cause)))).into()
}

/// Returns the cause of a rejected certificate, if this crate described it.
pub fn rejection_cause(error: &CertificateError) -> Option<&str> {
    match error {
        CertificateError::Revoked => Some("the certificate or one of its CAs is revoked"),
        CertificateError::Other(other) => {
            other.0.downcast_ref::<RejectionCause>().map(|cause| cause.0.as_str())
        }
        _ => None,
    }
}

/// Returns `true` if the peer presented a CA certificate as its own.
pub fn is_ca_used_as_leaf(error: &CertificateError) -> bool {
    let CertificateError::Other(other) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Describes a failed handshake. For a rejected certificate, the text starts with
/// [`INVALID_CERTIFICATE_PREFIX`].
pub fn handshake_error_text(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(error) = error else { return error.to_string() };
    let cause = rejection_cause(error).map_or_else(|| error.to_string(), str::to_owned);
    format!("{INVALID_CERTIFICATE_PREFIX}{cause}")
}

/// The start of [`handshake_error_text`] for a rejected certificate.
pub const INVALID_CERTIFICATE_PREFIX: &str = "invalid peer certificate: ";

#[derive(thiserror::Error)]
#[error("{0}")]
struct RejectionCause(String);

/// rustls displays foreign errors with `Debug`.
impl fmt::Debug for RejectionCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
