//! hot path
//!
//! The data of a response that its reader has not taken yet.
//!
//! A window counts only payload. But `h2` holds about 250 bytes more for each frame, and a frame
//! keeps its whole read buffer alive. So while the reader stalls, frames are copied into full chunks.

use std::collections::VecDeque;

use bytes::Bytes;
use telemetry::memory_charge::MemoryCharge;

#[derive(Default)]
pub(super) struct UnreadData {
    chunks: VecDeque<Vec<u8>>,
    charge: MemoryCharge,
}

impl UnreadData {
    pub(super) fn push(&mut self, mut data: &[u8]) {
        self.charge.add(data.len());
        if let Some(last) = self.chunks.back_mut() {
            let (fitting, rest) = data.split_at(data.len().min(CHUNK_BYTES - last.len()));
            // A size that the allocator does not round up.
            last.reserve_exact((last.len() + fitting.len()).next_power_of_two() - last.len());
            last.extend_from_slice(fitting);
            data = rest;
        }
        self.chunks.extend(data.chunks(CHUNK_BYTES).map(<[u8]>::to_vec));
    }

    pub(super) fn pop(&mut self) -> Option<Bytes> {
        self.chunks.pop_front().inspect(|chunk| self.charge.subtract(chunk.len())).map(Bytes::from)
    }
}

/// The payload of one frame or TLS record.
const CHUNK_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_frames_are_merged_and_all_bytes_keep_their_order() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut unread = UnreadData::default();
        let mut sent = Vec::new();
        let mut chunks = Vec::new();
        for _ in 0..20_000 {
            let length_max = if random.u8(..) == 0 { 16 << 10 } else { 100 };
            let frame = vec![random.u8(..); random.usize(..=length_max)];
            sent.extend_from_slice(&frame);
            unread.push(&frame);
            if random.u8(..) == 0 {
                chunks.extend(unread.pop());
            }
        }
        chunks.extend(std::iter::from_fn(|| unread.pop()));
        assert!(chunks.concat() == sent);
        assert!(chunks.len() < 400, "{}", chunks.len());
    }
}
