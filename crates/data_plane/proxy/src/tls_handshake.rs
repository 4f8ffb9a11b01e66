//! TLS handshakes with clients.

use std::net::SocketAddr;
use std::sync::Arc;

use ::exchange::{ClientAuthState, TlsInfo};
use bytes::{Bytes, BytesMut};
use rustls::ServerConfig;
use tls::Certificate;
use tokio::io::AsyncWriteExt;
use tokio_rustls::StartHandshake;
use tokio_rustls::server::TlsStream;

use crate::entry_point_settings::EntryPointSettings;
use crate::net::{BufferedSocket, PrefixedStream, Socket};
use crate::observe::certificate_rejection_log::log_tls_failure;
use crate::protocol_detection::ClientHello;
use crate::worker::Worker;

/// A connection after its TLS handshake.
pub(crate) struct TlsConnection {
    pub(crate) socket: BufferedSocket,
    pub(crate) info: TlsInfo,
    /// The client negotiated HTTP/2 (RFC 9113, 3.2).
    pub(crate) is_http2: bool,
    /// The client may also use HTTP/3.
    pub(crate) allows_http3: bool,
}

/// Continues a handshake with the TLS options for the ClientHello's server name. `wire` holds the
/// connection's first bytes. `certificate` is the one to present if it is not in the configuration.
pub(crate) async fn handshake(
    worker: &Worker,
    wire: BufferedSocket,
    hello: ClientHello,
    settings: &EntryPointSettings,
    local: SocketAddr,
    certificate: Option<Arc<Certificate>>,
) -> Option<TlsConnection> {
    let (selected, allows_http3) = {
        let snapshot = worker.snapshot();
        let routes = snapshot.entry_points.get(&settings.name)?;
        let hello = hello.accepted.client_hello();
        let name = hello.server_name();
        let allows_http3 = settings.http.alt_svc.is_some() && routes.tls.allows_quic(name);
        let selected = match name.zip(certificate) {
            Some((name, certificate)) => routes.tls.select_with_certificate(name, &certificate),
            None => routes.tls.select(name, Some(local.ip())),
        };
        (selected, allows_http3)
    };
    let (name, config, policy_id) = match selected {
        tls::ServerConfigSelection::Options { name, config, policy_id } => {
            (name, config, policy_id)
        }
        tls::ServerConfigSelection::Refused(rejection) => {
            reject_handshake(wire, rejection).await;
            return None;
        }
    };
    let stream = complete(wire, hello, config).await?;
    let protocol = stream.get_ref().1.alpn_protocol();
    if protocol == Some(b"acme-tls/1") {
        // A TLS-ALPN-01 challenge needs only the handshake (RFC 8737, 3).
        return None;
    }
    let is_http2 = protocol == Some(b"h2");
    let session = tls::session_info(stream.get_ref().1);
    let info = TlsInfo {
        server_name: session.server_name,
        options_name: name,
        version: session.version,
        cipher: session.cipher,
        peer_certificates: session.peer_certificates,
        client_subject: session.client_subject,
        client_auth: ClientAuthState::new(policy_id),
    };
    let wire = BufferedSocket::new(Socket::Accepted(Box::new(stream)), BytesMut::new());
    Some(TlsConnection { socket: wire, info, is_http2, allows_http3 })
}

/// Sends the TLS alert that rejects a handshake.
pub(crate) async fn reject_handshake(socket: BufferedSocket, rejection: tls::HandshakeRejection) {
    if let (Socket::Plain(mut stream), Some(alert)) = (socket.stream, rejection.alert()) {
        let _ = stream.write_all(alert).await;
    }
}

/// Completes a handshake. Returns `None` if it fails.
pub(crate) async fn complete(
    socket: BufferedSocket,
    hello: ClientHello,
    config: Arc<ServerConfig>,
) -> Option<TlsStream<PrefixedStream>> {
    let ClientHello { accepted, consumed_bytes } = hello;
    let Socket::Plain(stream) = socket.stream else { return None };
    // Copy the rest, which is usually empty, so that the ClientHello buffer can be freed.
    let unread = Bytes::copy_from_slice(&socket.read_buffer[consumed_bytes..]);
    drop(socket.read_buffer);
    let stream = StartHandshake::from_parts(accepted, PrefixedStream::new(unread, stream));
    let accepted = stream.into_stream(config).into_fallible().await;
    accepted.map_err(|(error, stream)| log_tls_failure(stream.peer_addr(), &error)).ok()
}
