//! Lends a connection to lettre, so that TLS is the same as for all other clients.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::{fmt, io};

use clients::AsyncStream;
use lettre::transport::smtp::client::AsyncTokioStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::lock;

#[derive(Clone)]
pub(super) struct SmtpStream {
    socket: Arc<Mutex<Box<dyn AsyncStream>>>,
    /// Read before the socket's data.
    greeting: &'static [u8],
}

impl SmtpStream {
    pub(super) fn new(socket: Box<dyn AsyncStream>) -> Self {
        Self { socket: Arc::new(Mutex::new(socket)), greeting: b"" }
    }

    /// lettre expects a greeting, but the server sends no second one.
    pub(super) fn after_starttls(socket: Box<dyn AsyncStream>) -> Self {
        Self { greeting: b"220 ready\r\n", ..Self::new(socket) }
    }

    /// Returns `None` while a clone exists.
    pub(super) fn into_socket(self) -> Option<Box<dyn AsyncStream>> {
        Arc::into_inner(self.socket)?.into_inner().ok()
    }
}

impl AsyncRead for SmtpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.greeting {
            [] => Pin::new(&mut *lock(&self.socket)).poll_read(context, buffer),
            _ => Pin::new(&mut self.greeting).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for SmtpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.socket)).poll_write(context, data)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.socket)).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.socket)).poll_shutdown(context)
    }
}

impl AsyncTokioStream for SmtpStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl fmt::Debug for SmtpStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SmtpStream")
    }
}
