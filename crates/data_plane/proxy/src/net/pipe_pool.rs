//! hot path
//!
//! A pool of pipes for splicing bytes between sockets, which avoids two copies through user space.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::Interest;
use util::memory_pressure::MemoryPressure;

use super::maybe_tls_socket::consume_coop_budget;
use super::{Socket, is_reserved_descriptor, socket_bounds};
use crate::current_work::watch_write;

/// Maximum pipes per worker. Peers that do not read can hold all of them; other connections then
/// fall back to regular reads and writes.
const PIPES_MAX: usize = 64;
/// Minimum remaining body length for which splicing pays off.
pub(crate) const SPLICE_LENGTH_MIN: u64 = 64 * 1024;
/// After a chunk of this size, more data is likely to be ready.
pub(crate) const BULK_CHUNK_MIN: usize = 8 * 1024;
/// Bytes requested per splice. A pipe accepts less.
const SPLICE_BYTES_MAX: usize = 1 << 20;

/// A worker's pipe pool.
#[derive(Default)]
pub(crate) struct PipePool {
    idle: RefCell<Vec<PipeEnds>>,
    in_use_count: Cell<usize>,
    /// Whether a pipe was used since the last sweep.
    is_recently_used: Cell<bool>,
}

struct PipeEnds {
    reader: OwnedFd,
    writer: OwnedFd,
}

impl PipeEnds {
    fn open() -> Option<Self> {
        let (reader, writer) = system::open_pipe().ok()?;
        (!is_reserved_descriptor(&writer)).then_some(Self { reader, writer })
    }
}

/// A pipe on loan to one connection. It returns to the pool on drop if it is empty.
pub(crate) struct Pipe {
    ends: Option<PipeEnds>,
    /// Bytes in the pipe.
    pub(crate) buffered_bytes: usize,
    pool: Rc<PipePool>,
}

impl PipePool {
    /// Returns a pipe if one is available.
    pub(crate) fn acquire(self: &Rc<Self>) -> Option<Pipe> {
        if self.in_use_count.get() >= PIPES_MAX || MemoryPressure::LimitCredit.is_reached() {
            return None;
        }
        let spare = self.idle.borrow_mut().pop();
        let ends = spare.or_else(PipeEnds::open)?;
        self.in_use_count.set(self.in_use_count.get() + 1);
        self.is_recently_used.set(true);
        Some(Pipe { ends: Some(ends), buffered_bytes: 0, pool: Rc::clone(self) })
    }

    pub(crate) fn has_idle(&self) -> bool {
        !self.idle.borrow().is_empty()
    }

    /// Closes idle pipes. Called about every second.
    pub(crate) fn close_idle(&self) {
        if !self.is_recently_used.replace(false) {
            self.idle.borrow_mut().clear();
        }
    }
}

impl Pipe {
    /// Splices up to `limit` bytes from a cleartext connection. Zero means EOF. The pipe must be
    /// empty, because a full pipe is indistinguishable from an idle peer.
    pub(crate) fn poll_fill(
        &mut self,
        context: &mut Context<'_>,
        source: &Socket,
        limit: u64,
    ) -> Poll<io::Result<usize>> {
        debug_assert_eq!(self.buffered_bytes, 0, "pipe must be empty");
        let (Some(source), Some(ends)) = (source.cleartext(), &self.ends) else {
            return Poll::Ready(Err(io::ErrorKind::Unsupported.into()));
        };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX).min(SPLICE_BYTES_MAX);
        loop {
            ready!(source.poll_read_ready(context))?;
            let moved = source
                .try_io(Interest::READABLE, || system::splice_bytes(source, &ends.writer, limit));
            if let Some(moved) = none_if_retryable(moved) {
                self.buffered_bytes = *moved.as_ref().unwrap_or(&0);
                socket_bounds::record_read(|| source, self.buffered_bytes);
                consume_coop_budget(context, self.buffered_bytes);
                return Poll::Ready(moved);
            }
        }
    }

    /// Splices the pipe's content to a cleartext connection.
    pub(crate) fn poll_drain(
        &mut self,
        context: &mut Context<'_>,
        sink: &Socket,
    ) -> Poll<io::Result<()>> {
        while self.buffered_bytes > 0 {
            let (Some(sink), Some(ends)) = (sink.cleartext(), &self.ends) else {
                return Poll::Ready(Err(io::ErrorKind::Unsupported.into()));
            };
            ready!(watch_write(sink.poll_write_ready(context)))?;
            let moved = sink.try_io(Interest::WRITABLE, || {
                system::splice_bytes(&ends.reader, sink, self.buffered_bytes)
            });
            match none_if_retryable(moved) {
                Some(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Some(Ok(count)) => self.buffered_bytes -= count,
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None => {}
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.pool.in_use_count.set(self.pool.in_use_count.get() - 1);
        if self.buffered_bytes == 0 {
            self.pool.idle.borrow_mut().extend(self.ends.take());
        }
    }
}

/// Returns the result, or `None` if the call must be retried.
fn none_if_retryable(result: io::Result<usize>) -> Option<io::Result<usize>> {
    match result {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) =>
        {
            None
        }
        result => Some(result),
    }
}
