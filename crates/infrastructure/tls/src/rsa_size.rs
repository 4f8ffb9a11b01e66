//! Names RSA keys of an unsupported size, for which the crypto library reports only a parse error
//! or a bad signature.

use std::ops::RangeInclusive;

use rustls::pki_types::CertificateDer;
use x509_parser::der_parser::der::parse_der;

use crate::certificate::{KeyKind, parse};
use crate::error::certificate_rejection;
use crate::key_encoding::unwrap_pkcs8;

/// An RSA key that is too short or too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the RSA key is too {}: it has {bits} bits, and 2048 to 8192 are supported",
    self.short_or_long()
)]
pub struct RsaSizeError {
    bits: usize,
}

impl RsaSizeError {
    /// Returns the error for a PKCS#1 or PKCS#8 private key, if it is such an RSA key.
    pub fn from_private_key(der: &[u8]) -> Option<Self> {
        let (_, key) = parse_der(unwrap_pkcs8(der).unwrap_or(der)).ok()?;
        // PKCS#1 has a version and eight integers (RFC 8017, A.1.2).
        let numbers = key.as_sequence().ok().filter(|numbers| numbers.len() >= 9)?;
        Self::from_modulus(numbers[1].as_slice().ok()?)
    }

    /// Returns the error for a PKCS#1 public key.
    pub fn from_public_key(der: &[u8]) -> Option<Self> {
        let (_, key) = parse_der(der).ok()?;
        let modulus = key.as_sequence().ok()?.first()?.as_slice().ok()?;
        Self::from_modulus(modulus)
    }

    pub(crate) fn from_certificate(der: &CertificateDer<'_>) -> Option<Self> {
        let kind = KeyKind::from_spki(parse(der).ok()?.public_key());
        if let KeyKind::Rsa(bits) = kind { Self::from_bits(bits) } else { None }
    }

    /// Returns the error for a big-endian modulus, unless its size is supported.
    fn from_modulus(modulus: &[u8]) -> Option<Self> {
        Self::from_bits(modulus_bits(modulus))
    }

    fn from_bits(bits: usize) -> Option<Self> {
        (!SUPPORTED_BITS.contains(&bits)).then_some(Self { bits })
    }

    fn short_or_long(self) -> &'static str {
        if self.bits < *SUPPORTED_BITS.start() { "short" } else { "long" }
    }
}

/// Replaces the error of a failed verification if a peer's certificate has such a key.
pub(crate) fn refine_error(
    error: rustls::Error,
    certificate: &CertificateDer<'_>,
) -> rustls::Error {
    RsaSizeError::from_certificate(certificate)
        .map_or(error, |size| certificate_rejection(size.to_string()))
}

/// The leading zero that keeps a DER integer positive is not part of the key size.
pub(crate) fn modulus_bits(modulus: &[u8]) -> usize {
    let start = modulus.iter().position(|byte| *byte != 0);
    start.map_or(0, |start| (modulus.len() - start) * 8 - modulus[start].leading_zeros() as usize)
}

const SUPPORTED_BITS: RangeInclusive<usize> = 2048..=8192;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Certificate;

    #[test]
    fn rsa_1024_key_is_rejected_as_too_short() {
        let pem = include_str!("server/tests/data/rsa-1024.pem");
        let error = Certificate::load(pem, pem).unwrap_err().to_string();
        assert!(error.starts_with("inline PEM: the RSA key is too short: it has 1024 bits"));
    }

    #[test]
    fn only_rsa_keys_of_2048_to_8192_bits_are_accepted() {
        let sizes =
            [255, 256, 1024, 1025].map(|bytes| RsaSizeError::from_modulus(&vec![255; bytes]));
        let excess = sizes.map(|size| size.map(RsaSizeError::short_or_long));
        assert_eq!(excess, [Some("short"), None, None, Some("long")]);
        assert_eq!(
            RsaSizeError::from_private_key(&crate::testing::generate_key().serialize_der()),
            None
        );
    }
}
