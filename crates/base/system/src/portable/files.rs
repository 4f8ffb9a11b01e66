//! Portable file system operations.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;

/// kqueue(2) reports only that a directory has changed, and needs a descriptor per file. Callers
/// poll instead.
pub const HAS_FILE_EVENTS: bool = false;

/// Flags for opening a file only to inspect it. It must be readable; opening a pipe does not block.
pub const OPEN_FOR_STAT: OFlags = OFlags::NONBLOCK;

/// Always returns `None`: there is no portable way to read only from the page cache.
pub fn read_from_page_cache(_: &File, _: &mut [u8], _: u64) -> Option<usize> {
    None
}

/// Always returns `None`: there is no portable way to get the path of an open file.
pub fn open_file_path(_: &File) -> Option<PathBuf> {
    None
}

/// Not supported. Callers open each path component in turn, without following symlinks.
///
/// # Errors
/// Always `NOSYS`.
pub fn open_beneath(_: impl AsFd, _: &str, _: OFlags) -> rustix::io::Result<OwnedFd> {
    Err(Errno::NOSYS)
}

/// Returns `true` if the opened file has exactly this name. macOS also opens `Data` for `data`,
/// which would bypass path rules.
#[cfg(target_os = "macos")]
pub fn has_exact_name(opened: impl AsFd, name: &str) -> bool {
    let is_last = |path: &[u8]| path.rsplit(|byte| *byte == b'/').next() == Some(name.as_bytes());
    name == "." || rustix::fs::getpath(opened).is_ok_and(|path| is_last(path.as_bytes()))
}

/// Always returns `true`: names are case-sensitive.
#[cfg(not(target_os = "macos"))]
pub fn has_exact_name(_: impl AsFd, _: &str) -> bool {
    true
}

/// Returns `true` if `path` is a mount point.
#[must_use]
pub fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| path.symlink_metadata().ok().map(|found| found.dev());
    path.parent().is_some_and(|parent| device(path) != device(parent))
}

/// Always returns `false`: there is no portable way to tell the type of a file system.
pub fn is_memory_backed(_: &File) -> bool {
    false
}
