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
    /// The queued bytes are few, so the next frame may share their write.
    may_coalesce: bool,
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
            may_coalesce: wait.is_none(),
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
            // Only frames that have already arrived share a write.
            let is_coalescing = std::mem::take(&mut self.may_coalesce);
            if !is_coalescing && !socket.borrow().is_drained() {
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
                Poll::Pending if is_coalescing => continue,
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
                    let socket = &mut *socket.borrow_mut();
                    self.queue_data(socket, data);
                    // Spliced bytes would overtake queued ones.
                    self.may_coalesce = self.pipe.is_none()
                        && socket.can_queue()
                        && socket.queued_bytes() < BULK_CHUNK_MIN;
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
            let drained = pipe.poll_drain(context, &socket.borrow().stream);
            match drained {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => {
                    socket.borrow_mut().record_write_error(&error);
                    return Some(Poll::Ready(Err(UploadError::Upstream)));
                }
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

#[cfg(test)]
mod tests {
    use std::io;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixDatagram;
    use std::task::Waker;

    use bytes::BytesMut;
    use exchange::scripted_body::ScriptedBody;
    use exchange::scripted_body::ScriptedBodyStep::{self, Data, Pending};
    use tokio::net::TcpStream;

    use super::*;
    use crate::net::Socket;

    /// Polls an upload once, and returns its writes. A datagram socket keeps them apart.
    async fn writes(
        framing: UploadFraming,
        length: BodyLength,
        steps: Vec<ScriptedBodyStep>,
    ) -> io::Result<Vec<String>> {
        let (sender, receiver) = UnixDatagram::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        let stream = TcpStream::from_std(OwnedFd::from(sender).into())?;
        stream.writable().await?;
        let socket = RefCell::new(BufferedSocket::new(Socket::Plain(stream), BytesMut::new()));
        socket.borrow_mut().write_buffer.extend_from_slice(b"head ");

        let body = ScriptedBody::build(None, steps);
        let mut upload = BodyUpload::new(body, framing, length, None, &Rc::default());
        let polled = upload.poll(&socket, &mut Context::from_waker(Waker::noop()));
        assert!(!matches!(polled, Poll::Ready(Err(_))));

        let (mut writes, mut buffer) = (Vec::new(), [0; 2 * BULK_CHUNK_MIN]);
        while let Ok(length) = receiver.recv(&mut buffer) {
            writes.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
        Ok(writes)
    }

    #[tokio::test]
    async fn small_request_is_sent_in_one_write() -> io::Result<()> {
        let steps = || vec![Data("a"), Data("b")];
        assert_eq!(writes(UploadFraming::Plain, BodyLength::Fixed(2), steps()).await?, ["head ab"]);
        let chunked = writes(UploadFraming::Chunked, BodyLength::Chunked, steps()).await?;
        assert_eq!(chunked, ["head 1\r\na\r\n1\r\nb\r\n0\r\n\r\n"]);
        Ok(())
    }

    #[tokio::test]
    async fn received_bytes_are_sent_without_waiting_for_more() -> io::Result<()> {
        let steps = vec![Data("a"), Pending, Pending, Data("b")];
        assert_eq!(writes(UploadFraming::Plain, BodyLength::Fixed(2), steps).await?, ["head a"]);
        Ok(())
    }

    #[tokio::test]
    async fn coalescing_stops_at_the_size_of_a_bulk_chunk() -> io::Result<()> {
        let steps = (0..BULK_CHUNK_MIN).map(|_| Data("a")).collect();
        let length = BodyLength::Fixed(BULK_CHUNK_MIN as u64);
        let sent = writes(UploadFraming::Plain, length, steps).await?;
        assert_eq!(Vec::from_iter(sent.iter().map(String::len)), [BULK_CHUNK_MIN, "head ".len()]);
        Ok(())
    }
}
