//! hot path
//!
//! Chooses between regular reads and zero-copy transfer (splice, sendfile) for a response body.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use exchange::{Body, BodyError, BodyFrame};
use static_files::FileBody;
use util::memory_pressure::MemoryPressure;

use crate::current_work::watch_write;
use crate::http1::connection_state::ClientConnection;
use crate::net::{BULK_CHUNK_MIN, Pipe, PipePool, SPLICE_LENGTH_MIN};
use crate::upstream::ResponseBody;

/// From this file length, raising the kernel's unsent limit saves more system calls than it costs.
const LARGE_FILE_MIN: u64 = 1 << 20;

/// The next part of a body.
pub(super) enum BodyChunk {
    Frame(BodyFrame),
    /// Bytes that the kernel transferred: spliced into the pipe, or sent from a file.
    Moved(usize),
}

impl BodyChunk {
    pub(super) fn data_length(&self) -> usize {
        match self {
            Self::Frame(BodyFrame::Data(data)) => data.len(),
            Self::Moved(length) => *length,
            Self::Frame(BodyFrame::Trailers(_)) => 0,
        }
    }
}

/// The zero-copy state of a response body.
#[derive(Default)]
pub(super) struct ZeroCopyState {
    pipe: Option<Pipe>,
    is_bulk_transfer: bool,
    /// The body is sent with sendfile.
    uses_sendfile: bool,
    /// File bytes sent so far.
    sent_bytes: u64,
    /// The raised limit on unsent bytes in the kernel.
    unsent_max: Option<u32>,
}

impl ZeroCopyState {
    /// Polls for the next part of a body. `remaining` is the remaining length, if known.
    pub(super) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
        (client, pipes): (&ClientConnection, &Rc<PipePool>),
        body: &mut Body,
        remaining: Option<u64>,
    ) -> Poll<Option<Result<BodyChunk, BodyError>>> {
        if self.uses_sendfile {
            let polled = poll_sendfile(context, client, body);
            let sent = match &polled {
                Some(Poll::Ready(Some(Ok(BodyChunk::Moved(sent))))) => *sent as u64,
                _ => 0,
            };
            let has_more = polled.is_some() && remaining != Some(sent);
            self.sent_bytes += sent;
            let is_large =
                has_more && (self.unsent_max.is_some() || remaining >= Some(LARGE_FILE_MIN));
            let unsent_max = is_large.then(|| sendfile_unsent_limit(self.sent_bytes));
            if unsent_max != self.unsent_max {
                self.unsent_max = unsent_max;
                client.socket.borrow().stream.set_unsent_limit(unsent_max);
            }
            if let Some(polled) = polled {
                return polled;
            }
        }
        let is_long = remaining >= Some(SPLICE_LENGTH_MIN);
        if is_long
            && !self.uses_sendfile
            && body.zero_copy_source().is_some_and(|body| body.is::<FileBody>())
        {
            self.uses_sendfile = true;
            return self.poll_next(context, (client, pipes), body, remaining);
        }
        if (is_long && self.is_bulk_transfer || self.pipe.is_some())
            && let Some(polled) = self.poll_splice(context, (client, pipes), body)
        {
            match polled {
                Poll::Ready(Some(moved)) => {
                    self.is_bulk_transfer = moved >= BULK_CHUNK_MIN;
                    return Poll::Ready(Some(Ok(BodyChunk::Moved(moved))));
                }
                // Release the pipe for other connections until more data arrives.
                Poll::Pending => {
                    self.pipe = None;
                    return Poll::Pending;
                }
                Poll::Ready(None) => self.pipe = None,
            }
        }
        body.hint_read_size(client.socket.borrow_mut().chunk_size());
        let frame = ready!(body.poll_frame(context));
        self.is_bulk_transfer =
            matches!(&frame, Some(Ok(BodyFrame::Data(data))) if data.len() >= BULK_CHUNK_MIN);
        Poll::Ready(frame.map(|frame| frame.map(BodyChunk::Frame)))
    }

    /// Splices the next bytes into a pipe. Returns `None` if they must be read instead.
    fn poll_splice(
        &mut self,
        context: &mut Context<'_>,
        (client, pipes): (&ClientConnection, &Rc<PipePool>),
        body: &mut Body,
    ) -> Option<Poll<Option<usize>>> {
        let body = body.zero_copy_source()?.downcast_mut::<ResponseBody>()?;
        let can_be_piped = body.can_splice() && {
            let socket = client.socket.borrow();
            // Queued bytes must be written first.
            socket.is_drained() && socket.stream.is_cleartext()
        };
        if !can_be_piped {
            self.pipe = None;
            return None;
        }
        if self.pipe.is_none() {
            self.pipe = pipes.acquire();
        }
        Some(body.poll_splice(context, self.pipe.as_mut()?))
    }

    /// Drains the pipe to the client.
    pub(super) fn poll_drain(
        &mut self,
        context: &mut Context<'_>,
        client: &ClientConnection,
    ) -> Poll<Result<(), BodyError>> {
        let Some(pipe) = &mut self.pipe else { return Poll::Ready(Ok(())) };
        let drained = pipe.poll_drain(context, &client.socket.borrow().stream);
        if drained.is_pending() && client.timer.poll_expired(context) {
            return Poll::Ready(Err(BodyError::TimedOut));
        }
        drained.map_err(|_| BodyError::Cut)
    }
}

/// Returns the kernel's unsent limit for a large file. Unsent bytes count against TCP memory, so
/// the limit grows with what the client has received: a stalled client holds at most an eighth of
/// that, and a fast one causes no wakeups for several MiB.
fn sendfile_unsent_limit(sent: u64) -> u32 {
    let allowance = match MemoryPressure::LimitCredit.is_reached() {
        true => 0,
        false => u32::try_from(sent / 8).unwrap_or(u32::MAX),
    };
    1 << allowance.clamp(256 << 10, 4 << 20).ilog2()
}

/// Sends the next bytes of a file with sendfile. Returns `None` if they must be read instead.
fn poll_sendfile(
    context: &mut Context<'_>,
    client: &ClientConnection,
    body: &mut Body,
) -> Option<Poll<Option<Result<BodyChunk, BodyError>>>> {
    let body = body.zero_copy_source()?.downcast_mut::<FileBody>()?;
    let mut socket = client.socket.borrow_mut();
    if !socket.can_queue() || !socket.stream.is_cleartext() {
        return None;
    }
    let next = match body.poll_resident_chunk(context) {
        Poll::Ready(next) => next?,
        Poll::Pending => return Some(Poll::Pending),
    };
    if !socket.write_head_corked() {
        return None;
    }
    match watch_write(socket.stream.poll_send_file(context, next.file, next.offset, next.length)) {
        Poll::Ready(Ok(sent)) if sent > 0 => {
            body.advance(sent);
            Some(Poll::Ready(Some(Ok(BodyChunk::Moved(sent)))))
        }
        // A regular read will report the error.
        Poll::Ready(_) => None,
        Poll::Pending => Some(Poll::Pending),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sendfile_unsent_limit_grows_with_bytes_sent() {
        let room = [0, 3 << 20, 4 << 20, 31 << 20, 32 << 20, u64::MAX].map(sendfile_unsent_limit);
        assert_eq!(room.map(|bytes| bytes >> 10), [256, 256, 512, 2048, 4096, 4096]);
    }
}
