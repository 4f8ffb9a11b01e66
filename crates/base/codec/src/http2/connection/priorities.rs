//! hot path: the order in which blocked responses continue (RFC 9218).
//!
//! Streams write as soon as they can, so priorities matter only when the socket or the connection
//! window is full. Blocked streams are then woken in order. The first one with data takes the
//! capacity, so a slow upstream delays no other response.

use std::task::Context;

use header_list::HeaderList;

use super::{Http2FrameEvent, Http2ServerConnection};
use crate::http2::frame::{FrameHead, Http2ErrorCode};
use crate::http2::stream::{Stream, register_waker};
use crate::{ResponsePriority, SendState};

/// Updates kept for requests that have not arrived.
const EARLY_UPDATES_MAX: usize = 32;

impl Http2ServerConnection {
    /// Registers a stream's task for the next [`Self::wake_blocked_streams`].
    pub fn block_stream(&mut self, stream: u32, context: &Context<'_>) {
        if let Some(stream) = self.stream_mut(stream) {
            stream.is_blocked = true;
            register_waker(&mut stream.write_waker, context);
        }
    }

    /// Wakes the streams that wait for the socket or for a window, most urgent first.
    pub fn wake_blocked_streams(&mut self) {
        let mut blocked: Vec<_> = self.streams.iter_mut().filter(|it| it.is_blocked).collect();
        if blocked.is_empty() {
            return;
        }
        self.turn.advance(&mut blocked, |stream| &stream.send_state);
        blocked.into_iter().for_each(Stream::wake_writer);
    }

    /// See [`SendState::classify_response`].
    pub fn classify_response(&mut self, stream: u32, headers: &HeaderList, length: Option<u64>) {
        if let Some(stream) = self.stream_mut(stream) {
            stream.send_state.classify_response(headers, length);
        }
    }

    /// Returns the number of streams that have a handler.
    #[must_use]
    pub fn stream_count(&self) -> usize {
        self.streams.len()
    }

    pub(super) fn new_send_state(&mut self, stream: u32, headers: &HeaderList) -> SendState {
        let early = self.early_priorities.iter().rfind(|(id, _)| *id == stream).map(|it| it.1);
        self.early_priorities.retain(|(id, _)| *id > stream);
        SendState::new(headers, early, self.bytes_sent)
    }

    /// RFC 9218, 7.1.
    pub(super) fn handle_priority_update(
        &mut self,
        head: FrameHead,
        payload: &[u8],
    ) -> Result<Http2FrameEvent, Http2ErrorCode> {
        let (id, value) = payload.split_first_chunk().ok_or(Http2ErrorCode::FrameSizeError)?;
        let id = u32::from_be_bytes(*id) & 0x7fff_ffff;
        if head.stream != 0 || id.is_multiple_of(2) {
            return Err(Http2ErrorCode::ProtocolError);
        }
        let priority = ResponsePriority::parse(value);
        if let Some(stream) = self.stream_mut(id) {
            stream.send_state.priority = priority;
        } else if id > self.last_stream_id && self.early_priorities.len() < EARLY_UPDATES_MAX {
            self.early_priorities.push((id, priority));
        }
        Ok(Http2FrameEvent::Idle)
    }
}
