//! hot path: per-stream state and flow control.

use std::collections::VecDeque;
use std::task::{Context, Waker};

use bytes::{Buf, Bytes, BytesMut};
use header_list::HeaderList;

use crate::SendState;
use crate::stream_error::StreamError;

/// Data is taken without copying if it fills at least `1 / ZERO_COPY_DIVISOR` of its read buffer, which
/// it keeps alive. Smaller data is copied to the queue.
const ZERO_COPY_DIVISOR: usize = 4;
/// Maximum chunk size, so that a slow consumer's progress stays visible.
const CHUNK_MAX: usize = 128 * 1024;

/// A stream with an active handler.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: u32,
    pub(super) error: Option<StreamError>,

    // The request.
    pub(super) recv_buffer: RecvBuffer,
    pub(super) trailers: Option<Box<HeaderList>>,
    /// The client has ended its side.
    pub(super) is_request_complete: bool,
    /// Bytes of the announced length not yet received.
    pub(super) remaining_length: Option<u64>,
    /// The receive window.
    pub(super) recv_window: RecvWindow,
    /// Bytes received but not yet released to the window.
    pub(super) unreleased_bytes: u32,
    pub(super) read_waker: Option<Waker>,

    // The response.
    pub(super) is_response_complete: bool,
    /// The send window. It can be negative after the client lowers the initial window size.
    pub(super) send_window: i64,
    pub(super) write_waker: Option<Waker>,
    /// The response waits for the socket or for a window.
    pub(super) is_blocked: bool,
    pub(super) send_state: SendState,
}

/// Received data that has not been consumed.
#[derive(Debug, Default)]
pub(super) struct RecvBuffer {
    first_chunk: Bytes,
    /// Later data, coalesced regardless of frame size.
    tail: VecDeque<Vec<u8>>,
}

/// A receive window (RFC 9113, 5.2).
#[derive(Debug)]
pub(super) struct RecvWindow {
    available: u32,
    /// Capacity released but not yet advertised. Negative while the window shrinks.
    pending_increment: i64,
    size: u32,
}

impl Stream {
    pub(super) fn new(
        id: u32,
        is_request_complete: bool,
        window: u32,
        send_window: i64,
        send_state: SendState,
    ) -> Self {
        Self {
            id,
            error: None,
            recv_buffer: RecvBuffer::default(),
            trailers: None,
            is_request_complete,
            remaining_length: None,
            recv_window: RecvWindow::new(window),
            unreleased_bytes: 0,
            read_waker: None,
            is_response_complete: false,
            send_window,
            write_waker: None,
            is_blocked: false,
            send_state,
        }
    }

    /// Returns `true` if the stream counts toward the concurrency limit (RFC 9113, 5.1.2).
    pub(super) fn is_open(&self) -> bool {
        self.error.is_none() && !(self.is_request_complete && self.is_response_complete)
    }

    /// Aborts the stream and wakes its tasks.
    pub(super) fn abort(&mut self, error: StreamError) {
        self.error.get_or_insert(error);
        self.recv_buffer = RecvBuffer::default();
        self.trailers = None;
        self.wake_reader();
        self.wake_writer();
    }

    pub(super) fn wake_reader(&mut self) {
        if let Some(waker) = self.read_waker.take() {
            waker.wake();
        }
    }

    pub(super) fn wake_writer(&mut self) {
        self.is_blocked = false;
        if let Some(waker) = self.write_waker.take() {
            waker.wake();
        }
    }
}

/// Registers the task's waker.
pub(super) fn register_waker(slot: &mut Option<Waker>, context: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(context.waker()),
        None => *slot = Some(context.waker().clone()),
    }
}

impl RecvBuffer {
    /// Takes the first `length` bytes out of `input`.
    pub(super) fn fill_from(&mut self, input: &mut BytesMut, length: usize, is_end: bool) {
        let is_small = length < input.capacity() / ZERO_COPY_DIVISOR;
        if is_small && is_end && self.is_empty() {
            self.first_chunk = Bytes::copy_from_slice(&input[..length]);
            input.advance(length);
        } else if is_small || !self.is_empty() {
            // Full frames usually continue to the end of the input.
            let expected =
                if length >= super::frame::PAYLOAD_MAX / 2 { input.len() } else { length };
            self.append(&input[..length], expected);
            input.advance(length);
        } else if length < input.len() {
            self.first_chunk = input.split_to(length).freeze();
        } else {
            // Take the whole buffer, so that the next read goes into memory that is still in the
            // CPU cache.
            self.first_chunk = std::mem::take(input).freeze();
        }
    }

    fn append(&mut self, data: &[u8], expected: usize) {
        let last = self.tail.pop_back_if(|last| last.len() + data.len() <= CHUNK_MAX);
        let mut chunk = last.unwrap_or_default();
        if chunk.capacity() - chunk.len() < data.len() {
            chunk.reserve_exact(expected.max(chunk.len()).min(CHUNK_MAX - chunk.len()));
        }
        chunk.extend_from_slice(data);
        self.tail.push_back(chunk);
    }

    /// Returns the next chunk, of bounded size.
    pub(super) fn next_chunk(&mut self) -> Option<Bytes> {
        match self.first_chunk.is_empty() {
            true => self.tail.pop_front().map(Bytes::from),
            false => Some(std::mem::take(&mut self.first_chunk)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first_chunk.is_empty() && self.tail.is_empty()
    }
}

impl RecvWindow {
    pub(super) fn new(size: u32) -> Self {
        Self { available: size, pending_increment: 0, size }
    }

    pub(super) fn size(&self) -> u32 {
        self.size
    }

    pub(super) fn available(&self) -> u32 {
        self.available
    }

    /// Accounts for received data. Returns `false` if it exceeds the window.
    pub(super) fn try_consume(&mut self, length: u32) -> bool {
        let remaining = self.available.checked_sub(length);
        self.available = remaining.unwrap_or(0);
        remaining.is_some()
    }

    /// Changes the size, with the next updates.
    pub(super) fn resize(&mut self, size: u32) {
        self.pending_increment += i64::from(size) - i64::from(self.size);
        self.size = size;
    }

    /// Like [`Self::release`], but advertises nothing while the window covers the rest of the body.
    /// One frame stays spare, since clients may look for the end only while they have credit.
    pub(super) fn release_if_needed(&mut self, length: u32, rest: Option<u64>) -> Option<u32> {
        let covered = u64::from(self.available).saturating_sub(super::frame::PAYLOAD_MAX as u64);
        if rest.is_none_or(|rest| rest >= covered) {
            return self.release(length);
        }
        self.pending_increment += i64::from(length);
        None
    }

    /// Releases capacity and returns the increment to advertise, if any. Updates are batched, but
    /// sent sooner if unconsumed data holds most of the window.
    pub(super) fn release(&mut self, length: u32) -> Option<u32> {
        self.pending_increment += i64::from(length);
        let increment = u32::try_from(self.pending_increment).ok()?;
        if increment == 0 || increment < self.available.min(self.size / 4) {
            return None;
        }
        self.pending_increment = 0;
        self.available += increment;
        Some(increment)
    }
}
