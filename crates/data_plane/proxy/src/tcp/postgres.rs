//! PostgreSQL's cleartext SSLRequest, which precedes its TLS handshake.

use std::future::poll_fn;
use std::io;

use bytes::Buf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::net::{BufferedSocket, DialedStream, ReadSize};

/// Length and code of an SSLRequest.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
pub(super) const FIRST_BYTE: u8 = SSL_REQUEST[0];
const SSL_ACCEPTED: u8 = b'S';

/// Accepts a client's SSLRequest. Returns `false` if the client sent something else.
pub(super) async fn accept_ssl_request(socket: &mut BufferedSocket) -> io::Result<bool> {
    loop {
        let length = socket.read_buffer.len().min(SSL_REQUEST.len());
        if socket.read_buffer[..length] != SSL_REQUEST[..length] {
            return Ok(false);
        }
        if length == SSL_REQUEST.len() {
            break;
        }
        if poll_fn(|context| socket.poll_fill(context, ReadSize::Head)).await? == 0 {
            return Ok(false);
        }
    }
    socket.read_buffer.advance(SSL_REQUEST.len());
    // Data sent before the response could have been injected by an attacker (CVE-2021-23222).
    if !socket.read_buffer.is_empty() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    socket.write_buffer.extend_from_slice(&[SSL_ACCEPTED]);
    poll_fn(|context| socket.poll_drain(context)).await?;
    Ok(true)
}

/// Sends an SSLRequest to a server that terminates the client's TLS.
pub(super) async fn send_ssl_request(stream: &mut DialedStream) -> io::Result<()> {
    stream.write_all(&SSL_REQUEST).await?;
    let mut response = [0];
    stream.read_exact(&mut response).await?;
    if response == [SSL_ACCEPTED] {
        Ok(())
    } else {
        Err(io::Error::other("the server does not support TLS"))
    }
}
