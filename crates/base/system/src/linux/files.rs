//! File system operations on Linux.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags, openat2, statx,
};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

/// Whether the system reports which file in a directory changed, and when the write finished.
pub const HAS_FILE_EVENTS: bool = true;

/// Flags for opening a file only to inspect it. It need not be readable.
pub const OPEN_FOR_STAT: OFlags = OFlags::PATH;

/// Returns `true` if the file is on a tmpfs or ramfs, so that the kernel cannot reclaim its pages.
pub fn is_memory_backed(file: &File) -> bool {
    const TMPFS_MAGIC: u32 = 0x0102_1994;
    const RAMFS_MAGIC: u32 = 0x8584_58f6;
    rustix::fs::fstatfs(file)
        .is_ok_and(|stats| matches!(stats.f_type as u32, TMPFS_MAGIC | RAMFS_MAGIC))
}

/// Returns `true` if the opened file has exactly this name, which is always so: names are
/// case-sensitive.
pub fn has_exact_name(_: impl AsFd, _: &str) -> bool {
    true
}

/// Returns the path of an open file without symlinks, or its last path if it was deleted. Returns
/// `None` without `/proc`.
pub fn open_file_path(file: &File) -> Option<PathBuf> {
    let path = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
    let deleted = path.to_str().and_then(|it| it.strip_suffix(" (deleted)")).map(PathBuf::from);
    deleted.or(Some(path))
}

/// Reads from the page cache without blocking. Returns `None` if the data is not cached, or if that
/// is unknown.
pub fn read_from_page_cache(file: &File, bytes: &mut [u8], offset: u64) -> Option<usize> {
    let read = preadv2(file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT);
    // Linux 5.9 and 5.10 also return zero for uncached data.
    read.ok().filter(|count| *count > 0)
}

/// Opens a path beneath a directory. The kernel ensures that symlinks do not escape it.
///
/// # Errors
/// `NOSYS` before Linux 5.6, and `PERM` in some containers.
pub fn open_beneath(
    directory: impl AsFd,
    path: &str,
    flags: OFlags,
) -> rustix::io::Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    loop {
        match openat2(&directory, path, flags, Mode::empty(), resolve) {
            // Retry after a concurrent rename.
            Err(Errno::AGAIN) => {}
            opened => return opened,
        }
    }
}

/// Returns `true` if `path` is a mount point.
#[must_use]
pub fn is_mount_point(path: &Path) -> bool {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_recognised() {
        assert!(is_mount_point(Path::new("/proc")));
        assert!(!is_mount_point(Path::new("/proc/version")));
    }
}
