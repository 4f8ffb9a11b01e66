//! Files and folders.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;

/// kqueue(2) says only that a folder has changed, and wants a descriptor for each file. Callers look regularly.
pub const HAS_FILE_EVENTS: bool = false;

/// Opens something that is only looked at. It has to be readable, and a pipe does not keep us waiting.
pub const TO_LOOK_AT: OFlags = OFlags::NONBLOCK;

/// No kernel says what it has in memory.
pub fn read_at_hand(_: &File, _: &mut [u8], _: u64) -> Option<usize> {
    None
}

/// Callers open one folder after the other, and follow no link.
///
/// # Errors
/// Always `NOSYS`.
pub fn open_beneath(_: impl AsFd, _: &str, _: OFlags) -> rustix::io::Result<OwnedFd> {
    Err(Errno::NOSYS)
}

/// Tells whether what was opened by a name has exactly that name. macOS also finds `Data` for `data`, past every rule about
/// paths.
#[cfg(target_os = "macos")]
pub fn has_name(opened: impl AsFd, name: &str) -> bool {
    let is_last = |path: &[u8]| path.rsplit(|byte| *byte == b'/').next() == Some(name.as_bytes());
    name == "." || rustix::fs::getpath(opened).is_ok_and(|path| is_last(path.as_bytes()))
}

/// Names are compared byte by byte.
#[cfg(not(target_os = "macos"))]
pub fn has_name(_: impl AsFd, _: &str) -> bool {
    true
}

/// Tells whether another file system begins at this path.
#[must_use]
pub fn is_mounted(path: &Path) -> bool {
    let device = |path: &Path| path.symlink_metadata().ok().map(|found| found.dev());
    path.parent().is_some_and(|parent| device(path) != device(parent))
}
