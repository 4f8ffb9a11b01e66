//! A frame-level HTTP/2 client that can send what no library would.

use std::net::SocketAddr;

pub(crate) use testkit::http2_frames::{
    ACK, CANCEL, CONTINUATION, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, Http2Frame, PING,
    PRIORITY, RST_STREAM, SETTINGS, WINDOW_UPDATE, encode_frame, encode_get_block,
    encode_get_request, encode_header_block, encode_post_headers, encode_request_block,
    rst_stream_frame, settings_frame, window_update_frame,
};
use testkit::http2_frames::{client_preface, decode_status};

use super::Peer;

/// Error codes (RFC 9113, 7).
pub(crate) const NO_ERROR: u32 = 0x0;
pub(crate) const PROTOCOL_ERROR: u32 = 0x1;
pub(crate) const INTERNAL_ERROR: u32 = 0x2;
pub(crate) const ENHANCE_YOUR_CALM: u32 = 0xb;

/// A client whose every frame the test writes.
pub(crate) struct Frames {
    pub(crate) peer: Peer,
}

/// What came back on a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Streamed {
    /// Of all its responses, interim ones too.
    pub(crate) statuses: Vec<u16>,
    pub(crate) body: Vec<u8>,
    /// Whether it came to its end.
    pub(crate) is_whole: bool,
    /// With which error it was reset.
    pub(crate) reset: Option<u32>,
}

impl Frames {
    /// Connects with prior knowledge. The server's encoder is told to refer to nothing.
    pub(crate) fn connect(address: SocketAddr) -> Self {
        Self::connect_with(address, &[])
    }

    /// Connects with prior knowledge and these settings.
    pub(crate) fn connect_with(address: SocketAddr, settings: &[(u16, u32)]) -> Self {
        let mut peer = Peer::connect(address);
        peer.send(client_preface(settings));
        Self { peer }
    }

    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.peer.send(bytes);
    }

    /// Sends a GET and reads what comes back.
    pub(crate) fn get(&mut self, stream: u32, path: &str) -> Streamed {
        self.send(encode_get_request(stream, path));
        self.streamed(stream)
    }

    /// Reads the next frame; `None`: the connection ended.
    pub(crate) fn next(&mut self) -> Option<Http2Frame> {
        let head = self.peer.try_bytes(9)?;
        let length = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        let stream_id = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        let payload = self.peer.try_bytes(length)?;
        Some(Http2Frame { kind: head[3], flags: head[4], stream_id, payload })
    }

    /// Reads up to the next frame of that kind.
    pub(crate) fn until(&mut self, kind: u8) -> Option<Http2Frame> {
        loop {
            let frame = self.next()?;
            if frame.kind == kind {
                return Some(frame);
            }
        }
    }

    /// Reads up to the end of a stream, whose last frame may be a reset; other streams' frames are
    /// dropped. Answers what must be answered.
    pub(crate) fn streamed(&mut self, stream: u32) -> Streamed {
        let mut streamed = Streamed::default();
        while !streamed.is_whole && streamed.reset.is_none() {
            let Some(frame) = self.next() else { return streamed };
            self.answer(&frame);
            if frame.stream_id == stream {
                streamed.take(&frame);
            }
        }
        streamed
    }

    /// Acknowledges settings and pings.
    pub(crate) fn answer(&mut self, read: &Http2Frame) {
        if let Some(acknowledgement) = read.ack_frame() {
            self.peer.try_send(acknowledgement);
        }
    }

    /// Reads to the end of the connection; tells the errors of all GOAWAYs. Answers nothing: an answer could
    /// stand in the middle of a frame that somebody else sends meanwhile.
    pub(crate) fn read_goaways(&mut self) -> Vec<u32> {
        let mut errors = Vec::new();
        while let Some(frame) = self.next() {
            if frame.kind == GOAWAY {
                errors.extend(frame.error_code());
            }
        }
        errors
    }
}

impl Streamed {
    /// The status of the last response.
    pub(crate) fn status(&self) -> u16 {
        *self.statuses.last().expect("a response")
    }

    pub(crate) fn text(&self) -> &str {
        assert!(self.is_whole, "a whole response in {self:?}");
        std::str::from_utf8(&self.body).expect("text")
    }

    pub(crate) fn take(&mut self, frame: &Http2Frame) {
        match frame.kind {
            HEADERS => {
                self.statuses.extend(decode_status(&frame.payload));
                self.is_whole |= frame.flags & END_STREAM != 0;
            }
            DATA => {
                self.body.extend_from_slice(&frame.payload);
                self.is_whole |= frame.flags & END_STREAM != 0;
            }
            RST_STREAM => self.reset = frame.error_code(),
            _ => {}
        }
    }
}
