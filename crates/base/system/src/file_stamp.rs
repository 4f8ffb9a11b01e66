//! The metadata that shows whether a file has changed.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// Identifies one version of a file, once that version is older than [`RECENT_CHANGE_WINDOW`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FileStamp {
    pub inode: u64,
    pub length: u64,
    pub modified: (i64, i64),
    /// The inode's change time, which `cp -p` and `touch` cannot set.
    pub changed: (i64, i64),
}

/// Within this time of a change, another one may get the same timestamp.
pub const RECENT_CHANGE_WINDOW: Duration = Duration::from_secs(2);

impl FileStamp {
    #[must_use]
    pub fn new(metadata: &Metadata) -> Self {
        Self {
            inode: metadata.ino(),
            length: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    /// Returns `true` if one of the timestamps is close to `now`, a Unix time. One that is far
    /// ahead, as from an archive of another time zone, says nothing about a change.
    #[must_use]
    pub fn is_recent(&self, now: Duration) -> bool {
        let is_near = |time| to_duration(time).abs_diff(now) < RECENT_CHANGE_WINDOW;
        is_near(self.modified) || is_near(self.changed)
    }

    #[must_use]
    pub fn is_modified_after(&self, now: Duration) -> bool {
        to_duration(self.modified) > now
    }

    /// Returns `true` if the file system's clock is ahead, so that the age of a change is unknown.
    #[must_use]
    pub fn is_changed_after(&self, now: Duration) -> bool {
        to_duration(self.changed) > now
    }
}

fn to_duration((seconds, nanoseconds): (i64, i64)) -> Duration {
    let part = |number: i64| u64::try_from(number).unwrap_or(0);
    Duration::from_secs(part(seconds)).saturating_add(Duration::from_nanos(part(nanoseconds)))
}
