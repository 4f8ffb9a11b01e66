//! hot path: the decoder for request streams (RFC 9114, 4.1).

use bytes::{Buf, Bytes};
use header_list::HeaderList;

use super::error_code::{Http3ErrorCode, Http3ProtocolError};
use super::frame::{
    CANCEL_PUSH, DATA, FrameHead, FrameHeadReader, GOAWAY, HEADERS, MAX_PUSH_ID, PRIORITY_UPDATE,
    PUSH_PRIORITY_UPDATE, PUSH_PROMISE, SETTINGS, is_reserved_http2_type,
};
use super::qpack;
use crate::field_section::{FieldLimits, FieldSection};

/// Margin on top of twice the head size limit, so that a slightly oversized head still gets an
/// error response.
const OVERSIZE_MARGIN: u64 = 16 * 1024;

/// Decodes a request stream.
#[derive(Debug, Default)]
pub struct Http3RequestReader {
    head_reader: FrameHeadReader,
    read_state: ReadState,
    stage: Stage,
    /// A partially received field section.
    partial_section: Vec<u8>,
    /// Bytes of the announced length not yet received.
    remaining_length: Option<u64>,
}

/// The decoder state.
#[derive(Clone, Copy, Debug, Default)]
enum ReadState {
    #[default]
    FrameHead,
    Data(u64),
    Fields(u64),
    /// Skipping the rest of an ignored frame.
    Rest(u64),
}

/// The last field section received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Nothing,
    Head,
    Trailers,
}

/// The next part of a request.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "destructured immediately by the caller")]
pub enum Http3RequestPart {
    Head(FieldSection),
    Data(Bytes),
    Trailers(HeaderList),
    /// A frame without content. Many of these indicate a flood.
    Idle,
}

impl Http3RequestReader {
    /// Decodes the next part from `input`. Returns `None` if the input is exhausted. `limits` apply
    /// to the next field section; trailers are buffered as they arrive, per request. `recycled`
    /// supplies a list for the fields.
    ///
    /// # Errors
    /// Returns a stream error or a connection error.
    pub fn decode(
        &mut self,
        input: &mut Bytes,
        limits: FieldLimits,
        recycled: impl FnOnce() -> HeaderList,
    ) -> Result<Option<Http3RequestPart>, Http3ProtocolError> {
        loop {
            match self.read_state {
                ReadState::FrameHead => {
                    let Some(frame) = self.head_reader.decode(input) else { return Ok(None) };
                    if self.begin_frame(frame, limits)? {
                        return Ok(Some(Http3RequestPart::Idle));
                    }
                }
                ReadState::Data(0) | ReadState::Rest(0) => self.read_state = ReadState::FrameHead,
                ReadState::Data(_) | ReadState::Rest(_) if input.is_empty() => return Ok(None),
                ReadState::Data(remaining) => {
                    let data = input.split_to(min_length(input.len(), remaining));
                    self.read_state = ReadState::Data(remaining - data.len() as u64);
                    return Ok(Some(Http3RequestPart::Data(data)));
                }
                ReadState::Rest(remaining) => {
                    let length = min_length(input.len(), remaining);
                    input.advance(length);
                    self.read_state = ReadState::Rest(remaining - length as u64);
                }
                ReadState::Fields(remaining) => {
                    let length = min_length(input.len(), remaining);
                    let is_complete = length as u64 == remaining;
                    if !is_complete || !self.partial_section.is_empty() {
                        self.partial_section.extend_from_slice(&input[..length]);
                    }
                    if !is_complete {
                        input.advance(length);
                        self.read_state = ReadState::Fields(remaining - length as u64);
                        return Ok(None);
                    }
                    self.read_state = ReadState::FrameHead;
                    let buffered = std::mem::take(&mut self.partial_section);
                    let block = if buffered.is_empty() { &input[..length] } else { &buffered[..] };
                    let fields = decode_field_section(block, limits, recycled());
                    input.advance(length);
                    let fields = fields.map_err(|code| match code {
                        Http3ErrorCode::ExcessiveLoad => self.too_large_error(),
                        code => Http3ProtocolError::Connection(code),
                    });
                    return self.handle_field_section(fields?).map(Some);
                }
            }
        }
    }

    /// Handles a frame header. Returns `true` if the frame has no content.
    fn begin_frame(
        &mut self,
        frame: FrameHead,
        limits: FieldLimits,
    ) -> Result<bool, Http3ProtocolError> {
        let FrameHead { kind, length } = frame;
        match kind {
            DATA if self.stage == Stage::Head => {
                if let Some(remaining) = &mut self.remaining_length {
                    let rest = remaining.checked_sub(length);
                    *remaining =
                        rest.ok_or(Http3ProtocolError::Stream(Http3ErrorCode::MessageError))?;
                }
                self.read_state = ReadState::Data(length);
                Ok(length == 0)
            }
            HEADERS if self.stage != Stage::Trailers => {
                if length
                    > (limits.max_bytes as u64).saturating_mul(2).saturating_add(OVERSIZE_MARGIN)
                {
                    return Err(self.too_large_error());
                }
                self.read_state = ReadState::Fields(length);
                Ok(false)
            }
            DATA | HEADERS | SETTINGS | GOAWAY | CANCEL_PUSH | MAX_PUSH_ID | PUSH_PROMISE
            | PRIORITY_UPDATE | PUSH_PRIORITY_UPDATE => {
                Err(Http3ProtocolError::Connection(Http3ErrorCode::FrameUnexpected))
            }
            kind if is_reserved_http2_type(kind) => {
                Err(Http3ProtocolError::Connection(Http3ErrorCode::FrameUnexpected))
            }
            // RFC 9114, 9: unknown frame types are ignored.
            _ => {
                self.read_state = ReadState::Rest(length);
                Ok(true)
            }
        }
    }

    /// Returns the error for an oversized field section. The limit for heads is advertised in
    /// SETTINGS; the one for trailers is lower, so exceeding it is only a stream error.
    fn too_large_error(&self) -> Http3ProtocolError {
        match self.stage {
            Stage::Nothing => Http3ProtocolError::Connection(Http3ErrorCode::ExcessiveLoad),
            Stage::Head | Stage::Trailers => {
                Http3ProtocolError::Stream(Http3ErrorCode::ExcessiveLoad)
            }
        }
    }

    fn handle_field_section(
        &mut self,
        fields: FieldSection,
    ) -> Result<Http3RequestPart, Http3ProtocolError> {
        if self.stage == Stage::Nothing {
            self.stage = Stage::Head;
            let is_malformed = fields.is_malformed;
            return if is_malformed {
                Err(Http3ProtocolError::Stream(Http3ErrorCode::MessageError))
            } else {
                Ok(Http3RequestPart::Head(fields))
            };
        }
        self.stage = Stage::Trailers;
        let is_truncated = self.remaining_length.is_some_and(|remaining| remaining > 0);
        if is_truncated || !fields.is_valid_as_trailers() {
            return Err(Http3ProtocolError::Stream(Http3ErrorCode::MessageError));
        }
        Ok(Http3RequestPart::Trailers(fields.headers))
    }

    /// Handles the end of the stream.
    ///
    /// # Errors
    /// The request is incomplete.
    pub fn handle_stream_end(&self) -> Result<(), Http3ProtocolError> {
        // RFC 9114, 7.1.
        let is_frame_complete = matches!(
            self.read_state,
            ReadState::FrameHead | ReadState::Data(0) | ReadState::Rest(0)
        );
        if !is_frame_complete || self.head_reader.has_partial_input() {
            return Err(Http3ProtocolError::Connection(Http3ErrorCode::FrameError));
        }
        match self.stage {
            Stage::Nothing => Err(Http3ProtocolError::Stream(Http3ErrorCode::RequestIncomplete)),
            _ if self.remaining_length.is_some_and(|remaining| remaining > 0) => {
                Err(Http3ProtocolError::Stream(Http3ErrorCode::MessageError))
            }
            _ => Ok(()),
        }
    }

    /// Sets the expected body length. A mismatch makes the request malformed.
    pub fn set_content_length(&mut self, length: u64) {
        self.remaining_length = Some(length);
    }

    /// Returns the number of bytes buffered for an incomplete field section.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.partial_section.len()
    }
}

/// The shorter of two lengths.
fn min_length(length: usize, other: u64) -> usize {
    usize::try_from(other).unwrap_or(usize::MAX).min(length)
}

fn decode_field_section(
    block: &[u8],
    limits: FieldLimits,
    headers: HeaderList,
) -> Result<FieldSection, Http3ErrorCode> {
    let mut fields = FieldSection::new(headers);
    match qpack::decode(block, |entry| fields.add(entry, limits)) {
        Ok(()) => Ok(fields),
        Err(_) if fields.is_too_large => Err(Http3ErrorCode::ExcessiveLoad),
        Err(_) => Err(Http3ErrorCode::DecompressionFailed),
    }
}
