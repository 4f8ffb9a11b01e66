//! Test helpers: a CA, temporary files, and in-memory handshakes.

use std::sync::Arc;

use config::dynamic::{CertificateAndStores, TlsCertificate};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};

/// A test CA.
pub(crate) struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key in PEM.
#[derive(Clone)]
pub(crate) struct TestCertificate {
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) der: Vec<u8>,
}

impl TestCa {
    pub(crate) fn new(name: &str) -> Self {
        Self::with_params(name, |_| {})
    }

    /// Creates a CA with modified certificate parameters.
    pub(crate) fn with_params(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = ca_params(name);
        change(&mut params);
        Self(CertifiedIssuer::self_signed(params, generate_key()).unwrap())
    }

    /// Creates an intermediate CA.
    pub(crate) fn issue_intermediate(&self, name: &str) -> Self {
        Self(CertifiedIssuer::signed_by(ca_params(name), generate_key(), &self.0).unwrap())
    }

    /// Creates a CA with the same key and another name.
    pub(crate) fn with_name(&self, name: &str) -> Self {
        let key = KeyPair::from_pem(&self.key_pem()).unwrap();
        Self(CertifiedIssuer::self_signed(ca_params(name), key).unwrap())
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(crate) fn key_pem(&self) -> String {
        self.0.key().serialize_pem()
    }

    /// Returns a revocation list in PEM that expires at the start of a year.
    pub(crate) fn issue_crl(&self, revoked: &[&str], year: i32) -> String {
        let entry = |pem: &&str| {
            let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            let serial = crate::certificate::parse(&der).unwrap().raw_serial().to_vec();
            rcgen::RevokedCertParams {
                serial_number: serial.into(),
                revocation_time: rcgen::date_time_ymd(2001, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }
        };
        let params = rcgen::CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2001, 1, 1),
            next_update: rcgen::date_time_ymd(year, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().pem().unwrap()
    }

    pub(crate) fn issue(&self, names: &[&str]) -> TestCertificate {
        self.sign(&params(names))
    }

    pub(crate) fn sign(&self, params: &CertificateParams) -> TestCertificate {
        let key = generate_key();
        TestCertificate::new(&params.signed_by(&key, &self.0).unwrap(), &key)
    }
}

impl TestCertificate {
    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        let der = certificate.der().to_vec();
        Self { certificate: certificate.pem(), key: key.serialize_pem(), der }
    }

    /// Creates a CA certificate that is used as a leaf, as `openssl req -x509` does.
    pub(crate) fn self_signed(names: &[&str]) -> Self {
        let mut params = params(names);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = generate_key();
        Self::new(&params.self_signed(&key).unwrap(), &key)
    }

    pub(crate) fn to_tls_certificate(&self) -> TlsCertificate {
        TlsCertificate { cert_file: self.certificate.clone(), key_file: self.key.clone() }
    }

    pub(crate) fn to_config_entry(&self) -> CertificateAndStores {
        config_entry(&self.certificate, &self.key)
    }
}

pub(crate) fn config_entry(cert_file: &str, key_file: &str) -> CertificateAndStores {
    CertificateAndStores {
        cert_file: cert_file.to_owned(),
        key_file: key_file.to_owned(),
        stores: Vec::new(),
    }
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = params(&[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Returns parameters without a common name. IP addresses become IP SANs.
pub(crate) fn params(names: &[&str]) -> CertificateParams {
    let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
}

pub(crate) fn generate_key() -> KeyPair {
    KeyPair::generate().unwrap()
}

/// Both ends after a handshake.
#[derive(Debug)]
pub(crate) struct ConnectionPair {
    pub(crate) client: ClientConnection,
    pub(crate) server: ServerConnection,
}

/// A handshake error, and the side that reported it.
#[derive(Debug, PartialEq)]
pub(crate) enum HandshakeError {
    AtClient(rustls::Error),
    AtServer(rustls::Error),
}

/// Runs a handshake to completion, including session tickets.
pub(crate) fn handshake(
    client: &Arc<ClientConfig>,
    name: &str,
    server: &Arc<ServerConfig>,
) -> Result<ConnectionPair, HandshakeError> {
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = ClientConnection::new(Arc::clone(client), name).unwrap();
    let mut server = ServerConnection::new(Arc::clone(server)).unwrap();
    while client.wants_write() || server.wants_write() {
        let mut wire = Vec::new();
        client.write_tls(&mut wire).unwrap();
        let mut input = wire.as_slice();
        while !input.is_empty() {
            server.read_tls(&mut input).unwrap();
            server.process_new_packets().map_err(HandshakeError::AtServer)?;
        }
        wire.clear();
        server.write_tls(&mut wire).unwrap();
        let mut input = wire.as_slice();
        while !input.is_empty() {
            client.read_tls(&mut input).unwrap();
            client.process_new_packets().map_err(HandshakeError::AtClient)?;
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(ConnectionPair { client, server })
}
