//! hot path
//!
//! A connection's socket, with or without TLS.

use std::fs::File;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop;
use tokio_rustls::{client, server};

use crate::net::{Prefixed, UNSENT_MAX};

/// Bytes that the kernel holds of what would wait here, once the client takes nothing
/// ([`Socket::write_ahead`]).
const UNSENT_AHEAD_MAX: u32 = 2 * UNSENT_MAX;
/// Bytes of a read that count as one operation of a task's budget.
const BYTES_PER_OPERATION: usize = 16 * 1024;

/// A byte stream to a client or a server.
pub(crate) enum Socket {
    Plain(TcpStream),
    Accepted(Box<server::TlsStream<Prefixed>>),
    Connected(Box<client::TlsStream<TcpStream>>),
}

impl Socket {
    /// Reads what is there into the spare room of `buffer`. Zero bytes: the peer is done.
    #[inline]
    pub(crate) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        match self {
            // Not `try_read_buf`: only this path remembers that a short read emptied the socket,
            // which saves a read.
            Self::Plain(stream) => {
                let read = ready!(pin!(stream.read_buf(buffer)).poll(context))?;
                if read >= BYTES_PER_OPERATION {
                    charge(context, read);
                }
                Poll::Ready(Ok(read))
            }
            Self::Accepted(stream) => poll_decrypted(stream, context, buffer),
            Self::Connected(stream) => poll_decrypted(stream, context, buffer),
        }
    }

    /// Reads what is there into a buffer of another kind.
    pub(crate) fn poll_read_into(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Accepted(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Connected(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }

    /// Writes as much of `bytes` as fits.
    pub(crate) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(stream) => match bytes {
                [one] => Pin::new(stream).poll_write(context, one),
                several => Pin::new(stream).poll_write_vectored(context, several),
            },
            // Otherwise up to 64 KiB that the peer does not take would wait in the TLS layer.
            Self::Accepted(stream) => {
                if stream.get_ref().1.wants_write() {
                    ready!(Pin::new(&mut *stream).poll_flush(context))?;
                }
                Pin::new(stream).poll_write_vectored(context, bytes)
            }
            Self::Connected(stream) => {
                if stream.get_ref().1.wants_write() {
                    ready!(Pin::new(&mut *stream).poll_flush(context))?;
                }
                Pin::new(stream).poll_write_vectored(context, bytes)
            }
        }
    }

    /// Writes to a client what the kernel did not take before, as far as a wider limit allows: what was
    /// read from a server, or encrypted, already would wait here, for as long as a client likes. Does not
    /// wait; gives how many of `bytes` were taken. Over TLS they are none, only what the layer holds.
    pub(crate) fn write_ahead(&mut self, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
        if !system::LIMITS_UNSENT {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let (socket, session) = match self {
            Self::Plain(socket) => (&*socket, None),
            Self::Accepted(stream) => {
                let (socket, session) = stream.get_mut();
                (&socket.stream, Some(session))
            }
            Self::Connected(_) => return Err(io::ErrorKind::WouldBlock.into()),
        };
        // Beside tokio, which knows that the socket is full and would not try.
        let socket = socket2::SockRef::from(socket);
        system::limit_unsent(&socket, UNSENT_AHEAD_MAX)?;
        let written = match session {
            None => socket.send_vectored(bytes),
            Some(session) => write_records(session, &socket).map(|()| 0),
        };
        system::limit_unsent(&socket, UNSENT_MAX)?;
        written
    }

    /// Writes bytes of a connection without TLS that wait for its end, which has to follow. Gives how many were taken.
    pub(crate) fn write_before_end(&self, bytes: &[u8]) -> io::Result<usize> {
        let Self::Plain(stream) = self else { return Ok(0) };
        let send = || Ok(rustix::net::send(stream, bytes, system::MORE_FOLLOWS)?);
        match stream.try_io(Interest::WRITABLE, send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            sent => sent,
        }
    }

    /// Lets the kernel take so many bytes at once while a long file is sent; `None`: as many as of anything else.
    pub(crate) fn widen(&self, unsent_max: Option<u32>) {
        let limit = unsent_max.unwrap_or(UNSENT_MAX);
        if let Err(error) = system::limit_unsent(&socket2::SockRef::from(self.tcp()), limit) {
            tracing::debug!(%error, "a long file goes in short pieces");
        }
    }

    /// Ready when something came, though it may not be enough for a TLS layer.
    pub(crate) fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp().poll_read_ready(context)
    }

    /// Ready when the kernel takes bytes again, after it took none.
    pub(crate) fn poll_writable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp().poll_write_ready(context)
    }

    /// Pushes out what a TLS layer still holds.
    pub(crate) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(_) => Poll::Ready(Ok(())),
            Self::Accepted(stream) => Pin::new(stream).poll_flush(context),
            Self::Connected(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    /// Says that no more bytes will be written; over TLS with `close_notify`.
    pub(crate) fn poll_shutdown(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shut = self.try_shutdown(context);
        // A client that reads slowly has to learn that its response is whole, and not cut off.
        if shut.is_pending() && self.write_ahead(&[]).is_ok() {
            shut = self.try_shutdown(context);
        }
        shut
    }

    fn try_shutdown(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Accepted(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Connected(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }

    /// Has the kernel send bytes of a file, which this process does not read, on a connection without TLS. Zero bytes:
    /// the file has none there.
    pub(crate) fn poll_send_file(
        &self,
        context: &mut Context<'_>,
        file: &File,
        mut offset: u64,
        length: usize,
    ) -> Poll<io::Result<usize>> {
        let Self::Plain(stream) = self else {
            return Poll::Ready(Err(io::ErrorKind::Unsupported.into()));
        };
        loop {
            ready!(stream.poll_write_ready(context))?;
            let send = || system::send_file(stream, file, &mut offset, length);
            match stream.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                sent => {
                    charge(context, *sent.as_ref().unwrap_or(&0));
                    return Poll::Ready(sent);
                }
            }
        }
    }

    /// Tells whether the TLS handshake settled on HTTP/2.
    pub(crate) fn speaks_http2(&self) -> bool {
        let protocol = match self {
            Self::Plain(_) => None,
            Self::Accepted(stream) => stream.get_ref().1.alpn_protocol(),
            Self::Connected(stream) => stream.get_ref().1.alpn_protocol(),
        };
        protocol == Some(b"h2")
    }

    /// Tells whether an idle connection is still usable: nothing to read, not closed. Asks the
    /// kernel only when its last word was that there is something to read.
    pub(crate) fn is_quiet(&self) -> bool {
        matches!(
            self.tcp().try_read(&mut [0; 1]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock
        )
    }

    /// Tells whether the peer of a connection without TLS is done, and all was read. Asks the kernel only when its last
    /// word was that there is something to read.
    pub(crate) fn has_ended(&self) -> io::Result<bool> {
        let Self::Plain(stream) = self else { return Ok(false) };
        let peek = || socket2::SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]);
        match stream.try_io(Interest::READABLE, peek) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            peeked => Ok(peeked? == 0),
        }
    }

    /// Tells whether bytes of a connection without TLS wait in the kernel. An error stays there for whoever reads.
    pub(crate) fn has_unread(&self) -> bool {
        self.is_plain() && rustix::io::ioctl_fionread(self.tcp()).is_ok_and(|bytes| bytes > 0)
    }

    /// As [`Self::is_quiet`], but asks the kernel in any case: what came since the last turn of the
    /// event loop counts too.
    pub(crate) fn is_quiet_now(&self) -> bool {
        matches!(
            socket2::SockRef::from(self.tcp()).peek(&mut [MaybeUninit::uninit()]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock
        )
    }

    /// Tells whether bytes on the wire are those of the stream, so that the kernel can move them.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self, Self::Plain(_))
    }

    /// Makes the kernel send a reset, not an orderly end, when the stream is dropped.
    pub(crate) fn reset_on_close(&self) {
        let _ = socket2::SockRef::from(self.tcp()).set_linger(Some(Duration::ZERO));
    }

    fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Accepted(stream) => &stream.get_ref().0.stream,
            Self::Connected(stream) => stream.get_ref().0,
        }
    }
}

/// Apart from [`Socket::poll_read`], which so is small enough to become part of its caller.
#[inline(never)]
fn poll_decrypted(
    stream: &mut (impl AsyncRead + Unpin),
    context: &mut Context<'_>,
    buffer: &mut BytesMut,
) -> Poll<io::Result<usize>> {
    pin!(stream.read_buf(buffer)).poll(context)
}

/// Writes all records that wait in a TLS session.
fn write_records(
    session: &mut rustls::ServerConnection,
    mut socket: &socket2::Socket,
) -> io::Result<()> {
    while session.wants_write() {
        session.write_tls(&mut socket)?;
    }
    Ok(())
}

/// Counts long reads as several of the operations that tokio lets a task do before others get their
/// turn, so that one fast connection holds its worker for some 2 MiB at a time and not for 16.
pub(super) fn charge(context: &mut Context<'_>, bytes: usize) {
    for _ in 0..bytes / BYTES_PER_OPERATION {
        match coop::poll_proceed(context) {
            Poll::Ready(operation) => operation.made_progress(),
            Poll::Pending => return,
        }
    }
}
