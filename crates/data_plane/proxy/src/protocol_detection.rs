//! Protocol detection for accepted connections.
//!
//! This module peeks at a client's first bytes and buffers them, so the code that serves the
//! connection receives all of them.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use rustls::server::{Accepted, Acceptor};

use crate::coarse_clock::DeadlineTimer;
use crate::net::{BufferedSocket, ReadSize, Socket};
use crate::observe::invalid_sni_log::log_invalid_sni;
use crate::worker::Worker;

/// TLS handshake timeout if `readTimeout` is not set.
pub(crate) const CLIENT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client may be silent before a non-TLS router gets it, on the assumption that it waits
/// for the server to speak first. Other clients send their first bytes in little more than a
/// second, even with one lost packet.
pub(crate) const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(2);

/// First-byte timeout for a client that connected shortly before a drain.
const DRAIN_FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(1);

/// The first byte of a TLS record that holds a ClientHello.
pub(crate) const TLS_HANDSHAKE_RECORD: u8 = 0x16;

/// The protocol of a client's first bytes, which remain in the read buffer.
pub(crate) enum DetectedProtocol {
    ClientHello(Box<ClientHello>),
    /// Anything else.
    ClearText,
    /// No data arrived before the timeout.
    Silence,
    /// The client disconnected or was evicted, or its ClientHello is malformed.
    Closed,
}

/// A complete ClientHello.
pub(crate) struct ClientHello {
    /// Provides SNI and ALPN, and can continue the handshake.
    pub(crate) accepted: Accepted,
    /// Number of connection bytes that it consumed.
    pub(crate) consumed_bytes: usize,
}

/// Waits for a client's first bytes and classifies them.
pub(crate) async fn detect_protocol(
    worker: &Worker,
    socket: &mut BufferedSocket,
    timer: &DeadlineTimer,
    read_timeout: Option<Duration>,
) -> DetectedProtocol {
    match peek_first_byte(worker, socket, timer).await {
        Ok(TLS_HANDSHAKE_RECORD) => {}
        Ok(_) => return DetectedProtocol::ClearText,
        Err(outcome) => return outcome,
    }
    // The deadline also covers the handshake that follows.
    let timeout = read_timeout.unwrap_or(CLIENT_HANDSHAKE_TIMEOUT);
    timer.set(Some(worker.clock.now() + timeout));
    // Boxed, because the connection outlives this future.
    match timer.timeout(Box::pin(read_client_hello_in_turn(worker, socket))).await.flatten() {
        Some(hello) => DetectedProtocol::ClientHello(hello),
        None => DetectedProtocol::Closed,
    }
}

/// Reads a ClientHello, and waits until the worker has time for its handshake.
async fn read_client_hello_in_turn(
    worker: &Worker,
    socket: &mut BufferedSocket,
) -> Option<Box<ClientHello>> {
    let hello = Box::pin(read_client_hello(socket)).await.map(Box::new)?;
    // A waiting client holds only its bytes, and none of the parser's buffers.
    let hello = (!worker.handshake_queue.is_congested()).then_some(hello);
    if !worker.handshake_queue.wait_for_turn(socket).await {
        return None;
    }
    match hello {
        Some(hello) => Some(hello),
        None => Box::pin(read_client_hello(socket)).await.map(Box::new),
    }
}

/// Waits for the first byte, or returns why none arrived.
pub(crate) async fn peek_first_byte(
    worker: &Worker,
    socket: &mut BufferedSocket,
    timer: &DeadlineTimer,
) -> Result<u8, DetectedProtocol> {
    let mut is_draining = false;
    if let Some(first) = socket.read_buffer.first() {
        return Ok(*first);
    }
    timer.mark_idle(worker.clock.now());
    let first = poll_fn(|context| match socket.poll_fill(context, ReadSize::Head) {
        Poll::Ready(_) => {
            Poll::Ready(socket.read_buffer.first().copied().ok_or(DetectedProtocol::Closed))
        }
        // A busy worker may not have polled for the first bytes yet.
        Poll::Pending if timer.is_evicted() && !socket.stream.has_unread_bytes() => {
            Poll::Ready(Err(DetectedProtocol::Closed))
        }
        Poll::Pending => {
            socket.release_buffers();
            if worker.workers.closes_idle_connections() && !is_draining {
                is_draining = true;
                timer.set(Some(worker.clock.now() + DRAIN_FIRST_BYTE_TIMEOUT));
            }
            if timer.poll_expired(context) {
                Poll::Ready(Err(DetectedProtocol::Silence))
            } else {
                Poll::Pending
            }
        }
    })
    .await;
    timer.mark_busy();
    first
}

/// Reads a complete ClientHello, across any number of TLS records and segments. rustls limits it to
/// 64 KiB. Returns `None` on failure.
pub(crate) async fn read_client_hello(socket: &mut BufferedSocket) -> Option<ClientHello> {
    let mut acceptor = Acceptor::default();
    let mut consumed_bytes = 0;
    loop {
        while consumed_bytes < socket.read_buffer.len() {
            let mut unread = &socket.read_buffer[consumed_bytes..];
            acceptor.read_tls(&mut unread).ok()?;
            consumed_bytes = socket.read_buffer.len() - unread.len();
            match acceptor.accept() {
                Ok(Some(accepted)) => return Some(ClientHello { accepted, consumed_bytes }),
                Ok(None) => {}
                Err((error, mut alert)) => {
                    if let Socket::Plain(stream) = &socket.stream {
                        log_invalid_sni(stream.peer_addr().ok(), &error, &socket.read_buffer);
                    }
                    let mut bytes = Vec::new();
                    alert.write_all(&mut bytes).ok()?;
                    socket.write_buffer.extend_from_slice(&bytes);
                    let _ = poll_fn(|context| socket.poll_drain(context)).await;
                    return None;
                }
            }
        }
        let filled = poll_fn(|context| {
            let filled = socket.poll_fill(context, ReadSize::Head);
            if filled.is_pending() {
                socket.shrink_read_buffer();
            }
            filled
        });
        if !matches!(filled.await, Ok(1..)) {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use bytes::BytesMut;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Two ends of a connection.
    async fn pair() -> (TcpStream, BufferedSocket) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let client = TcpStream::connect(address).await.expect("a connection");
        let (accepted, _) = listener.accept().await.expect("a connection");
        (client, BufferedSocket::new(Socket::Plain(accepted), BytesMut::new()))
    }

    #[tokio::test]
    async fn client_hello_is_parsed_and_stays_buffered() {
        let settings = tls::ClientSettings { insecure_skip_verify: true, ..Default::default() };
        let (config, _) =
            tls::build_client_config(&settings.with_alpn(&["mqtt"])).expect("a TLS client");
        let name = "example.org".try_into().expect("a name");
        let mut connection = rustls::ClientConnection::new(config, name).expect("a client");
        let mut sent = Vec::new();
        connection.write_tls(&mut sent).expect("a ClientHello");
        let (mut client, mut socket) = pair().await;
        let sending = async {
            for byte in &sent {
                client.write_all(&[*byte]).await.expect("a peer that reads");
            }
        };
        let (hello, ()) = tokio::join!(read_client_hello(&mut socket), sending);
        let hello = hello.expect("a ClientHello").accepted;
        assert_eq!(hello.client_hello().server_name(), Some("example.org"));
        let protocols: Vec<&[u8]> = hello.client_hello().alpn().expect("protocols").collect();
        assert_eq!(protocols, [b"mqtt"]);
        assert_eq!(socket.read_buffer, sent);
    }

    #[tokio::test]
    async fn invalid_client_hello_gets_a_tls_alert() {
        let (mut client, mut socket) = pair().await;
        // The head of a ServerHello.
        client.write_all(b"\x16\x03\x01\0\x04\x02\0\0\0").await.expect("a peer that reads");
        client.shutdown().await.expect("an end");
        assert!(read_client_hello(&mut socket).await.is_none());
        let mut alert = BytesMut::new();
        tokio::io::AsyncReadExt::read_buf(&mut client, &mut alert).await.expect("an alert");
        assert_eq!(alert.first(), Some(&0x15));
    }
}
