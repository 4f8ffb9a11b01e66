//! hot path
//!
//! Sends a request body to the upstream, concurrently with the wait for the response.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use codec::{BodyLength, fastcgi};
use exchange::{Body, BodyError, BodyFrame};
use header_list::HeaderList;
use tokio::time::Sleep;

use crate::http1::connection_state::ClientBody;
use crate::net::{BULK_CHUNK_MIN, BufferedSocket, Pipe, PipePool, SPLICE_LENGTH_MIN};
use crate::scheduler;
use crate::upstream::protocol_trait::UploadFraming;

/// Sends a body.
pub(crate) struct BodyUpload {
    body: Body,
    framing: UploadFraming,
    /// The rest of a chunk that exceeds one record.
    pending_chunk: Bytes,
    /// Bytes of the announced length not yet sent.
    remaining_length: Option<u64>,
    /// Bytes read from the body so far.
    read_bytes: u64,
    is_finished: bool,
    /// Nothing is sent yet, and the body need not wait for `100 Continue`.
    may_join_head: bool,
    /// Runs while waiting for `100 Continue`.
    continue_timer: Option<Pin<Box<Sleep>>>,
    pipes: Rc<PipePool>,
    pipe: Option<Pipe>,
    /// The last chunk was large, so more data is likely to be ready.
    is_bulk_transfer: bool,
}

/// The side that failed.
pub(crate) enum UploadError {
    Client(BodyError),
    Upstream,
}

impl BodyUpload {
    /// Starts a body with the announced length. With `wait`, it is held back until
    /// [`Self::on_continue`] or that timeout.
    pub(crate) fn new(
        body: Body,
        framing: UploadFraming,
        length: BodyLength,
        wait: Option<Duration>,
        pipes: &Rc<PipePool>,
    ) -> Self {
        let remaining_length = match length {
            BodyLength::Fixed(length) => Some(length),
            _ => None,
        };
        let continue_timer = wait.map(|wait| Box::pin(tokio::time::sleep(wait)));
        Self {
            body,
            framing,
            pending_chunk: Bytes::new(),
            remaining_length,
            read_bytes: 0,
            is_finished: false,
            may_join_head: wait.is_none(),
            continue_timer,
            pipes: Rc::clone(pipes),
            pipe: None,
            is_bulk_transfer: false,
        }
    }

    /// Returns `true` if the body is still held back.
    pub(crate) fn is_awaiting_continue(&self) -> bool {
        self.continue_timer.is_some()
    }

    /// Releases the body after `100 Continue`.
    pub(crate) fn on_continue(&mut self) {
        self.continue_timer = None;
    }

    /// Sends the available data.
    pub(crate) fn poll(
        &mut self,
        socket: &RefCell<BufferedSocket>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), UploadError>> {
        let read_before = self.read_bytes;
        loop {
            // The head shares a write with the body's first bytes, if those have arrived.
            let holds_head = std::mem::take(&mut self.may_join_head);
            if !holds_head && !socket.borrow().is_drained() {
                ready!(socket.borrow_mut().poll_drain(context))
                    .map_err(|_| UploadError::Upstream)?;
            }
            if !self.pending_chunk.is_empty() {
                let pending = std::mem::take(&mut self.pending_chunk);
                self.queue_data(&mut socket.borrow_mut(), pending);
                continue;
            }
            if self.is_finished {
                return Poll::Ready(Ok(()));
            }
            if let Some(timeout) = &mut self.continue_timer {
                ready!(timeout.as_mut().poll(context));
                self.continue_timer = None;
            }
            // The end never waits: a response that overtakes it would cost the connection.
            if self.is_bulk_transfer
                && self.read_bytes > read_before
                && self.remaining_length != Some(0)
            {
                ready!(scheduler::poll_yield(context));
            }
            if let Some(moved) = self.poll_splice(socket, context) {
                ready!(moved)?;
                continue;
            }
            if self.is_bulk_transfer {
                self.body.hint_read_size(socket.borrow_mut().chunk_size());
            }
            let frame = match self.body.poll_frame(context) {
                Poll::Pending if holds_head => continue,
                polled => ready!(polled),
            };
            match frame {
                Some(Ok(BodyFrame::Data(data))) => {
                    self.is_bulk_transfer = data.len() >= BULK_CHUNK_MIN;
                    self.read_bytes += data.len() as u64;
                    if let Some(rest) = &mut self.remaining_length {
                        // More than announced would be read as the next request.
                        *rest = rest
                            .checked_sub(data.len() as u64)
                            .ok_or(UploadError::Client(BodyError::Transform))?;
                    }
                    self.queue_data(&mut socket.borrow_mut(), data);
                }
                Some(Ok(BodyFrame::Trailers(trailers))) => {
                    self.is_finished = true;
                    self.queue_end(&mut socket.borrow_mut(), Some(&trailers));
                }
                Some(Err(error)) => return Poll::Ready(Err(UploadError::Client(error))),
                None if self.remaining_length.is_some_and(|rest| rest > 0) => {
                    return Poll::Ready(Err(UploadError::Client(BodyError::Transform)));
                }
                None => {
                    self.is_finished = true;
                    self.queue_end(&mut socket.borrow_mut(), None);
                }
            }
        }
    }

    /// Splices the next bytes. Returns `None` if they must be read instead.
    fn poll_splice(
        &mut self,
        socket: &RefCell<BufferedSocket>,
        context: &mut Context<'_>,
    ) -> Option<Poll<Result<(), UploadError>>> {
        if let Some(pipe) = &mut self.pipe {
            match pipe.poll_drain(context, &socket.borrow().stream) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(_)) => return Some(Poll::Ready(Err(UploadError::Upstream))),
                Poll::Pending => return Some(Poll::Pending),
            }
        }
        let rest =
            self.remaining_length.as_mut().filter(|_| self.framing == UploadFraming::Plain)?;
        if self.pipe.is_none() && (!self.is_bulk_transfer || *rest < SPLICE_LENGTH_MIN) {
            return None;
        }
        let body = self.body.zero_copy_source().and_then(|body| body.downcast_mut::<ClientBody>());
        let Some(body) =
            body.filter(|body| body.can_splice() && socket.borrow().stream.is_cleartext())
        else {
            self.pipe = None;
            return None;
        };
        if self.pipe.is_none() {
            self.pipe = self.pipes.acquire();
        }
        match body.poll_splice(context, self.pipe.as_mut()?) {
            Poll::Ready(Some(moved)) => {
                *rest -= moved as u64;
                self.read_bytes += moved as u64;
                self.is_bulk_transfer = moved >= BULK_CHUNK_MIN;
                Some(Poll::Ready(Ok(())))
            }
            // Release the pipe for other connections until more data arrives.
            Poll::Pending => {
                self.pipe = None;
                Some(Poll::Pending)
            }
            Poll::Ready(None) => {
                self.pipe = None;
                None
            }
        }
    }

    fn queue_data(&mut self, socket: &mut BufferedSocket, mut data: Bytes) {
        if data.is_empty() {
            return;
        }
        match self.framing {
            UploadFraming::Plain => socket.queue_write(data, b""),
            UploadFraming::Chunked => {
                codec::encode_chunk_head(&mut socket.write_buffer, data.len());
                socket.queue_write(data, codec::CHUNK_END);
            }
            UploadFraming::Records => {
                self.pending_chunk = data.split_off(data.len().min(fastcgi::DATA_MAX));
                fastcgi::put_stdin_header(&mut socket.write_buffer, data.len());
                socket.queue_write(data, b"");
            }
        }
    }

    fn queue_end(&self, socket: &mut BufferedSocket, trailers: Option<&HeaderList>) {
        match self.framing {
            UploadFraming::Plain => {}
            UploadFraming::Chunked => codec::encode_last_chunk(&mut socket.write_buffer, trailers),
            UploadFraming::Records => fastcgi::put_stdin_header(&mut socket.write_buffer, 0),
        }
    }
}

/// Returns a value that changes whenever the upstream accepts request bytes, or `None` if none are
/// waiting for it.
pub(super) fn progress_if_blocked(
    socket: &BufferedSocket,
    upload: Option<&BodyUpload>,
) -> Option<u64> {
    let piped =
        upload.and_then(|upload| upload.pipe.as_ref()).map_or(0, |pipe| pipe.buffered_bytes);
    let (read_bytes, pending) =
        upload.map_or((0, 0), |upload| (upload.read_bytes, upload.pending_chunk.len()));
    let waiting = (socket.queued_bytes() + piped + pending) as u64;
    (piped > 0 || !socket.is_drained()).then(|| read_bytes.wrapping_sub(waiting))
}
