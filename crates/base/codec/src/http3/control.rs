//! The client's control and QPACK streams (RFC 9114, 6.2; RFC 9204, 4.2).

use bytes::{Buf, Bytes};

use super::error_code::Http3ErrorCode;
use super::frame::{
    CANCEL_PUSH, DATA, FrameHead, FrameHeadReader, GOAWAY, HEADERS, MAX_PUSH_ID, PRIORITY_UPDATE,
    PUSH_PRIORITY_UPDATE, PUSH_PROMISE, SETTINGS, is_reserved_http2_type,
};
use super::varint;
use crate::priority::ResponsePriority;

/// Maximum control frame payload. A SETTINGS frame with a few dozen settings, half of them GREASE,
/// takes a tenth of this.
const PAYLOAD_MAX: u64 = 4 * 1024;

/// Connection-level state from the client's unidirectional streams.
#[derive(Debug, Default)]
pub struct Http3ControlReader {
    has_control_stream: bool,
    has_encoder_stream: bool,
    has_decoder_stream: bool,
    has_settings: bool,
    push_id_max: u64,
    goaway_push_id: Option<u64>,
}

/// A client-initiated unidirectional stream.
#[derive(Debug, Default)]
pub struct Http3UniStream {
    kind: Kind,
    /// The partially received stream type.
    partial_type: Vec<u8>,
    head_reader: FrameHeadReader,
    /// The current frame; `payload` holds its bytes so far.
    frame: Option<FrameHead>,
    payload: Vec<u8>,
    /// Inside a QPACK integer.
    has_partial_integer: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Unread,
    Control,
    Encoder,
    Decoder,
}

/// An event from a unidirectional stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http3ControlEvent {
    /// The frame made no progress. Many of these indicate a flood.
    Idle,
    /// The client sent GOAWAY.
    Leaving,
    /// A priority update for the request with this stream ID.
    Priority(u64, ResponsePriority),
    /// Unknown stream type. The stream must not be read (RFC 9114, 6.2).
    Unknown,
}

impl Http3ControlReader {
    /// Decodes the next frame from `input`. Returns `None` if the input is exhausted.
    ///
    /// # Errors
    /// Returns a connection error.
    pub fn decode(
        &mut self,
        stream: &mut Http3UniStream,
        input: &mut Bytes,
    ) -> Result<Option<Http3ControlEvent>, Http3ErrorCode> {
        loop {
            match stream.kind {
                _ if input.is_empty() && !stream.is_frame_complete() => return Ok(None),
                Kind::Unread => {
                    stream.partial_type.push(input.get_u8());
                    let Some(kind) = varint::decode(&mut &stream.partial_type[..]) else {
                        continue;
                    };
                    let Some(kind) = self.register_stream(kind)? else {
                        return Ok(Some(Http3ControlEvent::Unknown));
                    };
                    stream.kind = kind;
                }
                Kind::Encoder => {
                    // The only valid instruction sets the table capacity to zero (RFC 9204, 4.3.1).
                    let is_valid = input.iter().all(|byte| *byte == SET_CAPACITY_ZERO);
                    input.clear();
                    return if is_valid {
                        Ok(None)
                    } else {
                        Err(Http3ErrorCode::EncoderStreamError)
                    };
                }
                Kind::Decoder => {
                    stream.parse_cancellations(input)?;
                    return Ok(None);
                }
                Kind::Control => {
                    let Some(frame) = stream.frame else {
                        let Some(frame) = stream.head_reader.decode(input) else { return Ok(None) };
                        self.check_frame(frame)?;
                        stream.frame = Some(frame);
                        continue;
                    };
                    let remaining = frame.length - stream.payload.len() as u64;
                    let length = usize::try_from(remaining).unwrap_or(usize::MAX).min(input.len());
                    stream.payload.extend_from_slice(&input[..length]);
                    input.advance(length);
                    if stream.is_frame_complete() {
                        stream.frame = None;
                        let payload = std::mem::take(&mut stream.payload);
                        return self.handle_frame(frame.kind, &payload).map(Some);
                    }
                }
            }
        }
    }

    /// Handles a stream that the client finished or reset.
    ///
    /// # Errors
    /// A critical stream must stay open as long as the connection (RFC 9114, 6.2.1; RFC 9204, 4.2).
    pub fn handle_stream_end(&self, stream: &Http3UniStream) -> Result<(), Http3ErrorCode> {
        if stream.kind == Kind::Unread { Ok(()) } else { Err(Http3ErrorCode::ClosedCriticalStream) }
    }

    /// Returns `true` if the client has sent SETTINGS.
    #[must_use]
    pub fn has_settings(&self) -> bool {
        self.has_settings
    }

    fn register_stream(&mut self, kind: u64) -> Result<Option<Kind>, Http3ErrorCode> {
        let (seen, kind) = match kind {
            0x0 => (&mut self.has_control_stream, Kind::Control),
            // Only servers push.
            0x1 => return Err(Http3ErrorCode::StreamCreationError),
            0x2 => (&mut self.has_encoder_stream, Kind::Encoder),
            0x3 => (&mut self.has_decoder_stream, Kind::Decoder),
            _ => return Ok(None),
        };
        if std::mem::replace(seen, true) {
            Err(Http3ErrorCode::StreamCreationError)
        } else {
            Ok(Some(kind))
        }
    }

    fn check_frame(&self, frame: FrameHead) -> Result<(), Http3ErrorCode> {
        let FrameHead { kind, length } = frame;
        match kind {
            SETTINGS if self.has_settings => return Err(Http3ErrorCode::FrameUnexpected),
            SETTINGS => {}
            _ if !self.has_settings => return Err(Http3ErrorCode::MissingSettings),
            DATA | HEADERS | PUSH_PROMISE => return Err(Http3ErrorCode::FrameUnexpected),
            kind if is_reserved_http2_type(kind) => return Err(Http3ErrorCode::FrameUnexpected),
            _ => {}
        }
        if length > PAYLOAD_MAX { Err(Http3ErrorCode::ExcessiveLoad) } else { Ok(()) }
    }

    fn handle_frame(
        &mut self,
        kind: u64,
        mut payload: &[u8],
    ) -> Result<Http3ControlEvent, Http3ErrorCode> {
        let payload = &mut payload;
        match kind {
            SETTINGS => {
                self.has_settings = true;
                check_settings(payload)?;
            }
            GOAWAY => {
                let push_id = parse_single_varint(payload)?;
                if self.goaway_push_id.is_some_and(|previous| push_id > previous) {
                    return Err(Http3ErrorCode::IdError);
                }
                self.goaway_push_id = Some(push_id);
                return Ok(Http3ControlEvent::Leaving);
            }
            MAX_PUSH_ID => {
                let push_id = parse_single_varint(payload)?;
                if push_id < self.push_id_max {
                    return Err(Http3ErrorCode::IdError);
                }
                self.push_id_max = push_id;
            }
            // Nothing was pushed, so any push ID is invalid.
            CANCEL_PUSH | PUSH_PRIORITY_UPDATE => return Err(Http3ErrorCode::IdError),
            PRIORITY_UPDATE => {
                let request = varint::decode(payload).ok_or(Http3ErrorCode::FrameError)?;
                if !request.is_multiple_of(4) {
                    return Err(Http3ErrorCode::IdError);
                }
                return Ok(Http3ControlEvent::Priority(request, ResponsePriority::parse(payload)));
            }
            _ => {}
        }
        Ok(Http3ControlEvent::Idle)
    }
}

impl Http3UniStream {
    fn is_frame_complete(&self) -> bool {
        self.frame.is_some_and(|frame| frame.length == self.payload.len() as u64)
    }

    /// Parses the QPACK decoder stream. Without a dynamic table, only Stream Cancellation is valid
    /// (RFC 9204, 4.4.2).
    fn parse_cancellations(&mut self, input: &mut Bytes) -> Result<(), Http3ErrorCode> {
        for byte in std::mem::take(input) {
            if self.has_partial_integer {
                self.has_partial_integer = byte & 0x80 != 0;
            } else if byte & 0xc0 == CANCELLATION {
                self.has_partial_integer = byte & 0x3f == 0x3f;
            } else {
                return Err(Http3ErrorCode::DecoderStreamError);
            }
        }
        Ok(())
    }
}

fn check_settings(payload: &mut &[u8]) -> Result<(), Http3ErrorCode> {
    let mut seen = Vec::new();
    while !payload.is_empty() {
        let setting = varint::decode(payload).ok_or(Http3ErrorCode::FrameError)?;
        let value = varint::decode(payload).ok_or(Http3ErrorCode::FrameError)?;
        // RFC 9114, 7.2.4.1: reserved HTTP/2 settings.
        let is_forbidden = matches!(setting, 0x2..=0x5);
        let is_invalid = setting == ENABLE_CONNECT_PROTOCOL && value > 1;
        if is_forbidden || is_invalid || seen.contains(&setting) {
            return Err(Http3ErrorCode::SettingsError);
        }
        seen.push(setting);
    }
    Ok(())
}

/// Parses a payload that consists of one integer.
fn parse_single_varint(payload: &mut &[u8]) -> Result<u64, Http3ErrorCode> {
    varint::decode(payload).filter(|_| payload.is_empty()).ok_or(Http3ErrorCode::FrameError)
}

/// "Set Dynamic Table Capacity" with a capacity of zero.
const SET_CAPACITY_ZERO: u8 = 0x20;
/// The first bits of "Stream Cancellation".
const CANCELLATION: u8 = 0x40;
/// RFC 9220, 5.
pub(super) const ENABLE_CONNECT_PROTOCOL: u64 = 0x8;
