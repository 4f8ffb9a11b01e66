//! The certificate store of one configuration.

mod directory;
mod index;
mod load;
mod loaded_files;
mod self_signed;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use config::dynamic::TlsConfiguration;
use rustls::SignatureScheme;
use rustls::sign::CertifiedKey;

use crate::host_map::{canonical_name, parse_reverse_dns_name};
use crate::{Certificate, TlsDiagnostic};

use self::index::CertificateIndex;
use self::loaded_files::LoadedFiles;
pub(crate) use self::self_signed::GENERATED_NAME_SUFFIX;
use self::self_signed::SelfSignedCertificate;

/// The organization in the subjects of a local CA.
pub const LOCAL_CA_ORGANIZATION: &str = "Ferrovia local CA";

/// The certificate store shared by all TLS options of a snapshot. Immutable.
///
/// A server name matches a certificate with that name, or with its first label replaced by `*`.
/// Common names match too. [`index`] chooses between several matches.
#[derive(Debug)]
pub struct CertificateStore {
    /// In configuration order, without those that failed to load.
    entries: Vec<Entry>,
    default_certificate: DefaultCertificate,
    served_index: CertificateIndex,
    /// The `acme-tls/1` store: TLS-ALPN-01 challenge certificates (RFC 8737).
    challenge_index: CertificateIndex,
    files: Vec<PathBuf>,
    /// Only for the next load, which replaces it if it returns this store again.
    loaded_files: Mutex<LoadedFiles>,
}

/// A configured certificate.
#[derive(Debug)]
struct Entry {
    /// The index in `tls.certificates`.
    position: usize,
    /// The path, empty for inline PEM.
    cert_file: Box<str>,
    certificate: Arc<Certificate>,
    is_served: bool,
    is_challenge: bool,
}

/// The certificate for server names that match no other.
#[derive(Debug)]
enum DefaultCertificate {
    Configured {
        /// The path. Empty for inline PEM, or if the certificate is one of the entries.
        cert_file: Box<str>,
        certificate: Arc<Certificate>,
    },
    Generated(&'static SelfSignedCertificate),
    /// Generating the fallback certificate failed.
    None,
}

impl CertificateStore {
    /// Loads all certificates of a configuration.
    ///
    /// Unchanged certificates are reused from `previous` without parsing, and their files are not
    /// read. If nothing changed, `previous` itself is returned. A file that became unusable keeps
    /// its last known good certificate. Takes linear time, and blocks on the file system.
    pub fn load(
        config: &TlsConfiguration,
        previous: Option<&Arc<Self>>,
    ) -> (Arc<Self>, Vec<TlsDiagnostic>) {
        load::load(config, previous, SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
    }

    /// Returns the certificates that are served by name, in configuration order. Includes
    /// duplicates, but not the default certificate.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Certificate>> {
        self.entries.iter().filter(|entry| entry.is_served).map(|entry| &entry.certificate)
    }

    /// Returns the configured certificates that may be served, the default one last, each with its
    /// path. The path is empty for inline PEM. The generated certificate is omitted.
    pub fn iter_with_paths(&self) -> impl Iterator<Item = (&Arc<Certificate>, &str)> {
        let served = self.entries.iter().filter(|entry| entry.is_served);
        let default = match &self.default_certificate {
            DefaultCertificate::Configured { cert_file, certificate } => {
                Some((certificate, &**cert_file))
            }
            DefaultCertificate::Generated(_) | DefaultCertificate::None => None,
        };
        served.map(|entry| (&entry.certificate, &*entry.cert_file)).chain(default)
    }

    /// Returns the certificates that are served by name, with their positions in the configuration.
    pub fn iter_with_positions(&self) -> impl Iterator<Item = (usize, &Arc<Certificate>)> {
        let served = self.entries.iter().filter(|entry| entry.is_served);
        served.map(|entry| (entry.position, &entry.certificate))
    }

    /// Returns the default certificate, if one is configured.
    pub fn configured_default(&self) -> Option<&Arc<Certificate>> {
        match &self.default_certificate {
            DefaultCertificate::Configured { certificate, .. } => Some(certificate),
            DefaultCertificate::Generated(_) | DefaultCertificate::None => None,
        }
    }

    /// Returns the files to watch: all configured paths, readable or not.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Finds the certificate for a server name. `None` means that the default certificate applies.
    pub fn find(&self, server_name: &str) -> Option<&Arc<Certificate>> {
        self.served_index.find(&canonical_name(server_name))
    }

    /// Like `find`, preferring a certificate that fits the client's signature schemes. Takes a
    /// canonical name.
    pub(crate) fn find_for_schemes(
        &self,
        server_name: &str,
        schemes: &[SignatureScheme],
    ) -> Option<&Arc<Certificate>> {
        self.served_index.find_for_schemes(server_name, schemes)
    }

    /// Finds the certificate for clients that connect to this address without SNI.
    pub fn find_by_ip(&self, local_ip: IpAddr) -> Option<&Arc<Certificate>> {
        let found = self.served_index.find_by_ip(local_ip)?;
        // Behind NAT, clients of another address arrive at this one too.
        let covers_it = |all: &&Arc<Certificate>| {
            index::is_local_ip_certificate(found)
                && found.info().sans.iter().all(|name| all.info().sans.contains(name))
                && found.info().issuer == all.info().issuer
        };
        Some(self.ip_fallback().filter(covers_it).unwrap_or(found))
    }

    /// Returns the local CA's certificate for all its IP addresses, which replaces the self-signed
    /// one for clients without SNI. Behind NAT, the local address is not the one that they expect.
    pub(crate) fn ip_fallback(&self) -> Option<&Arc<Certificate>> {
        self.served_index.ip_fallback.as_ref().filter(|_| self.configured_default().is_none())
    }

    /// Returns the default certificate.
    pub fn default_certificate(&self) -> Option<&Arc<Certificate>> {
        match &self.default_certificate {
            DefaultCertificate::Configured { certificate, .. } => Some(certificate),
            DefaultCertificate::Generated(generated) => Some(&generated.certificate),
            DefaultCertificate::None => None,
        }
    }

    /// Returns `true` if a certificate other than the default one matches a canonical name.
    pub(crate) fn has_certificate(&self, name: &str) -> bool {
        self.served_index.find(name).is_some() || self.find_challenge(name).is_some()
    }

    /// Returns the names that have a TLS-ALPN-01 challenge certificate.
    pub fn challenge_names(&self) -> Vec<String> {
        let challenges = self.entries.iter().filter(|entry| entry.is_challenge);
        challenges.flat_map(|entry| entry.certificate.info().server_names.clone()).collect()
    }

    /// Returns `true` if there is a TLS-ALPN-01 challenge certificate for `name`.
    pub fn has_challenge_certificate(&self, name: &str) -> bool {
        self.find_challenge(&canonical_name(name)).is_some()
    }

    /// Finds the TLS-ALPN-01 challenge certificate for a canonical name.
    pub(crate) fn find_challenge(&self, name: &str) -> Option<&Arc<Certificate>> {
        let address = || self.challenge_index.find(&parse_reverse_dns_name(name)?.to_string());
        self.challenge_index.find(name).or_else(address)
    }

    /// Returns the default certificate in a variant that the client can verify.
    pub(crate) fn default_key(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        match &self.default_certificate {
            DefaultCertificate::Configured { certificate, .. } => Some(certificate.served_key()),
            DefaultCertificate::Generated(generated) => {
                Some(Arc::clone(generated.key_for_schemes(schemes)))
            }
            DefaultCertificate::None => None,
        }
    }
}
