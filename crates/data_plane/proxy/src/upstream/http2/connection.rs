//! hot path
//!
//! One upstream HTTP/2 connection and its driver task.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use exchange::{Http2Refusal, ProxyError};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{SendStream, StreamId};
use http::Request;
use routing::{HttpServersTransport, Server};
use telemetry::ReasonCode;

use crate::coarse_clock::CoarseClock;
use crate::flow_control::WINDOW_MAX;
use crate::net::Socket;
use crate::upstream::http2::driver::{CloseReason, Driver};
use crate::upstream::http2::nginx::NginxBudget;
use crate::upstream::http2::ping_monitor::PingMonitor;
use crate::upstream::http2::socket_io::{MonitoredSocket, ReadStats, SocketState, WeakSocket};
use crate::upstream::http2::takeover::{Offer, Offers, TakeoverListener};
use crate::upstream::idle_expiry::IdleExpiry;
use crate::upstream::loop_detection::SelfConnection;
use crate::upstream::non_multiplexed::connection::resolved_address;

/// Receive window of the connection. As in Go's transport, it is so large that a stalled client
/// never blocks others; each stream has its own limit.
const CONNECTION_WINDOW: u32 = 1 << 30;
/// The stream window that `h2` assumes. It refills it when a third is used, so the real windows
/// always end first.
const NOMINAL_STREAM_WINDOW: u32 = 2 * WINDOW_MAX;
/// The windows of this many streams fit into the connection's, with any growth.
const STREAMS_MAX: usize = 768;
/// Budget for unread small DATA frames. `h2` derives one from the connection window, which is too
/// much at that size. See RFC 9113, 10.5.
const DATA_FRAME_BUDGET: usize = 64 << 20;
/// Largest response head, as over HTTP/1.1.
const HEAD_BYTES_MAX: u32 = 1 << 20;
/// Timeout for the server's SETTINGS.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(10);
/// Keeps a sweep from closing a new connection before the requests that wait for it have run.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(1);
/// Silence after which a request that times out or is canceled retires its connection.
const RETIRE_AFTER_SILENCE: Duration = Duration::from_secs(1);
/// Silence after which new requests prefer another connection.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

/// A multiplexed connection.
///
/// A middlebox may acknowledge its data and forward none. That looks like a slow server, and pings
/// cannot tell the two apart by default, because gRPC servers disconnect clients that send many. So
/// a lack of responses never aborts requests; it only moves new ones to a new connection.
pub(super) struct Connection {
    sender: RefCell<SendRequest<Bytes>>,
    /// Dead once the driver task has ended.
    pub(super) socket: WeakSocket,
    pub(super) nginx_budget: Option<Rc<NginxBudget>>,
    /// Number of in-flight requests.
    in_flight_count: Cell<usize>,
    /// Whether any request was sent before.
    was_used: Cell<bool>,
    /// When it expires, while it has no in-flight requests.
    expiry: Cell<IdleExpiry>,
    read_stats: Rc<ReadStats>,
    /// Why the connection closed; `None` while it is open.
    close_reason: Rc<RefCell<Option<CloseReason>>>,
    /// Set if the connection loops back to this process.
    self_connection: Option<Box<SelfConnection>>,
    offer: Option<Arc<Offer>>,
    /// The resolved address, if the server has a hostname.
    address: Option<IpAddr>,
}

/// A connection without a worker: new, or on its way to another one.
pub(super) struct DetachedConnection {
    driver: Box<Driver>,
    sender: SendRequest<Bytes>,
    expiry: IdleExpiry,
    address: Option<IpAddr>,
}

impl Connection {
    /// Starts HTTP/2 on a connected socket and waits for the server's SETTINGS, because its stream
    /// limit must be known before many requests are sent.
    pub(super) async fn handshake(
        (socket, self_connection): (Socket, Option<Box<SelfConnection>>),
        server: &Server,
        transport: &HttpServersTransport,
        clock: &Rc<CoarseClock>,
        offers: Option<&Offers>,
    ) -> Result<Rc<Self>, ProxyError> {
        let address = resolved_address(&socket, server);
        let socket = MonitoredSocket::new(socket);
        let starting = async {
            let (sender, mut connection) = new_client_builder().handshake(socket.clone()).await?;
            poll_fn(|context| match Pin::new(&mut connection).poll(context) {
                Poll::Ready(Ok(())) => Poll::Ready(Err(None)),
                Poll::Ready(Err(error)) => Poll::Ready(Err(Some(error))),
                Poll::Pending if socket.lock().has_settings() => Poll::Ready(Ok(())),
                Poll::Pending => Poll::Pending,
            })
            .await
            .map_err(|error| error.unwrap_or_else(|| h2::Reason::NO_ERROR.into()))?;
            Ok::<_, h2::Error>((sender, connection))
        };
        let started = io_timeout::timeout(SETTINGS_TIMEOUT, starting).await;
        let (sender, mut connection) = match started {
            Ok(Ok(started)) => started,
            Ok(Err(error)) => return Err(handshake_failure(&error, &socket.lock())),
            Err(_) => {
                return Err(ProxyError::before_sending(ReasonCode::ConnectTimeout)
                    .with_detail("timed out waiting for the server's HTTP/2 SETTINGS"));
            }
        };
        let ping_monitor =
            transport.read_idle_timeout.zip(connection.ping_pong()).map(|(idle_timeout, pings)| {
                PingMonitor::new(idle_timeout, transport.ping_timeout, pings)
            });
        // The handshake's bytes must not count as a response to the first request.
        socket.lock().has_read = false;
        let driver = Box::new(Driver {
            connection,
            socket,
            ping_monitor,
            takeover: offers.filter(|_| self_connection.is_none()).map(Offers::register),
            _gauge_guard: server.endpoint.open_connections.increment_scoped(),
        });
        let idle_timeout = transport.idle_timeout.map(|timeout| timeout.max(FIRST_REQUEST_GRACE));
        let expiry = IdleExpiry::from_timeout(idle_timeout, clock.now());
        Ok(Self::attach(
            DetachedConnection { driver, sender, expiry, address },
            self_connection,
            clock,
        ))
    }

    /// Continues another worker's connection on this one.
    pub(super) fn adopt(
        detached: DetachedConnection,
        clock: &Rc<CoarseClock>,
    ) -> io::Result<Rc<Self>> {
        detached.driver.socket.lock().socket.move_to_this_worker()?;
        let connection = Self::attach(detached, None, clock);
        connection.was_used.set(true);
        Ok(connection)
    }

    fn attach(
        detached: DetachedConnection,
        self_connection: Option<Box<SelfConnection>>,
        clock: &Rc<CoarseClock>,
    ) -> Rc<Self> {
        let DetachedConnection { driver, sender, expiry, address } = detached;
        let connection = Rc::new(Self {
            sender: RefCell::new(sender),
            socket: driver.socket.downgrade(),
            nginx_budget: driver.socket.lock().new_nginx_budget(),
            in_flight_count: Cell::new(0),
            was_used: Cell::new(false),
            expiry: Cell::new(expiry),
            read_stats: Rc::new(ReadStats::new(clock)),
            close_reason: Rc::default(),
            self_connection,
            offer: driver.takeover.as_ref().map(TakeoverListener::offer),
            address,
        });
        connection.spawn_driver(driver);
        connection
    }

    /// The task holds no sender, so that `h2` closes the connection when the last user drops it.
    fn spawn_driver(self: &Rc<Self>, mut driver: Box<Driver>) {
        let read_stats = Rc::clone(&self.read_stats);
        let (close_reason, this) = (Rc::clone(&self.close_reason), Rc::downgrade(self));
        tokio::task::spawn_local(async move {
            loop {
                let request = match poll_fn(|context| driver.poll(&read_stats, context)).await {
                    Ok(request) => request,
                    Err(reason) => {
                        // Streams see the failure when the driver is dropped, and then read this.
                        *close_reason.borrow_mut() = Some(reason);
                        return;
                    }
                };
                let Some(this) = this.upgrade().filter(|it| it.can_move()) else { continue };
                let (sender, expiry) = (this.sender.borrow().clone(), this.expiry.get());
                match request.send(DetachedConnection {
                    driver,
                    sender,
                    expiry,
                    address: this.address,
                }) {
                    Ok(()) => return this.retire(),
                    Err(unwanted) => driver = unwanted.driver,
                }
            }
        });
    }

    /// A connection with an unanswered request stays, because the next worker would not know that.
    fn can_move(&self) -> bool {
        self.in_flight_count.get() == 0
            && self.is_open()
            && self.has_capacity()
            && !self.has_expired(Instant::now())
            && !self.read_stats.is_silent_for(Duration::ZERO)
    }

    /// Returns `true` if new requests may be sent, which is not the case after GOAWAY.
    pub(super) fn is_open(&self) -> bool {
        if self.close_reason.borrow().is_some() {
            return false;
        }
        let mut context = Context::from_waker(Waker::noop());
        !matches!(self.sender.borrow_mut().poll_ready(&mut context), Poll::Ready(Err(_)))
    }

    /// Returns `true` if the connection can take another request.
    pub(super) fn has_capacity(&self) -> bool {
        let streams_max =
            self.nginx_budget.as_deref().map_or(STREAMS_MAX, NginxBudget::streams_max);
        self.in_flight_count.get()
            < self.sender.borrow().current_max_send_streams().min(streams_max)
    }

    /// Returns `true` if a new response may have to wait behind a whole window of another.
    pub(super) fn has_blocking_download(&self) -> bool {
        self.nginx_budget.as_deref().is_some_and(NginxBudget::has_blocking_download)
    }

    pub(super) fn in_flight_count(&self) -> usize {
        self.in_flight_count.get()
    }

    /// Increments the in-flight count. Returns `true` if the connection was used before.
    pub(super) fn acquire_stream(&self) -> bool {
        self.in_flight_count.set(self.in_flight_count.get() + 1);
        self.offer.iter().for_each(|offer| offer.set_idle(false));
        self.was_used.replace(true)
    }

    /// Decrements the in-flight count. `expiry` applies if this was the last request.
    pub(super) fn release_stream(&self, expiry: IdleExpiry) {
        self.in_flight_count.set(self.in_flight_count.get().saturating_sub(1));
        self.expiry.set(expiry);
        if self.in_flight_count.get() == 0 {
            self.offer.iter().for_each(|offer| offer.set_idle(true));
        }
        if self.read_stats.is_silent_for(RETIRE_AFTER_SILENCE) {
            self.retire();
        }
    }

    /// Lets the server send `bytes` more on a stream.
    pub(super) fn grant_credit(&self, stream: StreamId, bytes: u32) {
        if let Some(socket) = self.socket.upgrade() {
            socket.lock().grant_credit(stream.as_u32(), bytes);
        }
    }

    /// Returns the round-trip time to the server. It is known before the first response.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.socket.upgrade()?.lock().round_trip
    }

    /// Returns `true` if requests have long been waiting for any byte from the server.
    pub(super) fn is_stalled(&self) -> bool {
        self.read_stats.is_silent_for(STALL_THRESHOLD)
    }

    /// Returns when the connection expires unless it gets another request.
    pub(super) fn expiry(&self) -> IdleExpiry {
        if self.in_flight_count.get() == 0 { self.expiry.get() } else { IdleExpiry::NEVER }
    }

    /// Returns `true` if the connection was idle too long for another request. Its first request is
    /// exempt: with a timeout shorter than a tick, it would dial forever.
    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.was_used.get() && self.expiry().has_passed(now)
    }

    /// Returns `true` if the server's hostname now resolves to other addresses. Without any, this
    /// connection is the only way to the server.
    pub(super) fn has_stale_address(&self, server: &Server) -> bool {
        let endpoint = &server.endpoint;
        self.address.is_some_and(|address| {
            !endpoint.has_address(address) && !endpoint.addresses.load().is_empty()
        })
    }

    /// Returns the loop marker if the connection leads to this process.
    pub(super) fn self_connection(&self) -> Option<&SelfConnection> {
        self.self_connection.as_deref()
    }

    /// Stops using the connection for new requests.
    pub(super) fn retire(&self) {
        self.close_reason
            .borrow_mut()
            .get_or_insert_with(|| CloseReason::new("the connection accepts no more requests"));
    }

    /// Why the connection ended, once it has.
    pub(super) fn close_reason(&self) -> Option<CloseReason> {
        self.close_reason.borrow().clone()
    }

    /// Opens a stream.
    pub(super) fn send_request(
        &self,
        request: Request<()>,
        end_stream: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        // Use a clone. The stored sender would wait for this stream to open, and [`Self::is_open`]
        // would replace its waker.
        let mut sender = self.sender.borrow().clone();
        self.read_stats.record_request();
        sender.send_request(request, end_stream)
    }
}

fn new_client_builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(NOMINAL_STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .data_frame_budget(DATA_FRAME_BUDGET)
        .max_header_list_size(HEAD_BYTES_MAX);
    builder
}

/// Returns the failure for a failed HTTP/2 handshake.
fn handshake_failure(error: &h2::Error, socket: &SocketState) -> ProxyError {
    if socket.is_http1() {
        return ProxyError::before_sending(ReasonCode::UpstreamMalformed)
            .with_detail("the server speaks HTTP/1, not HTTP/2");
    }
    let closed =
        ProxyError::refused(ReasonCode::UpstreamClosedBeforeHeaders, Http2Refusal::Connection);
    if error.reason() == Some(h2::Reason::NO_ERROR) {
        return closed.with_detail("the server closed the connection during the HTTP/2 handshake");
    }
    let failure = match error.is_io() {
        true => closed,
        false => ProxyError::before_sending(ReasonCode::UpstreamMalformed),
    };
    failure.with_detail(format_args!("HTTP/2 handshake failed: {error}"))
}
