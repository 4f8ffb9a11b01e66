//! Loads the certificates of a configuration.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use config::dynamic::{GeneratedCertificate, TlsCertificate, TlsConfiguration, TlsStore};

use crate::certificate::{Digest, PemPair};
use crate::host_map::{canonical_name, parent_domain, wildcard_parent};
use crate::pem_source::PemSource;
use crate::{Certificate, DiagnosticSubject, Error, TlsDiagnostic};

use super::directory;
use super::index::CertificateIndex;
use super::loaded_files::{FilePairVersion, LoadedFiles};
use super::self_signed::SelfSignedCertificate;
use super::{CertificateStore, DefaultCertificate, Entry};

/// `now` is a Unix time.
pub(super) fn load(
    config: &TlsConfiguration,
    previous: Option<&Arc<CertificateStore>>,
    now: Duration,
) -> (Arc<CertificateStore>, Vec<TlsDiagnostic>) {
    let mut loader = Loader::new(previous.map(Arc::as_ref), now);
    let mut entries = Vec::with_capacity(config.certificates.len());
    for (position, configured) in config.certificates.iter().enumerate() {
        let subject = DiagnosticSubject::Certificate(position);
        let stores = &configured.stores;
        let is_in = |store: &str| stores.iter().any(|name| name == store);
        let (is_served, is_challenge) =
            (stores.is_empty() || is_in("default"), is_in("acme-tls/1"));
        if !is_served && !is_challenge {
            let message = "its stores are never used; only the store \"default\" is";
            loader.diagnostics.push(TlsDiagnostic::warning(subject.clone(), message));
        }
        let previous_files = loader.previous_by_path.keys().copied();
        let pairs = directory::list_cert_key_pairs(
            &configured.cert_file,
            &configured.key_file,
            previous_files,
        );
        if pairs.is_empty() {
            let message =
                format!("{}: there is no certificate in the directory", configured.cert_file);
            loader.diagnostics.push(TlsDiagnostic::warning(subject.clone(), message));
        }
        if !pairs.iter().any(|(cert_file, _)| *cert_file == configured.cert_file) {
            // Watch the directory for files that are added later.
            loader.files.insert(PathBuf::from(&configured.cert_file));
        }
        for (cert_file, key_file) in &pairs {
            if let Some(certificate) = loader.load(cert_file, key_file, &subject) {
                let cert_file = setting_path(cert_file);
                entries.push(Entry { position, cert_file, certificate, is_served, is_challenge });
            }
        }
    }
    let default_certificate = loader.load_default(config.stores.get("default"), &entries);

    let files: Vec<PathBuf> = std::mem::take(&mut loader.files).into_iter().collect();
    let mut problems = loader.diagnostics;
    let (served_index, duplicates) = build_index(&entries, |entry| entry.is_served);
    for entry in duplicates {
        let subject = DiagnosticSubject::Certificate(entries[entry].position);
        let names = entries[entry].certificate.info().server_names.join(", ");
        let message = format!("another certificate has the same names and is used: {names}");
        problems.push(TlsDiagnostic::warning(subject, message));
    }
    if let Some(previous) = previous
        && previous.has_same_contents(&entries, &default_certificate, &files)
    {
        *previous.loaded_files.lock().unwrap_or_else(PoisonError::into_inner) = loader.loaded_files;
        return (Arc::clone(previous), problems);
    }
    let (challenge_index, _) = build_index(&entries, |entry| entry.is_challenge);
    (
        Arc::new(CertificateStore {
            entries,
            default_certificate,
            served_index,
            challenge_index,
            files,
            loaded_files: Mutex::new(loader.loaded_files),
        }),
        problems,
    )
}

/// Returns the index, and the positions of the entries that are duplicates.
fn build_index(
    entries: &[Entry],
    is_included: impl Fn(&Entry) -> bool,
) -> (CertificateIndex, Vec<usize>) {
    let (positions, certificates): (Vec<usize>, Vec<&Arc<Certificate>>) = entries
        .iter()
        .enumerate()
        .filter(|(_, entry)| is_included(entry))
        .map(|(position, entry)| (position, &entry.certificate))
        .unzip();
    let (index, duplicates) = CertificateIndex::new(&certificates);
    (index, duplicates.into_iter().map(|duplicate| positions[duplicate]).collect())
}

/// Returns the path in a setting, or an empty string for inline PEM.
fn setting_path(setting: &str) -> Box<str> {
    PemSource::new(setting).path().map_or_else(Box::default, |_| setting.into())
}

struct Loader<'a> {
    /// The previous configuration's certificates, by digest.
    previous_by_digest: HashMap<&'a Digest, &'a Arc<Certificate>>,
    /// The same certificates, by path.
    previous_by_path: HashMap<&'a str, &'a Arc<Certificate>>,
    previous: Option<&'a CertificateStore>,
    now: Duration,
    loaded_files: LoadedFiles,
    files: BTreeSet<PathBuf>,
    diagnostics: Vec<TlsDiagnostic>,
}

impl<'a> Loader<'a> {
    fn new(previous: Option<&'a CertificateStore>, now: Duration) -> Self {
        let mut loader = Self {
            previous_by_digest: HashMap::new(),
            previous_by_path: HashMap::new(),
            previous,
            now,
            loaded_files: LoadedFiles::new(),
            files: BTreeSet::new(),
            diagnostics: Vec::new(),
        };
        let Some(previous) = previous else { return loader };
        if let DefaultCertificate::Configured { cert_file, certificate } =
            &previous.default_certificate
        {
            loader.add_previous(cert_file, certificate);
        }
        for entry in &previous.entries {
            loader.add_previous(&entry.cert_file, &entry.certificate);
        }
        loader
    }

    fn add_previous(&mut self, cert_file: &'a str, certificate: &'a Arc<Certificate>) {
        self.previous_by_digest.insert(certificate.digest(), certificate);
        if !cert_file.is_empty() {
            self.previous_by_path.insert(cert_file, certificate);
        }
    }

    fn load(
        &mut self,
        cert: &str,
        key: &str,
        subject: &DiagnosticSubject,
    ) -> Option<Arc<Certificate>> {
        for setting in [cert, key] {
            let path = PemSource::new(setting).path().filter(|path| !path.as_os_str().is_empty());
            self.files.extend(path.map(PathBuf::from));
        }
        match self.reuse_or_read(cert, key) {
            Ok(certificate) => Some(certificate),
            Err(error) => {
                let kept =
                    self.previous_by_path.get(&*setting_path(cert)).map(|kept| Arc::clone(kept));
                let outcome = match kept {
                    Some(_) => "the previous certificate stays in use",
                    None => "it is skipped",
                };
                let message = format!("{error}; {outcome}");
                self.diagnostics
                    .push(TlsDiagnostic::error(subject.clone(), message).with_cause(&error));
                kept
            }
        }
    }

    /// Reads files only if their metadata has changed, and parses only new content.
    fn reuse_or_read(&mut self, cert: &str, key: &str) -> Result<Arc<Certificate>, Error> {
        // Before the read, so that the next load sees a change in between.
        let version = FilePairVersion::read(cert, key, self.now);
        let unchanged = self.previous.zip(version.as_ref()).and_then(|(previous, version)| {
            let known = previous.loaded_files.lock().unwrap_or_else(PoisonError::into_inner);
            known.get(version).cloned()
        });
        let certificate = match unchanged {
            Some(certificate) => certificate,
            None => {
                let pair = PemPair::read(cert, key)?;
                match self.previous_by_digest.get(&pair.digest()) {
                    Some(known) => Arc::clone(known),
                    None => Arc::new(pair.parse()?),
                }
            }
        };
        self.loaded_files.extend(version.map(|version| (version, Arc::clone(&certificate))));
        Ok(certificate)
    }

    fn load_default(&mut self, store: Option<&TlsStore>, entries: &[Entry]) -> DefaultCertificate {
        let configured = store.and_then(|store| match store {
            TlsStore { default_certificate: Some(pair), .. } => self.default_from_files(pair),
            TlsStore { default_generated_cert: Some(order), .. } => {
                self.default_from_entries(order, entries)
            }
            _ => None,
        });
        configured.unwrap_or_else(|| match SelfSignedCertificate::shared() {
            Ok(generated) => DefaultCertificate::Generated(generated),
            Err(error) => {
                self.diagnostics.push(TlsDiagnostic::error(DiagnosticSubject::DefaultStore, error));
                DefaultCertificate::None
            }
        })
    }

    fn default_from_files(&mut self, pair: &TlsCertificate) -> Option<DefaultCertificate> {
        let certificate =
            self.load(&pair.cert_file, &pair.key_file, &DiagnosticSubject::DefaultStore)?;
        Some(DefaultCertificate::Configured {
            cert_file: setting_path(&pair.cert_file),
            certificate,
        })
    }

    /// Finds the default certificate by its names among those that a resolver delivered. As in
    /// Traefik, one with additional names matches too.
    fn default_from_entries(
        &mut self,
        order: &GeneratedCertificate,
        entries: &[Entry],
    ) -> Option<DefaultCertificate> {
        let mut names: Vec<String> = order
            .domain
            .iter()
            .flat_map(|domain| std::iter::once(&domain.main).chain(&domain.sans))
            .map(|name| canonical_name(name).into_owned())
            .filter(|name| !name.is_empty())
            .collect();
        names.sort_unstable();
        names.dedup();
        let served = || entries.iter().filter(|entry| entry.is_served).map(|e| &e.certificate);
        let has_all = |has: &[String]| names.iter().all(|name| has.binary_search(name).is_ok());
        let exact = served().filter(|certificate| certificate.info().server_names == names);
        let found = exact.min_by_key(|found| Reverse(found.info().not_after)).or_else(|| {
            served()
                .filter(|certificate| has_all(&certificate.info().server_names))
                .max_by(|a, b| a.info().server_names.cmp(&b.info().server_names))
        });
        let found = found.or_else(|| find_covering(served(), &names));
        match found {
            Some(certificate) if !names.is_empty() => Some(DefaultCertificate::Configured {
                cert_file: Box::default(),
                certificate: Arc::clone(certificate),
            }),
            _ => {
                let message = format!(
                    "defaultGeneratedCert: certificate resolver {:?} has not delivered a \
                     certificate for {} yet, a self-signed one is used",
                    order.resolver,
                    names.join(", ")
                );
                self.diagnostics
                    .push(TlsDiagnostic::warning(DiagnosticSubject::DefaultStore, message));
                None
            }
        }
    }
}

/// A resolver orders nothing for names that wildcards or several certificates already cover. In
/// that case, returns the certificate that covers the most of them.
fn find_covering<'a>(
    served: impl Iterator<Item = &'a Arc<Certificate>>,
    names: &[String],
) -> Option<&'a Arc<Certificate>> {
    let covers = |certificate: &Certificate, name: &str| {
        let mut own_names = certificate.info().server_names.iter();
        own_names.any(|own| own == name || wildcard_parent(own) == Some(parent_domain(name)))
    };
    let served: Vec<_> = served.collect();
    if !names.iter().all(|name| served.iter().any(|certificate| covers(certificate, name))) {
        return None;
    }
    served.into_iter().max_by_key(|certificate| {
        let covered = names.iter().filter(|name| covers(certificate, name)).count();
        (covered, certificate.info().not_after)
    })
}

impl CertificateStore {
    fn has_same_contents(
        &self,
        entries: &[Entry],
        default: &DefaultCertificate,
        files: &[PathBuf],
    ) -> bool {
        let is_same_default = match (&self.default_certificate, default) {
            (
                DefaultCertificate::Configured { cert_file: a, certificate: first },
                DefaultCertificate::Configured { cert_file: b, certificate: second },
            ) => a == b && Arc::ptr_eq(first, second),
            // There is one per process.
            (DefaultCertificate::Generated(_), DefaultCertificate::Generated(_)) => true,
            _ => false,
        };
        is_same_default
            && self.files == files
            && self.entries.len() == entries.len()
            && self.entries.iter().zip(entries).all(|(a, b)| {
                a.position == b.position
                    && a.cert_file == b.cert_file
                    && a.is_served == b.is_served
                    && a.is_challenge == b.is_challenge
                    && Arc::ptr_eq(&a.certificate, &b.certificate)
            })
    }
}
