//! A certificate with its private key, and its metadata.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use aws_lc_rs::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::CertifiedKey;
use util::hex;
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;
use x509_parser::x509::{AttributeTypeAndValue, SubjectPublicKeyInfo, X509Name};

use crate::algorithms::PROVIDER;
use crate::host_map::canonical_name;
use crate::pem_source::{PemSource, contains};
use crate::rsa_size::{RsaSizeError, modulus_bits};
use crate::subject::attribute_text;
use crate::{ChainValidation, Error};

/// A certificate chain with a matching private key.
#[derive(Debug)]
pub struct Certificate {
    certified_key: Arc<CertifiedKey>,
    /// The same key and chain with a stapled OCSP response.
    stapled_key: ArcSwapOption<CertifiedKey>,
    info: CertificateInfo,
    pub(crate) validation: OnceLock<Box<ChainValidation>>,
    /// A digest of the chain and key PEM, to detect unchanged certificates.
    digest: Digest,
}

/// Certificate metadata for the API, metrics and logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    pub common_name: String,
    /// DNS names and IP addresses, in the certificate's order.
    pub sans: Vec<String>,
    /// Common name, DNS names and IP addresses, lowercased, sorted and deduplicated. Traefik
    /// matches server names against these.
    pub server_names: Vec<String>,
    pub issuer: String,
    /// The issuer's organization, common name and country. Missing ones are empty.
    pub issuer_name: DistinguishedNameParts,
    pub subject_name: DistinguishedNameParts,
    /// The X.509 version, 1 to 3.
    pub version: u32,
    /// The serial number, in decimal.
    pub serial: String,
    /// Unix seconds.
    pub not_before: i64,
    /// Unix seconds.
    pub not_after: i64,
    /// SHA-256 of the certificate, in lowercase hex.
    pub fingerprint: String,
    /// SHA-256 of the DER public key, in lowercase hex.
    pub public_key_fingerprint: String,
    pub key_kind: KeyKind,
    /// Go's name, such as `ECDSA-SHA256`. Empty for an algorithm that TLS does not use.
    pub signature_algorithm: &'static str,
}

/// Attributes of a certificate's subject or issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DistinguishedNameParts {
    pub organization: String,
    pub common_name: String,
    pub country: String,
}

/// The type of a public key, and its size in bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    Rsa(usize),
    Ecdsa(usize),
    Other,
}

/// SHA-256.
pub(crate) type Digest = [u8; 32];

/// The unparsed contents of a certificate and its key.
pub(crate) struct PemPair<'a> {
    certificate: PemSource<'a>,
    key: PemSource<'a>,
    certificate_pem: std::borrow::Cow<'a, [u8]>,
    key_pem: std::borrow::Cow<'a, [u8]>,
}

impl<'a> PemPair<'a> {
    pub(crate) fn read(certificate: &'a str, key: &'a str) -> Result<Self, Error> {
        if certificate.is_empty() {
            return Err(Error::Empty("certFile"));
        }
        if key.is_empty() {
            return Err(Error::Empty("keyFile"));
        }
        let (certificate, key) = (PemSource::new(certificate), PemSource::new(key));
        let (certificate_pem, key_pem) = (certificate.read()?, key.read()?);
        Ok(Self { certificate, key, certificate_pem, key_pem })
    }

    /// Returns a digest of the contents.
    pub(crate) fn digest(&self) -> Digest {
        let mut both = sha256(&self.certificate_pem).to_vec();
        both.extend(sha256(&self.key_pem));
        sha256(&both)
    }

    /// Returns `true` if the certificate and key files are swapped.
    fn is_swapped(&self) -> bool {
        let (certificate, key) = (&self.certificate_pem, &self.key_pem);
        contains(certificate, PRIVATE_KEY_MARKER)
            && !contains(certificate, CERTIFICATE_MARKER)
            && contains(key, CERTIFICATE_MARKER)
            && !contains(key, PRIVATE_KEY_MARKER)
    }

    pub(crate) fn parse(&self) -> Result<Certificate, Error> {
        let (mut certificate, mut key) = (&self.certificate_pem, &self.key_pem);
        if self.is_swapped() {
            std::mem::swap(&mut certificate, &mut key);
        }
        let chain = self.certificate.parse_certificates(certificate)?;
        let key = self.key.parse_key(key)?;
        if let Some(source) = RsaSizeError::from_private_key(key.secret_der()) {
            return Err(Error::KeySize { label: self.key.label(), source });
        }
        let label = || self.certificate.label();
        Certificate::new(chain, key, self.digest()).map_err(|fault| match fault {
            KeyPairError::Certificate(reason) => Error::Certificate { label: label(), reason },
            KeyPairError::Key(source) => Error::Key { label: self.key.label(), source },
            KeyPairError::Mismatch => {
                Error::KeyMismatch { certificate: label(), key: self.key.label() }
            }
        })
    }
}

const PRIVATE_KEY_MARKER: &[u8] = b"PRIVATE KEY-----";
const CERTIFICATE_MARKER: &[u8] = b"BEGIN CERTIFICATE-----";

/// Orders a chain: first the leaf that matches the key, then each issuer. Files may have any order,
/// but many clients require this one.
fn order_chain(
    chain: Vec<CertificateDer<'static>>,
    public_key: &[u8],
) -> Vec<CertificateDer<'static>> {
    let is_leaf = |certificate: &CertificateDer<'_>| {
        parse(certificate).is_ok_and(|parsed| parsed.public_key().raw == public_key)
    };
    let Some(leaf) = chain.iter().position(is_leaf) else { return chain };
    let mut rest = chain;
    let mut ordered = vec![rest.remove(leaf)];
    while let Some(last) = ordered.last().and_then(|last| parse(last).ok()) {
        let issuer = last.issuer().as_raw().to_vec();
        let is_issuer = |certificate: &CertificateDer<'_>| {
            parse(certificate).is_ok_and(|parsed| parsed.subject().as_raw() == issuer)
        };
        let Some(next) = rest.iter().position(is_issuer) else { break };
        ordered.push(rest.remove(next));
    }
    ordered.extend(rest);
    ordered
}

/// An error in a chain or its key.
#[derive(Debug)]
pub(crate) enum KeyPairError {
    Certificate(String),
    Key(rustls::Error),
    Mismatch,
}

impl Certificate {
    /// Loads a certificate and its key from files or inline PEM.
    ///
    /// # Errors
    /// Fails if either cannot be read, or if they do not match.
    pub fn load(certificate: &str, key: &str) -> Result<Self, Error> {
        PemPair::read(certificate, key)?.parse()
    }

    pub(crate) fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        digest: Digest,
    ) -> Result<Self, KeyPairError> {
        let first =
            chain.first().ok_or_else(|| KeyPairError::Certificate("empty chain".to_owned()))?;
        parse(first).map_err(KeyPairError::Certificate)?;
        let key = PROVIDER.key_provider.load_private_key(key).map_err(KeyPairError::Key)?;
        let chain = match key.public_key() {
            Some(public_key) if chain.len() > 1 => order_chain(chain, public_key.as_ref()),
            _ => chain,
        };
        let leaf = &chain[0];
        let parsed = parse(leaf).map_err(KeyPairError::Certificate)?;
        let info = CertificateInfo::new(&parsed, leaf);
        // Not `CertifiedKey::keys_match`: webpki rejects X.509 v1, which clients may still accept.
        if key.public_key().is_some_and(|key| key.as_ref() != parsed.public_key().raw) {
            return Err(KeyPairError::Mismatch);
        }
        let key = Arc::new(CertifiedKey::new(chain, key));
        Ok(Self {
            certified_key: key,
            stapled_key: ArcSwapOption::empty(),
            info,
            validation: OnceLock::new(),
            digest,
        })
    }

    /// Returns the certificate's metadata.
    pub fn info(&self) -> &CertificateInfo {
        &self.info
    }

    /// Returns the chain in DER, leaf first.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified_key.cert
    }

    pub(crate) fn certified_key(&self) -> &Arc<CertifiedKey> {
        &self.certified_key
    }

    /// Returns the key and chain to serve, with the OCSP staple if there is one.
    pub(crate) fn served_key(&self) -> Arc<CertifiedKey> {
        self.stapled_key.load_full().unwrap_or_else(|| Arc::clone(&self.certified_key))
    }

    /// Sets or clears the stapled OCSP response.
    pub fn set_ocsp_staple(&self, response: Option<&[u8]>) {
        let current = self.stapled_key.load();
        if current.as_ref().and_then(|current| current.ocsp.as_deref()) != response {
            let stapled = response.map(|response| {
                Arc::new(CertifiedKey {
                    ocsp: Some(response.to_vec()),
                    ..CertifiedKey::clone(&self.certified_key)
                })
            });
            self.stapled_key.store(stapled);
        }
    }

    pub(crate) fn digest(&self) -> &Digest {
        &self.digest
    }
}

impl CertificateInfo {
    pub(crate) fn new(parsed: &X509Certificate<'_>, leaf: &CertificateDer<'_>) -> Self {
        let subject_name = DistinguishedNameParts::new(parsed.subject());
        let common_name = subject_name.common_name.clone();
        let sans: Vec<String> = parsed
            .subject_alternative_name()
            .ok()
            .flatten()
            .map(|extension| extension.value.general_names.as_slice())
            .unwrap_or_default()
            .iter()
            .filter_map(|name| match name {
                GeneralName::DNSName(name) => Some((*name).to_owned()),
                GeneralName::IPAddress(bytes) => ip_from_bytes(bytes).map(|ip| ip.to_string()),
                _ => None,
            })
            .collect();
        let mut server_names: Vec<String> = std::iter::once(&common_name)
            .chain(&sans)
            .map(|name| canonical_name(name).into_owned())
            .filter(|name| !name.is_empty())
            .collect();
        server_names.sort_unstable();
        server_names.dedup();
        Self {
            common_name,
            sans,
            server_names,
            issuer: parsed.issuer().to_string(),
            issuer_name: DistinguishedNameParts::new(parsed.issuer()),
            subject_name,
            version: parsed.version().0.saturating_add(1),
            serial: parsed.tbs_certificate.serial.to_string(),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            fingerprint: hex::encode(&sha256(leaf)),
            public_key_fingerprint: hex::encode(&sha256(parsed.public_key().raw)),
            key_kind: KeyKind::from_spki(parsed.public_key()),
            signature_algorithm: signature_algorithm(parsed),
        }
    }
}

impl DistinguishedNameParts {
    fn new(name: &X509Name<'_>) -> Self {
        let text = |value: Option<&AttributeTypeAndValue<'_>>| {
            value.and_then(attribute_text).unwrap_or_default().into_owned()
        };
        Self {
            organization: text(name.iter_organization().next()),
            common_name: text(name.iter_common_name().next()),
            country: text(name.iter_country().next()),
        }
    }
}

impl KeyKind {
    pub(crate) fn from_spki(key: &SubjectPublicKeyInfo<'_>) -> Self {
        match key.parsed() {
            Ok(PublicKey::RSA(key)) => Self::Rsa(modulus_bits(key.modulus)),
            Ok(PublicKey::EC(_)) => {
                let curve = key.algorithm.parameters.as_ref().and_then(|any| any.as_oid().ok());
                let curve = curve.map(|oid| oid.to_id_string()).unwrap_or_default();
                match curve.as_str() {
                    "1.3.132.0.33" => Self::Ecdsa(224),
                    "1.2.840.10045.3.1.7" => Self::Ecdsa(256),
                    "1.3.132.0.34" => Self::Ecdsa(384),
                    "1.3.132.0.35" => Self::Ecdsa(521),
                    _ => Self::Other,
                }
            }
            _ => Self::Other,
        }
    }
}

/// Returns Go's name for a certificate's signature algorithm.
fn signature_algorithm(parsed: &X509Certificate<'_>) -> &'static str {
    match parsed.signature_algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.5" => "SHA1-RSA",
        "1.2.840.113549.1.1.11" => "SHA256-RSA",
        "1.2.840.113549.1.1.12" => "SHA384-RSA",
        "1.2.840.113549.1.1.13" => "SHA512-RSA",
        "1.2.840.113549.1.1.10" => pss_algorithm(parsed),
        "1.2.840.10045.4.1" => "ECDSA-SHA1",
        "1.2.840.10045.4.3.2" => "ECDSA-SHA256",
        "1.2.840.10045.4.3.3" => "ECDSA-SHA384",
        "1.2.840.10045.4.3.4" => "ECDSA-SHA512",
        "1.3.101.112" => "Ed25519",
        _ => "",
    }
}

/// RSASSA-PSS specifies its digest in its parameters (RFC 4055, 3.1).
fn pss_algorithm(parsed: &X509Certificate<'_>) -> &'static str {
    let Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) =
        SignatureAlgorithm::try_from(&parsed.signature_algorithm)
    else {
        return "";
    };
    match parameters.hash_algorithm_oid().to_id_string().as_str() {
        "2.16.840.1.101.3.4.2.1" => "SHA256-RSAPSS",
        "2.16.840.1.101.3.4.2.2" => "SHA384-RSAPSS",
        "2.16.840.1.101.3.4.2.3" => "SHA512-RSAPSS",
        _ => "",
    }
}

pub(crate) fn parse<'a>(leaf: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, String> {
    match X509Certificate::from_der(leaf) {
        Ok((_, parsed)) => Ok(parsed),
        Err(error) => Err(error.to_string()),
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> Digest {
    let mut output = Digest::default();
    output.copy_from_slice(digest(&SHA256, bytes).as_ref());
    output
}

fn ip_from_bytes(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(|bytes| Ipv4Addr::from(bytes).into())
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(|bytes| Ipv6Addr::from(bytes).into()))
        .ok()
}

/// Returns `true` if the key of `signer` signed `message` with a supported algorithm.
pub(crate) fn is_valid_signature(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    let mut algorithms = PROVIDER.signature_verification_algorithms.all.iter();
    algorithms.any(|it| key.verify_signature(*it, message, signature).is_ok())
}
