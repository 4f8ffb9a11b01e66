//! hot path: HTTP/2 connection state and frame decoding.

mod incoming;
mod priorities;
mod stream_api;

use std::collections::VecDeque;

use bytes::{Buf, BytesMut};
use header_list::HeaderList;

use super::frame::{
    self, CONTINUATION, DATA, FrameHead, HEAD_LENGTH, Http2ErrorCode, PAYLOAD_MAX, PRIORITY_UPDATE,
    SETTINGS,
};
use super::hpack::{Decoder, Encoder};
use super::stream::{RecvWindow, Stream};
use crate::field_section::{FieldLimits, FieldSection};
use crate::stream_error::StreamError;
use crate::{ResponsePriority, SendTurn};

/// The client connection preface (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The default initial window size (RFC 9113, 6.9.2).
const DEFAULT_WINDOW: u32 = 65_535;
const WINDOW_MAX: i64 = 0x7fff_ffff;
/// Number of locally closed streams remembered, for which frames may still be in flight. Frames for
/// older ones are handled as for any closed stream.
const LOCALLY_CLOSED_MAX: usize = 64;

/// The limits advertised to a client.
#[derive(Clone, Copy, Debug)]
pub struct Http2AdvertisedSettings {
    /// Maximum concurrent streams.
    pub streams_max: u32,
    /// Initial receive window of a stream.
    pub stream_window: u32,
    /// Receive window of the connection, at least 65,535. It grows with the windows of its streams.
    pub connection_window: u32,
    /// Maximum header list size (RFC 9113, 6.5.2).
    pub head_bytes_max: usize,
    /// Maximum number of fields in a head. Not advertised.
    pub head_fields_max: usize,
    /// Maximum size of the HPACK dynamic table.
    pub table_bytes_max: u32,
}

/// The server side of an HTTP/2 connection.
///
/// Methods that may emit frames append them to `out`, which must be written in order. A request
/// handler refers to its stream by ID until it calls [`Self::close_stream`]. A connection's memory
/// grows with the number of unclosed streams.
#[derive(Debug)]
pub struct Http2ServerConnection {
    settings: Http2AdvertisedSettings,
    read_state: ReadState,
    has_settings: bool,
    /// The header block that awaits a CONTINUATION frame.
    partial_block: Option<Box<PartialHeaderBlock>>,
    decoder: Decoder,
    encoder: Encoder,
    /// Sorted by ID.
    streams: Vec<Stream>,
    /// The highest stream ID that the client has opened.
    last_stream_id: u32,
    /// Locally closed streams that the client may still consider open.
    locally_closed_ids: VecDeque<u32>,
    recv_window: RecvWindow,
    /// The connection's send window; `initial_send_window` is the initial send window of a stream.
    send_window: i64,
    initial_send_window: i64,
    /// Response bytes sent so far, including frame headers.
    bytes_sent: u64,
    /// Number of client frames that may be reactions to response data.
    feedback_frame_count: u64,
    /// A request body has used up its window beside other streams.
    has_filled_window: bool,
    turn: SendTurn,
    early_priorities: Vec<(u32, ResponsePriority)>,
    goaway_state: GoAwayState,
    has_received_goaway: bool,
}

/// The decoder state.
#[derive(Clone, Copy, Debug)]
enum ReadState {
    Preface,
    Frame,
    Data(PartialData),
    /// Skipping the rest of an ignored frame.
    Rest(usize),
}

/// A partially received DATA frame.
#[derive(Clone, Copy, Debug)]
struct PartialData {
    stream: u32,
    remaining: usize,
    padding: usize,
    end_stream: bool,
}

/// A partially received header block.
#[derive(Debug)]
struct PartialHeaderBlock {
    stream: u32,
    end_stream: bool,
    bytes: Vec<u8>,
    frame_count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GoAwayState {
    None,
    /// The first GOAWAY was sent, but the client may not have seen it yet.
    Announced,
    /// The final GOAWAY, with the last stream ID, was sent.
    Final,
}

/// The result of processing a frame.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "destructured immediately by the caller")]
pub enum Http2FrameEvent {
    Request(Http2RequestHead),
    /// The frame made progress.
    Progress,
    /// The frame made no progress and may require a reply. Many of these indicate a flood.
    Idle,
    /// The client acknowledged SETTINGS, one round trip after they were sent. Otherwise as `Idle`.
    SettingsAck,
    /// A malformed request (RFC 9113, 8.1.1). Its stream was reset.
    Malformed,
    /// The client exceeded the concurrent stream limit. The stream was reset.
    Refused,
}

/// A newly opened stream and its request head.
#[derive(Debug)]
pub struct Http2RequestHead {
    pub stream: u32,
    pub fields: FieldSection,
    /// Neither body nor trailers follow.
    pub end_stream: bool,
}

impl Http2ServerConnection {
    /// Creates a connection and writes the initial SETTINGS.
    #[must_use]
    pub fn new(settings: Http2AdvertisedSettings, out: &mut BytesMut) -> Self {
        let head_bytes_max = u32::try_from(settings.head_bytes_max).unwrap_or(u32::MAX);
        frame::put_settings(
            out,
            &[
                (HEADER_TABLE_SIZE, settings.table_bytes_max),
                (MAX_CONCURRENT_STREAMS, settings.streams_max),
                (INITIAL_WINDOW_SIZE, settings.stream_window),
                (MAX_HEADER_LIST_SIZE, head_bytes_max),
                (ENABLE_CONNECT_PROTOCOL, 1),
                (NO_RFC7540_PRIORITIES, 1),
            ],
        );
        debug_assert!(
            settings.connection_window >= DEFAULT_WINDOW,
            "the connection window cannot shrink"
        );
        frame::put_window_update(out, 0, settings.connection_window - DEFAULT_WINDOW);
        Self {
            read_state: ReadState::Preface,
            has_settings: false,
            partial_block: None,
            decoder: Decoder::new(settings.table_bytes_max as usize),
            encoder: Encoder::new(),
            streams: Vec::new(),
            last_stream_id: 0,
            locally_closed_ids: VecDeque::new(),
            recv_window: RecvWindow::new(settings.connection_window),

            send_window: DEFAULT_WINDOW.into(),
            initial_send_window: DEFAULT_WINDOW.into(),
            bytes_sent: 0,
            feedback_frame_count: 0,
            has_filled_window: false,
            turn: SendTurn::default(),
            early_priorities: Vec::new(),
            goaway_state: GoAwayState::None,
            has_received_goaway: false,
            settings,
        }
    }

    /// Decodes the next frame from `input`, or as much of a DATA frame as is available. Returns
    /// `None` if more input is needed. `recycled` supplies a list for the fields of a head.
    ///
    /// # Errors
    /// Returns a connection error. The caller must send it with [`Self::send_goaway`] and stop
    /// reading.
    pub fn receive(
        &mut self,
        input: &mut BytesMut,
        out: &mut BytesMut,
        recycled: impl FnOnce() -> HeaderList,
    ) -> Result<Option<Http2FrameEvent>, Http2ErrorCode> {
        loop {
            if input.is_empty() {
                self.decoder.forget_long_value();
            }
            match self.read_state {
                ReadState::Preface => {
                    let length = input.len().min(PREFACE.len());
                    if input[..length] != PREFACE[..length] {
                        return Err(Http2ErrorCode::ProtocolError);
                    }
                    if length < PREFACE.len() {
                        return Ok(None);
                    }
                    input.advance(length);
                    self.read_state = ReadState::Frame;
                }
                ReadState::Rest(remaining) => {
                    let length = remaining.min(input.len());
                    input.advance(length);
                    if length < remaining {
                        self.read_state = ReadState::Rest(remaining - length);
                        return Ok(None);
                    }
                    self.read_state = ReadState::Frame;
                }
                ReadState::Data(_) if input.is_empty() => return Ok(None),
                ReadState::Data(data) => {
                    self.consume_data(data, input);
                    return Ok(Some(Http2FrameEvent::Progress));
                }
                ReadState::Frame => {
                    let Some(head) = FrameHead::parse(input) else { return Ok(None) };
                    self.check_frame_order(head)?;
                    let length = HEAD_LENGTH + head.length;
                    match head.kind {
                        DATA => return self.begin_data(head, input, out),
                        // RFC 9113, 5.5: unknown frame types are ignored.
                        CONTINUATION.. if !matches!(head.kind, CONTINUATION | PRIORITY_UPDATE) => {
                            input.advance(HEAD_LENGTH);
                            self.read_state = ReadState::Rest(head.length);
                            return Ok(Some(Http2FrameEvent::Idle));
                        }
                        _ if input.len() < length => return Ok(None),
                        _ => {}
                    }
                    let event =
                        self.handle_frame(head, &input[HEAD_LENGTH..length], out, recycled)?;
                    input.advance(length);
                    return Ok(Some(event));
                }
            }
        }
    }

    /// Returns `true` if the client is in the middle of something other than DATA, such as a head.
    /// `input` is the unconsumed input.
    #[must_use]
    pub fn has_partial_input(&self, input: &[u8]) -> bool {
        match self.read_state {
            ReadState::Preface => true,
            ReadState::Frame => {
                !self.has_settings || self.partial_block.is_some() || !input.is_empty()
            }
            ReadState::Data(_) | ReadState::Rest(_) => false,
        }
    }

    /// Returns how much of an announced body the client may send now, or 0 beside other streams.
    #[must_use]
    pub fn expected_upload_bytes(&self) -> u64 {
        let [stream] = &self.streams[..] else { return 0 };
        let window = stream.recv_window.available().min(self.recv_window.available());
        stream.remaining_length.unwrap_or(0).min(window.into())
    }

    /// Returns `true` if a body has used up its window beside other streams since the last call.
    pub fn take_filled_window(&mut self) -> bool {
        std::mem::take(&mut self.has_filled_window)
    }

    /// Returns the number of request bodies that wait for credit.
    #[must_use]
    pub fn full_window_count(&self) -> usize {
        let is_full =
            |stream: &&Stream| !stream.is_request_complete && stream.recv_window.available() == 0;
        self.streams.iter().filter(is_full).count()
    }

    /// Sends a PING whose acknowledgment has no effect.
    pub fn send_ping(&self, out: &mut BytesMut) {
        frame::put_ping(out, 0, &[0; 8]);
    }

    /// Returns `true` if a DATA frame is partially received.
    #[must_use]
    pub fn has_partial_data_frame(&self) -> bool {
        matches!(self.read_state, ReadState::Data(_))
    }

    /// Returns `true` if either side has sent its final GOAWAY and no streams remain.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        let is_closing = self.goaway_state == GoAwayState::Final || self.has_received_goaway;
        is_closing && self.streams.is_empty()
    }

    /// Starts a graceful shutdown. Requests already in flight are still served: the last stream ID
    /// is sent once the client has seen this GOAWAY (RFC 9113, 6.8).
    pub fn start_graceful_shutdown(&mut self, out: &mut BytesMut) {
        if self.goaway_state == GoAwayState::None {
            self.goaway_state = GoAwayState::Announced;
            frame::put_goaway(out, WINDOW_MAX as u32, Http2ErrorCode::NoError);
            frame::put_ping(out, 0, GOAWAY_PING);
        }
    }

    /// Sends the final GOAWAY. In-flight streams continue unless this side closes the connection.
    pub fn send_goaway(&mut self, reason: Http2ErrorCode, out: &mut BytesMut) {
        if self.goaway_state != GoAwayState::Final || reason != Http2ErrorCode::NoError {
            self.goaway_state = GoAwayState::Final;
            frame::put_goaway(out, self.last_stream_id, reason);
        }
    }

    /// Aborts all streams because the connection is lost.
    pub fn abort_streams(&mut self) {
        for stream in &mut self.streams {
            stream.abort(StreamError::Gone);
        }
    }

    fn check_frame_order(&self, head: FrameHead) -> Result<(), Http2ErrorCode> {
        if head.length > PAYLOAD_MAX {
            return Err(Http2ErrorCode::FrameSizeError);
        }
        // RFC 9113, 6.10: a header block must not be interleaved with other frames.
        let is_in_sequence = match &self.partial_block {
            Some(block) => head.kind == CONTINUATION && head.stream == block.stream,
            None => head.kind != CONTINUATION,
        };
        // RFC 9113, 3.4.
        let has_preface = self.has_settings || head.kind == SETTINGS;
        if is_in_sequence && has_preface { Ok(()) } else { Err(Http2ErrorCode::ProtocolError) }
    }

    fn stream_index(&self, stream: u32) -> Option<usize> {
        // Fast path for a single stream.
        match &self.streams[..] {
            [only] if only.id == stream => Some(0),
            streams => streams.binary_search_by_key(&stream, |stream| stream.id).ok(),
        }
    }

    fn stream_mut(&mut self, stream: u32) -> Option<&mut Stream> {
        let index = self.stream_index(stream)?;
        Some(&mut self.streams[index])
    }

    /// Resets a stream, whether or not it has a handler.
    fn reset_stream(&mut self, stream: u32, reason: Http2ErrorCode, out: &mut BytesMut) {
        frame::put_reset(out, stream, reason);
        let error = match reason {
            Http2ErrorCode::ProtocolError => StreamError::Malformed,
            _ => StreamError::Reset,
        };
        match self.stream_mut(stream) {
            Some(stream) => stream.abort(error),
            None => self.record_locally_closed(stream),
        }
    }

    /// Remembers a closed stream for which frames may still arrive.
    fn record_locally_closed(&mut self, stream: u32) {
        if self.locally_closed_ids.len() == LOCALLY_CLOSED_MAX {
            self.locally_closed_ids.pop_front();
        }
        self.locally_closed_ids.push_back(stream);
    }

    /// Returns capacity to the connection window.
    fn release_connection_capacity(&mut self, length: u32, out: &mut BytesMut) {
        if let Some(increment) = self.recv_window.release(length) {
            frame::put_window_update(out, 0, increment);
        }
    }

    fn field_limits(&self) -> FieldLimits {
        let Http2AdvertisedSettings { head_bytes_max, head_fields_max, .. } = self.settings;
        FieldLimits { max_bytes: head_bytes_max, max_count: head_fields_max }
    }
}

/// Payload of the PING whose ACK proves that the client has seen the GOAWAY.
const GOAWAY_PING: &[u8; 8] = b"farewell";

// RFC 9113, 6.5.2, and RFC 8441, 3.
const HEADER_TABLE_SIZE: u16 = 0x1;
const ENABLE_PUSH: u16 = 0x2;
const MAX_CONCURRENT_STREAMS: u16 = 0x3;
const INITIAL_WINDOW_SIZE: u16 = 0x4;
const MAX_FRAME_SIZE: u16 = 0x5;
const MAX_HEADER_LIST_SIZE: u16 = 0x6;
const ENABLE_CONNECT_PROTOCOL: u16 = 0x8;
/// RFC 9218, 2.1.
const NO_RFC7540_PRIORITIES: u16 = 0x9;
