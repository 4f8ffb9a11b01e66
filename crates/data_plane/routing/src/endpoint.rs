//! The address and live state of an upstream server, independent of its protocol.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use balance::reachability::{ServerEvent, ServerState};
use balance::results::{Outcome, ServerResults};
use balance::{
    AdminState, CoarseInstant, ConnectTime, DrainPhase, HealthState, LoadStats, RuntimeOverrides,
};
use clients::Ipv6Zone;
use telemetry::ReasonCode;
use telemetry::metrics::LiveGauge;
use tokio::sync::Notify;

use crate::server_usage::{ServerUsage, UsageCounts};
use crate::wait_list::{Queue, WaitList};
use crate::{LastFailure, LastProbe, ServerLastFailures};

/// An upstream host and port. Shared by all snapshots in which the server is unchanged, so that its
/// health, addresses and pooled connections survive reloads.
pub struct Endpoint {
    /// The hostname, or an IP address without brackets.
    pub host: Arc<str>,
    /// For a TCP server that is one address of a name: the hostname, or the domain in the SRV name.
    pub(crate) discovered_as: Option<Arc<str>>,
    /// The zone of a link-local address.
    zone: Option<Ipv6Zone>,
    pub port: u16,
    /// Whether traffic goes to the port that the client used. Probes use `port`.
    pub uses_client_port: bool,
    /// Whether connections begin with a TLS handshake.
    pub is_tls: bool,
    /// The Unix socket to connect to instead of host and port.
    pub socket_path: Option<Box<Path>>,
    /// The addresses to connect to. Set immediately for an IP address; the control plane resolves
    /// hostnames.
    pub addresses: ArcSwap<Vec<SocketAddr>>,
    /// Of the current addresses, the one that has been listed longest.
    oldest_address: ArcSwapOption<SocketAddr>,
    pub health: HealthState,
    /// Asks for an active health check before the next regular one.
    pub check_request: Notify,
    /// What has become of its latest requests.
    pub results: ServerResults,
    /// Operator overrides. They last as long as the server is configured.
    pub overrides: RuntimeOverrides,
    /// The name under which the server's machine is drained.
    pub drained_machine: ArcSwapOption<String>,
    pub(crate) usage: ServerUsage,
    /// The server's load. Tracked only for strategies that need it.
    pub load: LoadStats,
    pub connect_time: ConnectTime,
    /// The limit of in-flight requests, or 0 for none. Queued requests use the latest value.
    pub(crate) in_flight_limit: AtomicU32,
    /// Queued requests that are pinned to this server.
    pub(crate) pinned_waiters: WaitList,
    /// Open connections across all workers.
    pub open_connections: LiveGauge,
    /// The latest value of `closeConnectionsWhenDown`, which also applies to older connections.
    pub(crate) closes_when_down: AtomicBool,
    /// With `closeConnectionsOnFailback`, the primary servers for which this backup stands in.
    pub(crate) primaries: ArcSwapOption<Vec<Weak<Self>>>,
    /// Whether either of these options applies.
    pub(crate) needs_watch: AtomicBool,
    /// The number of workers that have connections or requests which these options would close.
    pub watcher_count: LiveGauge,
    /// TCP and UDP traffic totals, and HTTP failures.
    pub totals: EndpointTotals,
    pub last_failures: ServerLastFailures,
    pub last_probe: LastProbe,
    /// Unique in the process; pools are keyed by it.
    pub id: u64,
    /// The resolver, if the host is a hostname.
    resolver: OnceLock<Arc<dyn HostnameResolver>>,
    /// Set when the server closes a connection, because its address may have been reassigned.
    is_address_stale: AtomicBool,
    /// Counts new connections, to rotate through the addresses.
    address_cursor: AtomicUsize,
}

/// Totals since the server was configured.
#[derive(Debug, Default)]
pub struct EndpointTotals {
    /// Connections or UDP sessions.
    pub connections: AtomicU64,
    /// Failed connection attempts.
    pub failures: AtomicU64,
    /// HTTP requests that it has failed, by a server error or without a response.
    pub request_errors: AtomicU64,
    /// Bytes sent to the server on closed connections.
    pub bytes_sent: AtomicU64,
    /// Bytes received from the server on closed connections.
    pub bytes_received: AtomicU64,
}

impl EndpointTotals {
    /// Records a closed connection or session.
    pub fn record_bytes(&self, sent: u64, received: u64) {
        self.bytes_sent.fetch_add(sent, Ordering::Relaxed);
        self.bytes_received.fetch_add(received, Ordering::Relaxed);
    }
}

/// Resolves upstream hostnames.
pub trait HostnameResolver: Send + Sync {
    /// Resolves a hostname and updates its endpoints. Completes immediately if a recent result
    /// exists, unless `again` is set.
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        again: bool,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

impl Endpoint {
    /// Creates an endpoint with no history.
    pub fn new(host: &str, port: u16, is_tls: bool, health: HealthState) -> Self {
        let endpoint = Self {
            host: host.into(),
            discovered_as: None,
            zone: None,
            port,
            is_tls,
            socket_path: None,
            addresses: ArcSwap::default(),
            oldest_address: ArcSwapOption::empty(),
            health,
            check_request: Notify::new(),
            results: ServerResults::default(),
            overrides: RuntimeOverrides::default(),
            drained_machine: ArcSwapOption::empty(),
            usage: ServerUsage::default(),
            load: LoadStats::default(),
            uses_client_port: false,
            connect_time: ConnectTime::default(),
            primaries: ArcSwapOption::empty(),
            needs_watch: AtomicBool::new(false),
            in_flight_limit: AtomicU32::new(0),
            pinned_waiters: WaitList::default(),
            open_connections: LiveGauge::default(),
            closes_when_down: AtomicBool::new(false),
            watcher_count: LiveGauge::default(),
            totals: EndpointTotals::default(),
            last_failures: ServerLastFailures::default(),
            last_probe: LastProbe::default(),
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            resolver: OnceLock::new(),
            is_address_stale: AtomicBool::new(false),
            address_cursor: AtomicUsize::new(0),
        };
        if let Some(address) = endpoint.ip() {
            endpoint.set_addresses(&[address]);
        }
        endpoint
    }

    /// Creates an endpoint for a Unix socket.
    pub fn from_unix_socket(path: &str, health: HealthState) -> Self {
        let socket_path = Some(Path::new(path).into());
        Self { socket_path, ..Self::new("localhost", 0, false, health) }
    }

    /// Sets the zone of a link-local address.
    pub(crate) fn with_zone(self, zone: Option<Ipv6Zone>) -> Self {
        Self { zone, ..self }
    }

    /// Returns the hostname, if it must be resolved before connecting.
    pub fn hostname(&self) -> Option<&Arc<str>> {
        (self.socket_path.is_none() && self.ip().is_none()).then_some(&self.host)
    }

    /// Returns the name that a TCP server's certificate must have, unless its transport sets one.
    pub fn tls_name(&self) -> &Arc<str> {
        self.discovered_as.as_ref().unwrap_or(&self.host)
    }

    /// Returns the host as an IP address, if it is one.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Like [`Self::ip`], with the port.
    pub(crate) fn ip_and_port(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.ip()?, self.port))
    }

    /// Sets the addresses for new connections.
    pub fn set_addresses(&self, addresses: &[IpAddr]) {
        let addresses: Vec<_> =
            addresses.iter().map(|ip| SocketAddr::new(*ip, self.port)).collect();
        let has_kept_oldest = self.oldest_address().is_some_and(|it| addresses.contains(&it));
        if self.hostname().is_some() && !has_kept_oldest {
            self.oldest_address.store(addresses.first().copied().map(Arc::new));
        }
        self.addresses.store(Arc::new(addresses));
    }

    /// Returns the address that the hostname has had longest, or `None` without a hostname.
    pub(crate) fn oldest_address(&self) -> Option<SocketAddr> {
        self.oldest_address.load().as_deref().copied()
    }

    /// Sets the resolver, unless one is already set.
    pub fn set_resolver(&self, resolver: impl FnOnce() -> Arc<dyn HostnameResolver>) {
        self.resolver.get_or_init(resolver);
    }

    /// Returns `true` if the endpoint has a resolver.
    pub fn has_resolver(&self) -> bool {
        self.resolver.get().is_some()
    }

    /// Records that the server closed a connection.
    pub fn mark_address_stale(&self) {
        self.is_address_stale.store(true, Ordering::Relaxed);
    }

    /// Resolves the hostname before a connection, if there is one.
    pub async fn resolve(&self, force_refresh: bool) {
        if let Some(resolver) = self.resolver.get() {
            let is_stale = self.is_address_stale.swap(false, Ordering::Relaxed);
            resolver.resolve(&self.host, force_refresh || is_stale).await;
        }
    }

    /// Returns the addresses for a new connection. Those of the preferred family rotate through the
    /// first position.
    ///
    /// # Errors
    /// If the interface of a link-local address does not exist.
    pub fn rotate_addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = self.addresses.load().to_vec();
        if let Some(zone) = &self.zone {
            addresses.iter_mut().try_for_each(|address| zone.set_scope_id(address))?;
        }
        let is_preferred_family =
            |address: &&SocketAddr| address.is_ipv4() == addresses[0].is_ipv4();
        let count = addresses.iter().take_while(is_preferred_family).count();
        if count > 1 {
            let cursor = self.address_cursor.fetch_add(1, Ordering::Relaxed);
            addresses[..count].rotate_left(cursor % count);
        }
        Ok(addresses)
    }

    /// Returns `true` if `ip` is one of the host's addresses.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        self.addresses.load().iter().any(|address| address.ip() == ip)
    }

    /// Returns the status: `UP`, `DOWN`, `DRAIN` or `MAINT`. Traefik has only the first two.
    pub fn status(&self, now: CoarseInstant) -> &'static str {
        let is_up = self.health.is_up(now);
        match self.overrides.admin_state() {
            AdminState::Maint => "MAINT",
            _ if !is_up => "DOWN",
            AdminState::Drain => "DRAIN",
            AdminState::Ready => "UP",
        }
    }

    /// Returns whether the server can be reached.
    #[inline]
    pub fn state(&self, now: CoarseInstant) -> ServerState {
        self.health.reachability.state(now)
    }

    /// Returns `true` if the server accepts new clients.
    pub fn accepts_new_clients(&self, now: CoarseInstant) -> bool {
        self.health.is_up(now) && self.overrides.admin_state() == AdminState::Ready
    }

    /// Returns `true` if the operator overrides allow new clients.
    pub(crate) fn is_admin_enabled(&self) -> bool {
        self.overrides.admin_state() == AdminState::Ready && self.overrides.weight() != Some(0)
    }

    /// Records a new connection, including its TLS handshake.
    pub fn record_connected(&self, elapsed: Duration) {
        self.connect_time.record(elapsed);
        self.health.reachability.reset();
    }

    /// Records a response.
    #[inline]
    pub fn record_response(&self, now: CoarseInstant) {
        self.health.reachability.record(ServerEvent::Responded, now);
    }

    /// Records a probe or a TCP connection that could not reach the server.
    pub fn record_unreachable(&self, time: SystemTime, why: impl FnOnce() -> String) {
        self.describe_failure(Outcome::Unreachable, time, why);
        self.results.record_probe(Outcome::Unreachable);
    }

    /// Stores the text of a failure that is about to be recorded.
    pub fn describe_failure(
        &self,
        outcome: Outcome,
        time: SystemTime,
        why: impl FnOnce() -> String,
    ) {
        // The text must describe the same stage as the results, even within the rate limit.
        let was_unreachable = self.results.last_outcome() == Some(Outcome::Unreachable);
        match self.results.has_failed_last() && was_unreachable == (outcome == Outcome::Unreachable)
        {
            true => self.last_failures.record_failure(time, why),
            false => self.last_failures.set_failure(LastFailure { time, reason: why().into() }),
        }
    }

    /// Returns the server's port for a client that connected to `client_port`.
    pub fn port_for(&self, client_port: u16) -> u16 {
        if self.uses_client_port { client_port } else { self.port }
    }

    /// Deprioritizes the server briefly after a failed connection.
    pub fn back_off(&self, now: CoarseInstant, reason: ReasonCode) {
        let event = match reason {
            // One port says nothing about the others, so only probes decide.
            _ if self.uses_client_port => return,
            ReasonCode::ConnectRefused => ServerEvent::ConnectRefused,
            _ => ServerEvent::ConnectFailed,
        };
        self.health.reachability.record(event, now);
    }

    /// Returns `true` if the server is below its in-flight limit.
    pub(crate) fn has_capacity(&self) -> bool {
        self.load.in_flight() < self.in_flight_max()
    }

    fn in_flight_max(&self) -> usize {
        match self.in_flight_limit.load(Ordering::Relaxed) {
            0 => usize::MAX,
            max => max as usize,
        }
    }

    /// Returns `true` if a sticky request should stay on this server, given its failed attempts.
    pub(crate) fn keeps_sticky_client(&self, now: CoarseInstant, failed: &[u64]) -> bool {
        let is_preferred = match failed {
            [] => self.state(now) != ServerState::Silent,
            _ => !failed.contains(&self.id) && !self.state(now).is_unreachable(),
        };
        is_preferred && self.accepts_sticky_clients(now) && !self.health.is_ejected(now)
    }

    /// Returns `true` if an outage or a failback closes the server's connections.
    #[inline]
    pub fn needs_watch(&self) -> bool {
        self.needs_watch.load(Ordering::Relaxed)
    }

    /// Returns `true` for a backup with `closeConnectionsOnFailback` while a primary is available.
    pub fn is_preempted(&self, now: CoarseInstant) -> bool {
        let is_back = |primary: Arc<Self>| {
            primary.is_available(now)
                && primary.is_admin_enabled()
                && !primary.health.is_unverified()
                // A state that has only lapsed proves nothing.
                && !primary.health.reachability.worst_state().is_unreachable()
        };
        self.needs_watch()
            && self
                .primaries
                .load()
                .as_ref()
                .is_some_and(|it| it.iter().filter_map(Weak::upgrade).any(is_back))
    }

    /// Returns `true` if the server's connections are closed when it is marked down.
    #[inline]
    pub fn closes_when_down(&self) -> bool {
        self.closes_when_down.load(Ordering::Relaxed)
    }

    /// Returns `true` if the server's connections must be closed now.
    pub fn must_close_connections(&self, now: CoarseInstant) -> bool {
        self.closes_when_down() && self.is_down_or_in_maintenance(now)
            || self.overrides.has_reached(DrainPhase::Closing)
    }

    /// Returns `true` if pools must not keep connections to the server.
    pub fn must_close_idle_connections(&self, now: CoarseInstant) -> bool {
        self.overrides.has_reached(DrainPhase::Finishing) || self.must_close_connections(now)
    }

    /// Returns `true` if the server accepts sticky clients.
    pub fn accepts_sticky_clients(&self, now: CoarseInstant) -> bool {
        !self.is_down_or_in_maintenance(now) && !self.overrides.has_reached(DrainPhase::Finishing)
    }

    fn is_down_or_in_maintenance(&self, now: CoarseInstant) -> bool {
        !self.health.is_up(now) || self.overrides.own_admin_state() == AdminState::Maint
    }

    /// Returns the clients that still use the server.
    pub fn usage(&self, now: CoarseInstant) -> UsageCounts {
        let mut counts = self.usage.counts(now);
        if !self.accepts_sticky_clients(now) {
            counts.sticky_clients = 0;
        }
        if self.overrides.has_reached(DrainPhase::Finishing) {
            // Idle connections close, so any other is in use, as by a script after its response.
            let others = self.open_connections.value().saturating_sub(counts.requests);
            counts.connections = counts.connections.max(others);
        }
        counts
    }

    /// Returns `true` if a pool has a connection that no client uses. The server may have closed it.
    pub fn has_idle_connection(&self, now: CoarseInstant) -> bool {
        let counts = self.usage.counts(now);
        self.open_connections.value() > counts.requests + counts.connections
    }

    #[inline]
    pub(crate) fn record_sticky_client(&self, client_ip: &[u8], now: CoarseInstant) {
        self.usage.record_sticky_client(client_ip, !self.is_admin_enabled(), now);
    }
}

/// A guard that counts a request or connection as in flight until it is dropped.
pub struct InFlightGuard {
    endpoint: Arc<Endpoint>,
    /// The load balancer's shared queue.
    queue: Option<Arc<Queue>>,
}

impl InFlightGuard {
    /// Increments the in-flight count.
    pub fn new(endpoint: &Arc<Endpoint>) -> Self {
        endpoint.load.increment_in_flight();
        Self { endpoint: Arc::clone(endpoint), queue: None }
    }

    /// Increments the in-flight count if the endpoint is below its limit.
    pub(crate) fn try_acquire(endpoint: &Arc<Endpoint>, queue: &Arc<Queue>) -> Option<Self> {
        let new_guard = || Self { endpoint: Arc::clone(endpoint), queue: Some(Arc::clone(queue)) };
        endpoint.load.try_increment_in_flight(endpoint.in_flight_max()).then(new_guard)
    }

    /// Takes over the slot of a request that is about to release it.
    pub(crate) fn inherit(endpoint: &Arc<Endpoint>, queue: &Arc<Queue>) -> Self {
        endpoint.load.increment_in_flight();
        Self { endpoint: Arc::clone(endpoint), queue: Some(Arc::clone(queue)) }
    }

    /// Wakes the next queued request.
    pub(crate) fn notify_free_slot(&self) {
        if let Some(queue) = &self.queue {
            queue.notify_free_slot(&self.endpoint.pinned_waiters, self.endpoint.is_admin_enabled());
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.endpoint.load.decrement_in_flight();
        self.notify_free_slot();
    }
}
