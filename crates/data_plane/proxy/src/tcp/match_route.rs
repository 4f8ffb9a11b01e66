//! Matches a connection to a TCP router, reading as few bytes as possible.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use codec::client_hello::{ClientHello, ClientHelloReader};
use routing::EntryPointRoutes;
use routing::layer4::{ConnectionRouteMatch, TcpRoute, TcpTlsMode};
use rule_language::TcpConnectionView;

use super::postgres;
use crate::coarse_clock::DeadlineTimer;
use crate::net::{BufferedSocket, ReadSize};
use crate::protocol_detection::{
    CLIENT_HANDSHAKE_TIMEOUT, DetectedProtocol, FIRST_BYTE_TIMEOUT, TLS_HANDSHAKE_RECORD,
    peek_first_byte,
};
use crate::proxy_protocol::SilencePeriod;
use crate::worker::Worker;

/// The routing decision for a connection.
pub(crate) enum RouteDecision {
    Tcp {
        route: Arc<TcpRoute>,
        is_postgres: bool,
        /// Set if the connection was routed as TLS.
        hello: Option<ClientHello>,
    },
    /// The HTTP routers handle it.
    Http,
    /// It must be closed.
    Closed,
}

impl RouteDecision {
    /// Returns `true` for a TCP router that terminates TLS.
    pub(crate) fn terminates_tls(&self) -> bool {
        matches!(self, Self::Tcp { route, .. } if matches!(route.tls_mode, TcpTlsMode::Ended(_)))
    }
}

/// The client that TCP routers see.
#[derive(Clone, Copy)]
pub(crate) struct TcpClient {
    pub(crate) address: IpAddr,
    /// Whether it may be a load balancer from a missing address list.
    pub(crate) is_unknown: bool,
}

/// The ALPN protocol of TLS-ALPN-01 challenges (RFC 8737).
const ACME_TLS_ALPN: &[u8] = b"acme-tls/1";

/// Routes a connection. All bytes read stay in its buffer.
pub(crate) async fn route_connection(
    worker: &Worker,
    socket: &mut BufferedSocket,
    timer: &DeadlineTimer,
    deadline: Option<Instant>,
    client: TcpClient,
    routes: &EntryPointRoutes,
) -> RouteDecision {
    let plain =
        TcpConnectionView { client: client.address, server_name: "", alpn_protocols: Vec::new() };
    let plain = || match routes.tcp.match_plain(&plain) {
        _ if client.is_unknown && routes.tcp.depends_on_address(&plain, false) => {
            Some(RouteDecision::Closed)
        }
        ConnectionRouteMatch::Http => None,
        ConnectionRouteMatch::Tcp(route) => {
            let route = Arc::clone(route);
            Some(RouteDecision::Tcp { route, is_postgres: false, hello: None })
        }
        ConnectionRouteMatch::NoMatch => Some(RouteDecision::Closed),
    };
    if routes.skips_tls_sniffing()
        && let Some(decision) = plain()
    {
        return decision;
    }
    let first_byte_deadline = plain().map(|_| worker.clock.now() + FIRST_BYTE_TIMEOUT);
    timer.set(deadline.into_iter().chain(first_byte_deadline).min());
    let first = peek_first_byte(worker, socket, timer).await;
    timer.set(deadline);
    if matches!(first, Ok(TLS_HANDSHAKE_RECORD | postgres::FIRST_BYTE)) {
        // The deadline also covers the handshake that follows.
        timer.set(deadline.or(Some(worker.clock.now() + CLIENT_HANDSHAKE_TIMEOUT)));
    }
    match first {
        Ok(TLS_HANDSHAKE_RECORD) => {}
        Ok(postgres::FIRST_BYTE) if routes.tcp.has_tls_routers() => {
            return match timer.timeout(Box::pin(postgres::accept_ssl_request(socket))).await {
                Some(Ok(true)) => {
                    let hello = timer.timeout(Box::pin(peek_client_hello(socket))).await.flatten();
                    match hello.map(|hello| route_tls(routes, client, hello)) {
                        Some(RouteDecision::Tcp { route, hello, .. }) => {
                            RouteDecision::Tcp { route, is_postgres: true, hello }
                        }
                        _ => RouteDecision::Closed,
                    }
                }
                Some(Ok(false)) => plain().unwrap_or(RouteDecision::Http),
                _ => RouteDecision::Closed,
            };
        }
        Ok(_) => return plain().unwrap_or(RouteDecision::Http),
        Err(DetectedProtocol::Silence) => return plain().unwrap_or(RouteDecision::Closed),
        Err(_) => return RouteDecision::Closed,
    }
    if !routes.tcp.has_tls_routers() {
        return RouteDecision::Http;
    }
    match timer.timeout(Box::pin(peek_client_hello(socket))).await {
        Some(Some(hello)) => route_tls(routes, client, hello),
        // Leave it to TLS termination to send the alert.
        Some(None) => RouteDecision::Http,
        None => RouteDecision::Closed,
    }
}

/// Returns the non-TLS route for a client that has sent nothing.
pub(crate) fn route_silent_client(
    worker: &Worker,
    entry_point: &str,
    client: TcpClient,
    period: SilencePeriod,
) -> Option<Arc<TcpRoute>> {
    let snapshot = worker.snapshot();
    let routes = snapshot.entry_points.get(entry_point)?;
    // It may be a TLS client that has connected in advance.
    if period == SilencePeriod::Short && !routes.skips_tls_sniffing() {
        return None;
    }
    find_route(routes, client, None)
}

/// Returns the route of a connection whose first bytes are known.
pub(super) fn find_route(
    routes: &EntryPointRoutes,
    client: TcpClient,
    hello: Option<&ClientHello>,
) -> Option<Arc<TcpRoute>> {
    if let Some(hello) = hello {
        return match route_tls(routes, client, hello.clone()) {
            RouteDecision::Tcp { route, .. } => Some(route),
            RouteDecision::Http | RouteDecision::Closed => None,
        };
    }
    let view =
        TcpConnectionView { client: client.address, server_name: "", alpn_protocols: Vec::new() };
    match routes.tcp.match_plain(&view) {
        _ if client.is_unknown && routes.tcp.depends_on_address(&view, false) => None,
        ConnectionRouteMatch::Tcp(route) => Some(Arc::clone(route)),
        ConnectionRouteMatch::Http | ConnectionRouteMatch::NoMatch => None,
    }
}

fn route_tls(routes: &EntryPointRoutes, client: TcpClient, hello: ClientHello) -> RouteDecision {
    let alpn_protocols: Vec<&[u8]> = hello.alpn_protocols.iter().map(Vec::as_slice).collect();
    let server_name = hello.server_name.as_deref().unwrap_or_default();
    let is_challenge = alpn_protocols.contains(&ACME_TLS_ALPN);
    if is_challenge && routes.tls.has_challenge_certificate(server_name) {
        return RouteDecision::Http;
    }
    let view = TcpConnectionView { client: client.address, server_name, alpn_protocols };
    if client.is_unknown
        && !routes.tls.has_options_for(server_name)
        && routes.tcp.depends_on_address(&view, true)
    {
        return RouteDecision::Closed;
    }
    match routes.match_tls(&view) {
        ConnectionRouteMatch::Http => RouteDecision::Http,
        // Only the upstream can answer a challenge that Ferrovia did not order. Traefik: upstreams
        // get no challenges once any resolver has a `tlsChallenge`.
        ConnectionRouteMatch::Tcp(route)
            if is_challenge && !matches!(route.tls_mode, TcpTlsMode::PassedThrough) =>
        {
            RouteDecision::Http
        }
        ConnectionRouteMatch::Tcp(route) => {
            RouteDecision::Tcp { route: Arc::clone(route), is_postgres: false, hello: Some(hello) }
        }
        ConnectionRouteMatch::NoMatch => RouteDecision::Closed,
    }
}

/// Reads a complete ClientHello. Returns `None` on failure.
async fn peek_client_hello(socket: &mut BufferedSocket) -> Option<ClientHello> {
    let mut reader = ClientHelloReader::default();
    loop {
        match reader.parse(&socket.read_buffer) {
            Ok(Some(hello)) => return Some(hello),
            Ok(None) => {}
            Err(_) => return None,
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
