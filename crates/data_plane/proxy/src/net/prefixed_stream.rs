//! hot path

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A socket with a prefix of already read bytes.
pub(crate) struct PrefixedStream<S = TcpStream> {
    prefix: Bytes,
    read_ahead: ReadAhead,
    /// Neither this stream nor its TLS layer has anything to return until the socket is readable.
    pub(super) is_exhausted: bool,
    pub(super) stream: S,
}

#[derive(Clone, Copy, PartialEq)]
enum ReadAhead {
    Off,
    /// The next system call reads up to this many bytes.
    Next(u32),
    /// That call was made.
    Done,
    /// A further read returned `Pending` without a waker.
    Paused,
}

impl<S> PrefixedStream<S> {
    pub(crate) fn new(prefix: Bytes, stream: S) -> Self {
        Self { prefix, read_ahead: ReadAhead::Off, is_exhausted: false, stream }
    }

    /// Reads up to `size` bytes with one system call, and then pauses. rustls asks for 4 KiB at a
    /// time, and would complete its last record with several more calls.
    pub(super) fn begin_read_ahead(&mut self, size: usize) {
        self.read_ahead = ReadAhead::Next(size.saturating_sub(self.prefix.len()) as u32);
    }

    /// Frees the large buffer, because the connection may now stall. Returns `true` if reading has
    /// paused, so that the caller must read again before it waits.
    pub(super) fn end_read_ahead(&mut self) -> bool {
        self.prefix = Bytes::copy_from_slice(&self.prefix);
        std::mem::replace(&mut self.read_ahead, ReadAhead::Off) == ReadAhead::Paused
    }

    pub(super) fn has_prefix(&self) -> bool {
        !self.prefix.is_empty()
    }
}

impl PrefixedStream {
    /// Returns the socket's peer, unless it has reset the connection.
    pub(crate) fn peer_addr(&self) -> Option<std::net::SocketAddr> {
        self.stream.peer_addr().ok()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefixedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            let mut ahead = match self.read_ahead {
                ReadAhead::Next(size) if size as usize > buffer.remaining() => {
                    Vec::with_capacity(size as usize)
                }
                ReadAhead::Off | ReadAhead::Next(_) => {
                    let read = Pin::new(&mut self.stream).poll_read(context, buffer);
                    self.is_exhausted = read.is_pending();
                    return read;
                }
                ReadAhead::Done | ReadAhead::Paused => {
                    self.read_ahead = ReadAhead::Paused;
                    self.is_exhausted = true;
                    return Poll::Pending;
                }
            };
            let read = pin!(self.stream.read_buf(&mut ahead)).poll(context);
            self.is_exhausted = read.is_pending();
            ready!(read)?;
            self.prefix = ahead.into();
            self.read_ahead = if self.prefix.is_empty() { ReadAhead::Off } else { ReadAhead::Done };
        }
        let length = self.prefix.len().min(buffer.remaining());
        buffer.put_slice(&self.prefix[..length]);
        self.prefix.advance(length);
        if self.prefix.is_empty() {
            // Otherwise the allocation would live as long as the connection.
            self.prefix = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefixedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match bytes {
            // Unlike `writev`, `send` skips the kernel's file layer.
            [one] => Pin::new(&mut self.stream).poll_write(context, one),
            several => Pin::new(&mut self.stream).poll_write_vectored(context, several),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
