//! hot path
//!
//! Limits the responses that share one connection to nginx.
//!
//! With `sendfile`, nginx queues a stream's whole window at once, ahead of later responses. It
//! allocates a frame for each 8 KiB, and keeps it until the stream ends. At 10,000 frames, or
//! 78 MiB, it fails all streams of the connection.

use std::cell::Cell;
use std::rc::Rc;

/// The length of nginx's SETTINGS frame, with its header.
pub(super) const PREFACE_LENGTH: usize = 27;

/// Recognizes nginx by the parts of its SETTINGS that no directive changes: three entries in this
/// order, and the largest possible frame size.
pub(super) fn is_preface(bytes: &[u8; PREFACE_LENGTH]) -> bool {
    let [0, 0, 18, _, _, _, _, _, _, entries @ ..] = bytes else { return false };
    matches!(entries.as_chunks::<6>().0, [[0, 3, ..], [0, 4, ..], [0, 5, 0, 0xff, 0xff, 0xff]])
}

/// What the responses of one connection hold.
#[derive(Default)]
pub(super) struct NginxBudget {
    /// The growth of all windows. Each counts with the largest size that it has had.
    used_bytes: Cell<u32>,
    download_count: Cell<u32>,
    is_tls: bool,
}

/// One stream's part of a [`NginxBudget`], which returns on drop.
pub(super) struct NginxShare {
    budget: Rc<NginxBudget>,
    peak_bytes: u32,
    is_download: bool,
}

impl NginxBudget {
    pub(super) fn new(is_tls: bool) -> Rc<Self> {
        Rc::new(Self { is_tls, ..Self::default() })
    }

    /// Over TLS, nginx rarely uses `sendfile`, and another connection costs more.
    pub(super) fn has_blocking_download(&self) -> bool {
        !self.is_tls && self.download_count.get() > 0
    }

    /// A MiB of growth takes the place of a stream, so new requests go where they can still grow.
    pub(super) fn streams_max(&self) -> usize {
        ((BUDGET_BYTES - self.used_bytes.get()) >> 20) as usize
    }

    pub(super) fn new_share(self: &Rc<Self>, length: Option<u64>) -> NginxShare {
        let is_download = length.is_some_and(|length| length >= DOWNLOAD_BYTES_MIN);
        self.download_count.update(|count| count + u32::from(is_download));
        NginxShare { budget: Rc::clone(self), peak_bytes: 0, is_download }
    }
}

impl NginxShare {
    /// Returns how much of the `wanted` growth fits into half of what the other streams leave.
    pub(super) fn claim(&mut self, wanted: u32) -> u32 {
        let used_by_others = self.budget.used_bytes.get() - self.peak_bytes;
        self.peak_bytes = wanted.min((BUDGET_BYTES - used_by_others) / 2).max(self.peak_bytes);
        self.budget.used_bytes.set(used_by_others + self.peak_bytes);
        wanted.min(self.peak_bytes)
    }
}

impl Drop for NginxShare {
    fn drop(&mut self) {
        self.budget.download_count.update(|count| count - u32::from(self.is_download));
        self.budget.used_bytes.update(|used| used - self.peak_bytes);
    }
}

/// The first windows take as much again. Without growth, `http2_chunk_size 4k` fits too.
const BUDGET_BYTES: u32 = 32 << 20;
const DOWNLOAD_BYTES_MIN: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow_control::WINDOW_MAX;

    #[test]
    fn windows_share_the_budget_by_their_peak_until_their_streams_end() {
        let budget = NginxBudget::new(false);
        let mut shares: Vec<_> =
            (0..budget.streams_max()).map(|_| budget.new_share(None)).collect();
        assert_eq!(shares[0].claim(WINDOW_MAX), WINDOW_MAX);
        assert_eq!(shares[0].claim(0), 0);
        assert_eq!(budget.streams_max(), 16);
        let total: u32 = shares.iter_mut().map(|share| share.claim(WINDOW_MAX)).sum();
        assert!(total <= BUDGET_BYTES);
        assert_eq!(budget.streams_max(), 0);
        drop(shares);
        assert_eq!(budget.streams_max(), 32);
    }
}
