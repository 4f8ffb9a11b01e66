//! hot path: the stream API for request handlers.

use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use header_list::HeaderList;
use http::StatusCode;

use super::Http2ServerConnection;
use crate::ResponsePriority;
use crate::http2::frame::{
    self, CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHead, HEAD_LENGTH, HEADERS,
    Http2ErrorCode, PAYLOAD_MAX,
};
use crate::http2::stream::{Stream, register_waker};
use crate::stream_error::StreamError;

/// Typical size of a response's HEADERS frame. An empty buffer would otherwise grow several times.
const TYPICAL_HEADERS_FRAME_BYTES: usize = 256;

impl Http2ServerConnection {
    /// Resolves when the stream ends prematurely: the client reset it, or the connection closed.
    #[inline]
    pub fn poll_reset(&mut self, stream: u32, context: &Context<'_>) -> Poll<StreamError> {
        match self.active_stream(stream) {
            Err(error) => Poll::Ready(error),
            Ok(stream) => {
                register_waker(&mut stream.write_waker, context);
                Poll::Pending
            }
        }
    }

    /// Sets the expected length of the request body. The stream is reset on a mismatch.
    #[inline]
    pub fn set_content_length(&mut self, stream: u32, length: u64) {
        if let Some(stream) = self.stream_mut(stream) {
            stream.remaining_length = Some(length);
        }
    }

    /// Polls for request data. Returns `None` at the end of the data; trailers may follow.
    ///
    /// The window is replenished only when the caller calls [`Self::release_capacity`].
    pub fn poll_data(
        &mut self,
        stream: u32,
        context: &Context<'_>,
    ) -> Poll<Option<Result<Bytes, StreamError>>> {
        let stream = match self.active_stream(stream) {
            Ok(stream) => stream,
            Err(error) => return Poll::Ready(Some(Err(error))),
        };
        match stream.recv_buffer.next_chunk() {
            Some(data) => Poll::Ready(Some(Ok(data))),
            None if stream.is_request_complete => Poll::Ready(None),
            None => {
                register_waker(&mut stream.read_waker, context);
                Poll::Pending
            }
        }
    }

    /// Takes the trailers of a request whose data has ended.
    pub fn take_trailers(&mut self, stream: u32) -> Option<HeaderList> {
        self.stream_mut(stream)?.trailers.take().map(|trailers| *trailers)
    }

    /// Returns `true` if the whole request, including trailers, was consumed, or if the stream no
    /// longer exists.
    #[inline]
    #[must_use]
    pub fn is_request_consumed(&self, stream: u32) -> bool {
        self.stream_index(stream).is_none_or(|index| {
            let stream = &self.streams[index];
            stream.is_request_complete && stream.recv_buffer.is_empty() && stream.trailers.is_none()
        })
    }

    /// Returns `true` while a stream holds request data, or the client can send more.
    #[inline]
    #[must_use]
    pub fn needs_receive_window(&self, stream: u32) -> bool {
        self.stream_index(stream).is_some_and(|index| {
            let stream = &self.streams[index];
            let has_all_data = stream.is_request_complete || stream.remaining_length == Some(0);
            stream.error.is_none() && !(has_all_data && stream.recv_buffer.is_empty())
        })
    }

    /// Resizes a stream's receive window, and the connection's by as much, so that a stalled stream
    /// takes nothing from the others. It takes effect as capacity is released.
    pub fn resize_window(&mut self, stream: u32, size: u32) {
        let Some(stream) = self.stream_mut(stream) else { return };
        let previous = stream.recv_window.size();
        stream.recv_window.resize(size);
        self.recv_window.resize(self.recv_window.size() + size - previous);
    }

    /// Releases flow control capacity for consumed data.
    pub fn release_capacity(&mut self, id: u32, length: usize, out: &mut BytesMut) {
        let Some(stream) = self.stream_mut(id) else { return };
        let length = u32::try_from(length).unwrap_or(u32::MAX).min(stream.unreleased_bytes);
        stream.unreleased_bytes -= length;
        let is_receiving = !stream.is_request_complete && stream.error.is_none();
        let increment = stream.recv_window.release_if_needed(length, stream.remaining_length);
        if let Some(increment) = increment.filter(|_| is_receiving) {
            frame::put_window_update(out, id, increment);
        }
        self.release_connection_capacity(length, out);
    }

    /// Writes a final or interim response head. `end_stream` ends the stream.
    ///
    /// # Errors
    /// The stream has already ended.
    #[inline]
    pub fn send_head(
        &mut self,
        stream: u32,
        status: StatusCode,
        fields: &HeaderList,
        end_stream: bool,
        out: &mut BytesMut,
    ) -> Result<(), StreamError> {
        let state = self.active_stream(stream)?;
        state.is_response_complete |= end_stream;
        if let Some(value) = fields.get(ResponsePriority::HEADER) {
            state.send_state.apply_response_priority(value.as_bytes());
        }
        self.put_fields(stream, Some(status), fields, end_stream, out);
        Ok(())
    }

    /// Ends a response with trailers.
    ///
    /// # Errors
    /// The stream has already ended.
    pub fn send_trailers(
        &mut self,
        stream: u32,
        fields: &HeaderList,
        out: &mut BytesMut,
    ) -> Result<(), StreamError> {
        self.active_stream(stream)?.is_response_complete = true;
        self.put_fields(stream, None, fields, true, out);
        Ok(())
    }

    /// Polls for send capacity: the number of bytes, at least one, that the windows allow.
    ///
    /// # Errors
    /// The stream has already ended.
    #[inline]
    pub fn poll_capacity(
        &mut self,
        stream: u32,
        context: &Context<'_>,
    ) -> Poll<Result<usize, StreamError>> {
        let connection_window = self.send_window;
        let stream = match self.active_stream(stream) {
            Ok(stream) => stream,
            Err(error) => return Poll::Ready(Err(error)),
        };
        match usize::try_from(connection_window.min(stream.send_window)) {
            Ok(capacity @ 1..) => Poll::Ready(Ok(capacity)),
            _ => {
                stream.is_blocked = true;
                register_waker(&mut stream.write_waker, context);
                Poll::Pending
            }
        }
    }

    /// Returns the header of a DATA frame, which the caller must send next, with `length` bytes.
    /// They must fit within the available capacity, and within one frame.
    ///
    /// # Errors
    /// The stream has already ended.
    pub fn begin_data_frame(
        &mut self,
        id: u32,
        length: usize,
        end_stream: bool,
    ) -> Result<[u8; HEAD_LENGTH], StreamError> {
        debug_assert!(length <= PAYLOAD_MAX, "frame size exceeded");
        let bytes_sent = self.bytes_sent + (HEAD_LENGTH + length) as u64;
        let stream = self.active_stream(id)?;
        stream.send_state.record_sent(length as u64, bytes_sent);
        stream.is_response_complete |= end_stream;
        stream.send_window -= length as i64;
        debug_assert!(length == 0 || stream.send_window >= 0, "send window exceeded");
        self.send_window -= length as i64;
        self.bytes_sent = bytes_sent;
        let flags = if end_stream { END_STREAM } else { 0 };
        Ok(FrameHead { length, kind: DATA, flags, stream: id }.to_bytes())
    }

    /// Resets a stream.
    pub fn reset(&mut self, stream: u32, reason: Http2ErrorCode, out: &mut BytesMut) {
        if self.active_stream(stream).is_ok() {
            self.reset_stream(stream, reason, out);
        }
    }

    /// Releases a stream whose handler is done. It is reset if the response is incomplete, or if
    /// the client has not finished its request (RFC 9113, 8.1).
    pub fn close_stream(&mut self, id: u32, out: &mut BytesMut) {
        let Some(index) = self.stream_index(id) else { return };
        let stream = self.streams.remove(index);
        if stream.is_open() {
            let has_responded = stream.is_response_complete;
            let reason =
                if has_responded { Http2ErrorCode::NoError } else { Http2ErrorCode::Cancel };
            frame::put_reset(out, id, reason);
        }
        if stream.error != Some(StreamError::Gone) && !stream.is_request_complete {
            self.record_locally_closed(id);
        }
        self.recv_window.resize(
            self.recv_window.size() + self.settings.stream_window - stream.recv_window.size(),
        );
        self.release_connection_capacity(stream.unreleased_bytes, out);
        if self.streams.is_empty() {
            // Free the allocation, because the connection may idle for a long time.
            self.streams = Vec::new();
        }
    }

    /// Returns the stream if it is still active.
    fn active_stream(&mut self, stream: u32) -> Result<&mut Stream, StreamError> {
        let stream = self.stream_mut(stream).ok_or(StreamError::Gone)?;
        match stream.error {
            None => Ok(stream),
            Some(error) => Err(error),
        }
    }

    fn put_fields(
        &mut self,
        stream: u32,
        status: Option<StatusCode>,
        fields: &HeaderList,
        end_stream: bool,
        out: &mut BytesMut,
    ) {
        let start = out.len();
        out.reserve(TYPICAL_HEADERS_FRAME_BYTES);
        out.extend_from_slice(&[0; HEAD_LENGTH]);
        self.encoder.encode(status, fields, out);
        let length = out.len() - start - HEAD_LENGTH;
        self.bytes_sent += (HEAD_LENGTH + length) as u64;
        let end = if end_stream { END_STREAM } else { 0 };
        if length <= PAYLOAD_MAX {
            let head = FrameHead { length, kind: HEADERS, flags: end | END_HEADERS, stream };
            out[start..start + HEAD_LENGTH].copy_from_slice(&head.to_bytes());
            return;
        }
        let block = out.split_off(start);
        put_fragmented_block(stream, end, &block[HEAD_LENGTH..], out);
    }
}

/// Writes a header block that does not fit into one frame (RFC 9113, 4.3).
#[cold]
fn put_fragmented_block(stream: u32, end: u8, block: &[u8], out: &mut BytesMut) {
    let mut fragments = block.chunks(PAYLOAD_MAX).peekable();
    let (mut kind, mut flags) = (HEADERS, end);
    while let Some(fragment) = fragments.next() {
        if fragments.peek().is_none() {
            flags |= END_HEADERS;
        }
        FrameHead { length: fragment.len(), kind, flags, stream }.put(out);
        out.extend_from_slice(fragment);
        (kind, flags) = (CONTINUATION, 0);
    }
}
