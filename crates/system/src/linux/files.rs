//! Files and folders.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags, openat2, statx,
};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

/// Whether the system tells which file of a folder has changed, and when its writing is over.
pub const HAS_FILE_EVENTS: bool = true;

/// Opens something that is only looked at, and need not be readable.
pub const TO_LOOK_AT: OFlags = OFlags::PATH;

/// Tells whether what was opened by a name has exactly that name: they are compared byte by byte.
pub fn has_name(_: impl AsFd, _: &str) -> bool {
    true
}

/// Reads what the kernel has in memory; `None`: nothing, or it cannot tell.
pub fn read_at_hand(file: &File, bytes: &mut [u8], offset: u64) -> Option<usize> {
    let read = preadv2(file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT);
    // Linux 5.9 and 5.10 also say zero of what is not in memory.
    read.ok().filter(|count| *count > 0)
}

/// Opens a path below a folder. The kernel sees to it that links stay inside.
///
/// # Errors
/// `NOSYS` where the kernel cannot do that: before Linux 5.6, and in some containers `PERM`.
pub fn open_beneath(folder: impl AsFd, path: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    loop {
        match openat2(&folder, path, flags, Mode::empty(), resolve) {
            // Something was renamed meanwhile.
            Err(Errno::AGAIN) => {}
            opened => return opened,
        }
    }
}

/// Tells whether something is mounted at this very path.
#[must_use]
pub fn is_mounted(path: &Path) -> bool {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_recognised() {
        assert!(is_mounted(Path::new("/proc")));
        assert!(!is_mounted(Path::new("/proc/version")));
    }
}
