//! Change detection from file metadata.

use std::fs::Metadata;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Metadata that distinguishes versions of a file without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileFingerprint {
    device: u64,
    inode: u64,
    length: u64,
    mtime: Option<SystemTime>,
    /// The ctime, in seconds and nanoseconds.
    ctime: (i64, i64),
}

impl FileFingerprint {
    /// Returns the fingerprint of a file or directory, following symlinks, or `None` if it does not
    /// exist.
    pub fn from_path(path: &Path) -> Option<Self> {
        path.metadata().ok().map(|metadata| Self::from_metadata(&metadata))
    }

    fn from_metadata(metadata: &Metadata) -> Self {
        let (device, inode, ctime) = system_identity(metadata);
        let mtime = metadata.modified().ok();
        Self { device, inode, length: metadata.len(), mtime, ctime }
    }

    /// Returns `true` if the last change is old enough that another one would get a different
    /// timestamp. File system clocks tick every few milliseconds, some only every second or two.
    pub fn is_settled(&self, now: SystemTime) -> bool {
        let since_epoch = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).ok();
        let Some(now) = since_epoch(now) else { return false };
        let changed = Duration::from_secs(u64::try_from(self.ctime.0).unwrap_or_default());
        let modified = self.mtime.and_then(since_epoch).unwrap_or_default();
        let latest = changed.max(modified);
        now.checked_sub(latest).is_some_and(|age| age > SETTLED_AFTER)
    }

    /// Keeps only the device and inode, which do not change with the content.
    pub(super) fn identity_only(self) -> Self {
        let Self { device, inode, .. } = self;
        Self { device, inode, length: 0, mtime: None, ctime: (0, 0) }
    }
}

#[cfg(unix)]
fn system_identity(metadata: &Metadata) -> (u64, u64, (i64, i64)) {
    use std::os::unix::fs::MetadataExt;
    (metadata.dev(), metadata.ino(), (metadata.ctime(), metadata.ctime_nsec()))
}

#[cfg(not(unix))]
fn system_identity(_: &Metadata) -> (u64, u64, (i64, i64)) {
    (0, 0, (0, 0))
}

/// The age after which another change of a file is sure to alter its [`FileFingerprint`].
pub const SETTLED_AFTER: Duration = Duration::from_secs(3);

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use super::*;
    use testkit::temp_dir::TempDir;

    #[test]
    fn file_fingerprint_is_not_trusted_right_after_a_write() {
        let folder = TempDir::create("files").expect("a folder");
        let file = folder.0.join("a.yml");
        fs::write(&file, "a").expect("a written file");
        let fingerprint = FileFingerprint::from_path(&file).expect("an existing file");
        assert!(!fingerprint.is_settled(SystemTime::now()));
        assert!(fingerprint.is_settled(SystemTime::now() + Duration::from_secs(60)));
    }
}
