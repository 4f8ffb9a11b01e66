//! hot path: handlers for received frames (RFC 9113, 5 and 6).

use bytes::{Buf, BytesMut};
use header_list::HeaderList;

use super::{
    ENABLE_PUSH, GOAWAY_PING, GoAwayState, HEADER_TABLE_SIZE, Http2FrameEvent, Http2RequestHead,
    Http2ServerConnection, INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, PartialData, PartialHeaderBlock,
    ReadState, WINDOW_MAX,
};
use crate::field_section::FieldSection;
use crate::http2::frame::{
    self, ACK, END_HEADERS, END_STREAM, FrameHead, GOAWAY, HEAD_LENGTH, HEADERS, Http2ErrorCode,
    PADDED, PAYLOAD_MAX, PING, PRIORITY, PRIORITY_FLAG, PUSH_PROMISE, RST_STREAM, SETTINGS,
    WINDOW_UPDATE,
};
use crate::http2::stream::Stream;
use crate::stream_error::StreamError;

/// One WINDOW_UPDATE or PING is free per this many response bytes. A client that follows every
/// small DATA frame with two WINDOW_UPDATEs and a PING is not flooding; gRPC clients do so to
/// measure the path.
const BYTES_PER_FEEDBACK_FRAME: u64 = 16;
/// Number of short frames allowed in a header block. The others must average at least
/// `AVERAGE_FRAME_MIN` bytes.
const SHORT_FRAMES_MAX: usize = 16;
const AVERAGE_FRAME_MIN: usize = 1024;

impl Http2ServerConnection {
    /// Handles a complete frame other than DATA.
    pub(super) fn handle_frame(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        out: &mut BytesMut,
        recycled: impl FnOnce() -> HeaderList,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        match head.kind {
            HEADERS => self.handle_headers(head, payload, out, recycled),
            PRIORITY => self.handle_priority(head, payload),
            frame::PRIORITY_UPDATE => self.handle_priority_update(head, payload),
            RST_STREAM => self.handle_rst_stream(head, payload),
            SETTINGS => self.handle_settings(head, payload, out),
            PUSH_PROMISE => Err(Http2ErrorCode::ProtocolError),
            PING => self.handle_ping(head, payload, out),
            GOAWAY => self.handle_goaway(head, payload),
            WINDOW_UPDATE => self.handle_window_update(head, payload, out),
            _ => self.handle_continuation(head, payload, out, recycled),
        }
    }

    fn handle_headers(
        &mut self,
        head: FrameHead,
        mut payload: &[u8],
        out: &mut BytesMut,
        recycled: impl FnOnce() -> HeaderList,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        // RFC 9113, 5.1.1: client-initiated streams have odd IDs.
        if head.stream.is_multiple_of(2) {
            return Err(Http2ErrorCode::ProtocolError);
        }
        let mut padding = 0;
        if head.has_flag(PADDED) {
            let (length, rest) = payload.split_first().ok_or(Http2ErrorCode::FrameSizeError)?;
            (padding, payload) = (usize::from(*length), rest);
        }
        if head.has_flag(PRIORITY_FLAG) {
            let (priority, rest) =
                payload.split_at_checked(5).ok_or(Http2ErrorCode::FrameSizeError)?;
            check_dependency(head.stream, priority)?;
            payload = rest;
        }
        let length = payload.len().checked_sub(padding).ok_or(Http2ErrorCode::ProtocolError)?;
        let (block, end_stream) = (&payload[..length], head.has_flag(END_STREAM));
        if head.has_flag(END_HEADERS) {
            return self.handle_header_block(head.stream, end_stream, block, out, recycled);
        }
        let bytes = block.to_vec();
        self.partial_block = Some(Box::new(PartialHeaderBlock {
            stream: head.stream,
            end_stream,
            bytes,
            frame_count: 1,
        }));
        Ok(Http2FrameEvent::Progress)
    }

    fn handle_continuation(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        out: &mut BytesMut,
        recycled: impl FnOnce() -> HeaderList,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        let Some(mut block) = self.partial_block.take() else {
            return Err(Http2ErrorCode::ProtocolError);
        };
        block.frame_count += 1;
        // A slightly oversized head still gets an error response.
        let bytes_max = self.settings.head_bytes_max.saturating_mul(2).saturating_add(PAYLOAD_MAX);
        let is_too_long = block.bytes.len() + payload.len() > bytes_max;
        if is_too_long
            || block.frame_count > SHORT_FRAMES_MAX + block.bytes.len() / AVERAGE_FRAME_MIN
        {
            return Err(Http2ErrorCode::EnhanceYourCalm);
        }
        block.bytes.extend_from_slice(payload);
        if head.has_flag(END_HEADERS) {
            return self.handle_header_block(
                block.stream,
                block.end_stream,
                &block.bytes,
                out,
                recycled,
            );
        }
        self.partial_block = Some(block);
        Ok(Http2FrameEvent::Progress)
    }

    /// Handles the header block of a request or its trailers. It is always decoded, to keep the
    /// HPACK state in sync.
    fn handle_header_block(
        &mut self,
        id: u32,
        end_stream: bool,
        block: &[u8],
        out: &mut BytesMut,
        recycled: impl FnOnce() -> HeaderList,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        let mut fields = FieldSection::new(recycled());
        let limits = self.field_limits();
        let result = self.decoder.decode(
            block,
            #[inline(always)]
            |entry| fields.add(entry, limits),
        );
        result.map_err(|_| match fields.is_too_large {
            true => Http2ErrorCode::EnhanceYourCalm,
            false => Http2ErrorCode::CompressionError,
        })?;
        if id <= self.last_stream_id {
            return self.handle_trailers(id, end_stream, fields, out);
        }
        // Ignore streams opened after the final GOAWAY.
        if self.goaway_state == GoAwayState::Final {
            return Ok(Http2FrameEvent::Idle);
        }
        self.last_stream_id = id;
        if fields.is_malformed {
            self.reset_stream(id, Http2ErrorCode::ProtocolError, out);
            return Ok(Http2FrameEvent::Malformed);
        }
        if self.is_at_stream_limit() {
            self.reset_stream(id, Http2ErrorCode::RefusedStream, out);
            return Ok(Http2FrameEvent::Refused);
        }
        let window = self.settings.stream_window;
        let sending = self.new_send_state(id, &fields.headers);
        self.streams.push(Stream::new(id, end_stream, window, self.initial_send_window, sending));
        Ok(Http2FrameEvent::Request(Http2RequestHead { stream: id, fields, end_stream }))
    }

    /// Returns `true` if the concurrent stream limit is reached.
    fn is_at_stream_limit(&self) -> bool {
        let streams_max = self.settings.streams_max as usize;
        self.streams.len() >= streams_max
            && self.streams.iter().filter(|stream| stream.is_open()).count() >= streams_max
    }

    fn handle_trailers(
        &mut self,
        id: u32,
        end_stream: bool,
        fields: FieldSection,
        out: &mut BytesMut,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        let Some(stream) = self.stream_mut(id) else {
            let is_locally_closed = self.locally_closed_ids.contains(&id);
            return if is_locally_closed {
                Ok(Http2FrameEvent::Idle)
            } else {
                Err(Http2ErrorCode::StreamClosed)
            };
        };
        match stream.error {
            Some(StreamError::Gone) => return Err(Http2ErrorCode::StreamClosed),
            Some(_) => return Ok(Http2FrameEvent::Idle),
            None => {}
        }
        if stream.is_request_complete {
            self.reset_stream(id, Http2ErrorCode::StreamClosed, out);
            return Ok(Http2FrameEvent::Idle);
        }
        let is_truncated = stream.remaining_length.is_some_and(|remaining| remaining > 0);
        if !end_stream || is_truncated || !fields.is_valid_as_trailers() {
            self.reset_stream(id, Http2ErrorCode::ProtocolError, out);
            return Ok(Http2FrameEvent::Idle);
        }
        stream.trailers = Some(Box::new(fields.headers));
        stream.is_request_complete = true;
        stream.wake_reader();
        Ok(Http2FrameEvent::Progress)
    }

    /// Handles the header of a DATA frame. The payload may arrive in parts.
    pub(super) fn begin_data(
        &mut self,
        head: FrameHead,
        input: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Result<Option<Http2FrameEvent>, Http2ErrorCode> {
        self.check_not_idle(head.stream)?;
        let mut data = PartialData {
            stream: head.stream,
            remaining: head.length,
            padding: 0,
            end_stream: head.has_flag(END_STREAM),
        };
        if head.has_flag(PADDED) {
            let padded_length = head.length.checked_sub(1).ok_or(Http2ErrorCode::FrameSizeError)?;
            let Some(padding) = input.get(HEAD_LENGTH) else { return Ok(None) };
            data.padding = usize::from(*padding);
            data.remaining =
                padded_length.checked_sub(data.padding).ok_or(Http2ErrorCode::ProtocolError)?;
        }
        // RFC 9113, 6.9.1: padding and its length field count toward flow control.
        if !self.recv_window.try_consume(head.length as u32) {
            return Err(Http2ErrorCode::FlowControlError);
        }
        // Stalled streams release nothing, so credit that waits for a batch may never get one.
        self.release_connection_capacity(0, out);
        input.advance(HEAD_LENGTH + usize::from(head.has_flag(PADDED)));
        if let Err(reason) = self.check_data(head, data) {
            self.release_connection_capacity(head.length as u32, out);
            if let Some(reason) = reason {
                self.reset_stream(head.stream, reason, out);
            }
            self.read_state = ReadState::Rest(data.remaining + data.padding);
            return Ok(Some(Http2FrameEvent::Idle));
        }
        if head.length > data.remaining {
            self.release_capacity(head.stream, head.length - data.remaining, out);
        }
        let is_idle = data.remaining == 0 && !data.end_stream;
        if data.remaining > 0 && input.is_empty() {
            self.read_state = ReadState::Data(data);
        } else {
            self.consume_data(data, input);
        }
        Ok(Some(if is_idle { Http2FrameEvent::Idle } else { Http2FrameEvent::Progress }))
    }

    /// Validates a DATA frame. The error holds the reset code, if the stream is to be reset.
    fn check_data(
        &mut self,
        head: FrameHead,
        data: PartialData,
    ) -> Result<(), Option<Http2ErrorCode>> {
        let is_locally_closed = self.locally_closed_ids.contains(&head.stream);
        let Some(stream) = self.stream_mut(head.stream) else {
            return Err((!is_locally_closed).then_some(Http2ErrorCode::StreamClosed));
        };
        match stream.error {
            Some(StreamError::Gone) => return Err(Some(Http2ErrorCode::StreamClosed)),
            Some(_) => return Err(None),
            None if stream.is_request_complete => return Err(Some(Http2ErrorCode::StreamClosed)),
            None => {}
        }
        if !stream.recv_window.try_consume(head.length as u32) {
            return Err(Some(Http2ErrorCode::FlowControlError));
        }
        // RFC 9113, 8.1.1: the data must match `content-length`.
        if let Some(remaining) = &mut stream.remaining_length {
            let rest = remaining.checked_sub(data.remaining as u64);
            *remaining = rest
                .filter(|rest| !data.end_stream || *rest == 0)
                .ok_or(Http2ErrorCode::ProtocolError)?;
        }
        stream.unreleased_bytes += head.length as u32;
        self.has_filled_window |= stream.recv_window.available() == 0 && self.streams.len() > 1;
        Ok(())
    }

    /// Consumes the available part of a DATA payload.
    pub(super) fn consume_data(&mut self, mut data: PartialData, input: &mut BytesMut) {
        let length = data.remaining.min(input.len());
        data.remaining -= length;
        let is_end = data.end_stream && data.remaining == 0;
        match self.stream_mut(data.stream).filter(|stream| stream.error.is_none()) {
            Some(stream) => {
                if length > 0 {
                    stream.recv_buffer.fill_from(input, length, is_end);
                }
                stream.is_request_complete |= is_end;
                if length > 0 || is_end {
                    stream.wake_reader();
                }
            }
            // Its window capacity was released when the stream closed.
            None => input.advance(length),
        }
        self.read_state = match data.remaining {
            0 => ReadState::Rest(data.padding),
            _ => ReadState::Data(data),
        };
    }

    fn handle_priority(
        &self,
        head: FrameHead,
        payload: &[u8],
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        if payload.len() != 5 {
            return Err(Http2ErrorCode::FrameSizeError);
        }
        if head.stream == 0 {
            return Err(Http2ErrorCode::ProtocolError);
        }
        check_dependency(head.stream, payload)?;
        Ok(Http2FrameEvent::Idle)
    }

    fn handle_rst_stream(
        &mut self,
        head: FrameHead,
        payload: &[u8],
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        if payload.len() != 4 {
            return Err(Http2ErrorCode::FrameSizeError);
        }
        self.check_not_idle(head.stream)?;
        if let Some(stream) = self.stream_mut(head.stream) {
            stream.abort(StreamError::Gone);
        }
        Ok(Http2FrameEvent::Idle)
    }

    /// Rejects frames for idle streams (RFC 9113, 5.1). Streams opened after the final GOAWAY are
    /// not tracked.
    fn check_not_idle(&self, stream: u32) -> Result<(), Http2ErrorCode> {
        let is_opened = stream <= self.last_stream_id || self.goaway_state == GoAwayState::Final;
        if is_opened && !stream.is_multiple_of(2) {
            Ok(())
        } else {
            Err(Http2ErrorCode::ProtocolError)
        }
    }

    fn handle_settings(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        out: &mut BytesMut,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        if head.stream != 0 {
            return Err(Http2ErrorCode::ProtocolError);
        }
        let (settings, rest) = payload.as_chunks::<6>();
        if !rest.is_empty() || (head.has_flag(ACK) && !payload.is_empty()) {
            return Err(Http2ErrorCode::FrameSizeError);
        }
        if head.has_flag(ACK) {
            return Ok(Http2FrameEvent::SettingsAck);
        }
        self.has_settings = true;
        let mut window = None;
        for &[high, low, a, b, c, d] in settings {
            let value = u32::from_be_bytes([a, b, c, d]);
            match u16::from_be_bytes([high, low]) {
                HEADER_TABLE_SIZE => self.encoder.resize(value as usize),
                ENABLE_PUSH if value > 1 => return Err(Http2ErrorCode::ProtocolError),
                INITIAL_WINDOW_SIZE if i64::from(value) > WINDOW_MAX => {
                    return Err(Http2ErrorCode::FlowControlError);
                }
                INITIAL_WINDOW_SIZE => window = Some(value),
                MAX_FRAME_SIZE if !(PAYLOAD_MAX as u32..1 << 24).contains(&value) => {
                    return Err(Http2ErrorCode::ProtocolError);
                }
                _ => {}
            }
        }
        // Apply only the last value.
        if let Some(window) = window {
            self.resize_windows(window.into())?;
        }
        frame::put_settings_ack(out);
        Ok(Http2FrameEvent::Idle)
    }

    /// Adjusts the send windows of all streams by the change in the initial window size (RFC 9113,
    /// 6.9.2).
    fn resize_windows(&mut self, window: i64) -> Result<(), Http2ErrorCode> {
        let change = window - self.initial_send_window;
        self.initial_send_window = window;
        for stream in &mut self.streams {
            stream.send_window += change;
            if stream.send_window > WINDOW_MAX {
                return Err(Http2ErrorCode::FlowControlError);
            }
            if change > 0 {
                stream.wake_writer();
            }
        }
        Ok(())
    }

    fn handle_ping(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        out: &mut BytesMut,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        if payload.len() != 8 {
            return Err(Http2ErrorCode::FrameSizeError);
        }
        if head.stream != 0 {
            return Err(Http2ErrorCode::ProtocolError);
        }
        if !head.has_flag(ACK) {
            frame::put_ping(out, ACK, payload);
            return Ok(self.record_feedback_frame());
        }
        if payload == GOAWAY_PING && self.goaway_state == GoAwayState::Announced {
            self.send_goaway(Http2ErrorCode::NoError, out);
        }
        Ok(Http2FrameEvent::Idle)
    }

    fn handle_goaway(
        &mut self,
        head: FrameHead,
        payload: &[u8],
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        if head.stream != 0 {
            return Err(Http2ErrorCode::ProtocolError);
        }
        if payload.len() < 8 {
            return Err(Http2ErrorCode::FrameSizeError);
        }
        self.has_received_goaway = true;
        Ok(Http2FrameEvent::Idle)
    }

    fn handle_window_update(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        out: &mut BytesMut,
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        let payload = payload.try_into().map_err(|_| Http2ErrorCode::FrameSizeError)?;
        let increment = i64::from(u32::from_be_bytes(payload) & 0x7fff_ffff);
        if head.stream == 0 {
            self.send_window += increment;
            if increment == 0 {
                return Err(Http2ErrorCode::ProtocolError);
            }
            if self.send_window > WINDOW_MAX {
                return Err(Http2ErrorCode::FlowControlError);
            }
            self.wake_blocked_streams();
        } else {
            self.check_not_idle(head.stream)?;
            let has_capacity = self.send_window > 0;
            if let Some(stream) = self.stream_mut(head.stream).filter(|stream| stream.is_open()) {
                stream.send_window += increment;
                let error = match increment {
                    0 => Some(Http2ErrorCode::ProtocolError),
                    _ if stream.send_window > WINDOW_MAX => Some(Http2ErrorCode::FlowControlError),
                    _ => None,
                };
                match error {
                    None if has_capacity => stream.wake_writer(),
                    None => {}
                    Some(reason) => self.reset_stream(head.stream, reason, out),
                }
            }
        }
        Ok(self.record_feedback_frame())
    }

    /// Counts a frame that may be a reaction to response data, and classifies it.
    fn record_feedback_frame(&mut self) -> Http2FrameEvent {
        self.feedback_frame_count += 1;
        if self.feedback_frame_count > self.bytes_sent / BYTES_PER_FEEDBACK_FRAME {
            Http2FrameEvent::Idle
        } else {
            Http2FrameEvent::Progress
        }
    }
}

/// RFC 7540, 5.3.1: a stream cannot depend on itself. RFC 9113 deprecates the other priority data.
fn check_dependency(stream: u32, priority: &[u8]) -> Result<(), Http2ErrorCode> {
    let dependency = priority.first_chunk().map(|bytes| u32::from_be_bytes(*bytes) & 0x7fff_ffff);
    if dependency == Some(stream) { Err(Http2ErrorCode::ProtocolError) } else { Ok(()) }
}
