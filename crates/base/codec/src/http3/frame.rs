//! hot path: frame headers (RFC 9114, 7).

use bytes::{Buf, Bytes};

use super::varint;

pub(super) const DATA: u64 = 0x0;
pub(super) const HEADERS: u64 = 0x1;
pub(super) const CANCEL_PUSH: u64 = 0x3;
pub(super) const SETTINGS: u64 = 0x4;
pub(super) const PUSH_PROMISE: u64 = 0x5;
pub(super) const GOAWAY: u64 = 0x7;
pub(super) const MAX_PUSH_ID: u64 = 0xd;
/// RFC 9218, 7.2.
pub(super) const PRIORITY_UPDATE: u64 = 0xf_0700;
pub(super) const PUSH_PRIORITY_UPDATE: u64 = 0xf_0701;

/// Returns `true` for reserved HTTP/2 frame types (RFC 9114, 7.2.8).
pub(super) fn is_reserved_http2_type(kind: u64) -> bool {
    matches!(kind, 0x2 | 0x6 | 0x8 | 0x9)
}

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHead {
    pub(super) kind: u64,
    /// Payload length.
    pub(super) length: u64,
}

impl FrameHead {
    #[inline]
    fn parse(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { kind: varint::decode(bytes)?, length: varint::decode(bytes)? })
    }
}

/// Incrementally parses frame headers.
#[derive(Debug, Default)]
pub(super) struct FrameHeadReader {
    /// A partially received header.
    buffer: [u8; HEAD_LENGTH_MAX],
    length: u8,
}

/// Two varints.
const HEAD_LENGTH_MAX: usize = 16;

impl FrameHeadReader {
    /// Parses a header from `input`. Returns `None` if the input is exhausted first.
    #[inline]
    pub(super) fn decode(&mut self, input: &mut Bytes) -> Option<FrameHead> {
        if self.length == 0 {
            let mut rest = &input[..];
            if let Some(head) = FrameHead::parse(&mut rest) {
                let length = input.len() - rest.len();
                input.advance(length);
                return Some(head);
            }
        }
        while input.has_remaining() {
            self.buffer[usize::from(self.length)] = input.get_u8();
            self.length += 1;
            if let Some(head) = FrameHead::parse(&mut &self.buffer[..usize::from(self.length)]) {
                self.length = 0;
                return Some(head);
            }
        }
        None
    }

    /// Returns `true` if a frame header is partially received.
    pub(super) fn has_partial_input(&self) -> bool {
        self.length > 0
    }
}
