//! Reads a response ahead of a slow client, so that the upstream can finish early. An upload that
//! waits for a server is read ahead in the same way.
//!
//! No data is held back: a client that keeps up gets each chunk as it arrives. Without disk space,
//! the client's speed limits the upstream again.

use std::any::Any;
use std::task::{Context, Poll, ready};

use exchange::{Body, BodyError, BodyFrame, BodyStream};

use super::DiskQueue;

/// Returns a body that continues to read `source` while its consumer waits for the client.
pub fn read_ahead(mut source: Body) -> Body {
    let is_read_ahead = source.zero_copy_source().is_some_and(|it| it.is::<ReadAheadBody>());
    if !matches!(source, Body::Stream(_)) || is_read_ahead {
        return source;
    }
    let remaining = source.length();
    Body::Stream(Box::new(ReadAheadBody { source, remaining, ..ReadAheadBody::default() }))
}

/// The consumer gets `queue`, `final_frame` and `source`, in this order.
#[derive(Default)]
struct ReadAheadBody {
    queue: DiskQueue,
    /// The trailers or the error that ended the source.
    final_frame: Option<Result<BodyFrame, BodyError>>,
    source: Body,
    remaining: Option<u64>,
}

impl ReadAheadBody {
    /// Reads the source until it or the disk must be awaited, or a limit is reached.
    fn fill(&mut self, context: &mut Context<'_>) {
        while self.queue.poll_room(context) == Poll::Ready(true) {
            if self.source.is_empty() {
                return;
            }
            match self.source.poll_frame(context) {
                Poll::Pending => return,
                Poll::Ready(Some(Ok(BodyFrame::Data(data)))) => self.queue.push(&data),
                // Dropping the source releases the upstream.
                Poll::Ready(last) => (self.final_frame, self.source) = (last, Body::Empty),
            }
        }
        self.source.poll_upload(context);
    }

    fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        if self.queue.uses_disk() {
            self.fill(context);
        }
        match ready!(self.queue.poll_pop(context)) {
            Ok(Some(piece)) => return Poll::Ready(Some(Ok(BodyFrame::Data(piece)))),
            Ok(None) => {}
            Err(_) => return Poll::Ready(Some(Err(BodyError::Transform))),
        }
        match self.final_frame.take() {
            Some(last) => Poll::Ready(Some(last)),
            None => self.source.poll_frame(context),
        }
    }
}

impl BodyStream for ReadAheadBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        let frame = ready!(self.poll_next(context));
        if let (Some(Ok(BodyFrame::Data(data))), Some(remaining)) = (&frame, &mut self.remaining) {
            *remaining = remaining.saturating_sub(data.len() as u64);
        }
        Poll::Ready(frame)
    }

    fn remaining(&self) -> Option<u64> {
        self.remaining
    }

    fn zero_copy_source(&mut self) -> Option<&mut dyn Any> {
        Some(self)
    }

    fn poll_upload(&mut self, context: &mut Context<'_>) {
        self.fill(context);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use exchange::scripted_body::{ScriptedBody, ScriptedBodyStep};

    use super::*;
    use crate::CHUNK_BYTES;

    const TEXT: &str = include_str!("read_ahead.rs");
    const COUNT: usize = 5 * CHUNK_BYTES / TEXT.len();

    /// Stalls until the source stops being read, and then reads the whole body.
    fn check(has_disk_failed: bool, error: Option<BodyError>) {
        let steps = (0..COUNT).map(|_| ScriptedBodyStep::Data(TEXT));
        let steps = steps.chain(error.map(ScriptedBodyStep::Broken)).collect();
        let source = ScriptedBody::build(None, steps);
        let mut body = ReadAheadBody { source, ..ReadAheadBody::default() };
        body.queue.has_disk_failed = has_disk_failed;
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(async {
            let memory_bytes = poll_fn(|context| {
                body.poll_upload(context);
                body.queue.memory_bytes().map_or(Poll::Pending, Poll::Ready)
            })
            .await;
            assert_eq!(body.source.is_empty(), !body.queue.has_disk_failed);
            assert!(memory_bytes < 2 * CHUNK_BYTES);
            let mut read = Vec::new();
            let end = loop {
                match poll_fn(|context| body.poll_frame(context)).await {
                    Some(Ok(BodyFrame::Data(data))) => read.extend_from_slice(&data),
                    end => break end.and_then(Result::err),
                }
            };
            assert!(read == TEXT.repeat(COUNT).as_bytes());
            assert_eq!(end, error);
        });
    }

    #[test]
    fn stalled_client_later_receives_buffered_body_then_eof_or_error() {
        check(false, None);
        check(false, Some(BodyError::Cut));
    }

    #[test]
    fn read_ahead_applies_backpressure_when_disk_is_unavailable() {
        check(true, None);
    }
}
