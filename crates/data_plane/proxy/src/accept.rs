//! Takes an accepted connection through the PROXY protocol, TCP routing and TLS to HTTP.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use ::exchange::ClientConnectionInfo;
use bytes::BytesMut;
use tokio::net::TcpStream;

use crate::http::client_connection_state::NewConnection;
use crate::http1::Session;
use crate::http2;
use crate::listener::EntryPoint;
use crate::net::{BufferedSocket, Socket};
use crate::on_demand_tls::{self, OnDemandOutcome};
use crate::protocol_detection::{CLIENT_HANDSHAKE_TIMEOUT, DetectedProtocol, detect_protocol};
use crate::proxy_protocol::{HeaderOutcome, HeaderPolicy};
use crate::tcp::{self, RouteDecision, TcpConnection};
use crate::tls_handshake::{handshake, reject_handshake};
use crate::upstream::loop_detection;
use crate::worker::Worker;
use crate::worker_pool::LoadGuard;

/// Serves a connection until it closes or moves to its protocol's task.
#[expect(clippy::too_many_lines, reason = "nested futures would enlarge every connection")]
pub(crate) async fn serve(
    worker: Rc<Worker>,
    stream: TcpStream,
    peer: SocketAddr,
    entry_point: Arc<EntryPoint>,
    load_guard: LoadGuard,
) {
    let mut settings = entry_point.settings.load_full();
    let Ok(socket_local) = stream.local_addr() else { return };
    let timer = worker.clock.new_connection_timer(&settings.name);
    let mut wire = BufferedSocket::new(Socket::Plain(stream), BytesMut::new());
    let deadline = settings.read_timeout.map(|timeout| worker.clock.now() + timeout);
    timer.set(deadline);
    let socket_addresses = (peer, socket_local);
    let (mut peer, mut local) = socket_addresses;
    let mut decision = RouteDecision::Http;
    let mut late_header = None;
    let mut is_unknown = false;
    if let Some(proxy_settings) = &settings.proxy_protocol {
        let is_trusted = proxy_settings.trusted_ips.decide(peer.ip());
        is_unknown = is_trusted.is_none();
        let policy = match (is_trusted == Some(true), proxy_settings.is_required) {
            (true, true) => HeaderPolicy::Required,
            (true, false) => HeaderPolicy::Optional,
            (false, true) => return,
            (false, false) => HeaderPolicy::Ignored,
        };
        let route = |period| {
            let client = tcp::TcpClient { address: peer.ip().to_canonical(), is_unknown };
            tcp::route_silent_client(&worker, &settings.name, client, period)
        };
        let header =
            Box::pin(policy.read_header(&mut wire, &worker.clock, &timer, deadline, route)).await;
        match header {
            HeaderOutcome::Received(None) => {}
            HeaderOutcome::Received(Some(addresses)) => {
                (peer, local) = (addresses.client, addresses.destination)
            }
            HeaderOutcome::Silent(route) => {
                decision = RouteDecision::Tcp { route, is_postgres: false, hello: None };
                late_header = Some(policy);
            }
            HeaderOutcome::Closed => return,
        }
    }
    let snapshot = worker.snapshot();
    if let Some(routes) = snapshot.entry_points.get(&settings.name)
        && !routes.tcp.is_empty()
        && late_header.is_none()
    {
        // Boxed, because few entry points have TCP routers.
        let client = tcp::TcpClient { address: peer.ip().to_canonical(), is_unknown };
        let routing = tcp::route_connection(&worker, &mut wire, &timer, deadline, client, routes);
        decision = Box::pin(routing).await;
    }
    drop(snapshot);
    if decision.terminates_tls() {
        let turn = Box::pin(worker.handshake_queue.wait_for_turn(&mut wire));
        let Some(true) = timer.timeout(turn).await else { return };
    }
    match decision {
        RouteDecision::Http => {}
        RouteDecision::Closed => return,
        RouteDecision::Tcp { route, is_postgres, hello } => {
            let connection = Box::new(TcpConnection {
                worker,
                socket: wire,
                timer,
                load_guard,
                socket_addresses,
                client: peer,
                local,
                is_postgres,
                late_header,
                entry_point: settings,
                is_client_unknown: is_unknown,
                hello,
            });
            return connection.worker.scheduler.new_share().spawn(tcp::serve(connection, route));
        }
    }
    let mut tls = None;
    let mut is_http2 = false;
    let mut allows_http3 = false;
    match detect_protocol(&worker, &mut wire, &timer, settings.read_timeout).await {
        DetectedProtocol::ClearText => {}
        DetectedProtocol::ClientHello(hello) => {
            let mut outcome = OnDemandOutcome::Usual;
            if settings.on_demand_tls.is_some() {
                // Boxed, because few handshakes wait.
                let lookup =
                    on_demand_tls::obtain_certificate(&worker, &mut wire, &hello, &settings, peer);
                outcome = Box::pin(lookup).await;
                let timeout = settings.read_timeout.unwrap_or(CLIENT_HANDSHAKE_TIMEOUT);
                timer.set(Some(worker.clock.now() + timeout));
            }
            let certificate = match outcome {
                OnDemandOutcome::Usual => None,
                OnDemandOutcome::Certificate(certificate) => Some(certificate),
                OnDemandOutcome::Nothing => {
                    return reject_handshake(wire, tls::HandshakeRejection::UnrecognizedName).await;
                }
                OnDemandOutcome::Left => return,
            };
            // Boxed, because a silent or cleartext connection has no handshake.
            let handshake_future = handshake(&worker, wire, *hello, &settings, local, certificate);
            let handshake_future = Box::pin(handshake_future);
            let Some(Some(secured)) = timer.timeout(handshake_future).await else { return };
            wire = secured.socket;
            tls = Some(secured.info);
            is_http2 = secured.is_http2;
            allows_http3 = secured.allows_http3;
            timer.set(deadline);
        }
        DetectedProtocol::Silence | DetectedProtocol::Closed => return,
    }
    if settings.http.alt_svc.is_some() && !allows_http3 {
        settings = settings.without_alt_svc();
    }
    let mut info = ClientConnectionInfo::new(peer, local, Arc::clone(&settings.name), tls);
    info.is_client_unknown = is_unknown;
    info.own_proxies = settings.own_proxies();
    // Look this up after the first bytes: only then has the connecting side registered a connection
    // to this process.
    info.loop_count = loop_detection::find_loop_count(socket_addresses.0);
    let connection = NewConnection {
        trusts_peer: settings.http.forwarded.trusts(peer.ip()),
        connection: Rc::new(info),
        worker,
        socket: wire,
        timer,
        settings,
        load_guard,
    };
    match is_http2 {
        true => http2::spawn(connection),
        false => connection.worker.scheduler.new_share().spawn(Session::new(connection).run()),
    }
}
