//! Certificate files, one per domain: `<first two digits of the hash>/<hash>.json`. The hash is the
//! SHA-256 of the domain, so other programs can find and write the files. The files of additional
//! domains point to the main domain.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use config::Diagnostic;
use routing::punycode;
use serde::Deserialize;
use serde_json::{Value, json};
use util::{hex, unix_seconds};

use super::acme_json_schema::{StoredCertificate, normalize_certificate_keys};
use super::index::{DAY, IndexEntry, NEVER, RenewalIndex, UNSAVED, to_u32_seconds};
use super::{ConfirmedClock, IssuedCertificate, safe_write, write_failure};
use crate::environment;
use crate::schedule::default_renewal_time;
use crate::x509_and_csr::covers;

/// The certificate files in a directory. Any thread may read them, and one thread writes.
pub(crate) struct CertificateFiles {
    root: PathBuf,
    pub(crate) index: RenewalIndex,
    pub(super) clock: Arc<ConfirmedClock>,
    /// The files that could not be written. Reads see them as if they had been.
    unsaved: Mutex<BTreeMap<DomainHash, UnsavedFile>>,
}

struct UnsavedFile {
    bytes: Vec<u8>,
    failure: Diagnostic,
}

/// The SHA-256 hash of a domain, which locates its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DomainHash(pub(super) [u8; 32]);

/// The content of a certificate file.
pub(super) enum CertificateFileContent {
    Certificate(Box<IssuedCertificate>),
    /// A pointer to the file of this domain.
    Elsewhere(String),
}

impl DomainHash {
    /// Hashes `name`, which may be in any case and internationalized.
    pub(crate) fn from_domain(name: &str) -> Self {
        let name = punycode::to_ascii(name.trim_end_matches('.'));
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, name.as_bytes()).as_ref());
        Self(hash)
    }

    /// Parses a file name. Returns `None` for unrelated files.
    pub(super) fn from_file_name(name: &str) -> Option<Self> {
        Self::from_hex(name.strip_suffix(EXTENSION)?)
    }

    /// Parses a hex-encoded hash.
    pub(crate) fn from_hex(hash: &str) -> Option<Self> {
        hex::decode(hash)?.try_into().ok().map(Self)
    }

    /// Returns the hash in hexadecimal.
    pub(crate) fn hex(&self) -> String {
        hex::encode(&self.0)
    }

    /// Returns the hash as two integers.
    pub(crate) fn u128_pair(&self) -> [u128; 2] {
        let (halves, _) = self.0.as_chunks();
        [0, 1].map(|half| halves.get(half).map_or(0, |bytes| u128::from_be_bytes(*bytes)))
    }

    pub(super) fn path(&self, root: &Path) -> PathBuf {
        let hash = self.hex();
        root.join(&hash[..2]).join(hash + EXTENSION)
    }
}

impl CertificateFiles {
    /// Loads the index. Nothing is created until the first write.
    pub(crate) fn open(root: &Path) -> Self {
        let index = RenewalIndex::open(root);
        let clock = ConfirmedClock::new(index.last_change()).into();
        Self { root: root.to_owned(), index, clock, unsaved: Mutex::default() }
    }

    #[cfg(test)]
    pub(super) fn path(&self, name: &str) -> PathBuf {
        DomainHash::from_domain(name).path(&self.root)
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns `true` if there may be a certificate for `name`. Uses only the index.
    pub(crate) fn may_contain(&self, name: &str) -> bool {
        self.index.may_contain(&DomainHash::from_domain(name))
            || covering_wildcard(name)
                .is_some_and(|name| self.index.may_contain(&DomainHash::from_domain(&name)))
    }

    /// Records that a client requested `name`.
    pub(crate) fn record_access(&self, name: &str) {
        if !self.index.record_access(&DomainHash::from_domain(name))
            && let Some(wildcard) = covering_wildcard(name)
        {
            self.index.record_access(&DomainHash::from_domain(&wildcard));
        }
    }

    /// Finds the certificate for `name`, which may be a wildcard certificate.
    pub(crate) fn find(&self, name: &str) -> Option<IssuedCertificate> {
        let name = punycode::to_ascii(name.trim_end_matches('.'));
        let find = |file: &str| self.read(file).filter(|found| covers(&found.info.names, &name));
        find(&name).or_else(|| find(&covering_wildcard(&name)?))
    }

    /// Reads the certificate that the file of `name` contains or points to.
    fn read(&self, name: &str) -> Option<IssuedCertificate> {
        let domain_hash = DomainHash::from_domain(name);
        self.index.may_contain(&domain_hash).then(|| self.read_by_hash(&domain_hash))?
    }

    pub(crate) fn read_by_hash(&self, domain_hash: &DomainHash) -> Option<IssuedCertificate> {
        let read = |domain_hash: &DomainHash| {
            let path = domain_hash.path(&self.root);
            match self.read_content(domain_hash) {
                Ok(stored) => Some(stored),
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                Err(error) => {
                    tracing::error!(%error, "failed to load the certificate in {}", path.display());
                    None
                }
            }
        };
        match read(domain_hash)? {
            CertificateFileContent::Certificate(issued) => Some(*issued),
            CertificateFileContent::Elsewhere(main) => match read(&DomainHash::from_domain(&main))?
            {
                CertificateFileContent::Certificate(issued) => Some(*issued),
                // Follow only one pointer, to avoid cycles.
                CertificateFileContent::Elsewhere(_) => None,
            },
        }
    }

    /// Reads all certificates, or none if there are more than `files_max` files. Does not need the
    /// index, which may be incomplete at startup.
    pub(crate) fn read_all(&self, files_max: usize) -> Vec<IssuedCertificate> {
        let list = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
        let files = list(self.root.clone()).flat_map(|shard| list(shard.path()));
        let hashes =
            files.filter_map(|file| DomainHash::from_file_name(file.file_name().to_str()?));
        let hashes: BTreeSet<DomainHash> = hashes.take(files_max + 1).collect();
        if hashes.len() > files_max {
            return Vec::new();
        }
        let read = |domain_hash: &DomainHash| match self.read_content(domain_hash).ok()? {
            CertificateFileContent::Certificate(issued) => Some(*issued),
            CertificateFileContent::Elsewhere(_) => None,
        };
        hashes.iter().filter_map(read).collect()
    }

    /// Stores a certificate for `names`, the main domain first, in place of `replaced`.
    ///
    /// # Errors
    /// Fails if a file cannot be written. The certificate is found regardless.
    pub(crate) fn put(
        &self,
        names: &[String],
        issued: &IssuedCertificate,
        replaced: Option<&IssuedCertificate>,
    ) -> io::Result<()> {
        let names = if names.is_empty() { &issued.info.names } else { names };
        let Some((main, others)) = names.split_first() else { return Ok(()) };
        self.clock.raise(issued.info.not_before);
        let until = unix_seconds(issued.info.not_after);
        let mut certificate = json!(StoredCertificate::new(names, issued));
        // There is only one TLS store for all domains.
        certificate.as_object_mut().map(|fields| fields.remove("Store"));
        let write = |name: &str, value: &Value, renewal| {
            let text = serde_json::to_string_pretty(value)?;
            self.write(&DomainHash::from_domain(name), text.as_bytes(), renewal, until)
        };
        let mut written =
            write(main, &certificate, unix_seconds(default_renewal_time(&issued.info)));
        for name in others {
            written = written.and(write(name, &json!({"main": main}), NEVER.into()));
        }
        // Until then, the old files are all that a restart would find.
        written?;
        let gone = replaced.into_iter().flat_map(|replaced| &replaced.info.names);
        for name in gone.filter(|name| !names.contains(name)) {
            let is_replaced =
                self.read(name).is_some_and(|it| replaced.is_some_and(|old| old.chain == it.chain));
            // This file may point to the main domain's file, which was just overwritten.
            if is_replaced || self.find(name).is_none() {
                self.remove_file(&DomainHash::from_domain(name))?;
            }
        }
        Ok(())
    }

    /// Examines up to `limit` certificates that are due for renewal, and returns those in use with
    /// their hashes. If they are not renewed, they are due again after `pause`.
    pub(crate) fn take_due_renewals(
        &self,
        limit: usize,
        pause: Duration,
    ) -> Vec<(DomainHash, IssuedCertificate)> {
        let now = now();
        let due = self.index.take_due(now, limit, pause).into_iter();
        due.filter_map(|domain_hash| {
            let issued = self.read_by_hash(&domain_hash)?;
            let hashes = issued.info.names.iter().map(|name| DomainHash::from_domain(name));
            let visits =
                hashes.chain([domain_hash]).map(|it| self.index.correct_last_visit(&it, now));
            // A certificate is idle if no client has requested any name for its whole lifetime.
            let lifetime = issued.info.lifetime().as_secs().max(DAY.into());
            if visits.max()? + lifetime + u64::from(DAY) < now {
                self.index.let_lapse(&domain_hash, issued.info.lifetime());
                return None;
            }
            Some((domain_hash, issued))
        })
        .collect()
    }

    /// Removes certificates that expired long ago.
    pub(crate) fn remove_expired(&self) {
        let now = unix_seconds(self.clock.now());
        for domain_hash in self.index.expired_before(now.saturating_sub(EXPIRED_RETENTION_SECS)) {
            let issued = self.read_by_hash(&domain_hash);
            if issued.as_ref().is_some_and(|issued| unix_seconds(issued.info.not_after) > now) {
                continue;
            }
            if let Err(error) = self.remove_with_names(&domain_hash, issued) {
                tracing::warn!(%error, "failed to remove an expired certificate");
            }
        }
    }

    /// Removes the certificate for `name`. Returns all domains that were removed with it.
    ///
    /// # Errors
    /// Fails if a file cannot be removed.
    pub(crate) fn remove(&self, name: &str) -> io::Result<Vec<String>> {
        let domain_hash = DomainHash::from_domain(name);
        self.remove_with_names(&domain_hash, self.read_by_hash(&domain_hash))
    }

    fn remove_with_names(
        &self,
        domain_hash: &DomainHash,
        issued: Option<IssuedCertificate>,
    ) -> io::Result<Vec<String>> {
        let mut removed = Vec::new();
        for name in issued.iter().flat_map(|issued| &issued.info.names) {
            // Another certificate may have replaced this one for that domain.
            if self
                .read(name)
                .is_some_and(|it| issued.as_ref().is_some_and(|old| old.chain == it.chain))
            {
                removed.push(name.clone());
            }
        }
        removed.iter().try_for_each(|name| self.remove_file(&DomainHash::from_domain(name)))?;
        self.remove_file(domain_hash)?;
        Ok(removed)
    }

    /// Serializes the certificate for `name`, following pointers and wildcards.
    pub(crate) fn export(&self, name: &str) -> Option<Vec<u8>> {
        let issued = self.find(name)?;
        serde_json::to_vec(&StoredCertificate::new(&issued.info.names, &issued)).ok()
    }

    /// Returns the raw content of a file, for another node.
    pub(crate) fn read_raw(&self, domain_hash: &DomainHash) -> Option<Vec<u8>> {
        self.index.may_contain(domain_hash).then(|| self.read_bytes(domain_hash).ok())?
    }

    /// Stores a file from another node, unless the local one is newer. Returns `None` if it was not
    /// stored, and otherwise the target if the file is a pointer.
    pub(crate) fn import(
        &self,
        domain_hash: &DomainHash,
        bytes: &[u8],
    ) -> Option<Option<DomainHash>> {
        let before = match self.read_content(domain_hash) {
            Ok(CertificateFileContent::Certificate(issued)) => Some(issued.info.not_before),
            Ok(CertificateFileContent::Elsewhere(_)) | Err(_) => None,
        };
        let (renewal, until, next) = match parse_content(bytes).ok()? {
            CertificateFileContent::Certificate(issued)
                if Some(issued.info.not_before) <= before =>
            {
                return None;
            }
            CertificateFileContent::Certificate(issued) => {
                self.clock.raise(issued.info.not_before);
                let renewal = unix_seconds(default_renewal_time(&issued.info));
                (renewal, unix_seconds(issued.info.not_after), None)
            }
            CertificateFileContent::Elsewhere(main) => {
                (NEVER.into(), NEVER.into(), Some(DomainHash::from_domain(&main)))
            }
        };
        if let Err(error) = self.write(domain_hash, bytes, renewal, until) {
            tracing::error!(%error, "a certificate from another node is served, but cannot be stored");
        }
        Some(next)
    }

    /// Returns a finding while a file is not written.
    pub(super) fn write_failure(&self) -> Option<Diagnostic> {
        self.lock_unsaved().values().next().map(|file| file.failure.clone())
    }

    /// Repeats the writes that have failed, unless the disk has a later certificate by now.
    pub(crate) fn write_unsaved(&self) {
        let all = Vec::from_iter(self.lock_unsaved().keys().copied());
        for domain_hash in all {
            // Hold the lock, so that no later write of this file is undone.
            let mut unsaved = self.lock_unsaved();
            let Some(file) = unsaved.get(&domain_hash) else { continue };
            let issued_at = |content| match content {
                Ok(CertificateFileContent::Certificate(issued)) => Some(issued.info.not_before),
                Ok(CertificateFileContent::Elsewhere(_)) | Err(_) => None,
            };
            let path = domain_hash.path(&self.root);
            let times = issued_at(read_file(&path)).zip(issued_at(parse_content(&file.bytes)));
            if times.is_some_and(|(theirs, ours)| theirs > ours) {
                self.index.mark_outdated(&domain_hash);
            } else if self.write_file(&path, &file.bytes).is_ok() {
                self.index.mark_written(&domain_hash, modified_at(&path));
            } else {
                continue;
            }
            unsaved.remove(&domain_hash);
        }
    }

    fn lock_unsaved(&self) -> MutexGuard<'_, BTreeMap<DomainHash, UnsavedFile>> {
        self.unsaved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_bytes(&self, domain_hash: &DomainHash) -> io::Result<Vec<u8>> {
        let unsaved = self.lock_unsaved().get(domain_hash).map(|file| file.bytes.clone());
        unsaved.map_or_else(|| fs::read(domain_hash.path(&self.root)), Ok)
    }

    fn read_content(&self, domain_hash: &DomainHash) -> io::Result<CertificateFileContent> {
        parse_content(&self.read_bytes(domain_hash)?)
    }

    fn write(
        &self,
        domain_hash: &DomainHash,
        bytes: &[u8],
        renewal: u64,
        until: u64,
    ) -> io::Result<()> {
        let path = domain_hash.path(&self.root);
        self.lock_unsaved().remove(domain_hash);
        let written = self.write_file(&path, bytes);
        let written_at = if written.is_ok() { modified_at(&path) } else { UNSAVED.into() };
        let (mut entry, now) = (IndexEntry::new(renewal, until, written_at), self.clock.latest());
        entry.last_seen_at = to_u32_seconds(unix_seconds(now));
        self.index.put(*domain_hash, entry);
        // A node that never finds the renewal due itself must correct the date of a visit too.
        self.index.correct_last_visit(domain_hash, unix_seconds(now));
        if let Err(error) = &written {
            let failure = write_failure(&self.root, error);
            self.lock_unsaved().insert(*domain_hash, UnsavedFile { bytes: bytes.into(), failure });
        }
        written
    }

    fn write_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let directory = path.parent().unwrap_or(&self.root);
        system::create_private_directory(directory)?;
        let written = safe_write::write_atomic(path, bytes);
        self.clock.correct_file_date(directory);
        written
    }

    fn remove_file(&self, domain_hash: &DomainHash) -> io::Result<()> {
        self.index.remove(domain_hash);
        self.lock_unsaved().remove(domain_hash);
        let path = domain_hash.path(&self.root);
        let removed = fs::remove_file(&path);
        self.clock.correct_file_date(path.parent().unwrap_or(&self.root));
        match removed {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// Reads and parses one file.
pub(super) fn read_file(path: &Path) -> io::Result<CertificateFileContent> {
    parse_content(&fs::read(path)?)
}

fn parse_content(bytes: &[u8]) -> io::Result<CertificateFileContent> {
    let mut value: Value = serde_json::from_slice(bytes)?;
    normalize_certificate_keys(&mut value);
    if let Some(main) = value.get("main").and_then(Value::as_str) {
        return Ok(CertificateFileContent::Elsewhere(main.to_owned()));
    }
    let issued = StoredCertificate::deserialize(value)?.decode(None);
    issued.map(|issued| CertificateFileContent::Certificate(issued.into())).ok_or_else(|| {
        io::Error::new(ErrorKind::InvalidData, "the certificate or key is not base64-encoded PEM")
    })
}

/// Returns a file's modification time, in Unix seconds.
pub(super) fn modified_at(path: &Path) -> u64 {
    let time = fs::metadata(path).and_then(|it| it.modified()).unwrap_or(UNIX_EPOCH);
    unix_seconds(time)
}

/// Returns the wildcard that covers `name`.
fn covering_wildcard(name: &str) -> Option<String> {
    let parent = name.split_once('.').filter(|_| !name.starts_with("*."))?.1;
    Some(format!("*.{parent}"))
}

pub(super) fn now() -> u64 {
    unix_seconds(environment::now())
}

const EXTENSION: &str = ".json";
/// How long an expired certificate is retained, in seconds.
const EXPIRED_RETENTION_SECS: u64 = 30 * 24 * 60 * 60;
