//! hot path: frame headers and fixed-format frames (RFC 9113, 4 and 6).

use bytes::BytesMut;

/// Length of a frame header.
pub(super) const HEAD_LENGTH: usize = 9;
/// Maximum frame payload in both directions. All peers must accept this size (RFC 9113, 4.2), and
/// larger frames would only delay other streams.
pub const PAYLOAD_MAX: usize = 16 * 1024;

pub(super) const DATA: u8 = 0x0;
pub(super) const HEADERS: u8 = 0x1;
pub(super) const PRIORITY: u8 = 0x2;
pub(super) const RST_STREAM: u8 = 0x3;
pub(super) const SETTINGS: u8 = 0x4;
pub(super) const PUSH_PROMISE: u8 = 0x5;
pub(super) const PING: u8 = 0x6;
pub(super) const GOAWAY: u8 = 0x7;
pub(super) const WINDOW_UPDATE: u8 = 0x8;
pub(super) const CONTINUATION: u8 = 0x9;
pub(super) const PRIORITY_UPDATE: u8 = 0x10;

/// Flag of DATA and HEADERS.
pub(super) const END_STREAM: u8 = 0x1;
/// Flag of SETTINGS and PING.
pub(super) const ACK: u8 = 0x1;
pub(super) const END_HEADERS: u8 = 0x4;
pub(super) const PADDED: u8 = 0x8;
/// Flag of HEADERS: priority data precedes the header block.
pub(super) const PRIORITY_FLAG: u8 = 0x20;

/// An HTTP/2 error code (RFC 9113, 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u32)]
pub enum Http2ErrorCode {
    NoError = 0x0,
    ProtocolError = 0x1,
    InternalError = 0x2,
    FlowControlError = 0x3,
    StreamClosed = 0x5,
    FrameSizeError = 0x6,
    RefusedStream = 0x7,
    Cancel = 0x8,
    CompressionError = 0x9,
    EnhanceYourCalm = 0xb,
}

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHead {
    /// Payload length.
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

impl FrameHead {
    /// Parses the header at the start of `bytes`. Returns `None` if it is incomplete.
    #[inline]
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let &[high, middle, low, kind, flags, a, b, c, d, ..] = bytes else { return None };
        let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        // The reserved bit is ignored.
        let stream = u32::from_be_bytes([a, b, c, d]) & 0x7fff_ffff;
        Some(Self { length, kind, flags, stream })
    }

    pub(super) fn has_flag(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub(super) fn put(self, out: &mut BytesMut) {
        out.extend_from_slice(&self.to_bytes());
    }

    pub(super) fn to_bytes(self) -> [u8; HEAD_LENGTH] {
        debug_assert!(self.length < 1 << 24, "frame length exceeds 24 bits");
        let [_, high, middle, low] = (self.length as u32).to_be_bytes();
        let [a, b, c, d] = self.stream.to_be_bytes();
        [high, middle, low, self.kind, self.flags, a, b, c, d]
    }
}

pub(super) fn put_reset(out: &mut BytesMut, stream: u32, reason: Http2ErrorCode) {
    FrameHead { length: 4, kind: RST_STREAM, flags: 0, stream }.put(out);
    out.extend_from_slice(&(reason as u32).to_be_bytes());
}

pub(super) fn put_window_update(out: &mut BytesMut, stream: u32, increment: u32) {
    FrameHead { length: 4, kind: WINDOW_UPDATE, flags: 0, stream }.put(out);
    out.extend_from_slice(&increment.to_be_bytes());
}

pub(super) fn put_ping(out: &mut BytesMut, flags: u8, payload: &[u8]) {
    FrameHead { length: payload.len(), kind: PING, flags, stream: 0 }.put(out);
    out.extend_from_slice(payload);
}

pub(super) fn put_goaway(out: &mut BytesMut, last_stream: u32, reason: Http2ErrorCode) {
    FrameHead { length: 8, kind: GOAWAY, flags: 0, stream: 0 }.put(out);
    out.extend_from_slice(&last_stream.to_be_bytes());
    out.extend_from_slice(&(reason as u32).to_be_bytes());
}

pub(super) fn put_settings(out: &mut BytesMut, settings: &[(u16, u32)]) {
    FrameHead { length: 6 * settings.len(), kind: SETTINGS, flags: 0, stream: 0 }.put(out);
    for (setting, value) in settings {
        out.extend_from_slice(&setting.to_be_bytes());
        out.extend_from_slice(&value.to_be_bytes());
    }
}

pub(super) fn put_settings_ack(out: &mut BytesMut) {
    FrameHead { length: 0, kind: SETTINGS, flags: ACK, stream: 0 }.put(out);
}
