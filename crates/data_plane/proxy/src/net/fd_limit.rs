//! File descriptor exhaustion.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use system::is_resource_exhaustion;

/// The steps of a shortage. Each includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DescriptorUse {
    Normal,
    CloseIdle,
    RefuseRequests,
    /// The rest is for upstream connections, cluster links, ping and metrics.
    PauseAccepting,
    Exhausted,
}

impl DescriptorUse {
    pub(crate) fn measure() -> Self {
        match io::stderr().as_fd().try_clone_to_owned() {
            Ok(next) => Self::from_newest(&next),
            Err(error) if is_resource_exhaustion(&error) => Self::Exhausted.publish(),
            Err(_) => Self::Normal,
        }
    }

    /// Relies on the kernel assigning the lowest free number.
    pub(crate) fn from_newest(newest: &impl AsRawFd) -> Self {
        match 16 * newest.as_raw_fd() as u64 / system::open_file_limit().max(1) as u64 {
            ..12 => Self::Normal,
            12 => Self::CloseIdle.publish(),
            13 => Self::RefuseRequests.publish(),
            14.. => Self::PauseAccepting.publish(),
        }
    }

    fn publish(self) -> Self {
        WERE_SHORT.store(true, Relaxed);
        self
    }
}

/// Returns `true` if a shortage was seen in about the last second. It needs no system call.
#[inline]
pub(crate) fn were_descriptors_short() -> bool {
    WERE_SHORT.load(Relaxed)
}

/// Returns `true` if descriptors are short now, and otherwise forgets an earlier shortage.
pub(crate) fn recheck_descriptors() -> bool {
    let is_short = DescriptorUse::measure() > DescriptorUse::Normal;
    WERE_SHORT.store(is_short, Relaxed);
    is_short
}

/// Returns `true` if descriptors are short, given the most recently opened one.
pub(crate) fn is_reserved_descriptor(newest: &impl AsRawFd) -> bool {
    DescriptorUse::from_newest(newest) > DescriptorUse::Normal
}

static WERE_SHORT: AtomicBool = AtomicBool::new(false);
