//! Recognizes unchanged certificate files by their metadata, so that a reload need not read them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use system::FileStamp;

use crate::Certificate;
use crate::pem_source::PemSource;

/// The certificates that one load has found in files.
pub(super) type LoadedFiles = HashMap<FilePairVersion, Arc<Certificate>>;

/// One version of a certificate file and its key file.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct FilePairVersion([(Box<str>, FileStamp); 2]);

impl FilePairVersion {
    /// Returns `None` if only the content can tell whether the pair has changed: for inline PEM,
    /// after an error, or if another change may get the same timestamps. `now` is a Unix time.
    pub(super) fn read(cert_file: &str, key_file: &str, now: Duration) -> Option<Self> {
        let version = |setting: &str| {
            let metadata = PemSource::new(setting).path()?.metadata().ok()?;
            let stamp = FileStamp::new(&metadata);
            let is_settled = !stamp.is_recent(now) && !stamp.is_changed_after(now);
            (metadata.is_file() && is_settled).then(|| (setting.into(), stamp))
        };
        Some(Self([version(cert_file)?, version(key_file)?]))
    }
}
