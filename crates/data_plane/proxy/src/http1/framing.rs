//! hot path
//!
//! Body framing for HTTP/1.1 requests and responses.

use std::io;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use codec::{BodyLength, ChunkedDecoder, ChunkedEvent, ParseLimits};
use exchange::{BodyError, BodyFrame};

use crate::net::{BufferedSocket, ReadSize};

/// Decodes a body from a connection.
pub(crate) enum BodyFraming {
    Fixed(u64),
    Chunked(Box<ChunkedDecoder>),
    UntilClose {
        allows_missing_close_notify: bool,
    },
    /// The framing of another protocol.
    Coded(Box<dyn BodyDecoder>),
    Done,
}

/// A decoder for another protocol's response body framing.
pub(crate) trait BodyDecoder {
    /// Decodes the next part from the read buffer.
    fn decode(&mut self, read: &mut BytesMut) -> Result<ChunkedEvent, BodyError>;

    /// Returns the number of remaining bytes, if known.
    fn remaining(&self) -> Option<u64>;
}

impl BodyFraming {
    /// Returns `None` if there is no body.
    pub(crate) fn new(length: BodyLength, limits: &ParseLimits) -> Option<Self> {
        match length {
            BodyLength::None | BodyLength::Fixed(0) => None,
            BodyLength::Fixed(length) => Some(Self::Fixed(length)),
            BodyLength::Chunked => Some(Self::Chunked(Box::new(ChunkedDecoder::new(limits)))),
            BodyLength::UntilClose => Some(Self::UntilClose { allows_missing_close_notify: false }),
        }
    }

    /// Returns the number of remaining bytes, if known.
    pub(crate) fn remaining(&self) -> Option<u64> {
        match self {
            Self::Fixed(rest) => Some(*rest),
            Self::Done => Some(0),
            Self::Coded(coding) => coding.remaining(),
            Self::Chunked(_) | Self::UntilClose { .. } => None,
        }
    }

    /// Returns `true` if the body is fully read.
    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }

    /// Raises the size of the next read. With other protocols, a read holds several frames, and the
    /// later ones could wait for a receiver that has stalled.
    pub(crate) fn hint_read_size(&self, socket: &mut BufferedSocket, size: usize) {
        match self {
            // A read that leaves a byte free has emptied the socket, which saves a later check.
            Self::Fixed(rest) if *rest <= size as u64 => socket.hint_read_size(*rest as usize + 1),
            Self::Fixed(_) => socket.hint_read_size(size),
            Self::Chunked(_) | Self::UntilClose { .. } if !socket.was_body_read_short => {
                socket.hint_read_size(size);
            }
            _ => {}
        }
    }

    /// Reads the next frame. The last data and the end may come in one call, so check
    /// [`Self::is_done`] after each.
    pub(crate) fn poll_frame(
        &mut self,
        socket: &mut BufferedSocket,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        loop {
            match self {
                Self::Done => return Poll::Ready(None),
                Self::Fixed(rest) => {
                    if !socket.read_buffer.is_empty() {
                        let length = socket
                            .read_buffer
                            .len()
                            .min(usize::try_from(*rest).unwrap_or(usize::MAX));
                        let data = socket.take_bytes(length);
                        *rest -= length as u64;
                        if *rest == 0 {
                            *self = Self::Done;
                        }
                        return Poll::Ready(Some(Ok(BodyFrame::Data(data))));
                    }
                }
                Self::UntilClose { .. } => {
                    if !socket.read_buffer.is_empty() {
                        return Poll::Ready(Some(Ok(BodyFrame::Data(
                            socket.take_bytes(socket.read_buffer.len()),
                        ))));
                    }
                }
                Self::Chunked(decoder) => match decoder.decode(&mut socket.read_buffer) {
                    Ok(ChunkedEvent::Data(data)) => {
                        if decoder.is_done() {
                            *self = Self::Done;
                        }
                        return Poll::Ready(Some(Ok(BodyFrame::Data(data))));
                    }
                    Ok(ChunkedEvent::End(trailers)) => {
                        *self = Self::Done;
                        return Poll::Ready(trailers.map(|fields| Ok(BodyFrame::Trailers(fields))));
                    }
                    Ok(ChunkedEvent::NeedMore) => {}
                    Err(_) => return Poll::Ready(Some(Err(BodyError::Malformed))),
                },
                Self::Coded(coding) => match coding.decode(&mut socket.read_buffer) {
                    Ok(ChunkedEvent::Data(data)) => {
                        if coding.remaining() == Some(0) {
                            *self = Self::Done;
                        }
                        return Poll::Ready(Some(Ok(BodyFrame::Data(data))));
                    }
                    Ok(ChunkedEvent::End(_)) => {
                        *self = Self::Done;
                        return Poll::Ready(None);
                    }
                    Ok(ChunkedEvent::NeedMore) => {}
                    Err(error) => return Poll::Ready(Some(Err(error))),
                },
            }
            match ready!(socket.poll_fill(context, ReadSize::Large)) {
                Ok(count) if count > 0 => {}
                end if self.is_ended_by(&end, socket) => {
                    *self = Self::Done;
                    return Poll::Ready(None);
                }
                _ => return Poll::Ready(Some(Err(BodyError::Cut))),
            }
        }
    }

    /// Returns `true` if this end of the connection completes the body.
    fn is_ended_by(&self, end: &io::Result<usize>, socket: &BufferedSocket) -> bool {
        let Self::UntilClose { allows_missing_close_notify } = self else { return false };
        match end {
            // With TLS, this is `close_notify`.
            Ok(_) => !socket.was_aborted() || !socket.stream.is_cleartext(),
            Err(error) => {
                *allows_missing_close_notify
                    && !socket.was_aborted()
                    && error.kind() == io::ErrorKind::UnexpectedEof
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::net::Socket;

    #[tokio::test]
    async fn reset_that_a_write_has_seen_cuts_a_close_delimited_body() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let stream = TcpStream::connect(listener.local_addr()?).await?;
        let (server, _) = listener.accept().await?;
        let mut socket = BufferedSocket::new(Socket::Plain(stream), BytesMut::new());
        socket.write_buffer.extend_from_slice(b"upload");
        poll_fn(|context| socket.poll_drain(context)).await?;

        // Closing with unread data sends a reset.
        server.peek(&mut [0]).await?;
        drop(server);
        loop {
            socket.write_buffer.extend_from_slice(b"upload");
            if poll_fn(|context| socket.poll_drain(context)).await.is_err() {
                break;
            }
        }

        let mut framing = BodyFraming::UntilClose { allows_missing_close_notify: false };
        let end = poll_fn(|context| framing.poll_frame(&mut socket, context)).await;
        assert!(matches!(end, Some(Err(BodyError::Cut))), "{end:?}");

        socket.expects_reset = true;
        assert!(framing.is_ended_by(&Ok(0), &socket));
        Ok(())
    }
}
