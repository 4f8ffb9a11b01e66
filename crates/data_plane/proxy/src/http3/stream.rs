//! hot path
//!
//! A request stream, between QUIC and the request handler.

use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use codec::ResponsePriority;
use codec::http3::{Http3ErrorCode, Http3ProtocolError, Http3RequestPart, Http3RequestReader};
use codec::{FieldLimits, StreamError};
use header_list::HeaderList;
use quinn_proto::{Connection, ReadError, StreamId, VarInt, WriteError};
use smallvec::SmallVec;

/// Data is coalesced up to this length, because one datagram is not worth a system call to the
/// upstream.
const COALESCE_MAX: usize = 24 * 1024;

/// A client-initiated request stream.
#[derive(Default)]
pub(super) struct Stream {
    /// Its head was read.
    pub(super) is_head_read: bool,
    /// The handler has asked for data since the last check for stalls.
    pub(super) was_polled: bool,
    pub(super) content_length: Option<u64>,
    pub(super) error: Option<StreamError>,

    // The request.
    reader: Http3RequestReader,
    /// Received bytes not yet decoded.
    input: Bytes,
    trailers: Option<HeaderList>,
    /// The whole request was read; trailers may still be pending.
    is_request_complete: bool,
    read_waker: Option<Waker>,

    // The response.
    /// Output blocked by flow control: a frame header and its data.
    unsent_chunks: SmallVec<[Bytes; 2]>,
    /// The end of the response is queued.
    is_response_complete: bool,
    /// The whole response was handed to QUIC.
    is_send_finished: bool,
    /// Woken when the stream is writable or aborted.
    write_waker: Option<Waker>,
    /// The handler is done.
    pub(super) is_handler_done: bool,
    /// The requested priority.
    pub(super) priority: Option<ResponsePriority>,
}

/// The result of reading from a request stream.
#[expect(clippy::large_enum_variant, reason = "destructured immediately by the caller")]
pub(super) enum ReadOutcome {
    Part(Http3RequestPart),
    /// The client finished the stream.
    End,
    /// More input is needed.
    Nothing,
    /// The client reset the stream.
    Gone,
    Fault(Http3ProtocolError),
}

impl Stream {
    /// Reads the next part of the request. `on_overhead_frame` is called for frames without
    /// content.
    pub(super) fn read_part(
        &mut self,
        id: StreamId,
        quic: &mut Connection,
        limits: FieldLimits,
        recycled: impl Fn() -> HeaderList,
        mut on_overhead_frame: impl FnMut(),
    ) -> ReadOutcome {
        loop {
            match self.reader.decode(&mut self.input, limits, &recycled) {
                Ok(Some(Http3RequestPart::Idle)) => {
                    on_overhead_frame();
                    continue;
                }
                Ok(Some(part)) => return ReadOutcome::Part(part),
                Ok(None) => {}
                Err(error) => return ReadOutcome::Fault(error),
            }
            if let Some(outcome) = self.fill_input(id, quic) {
                return outcome;
            }
        }
    }

    /// Fetches the next bytes from QUIC, or returns why there are none.
    fn fill_input(&mut self, id: StreamId, quic: &mut Connection) -> Option<ReadOutcome> {
        let mut stream = quic.recv_stream(id);
        let Ok(mut chunks) = stream.read(true) else { return Some(ReadOutcome::Gone) };
        match chunks.next(usize::MAX) {
            Ok(Some(chunk)) => {
                self.input = chunk.bytes;
                None
            }
            Ok(None) => Some(match self.reader.handle_stream_end() {
                Ok(()) => ReadOutcome::End,
                Err(error) => ReadOutcome::Fault(error),
            }),
            Err(ReadError::Blocked) => Some(ReadOutcome::Nothing),
            Err(ReadError::Reset(_)) => Some(ReadOutcome::Gone),
        }
    }

    /// Records that the head was read. Returns `true` if the request is known to have no body.
    pub(super) fn mark_head_read(&mut self, id: StreamId, quic: &mut Connection) -> bool {
        self.is_head_read = true;
        if self.input.is_empty() {
            match self.fill_input(id, quic) {
                Some(ReadOutcome::End) => self.is_request_complete = true,
                Some(ReadOutcome::Gone) => self.abort(StreamError::Gone),
                _ => {}
            }
        }
        self.is_request_complete
    }

    pub(super) fn set_content_length(&mut self, length: u64) {
        self.content_length = Some(length);
        self.reader.set_content_length(length);
    }

    pub(super) fn is_receiving_body(&self) -> bool {
        self.is_head_read
            && !self.is_request_complete
            && !self.is_handler_done
            && self.error.is_none()
    }

    pub(super) fn is_awaiting_data(&self) -> bool {
        self.read_waker.is_some()
    }

    /// Returns the bytes buffered for an incomplete head.
    pub(super) fn buffered_head_bytes(&self) -> usize {
        self.reader.buffered_bytes()
    }

    /// Polls for request data. Returns `None` at the end of the data; trailers may follow.
    pub(super) fn poll_data(
        &mut self,
        context: &Context<'_>,
        mut read: impl FnMut(&mut Self) -> ReadOutcome,
    ) -> Poll<Option<Result<Bytes, Http3ProtocolError>>> {
        self.was_polled = true;
        let mut first = Bytes::new();
        let mut coalesced = BytesMut::new();
        while !self.is_request_complete && coalesced.len() < COALESCE_MAX {
            match read(self) {
                ReadOutcome::Part(Http3RequestPart::Data(data)) if first.is_empty() => first = data,
                ReadOutcome::Part(Http3RequestPart::Data(data)) => {
                    if coalesced.is_empty() {
                        coalesced.reserve(COALESCE_MAX);
                        coalesced.extend_from_slice(&first);
                    }
                    coalesced.extend_from_slice(&data);
                }
                ReadOutcome::Part(Http3RequestPart::Trailers(trailers)) => {
                    self.trailers = Some(trailers)
                }
                ReadOutcome::Part(Http3RequestPart::Head(_) | Http3RequestPart::Idle) => {}
                ReadOutcome::End => self.is_request_complete = true,
                ReadOutcome::Nothing => break,
                ReadOutcome::Gone => {
                    self.abort(StreamError::Gone);
                    break;
                }
                // Discard earlier data, because the message is invalid.
                ReadOutcome::Fault(error) => return Poll::Ready(Some(Err(error))),
            }
        }
        let data = if coalesced.is_empty() { first } else { coalesced.freeze() };
        match () {
            () if !data.is_empty() => Poll::Ready(Some(Ok(data))),
            () if self.is_request_complete || self.error.is_some() => Poll::Ready(None),
            () => {
                register_waker(&mut self.read_waker, context);
                Poll::Pending
            }
        }
    }

    pub(super) fn take_trailers(&mut self) -> Option<HeaderList> {
        self.trailers.take()
    }

    pub(super) fn is_request_consumed(&self) -> bool {
        self.is_request_complete && self.trailers.is_none()
    }

    /// Sends as much as flow control allows and queues the rest.
    pub(super) fn send<const N: usize>(
        &mut self,
        id: StreamId,
        quic: &mut Connection,
        chunks: [Bytes; N],
        end_stream: bool,
    ) -> Result<(), StreamError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        debug_assert!(!self.is_response_complete, "data sent after the end of the response");
        self.is_response_complete |= end_stream;
        self.unsent_chunks.extend(chunks);
        self.flush(id, quic)
    }

    /// Sends queued data, and finishes the stream if the response is complete.
    pub(super) fn flush(&mut self, id: StreamId, quic: &mut Connection) -> Result<(), StreamError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let mut stream = quic.send_stream(id);
        while !self.unsent_chunks.is_empty() {
            match stream.write_chunks(&mut self.unsent_chunks) {
                Ok(_) => self.unsent_chunks.retain(|chunk| !chunk.is_empty()),
                Err(WriteError::Blocked) => return Ok(()),
                Err(WriteError::Stopped(_) | WriteError::ClosedStream) => {
                    self.abort(StreamError::Gone);
                    return Err(StreamError::Gone);
                }
            }
        }
        if self.is_response_complete {
            // This fails only if the client has already stopped the stream.
            self.is_send_finished |= stream.finish().is_ok();
        }
        Ok(())
    }

    /// Returns `true` if no output is queued.
    pub(super) fn is_flushed(&self) -> bool {
        self.unsent_chunks.is_empty()
    }

    /// Resolves when the stream is writable, or fails if it was aborted.
    pub(super) fn poll_capacity(&mut self, context: &Context<'_>) -> Poll<Result<(), StreamError>> {
        match self.error {
            Some(error) => Poll::Ready(Err(error)),
            None if self.unsent_chunks.is_empty() => Poll::Ready(Ok(())),
            None => {
                register_waker(&mut self.write_waker, context);
                Poll::Pending
            }
        }
    }

    /// Resolves when the stream is aborted.
    pub(super) fn poll_reset(&mut self, context: &Context<'_>) -> Poll<StreamError> {
        match self.error {
            Some(error) => Poll::Ready(error),
            None => {
                register_waker(&mut self.write_waker, context);
                Poll::Pending
            }
        }
    }

    /// Aborts the stream and wakes its tasks.
    pub(super) fn abort(&mut self, error: StreamError) {
        self.error.get_or_insert(error);
        self.unsent_chunks.clear();
        self.input.clear();
        self.trailers = None;
        self.wake_reader();
        self.wake_writer();
    }

    /// Resets both directions.
    pub(super) fn reset(
        &mut self,
        id: StreamId,
        quic: &mut Connection,
        code: Http3ErrorCode,
        error: StreamError,
    ) {
        let code = code_to_varint(code);
        // Either direction may already have ended.
        let _ = quic.send_stream(id).reset(code);
        let _ = quic.recv_stream(id).stop(code);
        self.abort(error);
    }

    /// Marks the handler as done. Queued output is still sent.
    pub(super) fn close(&mut self, id: StreamId, quic: &mut Connection) {
        self.is_handler_done = true;
        let is_flushing = self.error.is_none() && self.is_response_complete;
        if !self.is_send_finished && !is_flushing {
            // QUIC holds the stream's slot until its FIN or this reset is acknowledged.
            let code = if self.error.is_some() {
                Http3ErrorCode::RequestCancelled
            } else {
                Http3ErrorCode::InternalError
            };
            return self.reset(id, quic, code, StreamError::Reset);
        }
        if !self.is_request_complete {
            // RFC 9114, 4.1: the response is complete, so the rest of the request is not needed.
            let _ = quic.recv_stream(id).stop(code_to_varint(Http3ErrorCode::NoError));
        }
    }

    pub(super) fn wake_reader(&mut self) {
        if let Some(waker) = self.read_waker.take() {
            waker.wake();
        }
    }

    pub(super) fn wake_writer(&mut self) {
        if let Some(waker) = self.write_waker.take() {
            waker.wake();
        }
    }
}

/// Registers the task's waker.
fn register_waker(slot: &mut Option<Waker>, context: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(context.waker()),
        None => *slot = Some(context.waker().clone()),
    }
}

pub(super) fn code_to_varint(code: Http3ErrorCode) -> VarInt {
    VarInt::from_u32(code as u32)
}
