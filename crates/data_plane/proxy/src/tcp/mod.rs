//! TCP proxying: `match_route.rs` matches a connection to a TCP router, and this module serves it.

mod connect;
mod dead_peer;
mod match_route;
mod postgres;
mod resume;

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use codec::client_hello::ClientHello;
use exchange::ConnectionPermit;
use routing::layer4::{TcpRoute, TcpTlsMode, TlsTermination};
use rustls::ServerConfig;
use telemetry::ReasonCode;
use tls::ServerConfigSelection;

pub(crate) use self::match_route::{
    RouteDecision, TcpClient, route_connection, route_silent_client,
};
use self::resume::ConnectionRouting;
use crate::coarse_clock::{DeadlineTimer, WorkScope};
use crate::connection_log::ConnectionLog;
use crate::entry_point_settings::EntryPointSettings;
use crate::net::{BufferedSocket, Socket};
use crate::observe::transfer_stats::TransferStats;
use crate::overload::admission;
use crate::protocol_detection::read_client_hello;
use crate::proxy_protocol::HeaderPolicy;
use crate::relay::{HalfCloseTimeout, RelayOptions, relay};
use crate::throttle::{DelayedUntil, Throttles};
use crate::tls_handshake;
use crate::upstream::connect::ClientAddresses;
use crate::visits;
use crate::worker::Worker;
use crate::worker_pool::LoadGuard;

/// A client connection that matched a TCP router.
pub(crate) struct TcpConnection {
    pub(crate) worker: Rc<Worker>,
    /// Holds the bytes already read.
    pub(crate) socket: BufferedSocket,
    pub(crate) timer: Rc<DeadlineTimer>,
    pub(crate) load_guard: LoadGuard,
    /// The socket's peer and local addresses.
    pub(crate) socket_addresses: (SocketAddr, SocketAddr),
    /// The client address: the peer's, or the one from the PROXY header.
    pub(crate) client: SocketAddr,
    /// The destination address: the local one, or the one from the PROXY header.
    pub(crate) local: SocketAddr,
    /// The client sent a PostgreSQL SSLRequest, and it was accepted.
    pub(crate) is_postgres: bool,
    /// Set if the client may still send a PROXY header.
    pub(crate) late_header: Option<HeaderPolicy>,
    /// The entry point's settings.
    pub(crate) entry_point: Arc<EntryPointSettings>,
    /// See [`TcpClient::is_unknown`].
    pub(crate) is_client_unknown: bool,
    /// Set if the connection was routed as TLS.
    pub(crate) hello: Option<ClientHello>,
}

/// Both sockets of a proxied connection, and the guards that count it.
struct Established {
    client: RefCell<BufferedSocket>,
    server: connect::UpstreamConnection,
    late_header: Option<HeaderPolicy>,
    _permits: Vec<ConnectionPermit>,
    _load_guard: LoadGuard,
}

/// Serves a connection until it closes. Large values are boxed, because a future keeps room for
/// each place that a value has moved through.
pub(crate) async fn serve(connection: Box<TcpConnection>, mut route: Arc<TcpRoute>) {
    let worker = Rc::clone(&connection.worker);
    let timer = Rc::clone(&connection.timer);
    let entry_point = Arc::clone(&connection.entry_point);
    let client = connection.client;
    let server_name: Option<Box<str>> =
        connection.hello.as_ref().and_then(|hello| hello.server_name.as_deref()).map(Box::from);
    let mut log = ConnectionLog::new(&route.name, &route.service.name);
    let transfer = TransferStats::default();
    let _work = WorkScope(&timer);
    let established = Box::pin(establish(connection, &mut route, &mut log)).await;
    if let Some(established) = established {
        let ip = client.ip().to_canonical();
        relay_until_closed(&established, (&worker, &timer), (&route, ip), &mut log, &transfer)
            .await;
    }
    let listener = (&*entry_point, "TCP");
    log.finish(&worker, listener, client, server_name.as_deref(), &transfer);
}

/// Admits a connection, terminates its TLS, and connects to a server.
async fn establish(
    connection: Box<TcpConnection>,
    route: &mut Arc<TcpRoute>,
    log: &mut ConnectionLog,
) -> Option<Box<Established>> {
    let TcpConnection { worker, mut socket, timer, load_guard, client, local, .. } = *connection;
    let mut routing = ConnectionRouting {
        route,
        entry_point: &connection.entry_point.name,
        client: TcpClient {
            address: client.ip().to_canonical(),
            is_unknown: connection.is_client_unknown,
        },
        hello: connection.hello.as_ref(),
        permits: Vec::new(),
    };
    routing.admit().map_err(|reason| log.record_rejection(reason)).ok()?;
    let route = &**routing.route;
    if let Err(reason) = admission::admit_connection(&worker, &timer, route).await {
        socket.stream.reset_on_close();
        log.record_rejection(reason);
        return None;
    }
    if let TcpTlsMode::Ended(termination) = &route.tls_mode {
        // Connect to the upstream only afterward, so that a client without a valid certificate
        // never reaches it.
        let handshake = Box::pin(terminate_tls(socket, termination, local.ip()));
        let Some(Some(secured)) = timer.timeout(handshake).await else {
            log.record_rejection(ReasonCode::ClientGone);
            return None;
        };
        socket = secured;
    }
    timer.set(None);
    let origin = connect::ClientOrigin {
        socket: &socket.stream,
        addresses: ClientAddresses { source: client, destination: local },
        socket_addresses: connection.socket_addresses,
        is_port_range: connection.entry_point.last_port.is_some(),
        needs_ssl_request: connection.is_postgres
            && matches!(route.tls_mode, TcpTlsMode::PassedThrough),
        has_client_data: !socket.read_buffer.is_empty() || socket.stream.has_unread_bytes(),
    };
    let connecting = Box::pin(connect::connect(&worker, &mut routing, &origin, log));
    // The timer has no deadline, so only an abort ends this wait.
    let Some(connected) = timer.timeout(connecting).await else {
        let reason = if timer.is_shed() { ReasonCode::MemoryShort } else { ReasonCode::Shutdown };
        log.record_rejection(reason);
        return None;
    };
    Some(Box::new(Established {
        server: connected?,
        client: RefCell::new(socket),
        late_header: connection.late_header,
        _permits: routing.permits,
        _load_guard: load_guard,
    }))
}

async fn relay_until_closed(
    Established { client, server, late_header, .. }: &Established,
    (worker, timer): (&Worker, &DeadlineTimer),
    (route, ip): (&TcpRoute, IpAddr),
    log: &mut ConnectionLog,
    transfer: &TransferStats,
) {
    let half_close_timeout =
        server.termination_delay.map_or(HalfCloseTimeout::Any, HalfCloseTimeout::Within);
    let common = (&*worker.clock, timer, &worker.pipes);
    let watch = worker.server_watches.watch(&server.endpoint);
    let options = RelayOptions {
        half_close_timeout,
        idle_timeout: server.idle_timeout,
        late_header: *late_header,
        throttles: throttles_for(route, ip),
    };
    let relaying = pin!(relay(client, &server.socket, common, transfer, options));
    let is_idle = tokio::select! {
        biased;
        is_idle = watch.cancel_on_down(relaying) => is_idle,
        () = dead_peer::detect(server, &route.service, &watch) => None,
    };
    if is_idle == Some(true) {
        log.record_abort(ReasonCode::IdleTimeout);
    }
    if timer.is_shed() {
        log.record_abort(ReasonCode::MemoryShort);
    }
    if is_idle.is_none() {
        log.record_abort(ReasonCode::ServerMarkedDown);
        // A FIN would make a partial transfer look complete.
        client.borrow().stream.reset_on_close();
        server.socket.borrow().stream.reset_on_close();
    }
    visits::sample_connection(worker, route, ip, &server.endpoint, transfer);
    server.endpoint.totals.record_bytes(transfer.received_bytes.get(), transfer.sent_bytes.get());
}

fn throttles_for(route: &TcpRoute, client: IpAddr) -> Throttles {
    let mut throttles = Throttles::default();
    for middleware in &route.middlewares {
        if let Some(buckets) = middleware.bandwidth_buckets(client) {
            throttles.add(&buckets, &DelayedUntil::default());
        }
    }
    throttles
}

/// Terminates a client's TLS. Returns `None` if the handshake fails.
async fn terminate_tls(
    mut socket: BufferedSocket,
    termination: &TlsTermination,
    local: IpAddr,
) -> Option<BufferedSocket> {
    let hello = read_client_hello(&mut socket).await?;
    let client_hello = hello.accepted.client_hello();
    let selected = termination.settings.select(client_hello.server_name(), Some(local));
    let config = match selected {
        ServerConfigSelection::Options { config, .. } => config,
        ServerConfigSelection::Refused(rejection) => {
            tls_handshake::reject_handshake(socket, rejection).await;
            return None;
        }
    };
    let offered: Vec<&[u8]> = client_hello.alpn().into_iter().flatten().collect();
    let config = negotiate_alpn(&config, termination, &offered);
    let stream = tls_handshake::complete(socket, hello, config).await?;
    Some(BufferedSocket::new(Socket::Accepted(Box::new(stream)), bytes::BytesMut::new()))
}

/// Returns the TLS configuration with the negotiated ALPN protocol.
fn negotiate_alpn(
    config: &Arc<ServerConfig>,
    termination: &TlsTermination,
    offered: &[&[u8]],
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::clone(config);
    config.alpn_protocols = termination.protocols_for(offered);
    Arc::new(config)
}
