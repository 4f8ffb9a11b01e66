//! A UDP session between one client and a server.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use exchange::ProxyError;
use routing::layer4::{Layer4Client, UdpRoute};
use routing::{Endpoint, InFlightGuard, UsageGuard, UsageKind};
use socket2::SockRef;
use telemetry::ReasonCode;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::Notify;

use super::client_socket::ClientSocket;
use super::{DATAGRAMS_PER_TURN, UdpListener};
use crate::coarse_clock::{CoarseClock, DeadlineTimer};
use crate::connection_log::ConnectionLog;
use crate::entry_point_settings::EntryPointProtocol;
use crate::observe::transfer_stats::TransferStats;
use crate::upstream::connect::connect_failure;

/// A client's address, and the address and port that it sends to.
pub(super) type SessionKey = (SocketAddr, Option<IpAddr>, u16);

/// The state of one client's session.
pub(super) struct Session {
    pub(super) client: SocketAddr,
    /// The destination address of the client's datagrams, which replies use as their source.
    local: Option<IpAddr>,
    /// Their destination port.
    pub(super) port: u16,
    server_socket: RefCell<Option<Rc<UdpSocket>>>,
    /// The address that `server_socket` is connected to.
    server_address: Cell<Option<SocketAddr>>,
    /// When that address was last compared with the configuration.
    checked_at: Cell<Instant>,
    /// Datagrams to replay to another server if this one is unreachable. Buffered until the first
    /// reply.
    replay_buffer: RefCell<Vec<BufferedDatagram>>,
    has_reply: Cell<bool>,
    /// A send reported ICMP port unreachable for an earlier datagram.
    is_refused: Cell<bool>,
    refusal_signal: Notify,
    /// Time of the last datagram in either direction.
    last_active_at: Cell<Instant>,
    /// Whether there was traffic since the last eviction scan.
    pub(super) was_active: Cell<bool>,
    transfer_stats: TransferStats,
    /// Notified when the session is evicted for another client, or its server was removed.
    pub(super) eviction_signal: Notify,
}

struct BufferedDatagram {
    datagram: Box<[u8]>,
    /// When it was last sent to a server.
    sent_at: Option<Instant>,
}

/// After this time a datagram counts as delivered, because a refusal takes one round trip.
const REPLAY_WINDOW: Duration = Duration::from_secs(1);
/// Maximum number and total size of the datagrams buffered for replay.
const REPLAY_DATAGRAMS_MAX: usize = 16;
const REPLAY_BYTES_MAX: usize = 64 * 1024;

impl Session {
    pub(super) fn new(client: SocketAddr, local: Option<IpAddr>, port: u16, now: Instant) -> Self {
        Self {
            client,
            local,
            port,
            server_socket: RefCell::default(),
            server_address: Cell::default(),
            checked_at: Cell::new(now),
            replay_buffer: RefCell::default(),
            has_reply: Cell::default(),
            is_refused: Cell::default(),
            refusal_signal: Notify::new(),
            last_active_at: Cell::new(now),
            was_active: Cell::new(true),
            transfer_stats: TransferStats::default(),
            eviction_signal: Notify::new(),
        }
    }

    pub(super) fn key(&self) -> SessionKey {
        (self.client, self.local, self.port)
    }

    /// Returns the server's address at most once per tick, which limits the cost of checking it.
    pub(super) fn take_due_server_check(&self, now: Instant) -> Option<SocketAddr> {
        self.server_address.get().filter(|_| self.checked_at.replace(now) != now)
    }

    /// Returns `true` until the session has a socket. Meanwhile it buffers only a few datagrams.
    pub(super) fn is_connecting(&self) -> bool {
        self.server_socket.borrow().is_none()
    }

    /// Sends a client's datagram to the server. It is dropped if the buffer is full, as usual for
    /// UDP.
    pub(super) fn send(&self, datagram: &[u8], now: Instant) {
        self.record_activity(now);
        self.transfer_stats.add_received(datagram.len());
        let server = self.server_socket.borrow();
        if !self.has_reply.get() {
            let mut buffered = self.replay_buffer.borrow_mut();
            buffered.retain(|buffered| buffered.may_be_lost(now));
            let bytes: usize = buffered.iter().map(|buffered| buffered.datagram.len()).sum();
            if buffered.len() < REPLAY_DATAGRAMS_MAX && bytes + datagram.len() <= REPLAY_BYTES_MAX {
                buffered.push(BufferedDatagram {
                    datagram: datagram.into(),
                    sent_at: server.is_some().then_some(now),
                });
            }
        }
        if let Some(server) = &*server {
            self.send_datagram(server, datagram);
        }
    }

    /// Replays the datagrams that the previous server may have missed.
    fn replay(&self, server: &UdpSocket, now: Instant) {
        self.is_refused.set(false);
        let mut buffered = self.replay_buffer.borrow_mut();
        buffered.retain(|buffered| buffered.may_be_lost(now));
        for buffered in buffered.iter_mut() {
            self.send_datagram(server, &buffered.datagram);
            buffered.sent_at = Some(now);
        }
    }

    /// Sends a datagram, dropping it if the buffer is full. Bypasses tokio, which reports a new
    /// socket as not ready until it has polled it.
    fn send_datagram(&self, server: &UdpSocket, datagram: &[u8]) {
        let Err(error) = SockRef::from(server).send(datagram) else { return };
        tracing::debug!(%error, "failed to send a datagram to the server");
        // The kernel reports the error only once.
        if error.kind() == io::ErrorKind::ConnectionRefused {
            self.is_refused.set(true);
            self.refusal_signal.notify_one();
        }
    }

    /// Waits until the server has refused a datagram.
    async fn wait_refused(&self) {
        while !self.is_refused.get() {
            self.refusal_signal.notified().await;
        }
    }

    fn record_activity(&self, now: Instant) {
        self.last_active_at.set(now);
        self.was_active.set(true);
    }
}

impl BufferedDatagram {
    fn may_be_lost(&self, now: Instant) -> bool {
        self.sent_at.is_none_or(|sent| now < sent + REPLAY_WINDOW)
    }
}

/// Runs a session until its idle timeout.
pub(super) async fn run(
    listener: Rc<UdpListener>,
    client_socket: Rc<ClientSocket>,
    session: Rc<Session>,
    route: Arc<UdpRoute>,
) {
    let mut log = ConnectionLog::new(&route.name, &route.service.name);
    tokio::select! {
        () = proxy_session(&listener, &client_socket, &session, &route, &mut log) => {}
        () = session.eviction_signal.notified() => {}
    }
    listener.sessions.borrow_mut().remove(&session);
    let settings = listener.entry_point.settings.load_full();
    log.finish(&listener.worker, (&settings, "UDP"), session.client, None, &session.transfer_stats);
}

async fn proxy_session(
    listener: &UdpListener,
    client_socket: &ClientSocket,
    session: &Session,
    route: &UdpRoute,
    log: &mut ConnectionLog,
) {
    let worker = &listener.worker;
    let _guard = worker.track_connection(&listener.entry_point);
    let EntryPointProtocol::Udp { timeout } = listener.entry_point.settings.load().protocol else {
        return;
    };
    let client = Layer4Client::new(session.client.ip(), None);
    let mut tried: Vec<u64> = Vec::new();
    loop {
        let now = worker.clock.coarse_now();
        let pick = route.service.pick(&client, now, &tried);
        let Some(pick) = pick.filter(|pick| !tried.contains(&pick.server().endpoint.id)) else {
            if tried.is_empty() {
                let failure = ProxyError::before_sending(ReasonCode::NoHealthyServer)
                    .with_detail(format_args!("{}: no healthy server", route.service.name));
                log.record_failure(worker, None, &failure);
            }
            break;
        };
        let endpoint = &pick.server().endpoint;
        tried.push(endpoint.id);
        let _in_flight = pick.balancer.pool.needs_load().then(|| InFlightGuard::new(endpoint));
        let _open = endpoint.open_connections.increment_scoped();
        let _usage = UsageGuard::new(&**endpoint, UsageKind::Connection);
        let mut stats = SessionStatsGuard {
            endpoint,
            transfer_stats: &session.transfer_stats,
            should_record: false,
        };
        let result = match connect(endpoint, session.port).await {
            Ok(server) => {
                stats.should_record = true;
                log.record_server(&pick);
                session.replay(&server, worker.clock.now());
                session.server_address.set(server.peer_addr().ok());
                let server = Rc::new(server);
                session.server_socket.replace(Some(Rc::clone(&server)));
                let watch = worker.server_watches.watch(endpoint);
                let relaying =
                    pin!(relay_replies(listener, client_socket, session, &server, timeout));
                watch.cancel_on_down(relaying).await.unwrap_or(Ok(()))
            }
            Err(error) => Err(error),
        };
        session.server_socket.replace(None);
        session.server_address.set(None);
        let Err(error) = result else { break };
        stats.should_record = false;
        let failure = connect_failure(&error);
        if failure.counts_against_server() {
            endpoint.totals.failures.fetch_add(1, Ordering::Relaxed);
            endpoint.back_off(worker.clock.coarse_now(), failure.reason);
        }
        log.record_failure(worker, Some(&pick), &failure);
        if session.has_reply.get() {
            break;
        }
    }
}

/// A guard that adds a session to its server's statistics on drop.
struct SessionStatsGuard<'a> {
    endpoint: &'a Endpoint,
    transfer_stats: &'a TransferStats,
    should_record: bool,
}

impl Drop for SessionStatsGuard<'_> {
    fn drop(&mut self) {
        if self.should_record {
            self.endpoint.totals.connections.fetch_add(1, Ordering::Relaxed);
            self.endpoint.totals.record_bytes(
                self.transfer_stats.received_bytes.get(),
                self.transfer_stats.sent_bytes.get(),
            );
        }
    }
}

/// Opens a socket to a server.
async fn connect(endpoint: &Endpoint, client_port: u16) -> io::Result<UdpSocket> {
    endpoint.resolve(false).await;
    let addresses = endpoint.rotate_addresses()?;
    let mut last_error =
        io::Error::new(io::ErrorKind::NotFound, "the server's hostname resolved to no addresses");
    for mut address in addresses {
        address.set_port(endpoint.port_for(client_port));
        let any: IpAddr = match address {
            SocketAddr::V4(_) => std::net::Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).await?;
        system::allow_large_datagrams(&socket);
        match socket.connect(address).await {
            Ok(()) => return Ok(socket),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Relays the server's datagrams until the session is idle for `timeout`. Fails if the server is
/// unreachable.
async fn relay_replies(
    listener: &UdpListener,
    client_socket: &ClientSocket,
    session: &Session,
    server: &UdpSocket,
    timeout: Duration,
) -> io::Result<()> {
    let timer =
        listener.worker.clock.new_connection_timer(&listener.entry_point.settings.load().name);
    loop {
        // A refusal does not make a socket readable.
        let ready = tokio::select! {
            ready = server.ready(Interest::READABLE | Interest::ERROR) => ready?,
            () = session.wait_refused() => return Err(io::ErrorKind::ConnectionRefused.into()),
            () = wait_idle_timeout(&listener.worker.clock, session, &timer, timeout) => return Ok(()),
        };
        if ready.is_error() {
            let refusal = server.try_io(Interest::ERROR, || {
                let error = SockRef::from(server).take_error()?;
                Err::<(), _>(error.unwrap_or(io::ErrorKind::WouldBlock.into()))
            });
            if let Err(error) = refusal
                && error.kind() != io::ErrorKind::WouldBlock
            {
                return Err(error);
            }
        }
        let mut is_drained = false;
        for _ in 0..DATAGRAMS_PER_TURN {
            let mut buffer = listener.buffer.borrow_mut();
            match server.try_recv(&mut buffer) {
                Ok(length) => {
                    session.record_activity(listener.worker.clock.now());
                    session.has_reply.set(true);
                    session.transfer_stats.add_sent(length);
                    session.replay_buffer.take();
                    client_socket.send(&buffer[..length], session.client, session.local);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    is_drained = true;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if !is_drained {
            // Yield to other tasks.
            tokio::task::yield_now().await;
        }
    }
}

/// Waits until the session has been idle for `timeout`.
async fn wait_idle_timeout(
    clock: &CoarseClock,
    session: &Session,
    timer: &DeadlineTimer,
    timeout: Duration,
) {
    poll_fn(|context| {
        loop {
            let deadline = session.last_active_at.get() + timeout;
            if deadline <= clock.now() || timer.is_aborted() {
                return Poll::Ready(());
            }
            timer.set(Some(deadline));
            if !timer.poll_expired(context) {
                return Poll::Pending;
            }
        }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn session_expires_one_timeout_after_its_last_datagram() {
        let clock = CoarseClock::new();
        let session = Session::new(SocketAddr::from(([127, 0, 0, 1], 1)), None, 53, clock.now());
        let timer = clock.new_timer();
        let mut expiry = pin!(wait_idle_timeout(&clock, &session, &timer, Duration::from_secs(30)));
        let mut has_expired_after = |seconds| {
            clock.advance(Duration::from_secs(seconds));
            expiry.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
        };
        assert!(!has_expired_after(29));
        session.send(b"1", clock.now());
        assert!(!has_expired_after(29));
        assert!(has_expired_after(1));
    }

    #[tokio::test]
    async fn datagrams_buffered_for_retry_expire_only_after_being_sent_upstream() {
        let local = SocketAddr::from(([127, 0, 0, 1], 0));
        let server = UdpSocket::bind(local).await.expect("a free port");
        let own = UdpSocket::bind(local).await.expect("a free port");
        own.connect(server.local_addr().expect("an address")).await.expect("an address");
        let now = Instant::now();
        let session = Session::new(local, None, 53, now);
        let buffered = || -> Vec<u8> {
            session.replay_buffer.borrow().iter().map(|buffered| buffered.datagram[0]).collect()
        };
        // Nobody has these before there is a server.
        session.send(b"1", now);
        session.send(b"2", now + 2 * REPLAY_WINDOW);
        assert_eq!(buffered(), *b"12");
        session.replay(&own, now);
        session.server_socket.replace(Some(Rc::new(own)));
        session.send(b"3", now + REPLAY_WINDOW / 2);
        assert_eq!(buffered(), *b"123");
        session.send(b"4", now + REPLAY_WINDOW);
        assert_eq!(buffered(), *b"34");
    }
}
