//! Signature verification keys. Each key type has a fixed set of algorithms, so a token's `alg`
//! header cannot cause algorithm confusion.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519,
    ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384,
    RSA_PSS_2048_8192_SHA512, VerificationAlgorithm,
};
use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use tls::RsaSizeError;
use x509_parser::oid_registry::{
    OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_NIST_EC_P521,
    OID_PKCS1_RSAENCRYPTION, OID_PKCS1_RSASSAPSS, OID_SIG_ED25519,
};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

use crate::jwt::JwtError;

/// An issuer's key set.
#[derive(Default)]
pub struct KeySet {
    keys: Vec<Key>,
    /// Hash that identifies this key set.
    fingerprint: Vec<u8>,
}

struct Key {
    id: Option<String>,
    /// The only permitted algorithm, if the JWK specifies `alg`.
    algorithm: Option<String>,
    /// The JWK's `issuer`, with which Microsoft Entra restricts a key to a tenant.
    issuer: Option<String>,
    material: Material,
}

enum Material {
    Secret(Vec<u8>),
    Public { algorithms: Algorithms, key: Vec<u8> },
}

type Algorithms = &'static [(&'static str, &'static (dyn VerificationAlgorithm + Sync))];

/// Error from parsing a key set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("invalid JWK set")]
    NoSet,
    #[error("no usable signing key")]
    Empty,
    #[error("no PEM public key or certificate found")]
    NoPem,
    #[error("unsupported key type")]
    Unknown,
    #[error(transparent)]
    RsaSize(RsaSizeError),
}

/// Maximum number of keys from one set to try per token.
const KEY_ATTEMPTS_MAX: usize = 16;

const RSA_ALGORITHMS: Algorithms = &[
    ("RS256", &RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &RSA_PSS_2048_8192_SHA256),
    ("PS384", &RSA_PSS_2048_8192_SHA384),
    ("PS512", &RSA_PSS_2048_8192_SHA512),
];
const P256_ALGORITHMS: Algorithms = &[("ES256", &ECDSA_P256_SHA256_FIXED)];
const P384_ALGORITHMS: Algorithms = &[("ES384", &ECDSA_P384_SHA384_FIXED)];
const P521_ALGORITHMS: Algorithms = &[("ES512", &ECDSA_P521_SHA512_FIXED)];
const EDDSA_ALGORITHMS: Algorithms = &[("EdDSA", &ED25519), ("Ed25519", &ED25519)];
const HMAC_ALGORITHMS: &[(&str, hmac::Algorithm)] =
    &[("HS256", hmac::HMAC_SHA256), ("HS384", hmac::HMAC_SHA384), ("HS512", hmac::HMAC_SHA512)];

impl KeySet {
    /// Parses a JWK set (RFC 7517), skipping non-signing keys and unsupported key types. Symmetric
    /// keys are accepted only if `with_secrets` is set, because a URL should never publish them.
    ///
    /// # Errors
    /// Fails if there is no usable key.
    pub fn from_jwks(text: &[u8], with_secrets: bool) -> Result<Self, KeySetError> {
        let set: Value = serde_json::from_slice(text).map_err(|_| KeySetError::NoSet)?;
        let one = std::slice::from_ref(&set);
        let keys = match set.get("keys") {
            Some(keys) => keys.as_array().ok_or(KeySetError::NoSet)?,
            None if set.get("kty").is_some() => one,
            None => return Err(KeySetError::NoSet),
        };
        let keys = keys.iter().filter_map(Key::from_jwk);
        let is_wanted = |key: &Key| with_secrets || matches!(key.material, Material::Public { .. });
        Self::new(keys.filter(is_wanted).collect(), text)
    }

    /// Parses PEM public keys and certificates.
    ///
    /// # Errors
    /// Fails if there is no key or a key is unusable.
    pub fn from_pem(text: &str) -> Result<Self, KeySetError> {
        let mut keys = Vec::new();
        for (label, content) in tls::decode_pem(text) {
            let material = match label {
                "PUBLIC KEY" => Material::from_spki(&content),
                "RSA PUBLIC KEY" => Material::from_public_key(RSA_ALGORITHMS, content),
                "CERTIFICATE" => extract_spki(&content).and_then(Material::from_spki),
                _ => continue,
            };
            let material = material.ok_or(KeySetError::Unknown)?;
            keys.push(Key { id: None, algorithm: None, issuer: None, material });
        }
        if keys.is_empty() {
            return Err(KeySetError::NoPem);
        }
        Self::new(keys, text.as_bytes())
    }

    /// Creates a key set from a shared HMAC secret.
    #[must_use]
    pub fn from_secret(secret: &[u8]) -> Self {
        let key = Key {
            id: None,
            algorithm: None,
            issuer: None,
            material: Material::Secret(secret.to_vec()),
        };
        Self { keys: vec![key], fingerprint: fingerprint(secret) }
    }

    fn new(keys: Vec<Key>, text: &[u8]) -> Result<Self, KeySetError> {
        // One usable key suffices: issuers keep retired keys in their sets.
        if keys.iter().any(|key| key.size_error().is_none()) {
            return Ok(Self { keys, fingerprint: fingerprint(text) });
        }
        Err(keys.iter().find_map(Key::size_error).map_or(KeySetError::Empty, KeySetError::RsaSize))
    }

    /// Appends the keys of another set.
    pub fn append(&mut self, mut others: Self) {
        self.keys.append(&mut others.keys);
        self.fingerprint.append(&mut others.fingerprint);
    }

    #[must_use]
    pub fn fingerprint(&self) -> &[u8] {
        &self.fingerprint
    }

    /// Verifies a signature. Returns the `issuer` property of the key, if it has one.
    ///
    /// # Errors
    /// Fails if no key with this ID and algorithm verifies the signature.
    pub fn verify(
        &self,
        id: Option<&str>,
        algorithm: &str,
        signed: &[u8],
        signature: &[u8],
    ) -> Result<Option<&str>, JwtError> {
        let is_named = |key: &&Key| match (id, &key.id) {
            (Some(id), Some(own)) => id == own,
            _ => true,
        };
        let mut refusal = JwtError::UnknownKey;
        let mut tries = 0;
        for key in self.keys.iter().filter(is_named) {
            let Some(verify) = key.verifier(algorithm) else {
                refusal = refusal.max(JwtError::Algorithm);
                continue;
            };
            if verify(signed, signature) {
                return Ok(key.issuer.as_deref());
            }
            refusal = JwtError::Signature;
            tries += 1;
            if tries == KEY_ATTEMPTS_MAX {
                break;
            }
        }
        Err(refusal)
    }
}

type Verifier<'k> = Box<dyn Fn(&[u8], &[u8]) -> bool + 'k>;

impl Key {
    fn size_error(&self) -> Option<RsaSizeError> {
        match &self.material {
            Material::Public { algorithms: [("RS256", _), ..], key } => {
                RsaSizeError::from_public_key(key)
            }
            _ => None,
        }
    }

    fn from_jwk(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        if text("use").is_some_and(|used| used != "sig") {
            return None;
        }
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let (modulus, exponent) = (bytes("n")?, bytes("e")?);
                let pkcs1 = yasna::construct_der(|writer| {
                    writer.write_sequence(|key| {
                        key.next().write_bigint_bytes(&modulus, true);
                        key.next().write_bigint_bytes(&exponent, true);
                    });
                });
                Material::from_public_key(RSA_ALGORITHMS, pkcs1)
            }
            ("EC", Some(curve)) => {
                let (algorithms, size) = match curve {
                    "P-256" => (P256_ALGORITHMS, 32),
                    "P-384" => (P384_ALGORITHMS, 48),
                    "P-521" => (P521_ALGORITHMS, 66),
                    _ => return None,
                };
                let padded = |name| {
                    let number = bytes(name)?;
                    let zeros = padding_len(size, number.len())?;
                    Some([vec![0; zeros], number].concat())
                };
                Material::from_public_key(
                    algorithms,
                    [vec![4], padded("x")?, padded("y")?].concat(),
                )
            }
            ("OKP", Some("Ed25519")) => Material::from_public_key(EDDSA_ALGORITHMS, bytes("x")?),
            ("oct", _) => Some(Material::Secret(bytes("k").filter(|key| !key.is_empty())?)),
            _ => None,
        }?;
        let owned = |name| text(name).map(str::to_owned);
        Some(Self { id: owned("kid"), algorithm: owned("alg"), issuer: owned("issuer"), material })
    }

    /// Returns `None` if the key does not permit this algorithm.
    fn verifier(&self, algorithm: &str) -> Option<Verifier<'_>> {
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm) {
            return None;
        }
        match &self.material {
            Material::Secret(secret) => {
                let (_, algorithm) = HMAC_ALGORITHMS.iter().find(|(name, _)| *name == algorithm)?;
                let key = hmac::Key::new(*algorithm, secret);
                Some(Box::new(move |signed, tag| hmac::verify(&key, signed, tag).is_ok()))
            }
            Material::Public { algorithms, key } => {
                let (_, algorithm) = algorithms.iter().find(|(name, _)| *name == algorithm)?;
                let key = ParsedPublicKey::new(*algorithm, key).ok()?;
                Some(Box::new(move |signed, signature| key.verify_sig(signed, signature).is_ok()))
            }
        }
    }
}

impl Material {
    /// Returns `None` if the key is malformed or too short.
    fn from_public_key(algorithms: Algorithms, key: Vec<u8>) -> Option<Self> {
        let (_, algorithm) = algorithms.first()?;
        ParsedPublicKey::new(*algorithm, &key).ok()?;
        Some(Self::Public { algorithms, key })
    }

    /// Parses a `SubjectPublicKeyInfo` (RFC 5280, 4.1.2.7).
    fn from_spki(spki: &[u8]) -> Option<Self> {
        let (_, spki) = SubjectPublicKeyInfo::from_der(spki).ok()?;
        let curve = spki.algorithm.parameters.as_ref().and_then(|it| it.as_oid().ok());
        let algorithms = match (&spki.algorithm.algorithm, curve) {
            (kind, _) if [OID_PKCS1_RSAENCRYPTION, OID_PKCS1_RSASSAPSS].contains(kind) => {
                RSA_ALGORITHMS
            }
            (kind, _) if *kind == OID_SIG_ED25519 => EDDSA_ALGORITHMS,
            (kind, _) if *kind != OID_KEY_TYPE_EC_PUBLIC_KEY => return None,
            (_, Some(curve)) if curve == OID_EC_P256 => P256_ALGORITHMS,
            (_, Some(curve)) if curve == OID_NIST_EC_P384 => P384_ALGORITHMS,
            (_, Some(curve)) if curve == OID_NIST_EC_P521 => P521_ALGORITHMS,
            _ => return None,
        };
        Self::from_public_key(algorithms, spki.subject_public_key.data.to_vec())
    }
}

fn padding_len(size: usize, length: usize) -> Option<usize> {
    size.checked_sub(length)
}

fn fingerprint(text: &[u8]) -> Vec<u8> {
    digest::digest(&digest::SHA256, text).as_ref().to_vec()
}

/// Extracts the `SubjectPublicKeyInfo` from a certificate (RFC 5280, 4.1).
fn extract_spki(certificate: &[u8]) -> Option<&[u8]> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.tbs_certificate.subject_pki.raw)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn arbitrary_key_input_does_not_panic(text in r#"[-A-Z {}"\[\]:,a-z\n]{0,80}"#, bytes: Vec<u8>) {
            let _ = (KeySet::from_pem(&text), KeySet::from_jwks(text.as_bytes(), true));
            let _ = (Material::from_spki(&bytes).is_some(), extract_spki(&bytes));
        }
    }

    #[test]
    fn jwks_without_signing_keys_is_rejected() {
        let read = |text: &str| KeySet::from_jwks(text.as_bytes(), false).err();
        assert_eq!(read("x"), Some(KeySetError::NoSet));
        assert_eq!(read("{}"), Some(KeySetError::NoSet));
        assert_eq!(read(r#"{"keys": []}"#), Some(KeySetError::Empty));
        assert_eq!(read(r#"{"keys": [{"kty": "oct", "k": "AAAA"}]}"#), Some(KeySetError::Empty));
        assert!(KeySet::from_jwks(br#"{"keys": [{"kty": "oct", "k": "AAAA"}]}"#, true).is_ok());
    }
}
