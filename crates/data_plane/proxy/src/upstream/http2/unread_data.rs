//! hot path
//!
//! The data of a response that its reader has not taken yet.
//!
//! A window counts only payload, but `h2` holds about 250 bytes more for each frame. So while the
//! reader stalls, frames move here, and small ones are merged.

use std::collections::VecDeque;
use std::mem;

use bytes::{Bytes, BytesMut};

#[derive(Default)]
pub(super) struct UnreadData {
    chunks: VecDeque<Bytes>,
    /// Follows the chunks.
    merged: BytesMut,
}

impl UnreadData {
    pub(super) fn push(&mut self, data: Bytes) {
        if data.len() >= CHUNK_BYTES {
            self.seal_merged();
            self.chunks.push_back(data);
            return;
        }
        let (fitting, rest) = data.split_at(data.len().min(CHUNK_BYTES - self.merged.len()));
        self.merged.extend_from_slice(fitting);
        if !rest.is_empty() {
            self.seal_merged();
            self.merged.extend_from_slice(rest);
        }
    }

    /// Copies the merged frames, so that their chunk has no spare capacity.
    fn seal_merged(&mut self) {
        if !self.merged.is_empty() {
            self.chunks.push_back(Bytes::copy_from_slice(&self.merged));
            self.merged.clear();
        }
    }

    pub(super) fn pop(&mut self) -> Option<Bytes> {
        self.chunks.pop_front().or_else(|| {
            let merged = mem::take(&mut self.merged);
            (!merged.is_empty()).then(|| merged.freeze())
        })
    }
}

/// A smaller frame would also keep a mostly unused read buffer alive.
const CHUNK_BYTES: usize = 8 << 10;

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
            unread.push(frame.into());
            if random.u8(..) == 0 {
                chunks.extend(unread.pop());
            }
        }
        chunks.extend(std::iter::from_fn(|| unread.pop()));
        assert!(chunks.concat() == sent);
        assert!(chunks.len() < 400, "{}", chunks.len());
    }
}
