//! hot path
//!
//! Chooses how much of a body to read for one write.
//!
//! Large chunks save system calls and packets, but stay in memory while the receiver does not read.
//! Only a receiver that has proven to be fast gets them.

use std::time::{Duration, Instant};

use util::memory_pressure::MemoryPressure;

/// The chunk size for new and slow receivers, and for bodies that a middleware inspects.
pub(crate) const CHUNK_DEFAULT: usize = 24 * 1024;
/// The chunk size for fast receivers. Plaintext and ciphertext fit into the L2 cache together.
pub(crate) const CHUNK_BULK: usize = 128 * 1024;
/// A receiver is fast after this many bytes without a stall. That is more than the kernels at both
/// ends buffer for a client that never reads.
const FAST_THRESHOLD_BYTES: usize = 512 * 1024;
/// A longer wait for the socket is a stall.
const STALL_THRESHOLD: Duration = Duration::from_millis(20);

/// Tracks how fast the peer of a connection reads.
#[derive(Default)]
pub(super) struct ChunkSizer {
    written_since_stall: usize,
    blocked_since: Option<Instant>,
}

impl ChunkSizer {
    pub(super) fn record_written(&mut self, bytes: usize) {
        self.written_since_stall = self.written_since_stall.saturating_add(bytes);
    }

    pub(super) fn record_blocked(&mut self, now: impl FnOnce() -> Instant) {
        self.blocked_since.get_or_insert_with(now);
    }

    /// Returns the size of the next chunk, once the socket is writable.
    pub(super) fn next_size(&mut self, now: impl FnOnce() -> Instant) -> usize {
        if self.blocked_since.take().is_some_and(|since| now() - since > STALL_THRESHOLD) {
            self.written_since_stall = 0;
        }
        let is_fast = self.written_since_stall >= FAST_THRESHOLD_BYTES;
        if is_fast && !MemoryPressure::LimitCredit.is_reached() {
            CHUNK_BULK
        } else {
            CHUNK_DEFAULT
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the chunk sizes for a receiver that makes the sender wait after each chunk.
    fn sizes(sizer: &mut ChunkSizer, wait: Duration) -> Vec<usize> {
        let now = Instant::now();
        let send = |_| {
            sizer.record_blocked(|| now);
            let size = sizer.next_size(|| now + wait);
            sizer.record_written(size);
            size
        };
        (0..100).map(send).collect()
    }

    #[test]
    fn only_a_fast_receiver_gets_large_chunks() {
        let mut sizer = ChunkSizer::default();
        let fast = sizes(&mut sizer, STALL_THRESHOLD);
        assert_eq!(fast[..22], [CHUNK_DEFAULT; 22]);
        assert_eq!(fast[22..], [CHUNK_BULK; 78]);
        assert_eq!(sizes(&mut sizer, 2 * STALL_THRESHOLD), [CHUNK_DEFAULT; 100]);
    }
}
