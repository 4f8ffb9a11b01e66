//! hot path
//!
//! A connection that this process has opened. One task reads and writes it, but any worker can look
//! up its socket, to learn whether the peer still acknowledges.

use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::BufMut;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::net::shared_socket::SharedSocket;

/// The owner of a [`SharedSocket`]. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct DialedStream(Arc<SharedSocket>);

impl DialedStream {
    /// `peer` is `None` for a Unix socket.
    pub(super) fn new(stream: TcpStream, peer: Option<SocketAddr>) -> Self {
        Self(SharedSocket::register(stream, peer))
    }

    pub(crate) fn shared(&self) -> &Arc<SharedSocket> {
        &self.0
    }

    pub(super) fn move_to_this_worker(&mut self) -> io::Result<()> {
        self.0 = self.0.duplicate()?;
        Ok(())
    }

    /// Reads into the spare capacity of `buffer`. Zero means EOF. The caller has just polled for
    /// readiness, which also charges the task's budget, so this tries to read first.
    #[inline]
    pub(super) fn poll_read_buf(
        &self,
        context: &mut Context<'_>,
        buffer: &mut impl BufMut,
    ) -> Poll<io::Result<usize>> {
        loop {
            let length = buffer.chunk_mut().len();
            let read = self.transfer(Interest::READABLE, length, || self.try_read_buf(buffer));
            match read {
                // The end of the stream would make a truncated response look complete.
                Some(Ok(0)) if self.0.is_aborted() => {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                Some(read) => return Poll::Ready(read),
                None => ready!(self.poll_read_ready(context))?,
            }
        }
    }

    /// Writes as much of `slices` as fits.
    #[inline]
    pub(super) fn poll_send(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        let send = || match slices {
            // Unlike `writev`, `send` skips the kernel's file layer.
            [one] => Ok(rustix::net::send(&self.0.stream, one, system::NO_SIGNAL)?),
            several => Ok(rustix::io::writev(&self.0.stream, several)?),
        };
        // The socket is nearly always writable. If it is not, trying makes no system call.
        loop {
            if let Some(written) = self.transfer(Interest::WRITABLE, length, send) {
                return Poll::Ready(written);
            }
            ready!(self.poll_write_ready(context))?;
        }
    }

    /// Reads or writes up to `length` bytes. Returns `None` if that would block.
    ///
    /// After a short transfer, the next one would block too. Reporting that to tokio saves a system
    /// call. tokio does the same by itself, but only for a stream that is not shared.
    #[inline]
    fn transfer(
        &self,
        interest: Interest,
        length: usize,
        operation: impl FnOnce() -> io::Result<usize>,
    ) -> Option<io::Result<usize>> {
        let mut short_count = None;
        let result = self.try_io(interest, || match operation()? {
            count if 0 < count && count < length => {
                short_count = Some(count);
                Err(io::ErrorKind::WouldBlock.into())
            }
            count => Ok(count),
        });
        match result {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => short_count.map(Ok),
            result => Some(result),
        }
    }
}

impl Deref for DialedStream {
    type Target = TcpStream;

    #[inline]
    fn deref(&self) -> &TcpStream {
        &self.0.stream
    }
}

impl AsyncRead for DialedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_read_ready(context))?;
        self.poll_read_buf(context, buffer).map_ok(drop)
    }
}

impl AsyncWrite for DialedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match SockRef::from(&self.0.stream).shutdown(Shutdown::Write) {
            // The peer has reset the connection, which the next read reports.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(()),
            result => result,
        })
    }
}
