//! Upstream TCP connections. An unreachable server has received nothing, so the next one is tried,
//! in parallel if the first is silent.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use exchange::ProxyError;
use routing::layer4::{Layer4Client, Layer4LoadBalancer, PickedServer};
use routing::{
    Endpoint, InFlightGuard, Outcome, QueueError, Reachability, ServerPool, UsageGuard, UsageKind,
};
use telemetry::ReasonCode;
use telemetry::metrics::GaugeGuard;

use super::postgres;
use super::resume::ConnectionRouting;
use crate::coarse_clock::TICK;
use crate::connection_log::ConnectionLog;
use crate::net::{self, BufferedSocket, ConnectMode, Socket, first_completed};
use crate::upstream::attempt::blames_endpoint;
use crate::upstream::concurrency_queue::queue_failure;
use crate::upstream::connect::{
    ClientAddresses, SERVER_HANDSHAKE_TIMEOUT, connect_failure, connect_with_timeout,
    handshake_tls, send_proxy_header,
};
use crate::upstream::loop_detection::{self, HopCount, PendingConnect, SelfConnection};
use crate::upstream::recovery_probes;
use crate::worker::Worker;

/// The downstream side of a connection.
pub(super) struct ClientOrigin<'a> {
    pub(super) socket: &'a Socket,
    pub(super) addresses: ClientAddresses,
    /// The peer and local addresses of the client's socket.
    pub(super) socket_addresses: (SocketAddr, SocketAddr),
    /// The entry point has several ports.
    pub(super) is_port_range: bool,
    /// A PostgreSQL SSLRequest must be sent to the server.
    pub(super) needs_ssl_request: bool,
    /// The client has already sent data, which is forwarded right after connecting.
    pub(super) has_client_data: bool,
}

impl ClientOrigin<'_> {
    /// Returns `true` after a reset, or after a FIN without data. A client that has sent data may
    /// have closed only its own direction.
    fn has_left(&self) -> bool {
        let readiness = self.socket.last_readiness();
        let may_have_data = || {
            self.has_client_data || !self.socket.is_cleartext() || self.socket.has_unread_bytes()
        };
        readiness.is_write_closed() || readiness.is_read_closed() && !may_have_data()
    }
}

/// An upstream connection and the guards that count it as open.
pub(super) struct UpstreamConnection {
    pub(super) socket: RefCell<BufferedSocket>,
    pub(super) termination_delay: Option<Duration>,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) endpoint: Arc<Endpoint>,
    _in_flight: Option<InFlightGuard>,
    _gauge_guard: GaugeGuard,
    _usage: UsageGuard,
    _self_connection: Option<Box<SelfConnection>>,
}

/// Tries the servers of a router's service until one accepts. Returns `None` if none does.
pub(super) async fn connect(
    worker: &Worker,
    routing: &mut ConnectionRouting<'_>,
    origin: &ClientOrigin<'_>,
    log: &mut ConnectionLog,
) -> Option<UpstreamConnection> {
    let ClientAddresses { source, destination } = origin.addresses;
    let mut selector = ServerSelector {
        worker,
        routing,
        client: Layer4Client::new(source.ip(), Some(destination.ip())),
        dialed: Vec::new(),
        failed: Vec::new(),
        retry_count: 0,
        next_round: None,
    };
    let loop_count =
        loop_detection::await_loop_count(origin.socket_addresses.0, origin.socket_addresses.1)
            .await;
    let loop_count = loop_count.as_ref();
    let (mut dials, mut latest) = (Vec::new(), None);
    loop {
        let next = match dials.is_empty() {
            true => Some(selector.next_server(origin, log).await?),
            false => selector.rival(log).ok()?,
        };
        let mut patience = TICK;
        if let Some((pick, in_flight)) = next {
            selector.dialed.push(pick.server().endpoint.id);
            patience = pick.server().endpoint.connect_time.hedge_delay();
            latest = Some((Arc::clone(&pick.balancer), pick.pick.index));
            dials.push(Box::pin(async move {
                (connect_server(&pick, in_flight, origin, loop_count).await, pick)
            }));
        }
        let completed = match selector.has_peers() {
            true => tokio::time::timeout(patience, first_completed(&mut dials)).await.ok(),
            false => Some(first_completed(&mut dials).await),
        };
        match completed {
            Some((Ok(connected), pick)) => {
                selector.record_success(&pick);
                log.record_server(&pick);
                return Some(connected);
            }
            Some((Err(failure), pick)) => {
                selector.record_failure(&pick, &failure, origin);
                log.record_failure(worker, Some(&pick), &failure);
                if failure.is_loop() || dials.is_empty() && !failure.is_unprocessed() {
                    return None;
                }
            }
            None => {
                if let Some((balancer, index)) = latest.take() {
                    start_probes(&balancer, index);
                }
            }
        }
    }
}

fn start_probes(balancer: &Layer4LoadBalancer, index: usize) {
    let transport = &balancer.transport;
    let name = transport.server_name.as_ref().unwrap_or(&balancer.pool.endpoint(index).host);
    recovery_probes::start(&balancer.pool, index, &transport.tls, name);
}

/// A server, and the guard that counts the connection against it.
type Admitted = (PickedServer, Option<InFlightGuard>);

/// Selects the servers for one connection.
struct ServerSelector<'a, 'r> {
    worker: &'a Worker,
    routing: &'a mut ConnectionRouting<'r>,
    client: Layer4Client,
    /// The endpoint IDs of all attempts, and of those that have failed.
    dialed: Vec<u64>,
    failed: Vec<u64>,
    /// The rounds of `connectRetries` so far.
    retry_count: u32,
    /// The delay before the next round, if there is one, and the pool that has asked for it.
    next_round: Option<(Duration, Arc<ServerPool>)>,
}

impl ServerSelector<'_, '_> {
    fn has_peers(&self) -> bool {
        self.routing.route.service.load_balancer().is_none_or(|balancer| balancer.servers.len() > 1)
    }

    fn pick(&self) -> Option<PickedServer> {
        self.routing.route.service.pick(&self.client, self.worker.clock.coarse_now(), &self.failed)
    }

    fn is_untried(&self, pick: &PickedServer) -> bool {
        !self.dialed.contains(&pick.server().endpoint.id)
    }

    /// Picks from the current route after a wait. Fails if a middleware of that route denies the
    /// connection.
    fn resume(&mut self, log: &mut ConnectionLog) -> Result<Option<PickedServer>, ReasonCode> {
        let resumed = self.routing.resume(self.worker);
        log.record_router(&self.routing.route.name, &self.routing.route.service.name);
        match resumed {
            Ok(()) => Ok(self.pick()),
            Err(ReasonCode::NoHealthyServer) => Ok(None),
            Err(reason) => {
                log.record_rejection(reason);
                Err(reason)
            }
        }
    }

    /// Returns a server to try beside a late one. A client with affinity keeps picking its own
    /// server until the probes confirm the outage.
    fn rival(&mut self, log: &mut ConnectionLog) -> Result<Option<Admitted>, ReasonCode> {
        let admitted = self.resume(log)?.and_then(|pick| self.try_admit(pick).ok());
        Ok(admitted.filter(|(pick, _)| self.is_untried(pick)))
    }

    /// Returns the next server, and queues if all are at their limit.
    async fn next_server(
        &mut self,
        origin: &ClientOrigin<'_>,
        log: &mut ConnectionLog,
    ) -> Option<Admitted> {
        let mut pick = match self.dialed.is_empty() {
            true => self.pick(),
            false => self.resume(log).ok()?.filter(|pick| self.is_untried(pick)),
        };
        while pick.is_none()
            && let Some((delay, pool)) = self.next_round.take()
        {
            tokio::time::sleep(delay).await;
            if origin.has_left() {
                log.record_rejection(ReasonCode::ClientGone);
                return None;
            }
            self.retry_count += 1;
            self.dialed.clear();
            self.failed.clear();
            pick = self.resume(log).ok()?;
            // A container that restarts takes its server or router with it, which is like a refusal.
            if pick.is_none()
                && pool.reachability(self.worker.clock.coarse_now()) != Reachability::Down
            {
                self.plan_round(&pool, &ProxyError::before_sending(ReasonCode::ConnectFailed));
            }
        }
        let Some(pick) = pick else {
            if self.dialed.is_empty() {
                let failure = ProxyError::before_sending(ReasonCode::NoHealthyServer).with_detail(
                    format_args!("{}: no healthy server", self.routing.route.service.name),
                );
                log.record_failure(self.worker, None, &failure);
            }
            return None;
        };
        let pick = match self.try_admit(pick) {
            Ok(admitted) => return Some(admitted),
            Err(pick) => pick,
        };
        let queued_at = Instant::now();
        let result = Box::pin(self.queue(pick, origin, log)).await;
        *log.queue_duration.get_or_insert_default() += queued_at.elapsed();
        match result {
            Ok(admitted) => return Some(admitted),
            Err(Some(QueueError::ClientGone)) => log.record_rejection(ReasonCode::ClientGone),
            // A middleware has denied the connection.
            Err(None) => {}
            Err(Some(error)) => {
                let failure = queue_failure(error, &self.routing.route.service.name);
                log.record_failure(self.worker, None, &failure);
            }
        }
        None
    }

    fn plan_round(&mut self, pool: &Arc<ServerPool>, failure: &ProxyError) {
        let delay = pool.connect_retry_delay(failure, self.retry_count);
        self.next_round = delay.map(|delay| (delay, Arc::clone(pool)));
    }

    fn try_admit(&self, mut picked: PickedServer) -> Result<Admitted, PickedServer> {
        let pool = &picked.balancer.pool;
        if !pool.has_limits() {
            let in_flight =
                pool.needs_load().then(|| InFlightGuard::new(&picked.server().endpoint));
            return Ok((picked, in_flight));
        }
        let Some((index, in_flight)) = pool.try_acquire_slot(&picked.pick, &self.failed) else {
            return Err(picked);
        };
        picked.pick.index = index;
        Ok((picked, Some(in_flight)))
    }

    async fn queue(
        &mut self,
        picked: PickedServer,
        origin: &ClientOrigin<'_>,
        log: &mut ConnectionLog,
    ) -> Result<Admitted, Option<QueueError>> {
        let PickedServer { mut service, mut balancer, .. } = picked;
        let (pool, failed) = (Arc::clone(&balancer.pool), self.failed.clone());
        let mut is_denied = false;
        let waiting = pool.wait_for_slot(&failed, || {
            if origin.has_left() {
                return Err(QueueError::ClientGone);
            }
            let picked = self.resume(log).inspect_err(|_| is_denied = true);
            let picked = picked.ok().flatten().ok_or(QueueError::NoHealthyServer)?;
            (service, balancer) = (picked.service, picked.balancer);
            Ok((Arc::clone(&balancer.pool), picked.pick))
        });
        let (mut pick, (index, in_flight)) =
            waiting.await.map_err(|it| (!is_denied).then_some(it))?;
        pick.index = index;
        Ok((PickedServer { service, balancer, pick }, Some(in_flight)))
    }

    fn record_success(&self, picked: &PickedServer) {
        let (endpoint, now) = (&picked.server().endpoint, self.worker.clock.coarse_now());
        endpoint.totals.connections.fetch_add(1, Ordering::Relaxed);
        endpoint.results.record_probe(Outcome::Passed);
        // A race or a limit may have led to another server than the stick table has.
        if self.dialed.len() > 1 || picked.balancer.pool.has_limits() {
            picked.balancer.with_context(&self.client, now, |pool, context| {
                pool.assign(picked.pick.index, context)
            });
        }
    }

    fn record_failure(
        &mut self,
        picked: &PickedServer,
        failure: &ProxyError,
        origin: &ClientOrigin<'_>,
    ) {
        let (endpoint, clock) = (&picked.server().endpoint, &self.worker.clock);
        self.failed.push(endpoint.id);
        self.plan_round(&picked.balancer.pool, failure);
        if !blames_endpoint(failure, endpoint, origin.is_port_range) {
            return;
        }
        endpoint.totals.failures.fetch_add(1, Ordering::Relaxed);
        endpoint.back_off(clock.coarse_now(), failure.reason);
        endpoint.record_unreachable(clock.to_wall_time(clock.now()), || failure.message());
        if self.has_peers() && recovery_probes::detects(failure.reason) {
            start_probes(&picked.balancer, picked.pick.index);
        }
    }
}

async fn connect_server(
    pick: &PickedServer,
    in_flight: Option<InFlightGuard>,
    origin: &ClientOrigin<'_>,
    loop_count: Option<&HopCount>,
) -> Result<UpstreamConnection, ProxyError> {
    let (balancer, endpoint, started_at) =
        (&pick.balancer, &pick.server().endpoint, Instant::now());
    let transport = &balancer.transport;
    let usage = UsageGuard::new(Arc::clone(endpoint), UsageKind::Connection);
    let connecting = PendingConnect::register(endpoint);
    // Check before connecting, which would start the next round of the loop.
    if connecting.is_some() && loop_detection::next_loop_count(loop_count).is_none() {
        return Err(loop_detection::loop_error(endpoint));
    }
    let sends_first =
        origin.has_client_data || transport.proxy_protocol.is_some() || endpoint.is_tls;
    let mode =
        if sends_first { ConnectMode::ProxySendsFirst } else { ConnectMode::EitherSendsFirst };
    let mut stream =
        connect_with_timeout(endpoint, Some(origin.addresses), mode, transport.dial_timeout)
            .await?;
    let self_connection = SelfConnection::register(&stream, endpoint, loop_count);
    drop(connecting);
    if transport.keep_alive != Some(net::KEEP_ALIVE_INTERVAL) {
        let _ = stream.shared().configure_keep_alive(transport.keep_alive);
    }
    if let Some(version) = transport.proxy_protocol {
        send_proxy_header(&mut stream, version, origin.addresses).await?;
    }
    if origin.needs_ssl_request {
        match io_timeout::timeout(SERVER_HANDSHAKE_TIMEOUT, postgres::send_ssl_request(&mut stream))
            .await
        {
            Ok(result) => result.map_err(|error| connect_failure(&error))?,
            Err(_) => {
                return Err(ProxyError::before_sending(ReasonCode::ConnectTimeout).with_detail(
                    "timed out waiting for the response to the PostgreSQL SSLRequest",
                ));
            }
        }
    }
    let socket = match endpoint.is_tls {
        false => Socket::Dialed(stream),
        true => {
            let name = transport.server_name.as_ref().unwrap_or(endpoint.tls_name());
            handshake_tls(stream, &transport.tls, name).await?
        }
    };
    endpoint.record_connected(started_at.elapsed());
    Ok(UpstreamConnection {
        socket: RefCell::new(BufferedSocket::new(socket, BytesMut::new())),
        termination_delay: transport.termination_delay,
        endpoint: Arc::clone(endpoint),
        idle_timeout: balancer.idle_timeout,
        _in_flight: in_flight,
        _gauge_guard: endpoint.open_connections.increment_scoped(),
        _usage: usage,
        _self_connection: self_connection,
    })
}
