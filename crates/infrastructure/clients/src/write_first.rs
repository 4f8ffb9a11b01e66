//! A stream that is not read before it is written to.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Holds back the server's bytes until the first request starts. Health check scripts, such as
/// Galera's `clustercheck`, respond without reading the request, and hyper rejects a response that
/// precedes it.
pub(crate) struct WriteFirst<T> {
    stream: T,
    /// The task to wake at the first write, or `None` after it.
    read_waker: Option<Waker>,
}

impl<T: Unpin> WriteFirst<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self { stream, read_waker: Some(Waker::noop().clone()) }
    }

    fn begin_write(&mut self) -> Pin<&mut T> {
        if let Some(reader) = self.read_waker.take() {
            reader.wake();
        }
        Pin::new(&mut self.stream)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WriteFirst<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, read_waker: reader } = self.get_mut();
        let Some(reader) = reader else { return Pin::new(stream).poll_read(context, buffer) };
        reader.clone_from(context.waker());
        Poll::Pending
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WriteFirst<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().begin_write().poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::Request;
    use tokio::io::AsyncWriteExt;

    use crate::Url;
    use crate::http_connection_pool::Connection;

    #[tokio::test]
    async fn client_accepts_a_response_that_arrives_before_the_request_is_written() {
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.expect("a buffer");
        let mut connection =
            Connection::handshake(client, false, None).await.expect("a connection");
        let url: Url = "http://a".parse().expect("a URL");
        let response = connection.send(&url, &Request::new(Bytes::new())).await;
        assert_eq!(response.expect("a response").status(), 204);
    }
}
