//! hot path
//!
//! Opens upstream connections: tries the addresses in turn, then performs the TLS handshake.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::{CoarseInstant, DrainPhase};
use codec::proxy_protocol::{self, ProxyProtocolVersion};
use exchange::ProxyError;
use routing::{Endpoint, HttpServersTransport, Server, ServerUrlScheme};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use telemetry::ReasonCode;
use tokio::io::AsyncWriteExt;

use crate::net::{self, ConnectMode, DialedStream, Socket};
use crate::upstream::forward_proxy;
use crate::upstream::loop_detection::{HopCount, PendingConnect, SelfConnection};
use crate::upstream::non_multiplexed::connection::Connection;

/// Upstream TLS handshake timeout. Go's value.
pub(crate) const SERVER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a new connection waits for a probe. One that passes takes about 200 ms.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(500);
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The ALPN protocols offered to an upstream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AlpnOffer {
    /// HTTP/2 and HTTP/1.1, as far as the transport allows.
    Any,
    Http1,
}

/// The two ends of a client's connection, for the PROXY protocol and `useClientPort`.
#[derive(Clone, Copy)]
pub(crate) struct ClientAddresses {
    pub(crate) source: SocketAddr,
    pub(crate) destination: SocketAddr,
}

/// Connects to a server for HTTP/1.1.
pub(crate) async fn connect(
    server: &Server,
    transport: &HttpServersTransport,
    client: Option<ClientAddresses>,
    loop_count: Option<&HopCount>,
) -> Result<Connection, ProxyError> {
    let (socket, self_connection) =
        connect_socket(server, transport, client, AlpnOffer::Http1, loop_count).await?;
    let mut connection = Connection::new(socket, server, self_connection);
    connection.is_single_use = may_speak_http2(server, transport);
    Ok(connection)
}

/// Connects to a server. Also returns a loop marker if the server is this process.
pub(crate) async fn connect_socket(
    server: &Server,
    transport: &HttpServersTransport,
    client: Option<ClientAddresses>,
    protocols: AlpnOffer,
    loop_count: Option<&HopCount>,
) -> Result<(Socket, Option<Box<SelfConnection>>), ProxyError> {
    if server.endpoint.health.reachability.awaits_probe(CoarseInstant::MIN) {
        Box::pin(await_probe(&server.endpoint)).await?;
    }
    let (started_at, connecting) = (Instant::now(), PendingConnect::register(&server.endpoint));
    let mut stream = dial(server, client, transport.dial_timeout).await?;
    // Register before the handshake, because routers on the path may not wait for more data.
    let self_connection = SelfConnection::register(&stream, &server.endpoint, loop_count);
    drop(connecting);
    if let Some((version, client)) = transport.proxy_protocol.zip(client) {
        send_proxy_header(&mut stream, version, client).await?;
    }
    let socket = handshake_if_tls(stream, server, transport, protocols).await?;
    server.endpoint.record_connected(started_at.elapsed());
    Ok((socket, self_connection))
}

/// Waits until a probe has found the application. A port without one would lose the request.
async fn await_probe(endpoint: &Endpoint) -> Result<(), ProxyError> {
    let started_at = Instant::now();
    loop {
        let now = CoarseInstant::from_instant(Instant::now());
        if !endpoint.health.reachability.awaits_probe(now) {
            return Ok(());
        }
        if endpoint.state(now).is_unreachable() || started_at.elapsed() >= PROBE_WAIT_MAX {
            return Err(ProxyError::before_sending(ReasonCode::ConnectRefused)
                .with_detail("the server refuses or closes new connections"));
        }
        tokio::time::sleep(PROBE_POLL_INTERVAL).await;
    }
}

/// Starts a connection with the PROXY protocol.
pub(crate) async fn send_proxy_header(
    stream: &mut DialedStream,
    version: ProxyProtocolVersion,
    client: ClientAddresses,
) -> Result<(), ProxyError> {
    let header = proxy_protocol::encode_header(version, client.source, client.destination);
    stream.write_all(&header).await.map_err(|error| connect_failure(&error))
}

/// Performs the TLS handshake if the server uses TLS.
async fn handshake_if_tls(
    stream: DialedStream,
    server: &Server,
    transport: &HttpServersTransport,
    protocols: AlpnOffer,
) -> Result<Socket, ProxyError> {
    let endpoint = &server.endpoint;
    if !endpoint.is_tls {
        return Ok(Socket::Dialed(stream));
    }
    let name = transport.server_name.as_deref().unwrap_or(&server.host);
    let config = match protocols {
        AlpnOffer::Any => &transport.tls,
        AlpnOffer::Http1 => &transport.http1_tls,
    };
    handshake_tls(stream, config, name).await
}

/// Connects to a server, directly or through its forward proxy.
async fn dial(
    server: &Server,
    client: Option<ClientAddresses>,
    timeout: Option<Duration>,
) -> Result<DialedStream, ProxyError> {
    // A request that the deadline has cut must be resent to another server.
    if server.endpoint.overrides.has_reached(DrainPhase::Closing) {
        return Err(ProxyError::before_sending(ReasonCode::ConnectRefused)
            .with_detail("the server's machine is drained"));
    }
    let connecting = async {
        let mut stream =
            connect_endpoint(&server.endpoint, client, ConnectMode::EitherSendsFirst).await?;
        stream.shared().set_http_endpoint(server.endpoint.id);
        if let Some(proxy) = &server.forward_proxy {
            forward_proxy::open_tunnel(&mut stream, proxy).await?;
        }
        Ok(stream)
    };
    with_connect_timeout(timeout, connecting).await
}

/// Connects to an endpoint.
pub(crate) async fn connect_with_timeout(
    endpoint: &Endpoint,
    client: Option<ClientAddresses>,
    mode: ConnectMode,
    timeout: Option<Duration>,
) -> Result<DialedStream, ProxyError> {
    with_connect_timeout(timeout, connect_endpoint(endpoint, client, mode)).await
}

async fn with_connect_timeout(
    timeout: Option<Duration>,
    connecting: impl Future<Output = Result<DialedStream, ProxyError>>,
) -> Result<DialedStream, ProxyError> {
    match timeout {
        None => connecting.await,
        Some(timeout) => match io_timeout::timeout(timeout, connecting).await {
            Ok(connected) => connected,
            Err(_) => Err(connect_failure(&io::ErrorKind::TimedOut.into())),
        },
    }
}

/// Connects to one of an endpoint's addresses. Hostnames are resolved again first, because
/// containers change addresses, and once more if connecting fails.
async fn connect_endpoint(
    endpoint: &Endpoint,
    client: Option<ClientAddresses>,
    mode: ConnectMode,
) -> Result<DialedStream, ProxyError> {
    if let Some(path) = &endpoint.socket_path {
        return net::connect_unix(path).await.map_err(|error| unix_socket_failure(path, &error));
    }
    let next_addresses = || {
        let mut addresses = endpoint.rotate_addresses()?;
        if let Some(client) = client.filter(|_| endpoint.uses_client_port) {
            addresses.iter_mut().for_each(|address| address.set_port(client.destination.port()));
        }
        io::Result::Ok(addresses)
    };
    endpoint.resolve(false).await;
    let addresses = next_addresses().map_err(|error| connect_failure(&error))?;
    if addresses.is_empty() {
        return Err(ProxyError::before_sending(ReasonCode::DnsFailed)
            .with_detail(format_args!("{} has no known address", endpoint.host)));
    }
    let connected = net::connect(&addresses, mode).await;
    let Err(error) = connected else { return connected.map_err(|error| connect_failure(&error)) };
    if endpoint.has_resolver() {
        endpoint.resolve(true).await;
        let refreshed = next_addresses().unwrap_or_default();
        if refreshed.iter().any(|address| !addresses.contains(address)) {
            return net::connect(&refreshed, mode).await.map_err(|error| connect_failure(&error));
        }
    }
    Err(connect_failure(&error))
}

/// Performs the TLS handshake and verifies the server's certificate for `name`.
pub(crate) async fn handshake_tls(
    stream: DialedStream,
    config: &Arc<ClientConfig>,
    name: &str,
) -> Result<Socket, ProxyError> {
    let name = ServerName::try_from(name.to_owned()).map_err(|error| {
        ProxyError::before_sending(ReasonCode::TlsVerifyFailed).with_detail(error)
    })?;
    let handshake = net::connect_tls(stream, Arc::clone(config), name);
    match io_timeout::timeout(SERVER_HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(handshake_failure(&error)),
        Err(_) => Err(ProxyError::before_sending(ReasonCode::ConnectTimeout)
            .with_detail("TLS handshake timed out")),
    }
}

pub(crate) fn connect_failure(error: &io::Error) -> ProxyError {
    let reason = match error.kind() {
        io::ErrorKind::ConnectionRefused => ReasonCode::ConnectRefused,
        io::ErrorKind::TimedOut => ReasonCode::ConnectTimeout,
        io::ErrorKind::AddrInUse => ReasonCode::PortsExhausted,
        _ if net::is_resource_exhaustion(error) => ReasonCode::DescriptorsExhausted,
        _ => ReasonCode::ConnectFailed,
    };
    ProxyError::before_sending(reason).with_detail(error)
}

/// Describes a failed Unix socket connection in terms of the file, which is what the operator must
/// fix.
fn unix_socket_failure(path: &Path, error: &io::Error) -> ProxyError {
    let socket = path.display();
    let (reason, detail) = match error.kind() {
        io::ErrorKind::NotFound => (
            ReasonCode::ConnectRefused,
            format!("socket {socket} does not exist: is its application running?"),
        ),
        io::ErrorKind::ConnectionRefused => {
            (ReasonCode::ConnectRefused, format!("no application is listening on {socket}"))
        }
        io::ErrorKind::PermissionDenied => (
            ReasonCode::ConnectFailed,
            format!(
                "permission denied: Ferrovia's user needs write access to {socket} and access to its parent directories"
            ),
        ),
        _ => return connect_failure(error),
    };
    ProxyError::before_sending(reason).with_detail(detail)
}

fn handshake_failure(error: &io::Error) -> ProxyError {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::InvalidCertificate(cause)) => {
            ProxyError::before_sending(ReasonCode::TlsVerifyFailed)
                .with_detail(describe_certificate_error(cause))
        }
        _ => ProxyError::before_sending(ReasonCode::TlsHandshakeFailed).with_detail(error),
    }
}

/// Describes a rejected upstream certificate, with the option that fixes it.
fn describe_certificate_error(cause: &CertificateError) -> String {
    if let Some(cause) = tls::rejection_cause(cause) {
        return format!("the upstream's certificate is invalid: {cause}");
    }
    let summary = match cause {
        // A self-signed CA certificate that is served as the leaf is reported as `Other`.
        CertificateError::UnknownIssuer | CertificateError::Other(_) => {
            "is not trusted; check rootCAs of the serversTransport"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "is for another hostname; set serverName of the serversTransport"
        }
        _ => "is invalid",
    };
    format!("the upstream's certificate {summary} ({cause})")
}

/// Returns `true` if a server may speak HTTP/2. With `https`, the server chooses through ALPN.
pub(crate) fn may_speak_http2(server: &Server, transport: &HttpServersTransport) -> bool {
    match server.scheme {
        ServerUrlScheme::Http | ServerUrlScheme::FastCgi | ServerUrlScheme::Uwsgi => false,
        ServerUrlScheme::H2c => true,
        ServerUrlScheme::Https => !transport.is_http2_disabled,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(cause: CertificateError, expected: &str) {
        let detail = describe_certificate_error(&cause);
        assert!(detail.contains(expected) && detail.contains(&cause.to_string()), "{detail}");
    }

    #[test]
    fn upstream_certificate_error_suggests_root_cas_or_server_name_option() {
        check(CertificateError::UnknownIssuer, "check rootCAs");
        check(CertificateError::NotValidForName, "set serverName");
        check(CertificateError::Expired, "is invalid");
    }
}
