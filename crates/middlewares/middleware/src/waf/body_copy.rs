//! Copies the start of a body as it passes, without ever holding it back.

use std::any::Any;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use exchange::{Body, BodyError, BodyFrame, BodyStream};
use header_list::HeaderList;
use spool::{MemoryPool, PooledBuffer};
use tokio::sync::oneshot;
use util::memory_pressure::MemoryPressure;

/// The start of a body that has passed.
pub(super) struct BodyCopy {
    pub(super) bytes: Bytes,
    pub(super) trailers: Option<HeaderList>,
    pub(super) end_reason: CopyEnd,
}

/// Why a copy ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyEnd {
    Complete,
    /// The body is longer than the limit.
    Limit,
    /// The memory for copies is used up.
    NoMemory,
    /// The body failed, or its reader stopped.
    Aborted,
}

struct CopyingBody {
    source: Body,
    /// `None` once the copy is delivered.
    copy: Option<(PooledBuffer, oneshot::Sender<BodyCopy>)>,
    bytes_left: usize,
}

/// Memory for all copies that wait for their inspection.
static COPY_POOL: MemoryPool =
    MemoryPool::new(32, 32 << 20).open_until(MemoryPressure::RefuseRequests);

/// Makes `body` deliver a copy of its first `bytes_max` bytes once they have passed.
pub(super) fn tee_body(body: &mut Body, bytes_max: usize) -> oneshot::Receiver<BodyCopy> {
    let (sender, receiver) = oneshot::channel();
    let length = body.length().and_then(|length| usize::try_from(length).ok());
    let buffer = PooledBuffer::new(&COPY_POOL, length.unwrap_or(bytes_max).min(bytes_max));
    let mut copying =
        CopyingBody { source: Body::Empty, copy: Some((buffer, sender)), bytes_left: bytes_max };
    if let Body::Full(bytes) = body {
        // A buffered body stays one, because only that can be retried.
        copying.append(bytes);
        copying.deliver(CopyEnd::Complete, None);
    } else {
        copying.source = body.take();
        *body = Body::Stream(Box::new(copying));
    }
    receiver
}

impl CopyingBody {
    fn append(&mut self, data: &[u8]) {
        let Some((buffer, _)) = &mut self.copy else { return };
        let count = buffer.append(data);
        self.bytes_left -= count;
        if count < data.len() {
            let end = if self.bytes_left == 0 { CopyEnd::Limit } else { CopyEnd::NoMemory };
            self.deliver(end, None);
        }
    }

    fn deliver(&mut self, end_reason: CopyEnd, trailers: Option<&HeaderList>) {
        if let Some((buffer, sender)) = self.copy.take() {
            let trailers = trailers.cloned();
            let _ = sender.send(BodyCopy { bytes: buffer.into_bytes(), trailers, end_reason });
        }
    }
}

impl BodyStream for CopyingBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        let frame = ready!(self.source.poll_frame(context));
        match &frame {
            Some(Ok(BodyFrame::Data(data))) => {
                self.append(data);
                // A reader that knows the length need not poll again.
                if self.source.length() == Some(0) {
                    self.deliver(CopyEnd::Complete, None);
                }
            }
            Some(Ok(BodyFrame::Trailers(fields))) => self.deliver(CopyEnd::Complete, Some(fields)),
            Some(Err(_)) => self.deliver(CopyEnd::Aborted, None),
            None => self.deliver(CopyEnd::Complete, None),
        }
        Poll::Ready(frame)
    }

    fn remaining(&self) -> Option<u64> {
        self.source.length()
    }

    fn zero_copy_source(&mut self) -> Option<&mut dyn Any> {
        if self.copy.is_some() { None } else { self.source.zero_copy_source() }
    }

    fn poll_upload(&mut self, context: &mut Context<'_>) {
        self.source.poll_upload(context);
    }
}

impl Drop for CopyingBody {
    fn drop(&mut self) {
        self.deliver(CopyEnd::Aborted, None);
    }
}
