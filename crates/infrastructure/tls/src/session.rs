//! The negotiated parameters of a TLS session.

use std::sync::Arc;

use rustls::{CommonState, ProtocolVersion, ServerConnection};

use crate::algorithms::suite_name;
use crate::subject::format_subject;

/// Describes a TLS session for logs, metrics and middlewares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    /// The SNI value, in lowercase and without a trailing dot.
    pub server_name: Option<Arc<str>>,
    /// `1.2` or `1.3`.
    pub version: &'static str,
    /// The cipher suite's IANA name.
    pub cipher: &'static str,
    /// The client's certificate chain in DER, leaf first.
    pub peer_certificates: Arc<[Vec<u8>]>,
    /// The subject of the client certificate, in Go's format for distinguished names.
    pub client_subject: Option<Arc<str>>,
}

/// Describes a connection whose handshake is complete.
pub fn session_info(connection: &ServerConnection) -> SessionInfo {
    build_session_info(connection, connection.server_name())
}

pub(crate) fn build_session_info(
    connection: &CommonState,
    server_name: Option<&str>,
) -> SessionInfo {
    let leaf = connection.peer_certificates().and_then(|chain| chain.first());
    SessionInfo {
        server_name: server_name.map(|name| name.trim_end_matches('.').into()),
        version: match connection.protocol_version() {
            Some(ProtocolVersion::TLSv1_2) => "1.2",
            Some(ProtocolVersion::TLSv1_3) => "1.3",
            _ => "unknown",
        },
        cipher: connection.negotiated_cipher_suite().map_or("unknown", suite_name),
        peer_certificates: connection
            .peer_certificates()
            .map(|chain| chain.iter().map(|certificate| certificate.to_vec()).collect())
            .unwrap_or_default(),
        client_subject: leaf.and_then(|leaf| format_subject(leaf)).map(Arc::from),
    }
}
