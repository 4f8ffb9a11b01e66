//! Forwarding loop detection.
//!
//! A server URL may point to an entry point of this process, by mistake or on purpose. Such a
//! connection carries a hop count for its request, so that a loop ends before it exhausts the file
//! descriptors.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use exchange::ProxyError;
use routing::Endpoint;
use telemetry::ReasonCode;
use tokio::net::TcpStream;

/// A request's hop count. The hop that rejects the request stores [`LOOP_DETECTED`] for the earlier
/// hops.
pub(crate) type HopCount = Arc<AtomicU32>;

type NamedAddress = (SocketAddr, Arc<str>);

/// Maximum number of times that a request may re-enter.
const LOOP_COUNT_MAX: u32 = 10;
const LOOP_DETECTED: u32 = u32::MAX;
/// How long a closed connection is remembered, because it may not have been accepted yet.
const CLOSED_CONNECTION_TTL: Duration = Duration::from_secs(5);

/// Listen addresses and names of the open entry points, by port.
static LISTENERS: Mutex<BTreeMap<u16, Vec<NamedAddress>>> = Mutex::new(BTreeMap::new());
static SELF_CONNECTIONS: Mutex<SelfConnections> = Mutex::new(SelfConnections::new());
static SELF_CONNECTION_COUNT: AtomicUsize = AtomicUsize::new(0);
/// Destinations of in-progress connections to entry point ports, which are not registered yet.
static PENDING_CONNECTS: Mutex<Vec<Arc<Vec<SocketAddr>>>> = Mutex::new(Vec::new());
static PENDING_CONNECT_COUNT: AtomicUsize = AtomicUsize::new(0);

/// Connections to this process, by source address.
struct SelfConnections {
    loop_counts_by_source: Option<HashMap<SocketAddr, HopCount>>,
    /// HTTP/2 streams, each of which has its own hop count.
    loop_counts_by_stream: Option<HashMap<(SocketAddr, u32), HopCount>>,
    /// Closed connections, oldest first.
    recently_closed: VecDeque<(Instant, SocketAddr, HopCount)>,
}

impl SelfConnections {
    const fn new() -> Self {
        Self {
            loop_counts_by_source: None,
            loop_counts_by_stream: None,
            recently_closed: VecDeque::new(),
        }
    }
}

/// A connection from this process to itself.
pub(crate) struct SelfConnection {
    source: SocketAddr,
    loop_count: HopCount,
}

/// An in-progress connection that may loop back. Dropped once it is registered.
pub(crate) struct PendingConnect(Arc<Vec<SocketAddr>>);

fn lock<T>(mutex: &'static Mutex<T>) -> MutexGuard<'static, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Normalizes IPv4-mapped addresses, which an IPv6 entry point sees for IPv4 clients.
fn canonical_address(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Registers an entry point's listen address.
pub(crate) fn register_listener(address: SocketAddr, name: &Arc<str>) {
    lock(&LISTENERS).entry(address.port()).or_default().push((address, Arc::clone(name)));
}

/// Unregisters an entry point's listen address.
pub(crate) fn unregister_listener(address: SocketAddr) {
    let mut ports = lock(&LISTENERS);
    let Some(listeners) = ports.get_mut(&address.port()) else { return };
    if let Some(position) = listeners.iter().position(|(open, _)| *open == address) {
        listeners.swap_remove(position);
    }
    if listeners.is_empty() {
        ports.remove(&address.port());
    }
}

/// Returns `true` if an entry point accepts this connection. Another process may listen on the same
/// port of another local address.
fn is_own_listener(source: SocketAddr, destination: SocketAddr) -> bool {
    let is_covered = lock(&LISTENERS)
        .get(&destination.port())
        .is_some_and(|listeners| listeners.iter().any(|(open, _)| covers(*open, destination)));
    is_covered && is_local_peer(source.ip(), destination)
}

/// Returns `true` if a listen address includes this local address.
fn covers(listener: SocketAddr, local: SocketAddr) -> bool {
    let ip = listener.ip().to_canonical();
    let is_wildcard = ip.is_unspecified() && (ip.is_ipv6() || local.is_ipv4());
    listener.port() == local.port() && (is_wildcard || ip == local.ip())
}

/// Returns `true` if the peer of a connection is this machine.
fn is_local_peer(local: IpAddr, peer: SocketAddr) -> bool {
    if peer.ip() == local || peer.ip().is_loopback() {
        return true;
    }
    // Linux connects to a secondary IPv4 address from the primary one. Only a local address can be
    // the source of a route, even if `ip_nonlocal_bind` lets any be bound. This sends nothing.
    peer.is_ipv4() && UdpSocket::bind((peer.ip(), 0)).is_ok_and(|probe| probe.connect(peer).is_ok())
}

fn may_be_entry_point(endpoint: &Endpoint) -> bool {
    endpoint.uses_client_port || lock(&LISTENERS).contains_key(&endpoint.port)
}

/// Returns the failure for a forwarding loop, naming the entry point that the server resolves to.
#[cold]
pub(crate) fn loop_error(endpoint: &Endpoint) -> ProxyError {
    let ports = lock(&LISTENERS);
    let entry_point = ports.get(&endpoint.port).and_then(|listeners| listeners.first());
    let name = entry_point.map_or("", |(_, name)| &**name);
    let Endpoint { host, port, .. } = endpoint;
    ProxyError::before_sending(ReasonCode::Loop)
        .with_detail(format_args!("{host}:{port} is Ferrovia's own entry point {name:?}"))
}

/// Returns the next hop count. At the limit, marks the request as rejected for the earlier hops and
/// returns `None`.
pub(crate) fn next_loop_count(previous: Option<&HopCount>) -> Option<u32> {
    let loop_count = previous.map_or(0, |previous| previous.load(Ordering::Relaxed));
    if loop_count < LOOP_COUNT_MAX {
        return Some(loop_count + 1);
    }
    signal_loop(previous);
    None
}

/// Signals a loop to the previous hop.
pub(crate) fn signal_loop(previous: Option<&HopCount>) {
    if let Some(previous) = previous {
        previous.store(LOOP_DETECTED, Ordering::Relaxed);
    }
}

/// Returns `true` if a later hop rejected the request as a loop.
pub(crate) fn is_loop_signaled(loop_count: &HopCount) -> bool {
    loop_count.load(Ordering::Relaxed) == LOOP_DETECTED
}

impl PendingConnect {
    pub(crate) fn register(endpoint: &Endpoint) -> Option<Self> {
        may_be_entry_point(endpoint).then(|| {
            let addresses = endpoint.addresses.load_full();
            lock(&PENDING_CONNECTS).push(Arc::clone(&addresses));
            PENDING_CONNECT_COUNT.fetch_add(1, Ordering::Relaxed);
            Self(addresses)
        })
    }

    /// Returns `true` if any connection to this local address is in progress.
    fn exists_for(destination: IpAddr) -> bool {
        PENDING_CONNECT_COUNT.load(Ordering::Relaxed) > 0
            && lock(&PENDING_CONNECTS)
                .iter()
                .flat_map(|addresses| addresses.iter().map(|address| address.ip().to_canonical()))
                .any(|ip| ip == destination || ip.is_unspecified())
    }
}

impl Drop for PendingConnect {
    fn drop(&mut self) {
        let mut connecting = lock(&PENDING_CONNECTS);
        if let Some(position) = connecting.iter().position(|it| Arc::ptr_eq(it, &self.0)) {
            connecting.swap_remove(position);
        }
        PENDING_CONNECT_COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

impl SelfConnection {
    /// Registers a new connection if it loops back. `previous` is the hop count of the request that
    /// it is opened for.
    pub(crate) fn register(
        stream: &TcpStream,
        endpoint: &Endpoint,
        previous: Option<&HopCount>,
    ) -> Option<Box<Self>> {
        if !may_be_entry_point(endpoint) {
            return None;
        }
        let (from, to) = (stream.local_addr().ok()?, stream.peer_addr().ok()?);
        is_own_listener(canonical_address(from), canonical_address(to)).then(|| {
            let previous_count = previous.map_or(0, |previous| previous.load(Ordering::Relaxed));
            let (from, loop_count) =
                (canonical_address(from), HopCount::new(previous_count.saturating_add(1).into()));
            let mut registry = lock(&SELF_CONNECTIONS);
            registry
                .loop_counts_by_source
                .get_or_insert_default()
                .insert(from, Arc::clone(&loop_count));
            registry.publish_count();
            Box::new(Self { source: from, loop_count })
        })
    }

    /// Sets the hop count for the next request. Returns `false` if the limit is exceeded.
    pub(crate) fn propagate_loop_count(&self, previous: Option<&HopCount>) -> bool {
        let loop_count = next_loop_count(previous);
        self.loop_count.store(loop_count.unwrap_or(LOOP_COUNT_MAX), Ordering::Relaxed);
        loop_count.is_some()
    }

    /// Sets the hop count for a stream's request.
    pub(crate) fn set_stream_loop_count(&self, stream: u32, loop_count: &HopCount) {
        let mut registry = lock(&SELF_CONNECTIONS);
        let streams = registry.loop_counts_by_stream.get_or_insert_default();
        streams.insert((self.source, stream), Arc::clone(loop_count));
    }

    /// Returns `true` if a later hop rejected the last request as a loop.
    pub(crate) fn is_loop_signaled(&self) -> bool {
        is_loop_signaled(&self.loop_count)
    }
}

impl Drop for SelfConnection {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut registry = lock(&SELF_CONNECTIONS);
        let loop_count = registry
            .loop_counts_by_source
            .as_mut()
            .and_then(|connections| connections.remove(&self.source));
        registry
            .recently_closed
            .extend(loop_count.map(|loop_count| (now, self.source, loop_count)));
        while registry
            .recently_closed
            .front()
            .is_some_and(|(closed_at, ..)| now - *closed_at > CLOSED_CONNECTION_TTL)
        {
            registry.recently_closed.pop_front();
        }
        if let Some(streams) =
            registry.loop_counts_by_stream.as_mut().filter(|streams| !streams.is_empty())
        {
            streams.retain(|(from, _), _| *from != self.source);
        }
        registry.publish_count();
    }
}

impl SelfConnections {
    fn publish_count(&self) {
        let open = self.loop_counts_by_source.as_ref().map_or(0, HashMap::len);
        SELF_CONNECTION_COUNT.store(open + self.recently_closed.len(), Ordering::Relaxed);
    }
}

/// Returns the hop count of a client connection, if it comes from this process.
pub(crate) fn find_loop_count(peer: SocketAddr) -> Option<HopCount> {
    if SELF_CONNECTION_COUNT.load(Ordering::Relaxed) == 0 {
        return None;
    }
    let (peer, registry) = (canonical_address(peer), lock(&SELF_CONNECTIONS));
    if let Some(loop_count) =
        registry.loop_counts_by_source.as_ref().and_then(|connections| connections.get(&peer))
    {
        return Some(Arc::clone(loop_count));
    }
    let closed_entry = registry.recently_closed.iter().rev().find(|(_, from, _)| *from == peer);
    closed_entry.map(|(.., loop_count)| Arc::clone(loop_count))
}

/// Returns the hop count of a stream on such a connection.
pub(crate) fn take_stream_loop_count(peer: SocketAddr, stream: u32) -> Option<HopCount> {
    lock(&SELF_CONNECTIONS)
        .loop_counts_by_stream
        .as_mut()?
        .remove(&(canonical_address(peer), stream))
}

/// Like [`find_loop_count`], for a connection whose first bytes are not awaited. Waits briefly,
/// because the connecting side may not have registered it yet.
pub(crate) async fn await_loop_count(peer: SocketAddr, local: SocketAddr) -> Option<HopCount> {
    let (peer, local) = (canonical_address(peer), canonical_address(local));
    for _ in 0..LOOKUP_ATTEMPTS_MAX {
        // Check this first, because a connection is registered before it stops being pending.
        let is_pending = PendingConnect::exists_for(local.ip());
        let loop_count = find_loop_count(peer);
        if loop_count.is_some() || !is_pending || !is_local_peer(local.ip(), peer) {
            return loop_count;
        }
        tokio::time::sleep(LOOKUP_RETRY_DELAY).await;
    }
    find_loop_count(peer)
}

const LOOKUP_ATTEMPTS_MAX: u32 = 100;
const LOOKUP_RETRY_DELAY: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn check(listener: &str, local: &str, expected: bool) {
        let parse = |address: &str| address.parse().expect("an address");
        assert_eq!(covers(parse(listener), parse(local)), expected, "{listener} {local}");
    }

    #[test]
    fn proxy_loop_is_detected_only_if_upstream_is_own_listen_address_and_port() {
        check("127.0.1.1:80", "127.0.1.1:80", true);
        check("0.0.0.0:80", "127.0.1.1:80", true);
        check("[::]:80", "127.0.1.1:80", true);
        check("127.0.0.1:80", "127.0.1.1:80", false);
        check("0.0.0.0:80", "[::1]:80", false);
        check("[::]:80", "127.0.0.1:81", false);
    }
}
