//! The public interface of the data plane: start, publish, open, close and drain.

mod listen;
mod saturation;
mod shutdown;
mod site_checks;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use routing::{RelistRequest, RoutingSnapshot};
use socket2::SockRef;
use telemetry::RequestObserver;
use telemetry::metrics::{GaugeGuard, LiveGauge};
use tokio::sync::{mpsc, watch};

use crate::connection_limit::ConnectionLimit;
use crate::entry_point_settings::EntryPointSettings;
use crate::listener::{EntryPoint, PortJob};
use crate::listener_id::{ListenerId, ListenerProtocol};
use crate::multiplexed::AbuseCounts;
use crate::quic::socket_group::SocketGroup;
use crate::quic::{GroupRegistry, Http3SocketHandover, OpenedGroup};
use crate::upstream::loop_detection;
use crate::worker_liveness::WorkerLiveness;
use crate::worker_pool::{WorkerCommand, WorkerPool};
use crate::worker_thread;

/// How often a drain checks for remaining connections.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time allowed for aborted connections to close.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The running data plane.
pub struct DataPlane {
    workers: Arc<WorkerPool>,
    listeners: Mutex<Listeners>,
    /// Inherited sockets that listeners use instead of binding their own.
    inherited_sockets: Mutex<HashMap<ListenerId, Vec<InheritedSocket>>>,
    /// Inherited HTTP/3 sockets, by entry point.
    inherited_http3: Mutex<HashMap<Arc<str>, Http3SocketHandover>>,
    socket_groups: GroupRegistry,
}

/// A socket that another process opened.
struct InheritedSocket {
    socket: OwnedFd,
    /// It stays open when the entry point closes, because no other process would serve it.
    stays_open: bool,
    /// It is used regardless of the entry point's port, unless that is a range.
    matches_any_port: bool,
}

/// Why an entry point could not be opened.
#[derive(Debug, thiserror::Error)]
#[error(
    "entry point {name:?}: cannot listen on {address}{}: {source}",
    if *transport == ListenerProtocol::Udp { "/udp" } else { "" }
)]
pub struct ListenError {
    pub name: Arc<str>,
    pub address: SocketAddr,
    pub transport: ListenerProtocol,
    pub source: io::Error,
}

/// The connection counts of an entry point.
#[derive(Clone, Debug)]
pub struct EntryPointConnections {
    pub name: Arc<str>,
    pub transport: ListenerProtocol,
    /// Open connections or UDP sessions.
    pub open_count: usize,
    /// UDP sessions evicted for new ones.
    pub evicted_count: u64,
}

type Listeners = HashMap<ListenerId, OpenListener>;

struct OpenListener {
    entry_point: Arc<EntryPoint>,
    /// The address of the first port.
    address: SocketAddr,
    ports: BTreeMap<u16, OpenPort>,
    /// Passes new ports to the listener's worker.
    port_jobs: mpsc::UnboundedSender<PortJob>,
    http3: Option<OpenGroup>,
}

struct OpenPort {
    address: SocketAddr,
    /// A duplicate of the socket, to pass to another process.
    socket: OwnedFd,
    /// Has no receiver once the port stops accepting.
    stop_signal: watch::Sender<()>,
    _range_guard: Option<GaugeGuard>,
}

/// The HTTP/3 sockets of an entry point.
struct OpenGroup {
    sockets: Arc<SocketGroup>,
    entry_point: Arc<EntryPoint>,
    stop_signal: watch::Sender<()>,
}

impl DataPlane {
    /// Starts the workers with an empty snapshot and no observers.
    ///
    /// # Errors
    /// If a thread or its runtime cannot be created.
    pub fn start(workers: NonZeroUsize) -> io::Result<Self> {
        Self::start_with_observers(workers, |_| Vec::new())
    }

    /// Starts the workers with an empty snapshot. `observers` creates each worker's observers from
    /// its index.
    ///
    /// # Errors
    /// If a thread or its runtime cannot be created.
    pub fn start_with_observers(
        workers: NonZeroUsize,
        observers: impl FnMut(usize) -> Vec<Box<dyn RequestObserver + Send>>,
    ) -> io::Result<Self> {
        let workers = worker_thread::start_all(workers, observers)?;
        let (listeners, inherited_sockets, inherited_http3, socket_groups) = Default::default();
        Ok(Self { workers, listeners, inherited_sockets, inherited_http3, socket_groups })
    }

    /// Lets a listener reuse its previous socket, if the entry point still has that port.
    pub fn inherit_socket(&self, listener: ListenerId, socket: OwnedFd) {
        self.store_inherited(
            listener,
            InheritedSocket { socket, stays_open: false, matches_any_port: false },
        );
    }

    /// Lets a listener use an externally opened socket on any address. No other process would serve
    /// it.
    pub fn adopt_socket(&self, listener: ListenerId, socket: OwnedFd) {
        self.store_inherited(
            listener,
            InheritedSocket { socket, stays_open: true, matches_any_port: true },
        );
    }

    /// Like `adopt_socket`, but only while the entry point has the socket's port.
    pub fn adopt_socket_for_port(&self, listener: ListenerId, socket: OwnedFd) {
        self.store_inherited(
            listener,
            InheritedSocket { socket, stays_open: true, matches_any_port: false },
        );
    }

    fn store_inherited(&self, listener: ListenerId, socket: InheritedSocket) {
        let mut inherited = self.inherited_sockets.lock().unwrap_or_else(PoisonError::into_inner);
        inherited.entry(listener).or_default().push(socket);
    }

    /// Duplicates the sockets of all listeners, for another process.
    pub fn duplicate_sockets(&self) -> io::Result<Vec<(ListenerId, OwnedFd)>> {
        let mut sockets = Vec::new();
        for (listener, open) in self.lock_listeners().iter() {
            for port in open.ports.values() {
                sockets.push((listener.clone(), port.socket.try_clone()?));
            }
        }
        Ok(sockets)
    }

    /// Lets an entry point use HTTP/3 sockets inherited from another process.
    pub fn inherit_http3(&self, entry_point: Arc<str>, sockets: Http3SocketHandover) {
        self.inherited_http3
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(entry_point, sockets);
    }

    /// Duplicates the HTTP/3 sockets of all entry points, for a process that may need them later.
    pub fn duplicate_http3_sockets(&self) -> io::Result<Vec<(Arc<str>, Http3SocketHandover)>> {
        self.duplicate_http3_with(SocketGroup::duplicate_sockets)
    }

    /// Duplicates the HTTP/3 sockets for a binary upgrade, while this process still has
    /// connections.
    pub fn duplicate_http3_for_upgrade(&self) -> io::Result<Vec<(Arc<str>, Http3SocketHandover)>> {
        self.duplicate_http3_with(SocketGroup::duplicate_for_successor)
    }

    fn duplicate_http3_with(
        &self,
        copy: impl Fn(&SocketGroup) -> io::Result<Http3SocketHandover>,
    ) -> io::Result<Vec<(Arc<str>, Http3SocketHandover)>> {
        let listeners = self.lock_listeners();
        let groups = listeners.iter().filter_map(|(it, open)| Some((it, open.http3.as_ref()?)));
        groups.map(|(it, group)| Ok((Arc::clone(&it.entry_point), copy(&group.sockets)?))).collect()
    }

    /// Records that another process now reads the HTTP/3 sockets. It forwards this process's
    /// packets until [`Self::drain`] completes. If it exits first, the returned function makes this
    /// process read the sockets again.
    pub fn hand_over_http3(&self) -> impl FnOnce() + use<> {
        let listeners = self.lock_listeners();
        let groups = || listeners.values().flat_map(|open| &open.http3).map(|it| &it.sockets);
        groups().for_each(|group| group.mark_handed_over());
        let groups: Vec<_> = groups().map(Arc::downgrade).collect();
        move || groups.into_iter().filter_map(|it| it.upgrade()).for_each(|it| it.reclaim())
    }

    /// Activates a snapshot and returns the previous one. In-flight requests finish on the snapshot
    /// that they started with.
    pub fn publish_snapshot(&self, snapshot: Arc<RoutingSnapshot>) -> Arc<RoutingSnapshot> {
        // First, so that no request finds its route gone before its outage has begun.
        self.workers.outages.record_reload(&self.workers.snapshot.load_full(), &snapshot);
        let previous = self.workers.snapshot.swap(snapshot);
        self.workers.broadcast(|_| WorkerCommand::Tick);
        previous
    }

    /// Lets held requests ask the control plane for a fresh list of containers.
    pub fn send_relist_requests_to(&self, requests: mpsc::UnboundedSender<RelistRequest>) {
        self.workers.relist_requests.get_or_init(|| requests);
    }

    /// Opens the HTTP/3 sockets alongside the TCP socket.
    fn open_http3_group(
        &self,
        settings: &EntryPointSettings,
        address: SocketAddr,
        limit: &Arc<ConnectionLimit>,
    ) -> io::Result<OpenGroup> {
        let mut inherited = self.inherited_http3.lock().unwrap_or_else(PoisonError::into_inner);
        let inherited = inherited.remove(&settings.name).filter(|previous| {
            previous.sockets.first().and_then(|it| local_address(it).ok()) == Some(address)
        });
        let (entry_point, workers) =
            (EntryPoint::new(settings.clone(), Arc::clone(limit)), self.workers.worker_count());
        let opened = self.socket_groups.open(address, workers, &entry_point, inherited)?;
        let OpenedGroup { group: sockets, jobs, stop_signal } = opened;
        for (worker, job) in jobs.into_iter().enumerate() {
            self.workers.send_command(worker, WorkerCommand::Quic(job));
        }
        Ok(OpenGroup { sockets, entry_point, stop_signal })
    }

    /// Updates an open entry point's settings for new connections. The address does not change.
    ///
    /// # Errors
    /// If HTTP/3 is newly enabled and binding its address fails. All other settings still apply.
    pub fn reconfigure_entry_point(&self, settings: EntryPointSettings) -> Result<(), ListenError> {
        let mut listeners = self.lock_listeners();
        let Some(open) = listeners.get_mut(&settings.listener_id()) else { return Ok(()) };
        let limit = &open.entry_point.limit;
        limit.reconfigure(&settings);
        let mut result = Ok(());
        match (&open.http3, settings.http3) {
            (_, None) => open.http3 = None,
            (Some(group), Some(_)) => group.entry_point.settings.store(Arc::new(settings.clone())),
            (None, Some(_)) => match self.open_http3_group(&settings, open.address, limit) {
                Ok(group) => open.http3 = Some(group),
                Err(source) => {
                    let (name, transport) = (Arc::clone(&settings.name), ListenerProtocol::Udp);
                    result = Err(ListenError { name, address: open.address, transport, source });
                }
            },
        }
        let settings = with_alt_svc(settings, open.http3.is_some(), open.address);
        open.entry_point.settings.store(Arc::new(settings));
        result
    }

    /// Closes an entry point. Connections in the listen backlog are still served, and open
    /// connections continue.
    pub fn close_entry_point(&self, name: &str) {
        close_listeners(&mut self.lock_listeners(), name);
    }

    /// The addresses of all entry points.
    pub fn addresses(&self) -> Vec<(Arc<str>, SocketAddr)> {
        let listeners = self.lock_listeners();
        let addresses = listeners.iter();
        addresses.map(|(it, open)| (Arc::clone(&it.entry_point), open.address)).collect()
    }

    /// Returns the settings of all entry points, sorted by name, with their bound addresses.
    pub fn entry_points(&self) -> Vec<EntryPointSettings> {
        let listeners = self.lock_listeners();
        let mut settings: Vec<EntryPointSettings> = listeners
            .values()
            .map(|open| {
                let settings = EntryPointSettings::clone(&open.entry_point.settings.load());
                EntryPointSettings { address: open.address, ..settings }
            })
            .collect();
        settings.sort_by(|one, other| one.name.cmp(&other.name));
        settings
    }

    /// Returns a handle for checking that the workers run.
    pub fn worker_liveness(&self) -> WorkerLiveness {
        WorkerLiveness(Arc::clone(&self.workers))
    }

    /// Returns the active snapshot.
    pub fn snapshot(&self) -> Arc<RoutingSnapshot> {
        self.workers.snapshot.load_full()
    }

    /// Returns the connection counts of every entry point.
    pub fn entry_point_connections(&self) -> Vec<EntryPointConnections> {
        let listeners = self.lock_listeners();
        let counts =
            |listener: &ListenerId, transport, entry_point: &EntryPoint| EntryPointConnections {
                name: Arc::clone(&listener.entry_point),
                transport,
                open_count: entry_point.connections.value(),
                evicted_count: entry_point.evicted_sessions(),
            };
        let open = listeners.iter().flat_map(|(listener, open)| {
            let primary = counts(listener, listener.transport, &open.entry_point);
            let http3 = open.http3.as_ref();
            let http3 = http3.map(|it| counts(listener, ListenerProtocol::Udp, &it.entry_point));
            [Some(primary), http3]
        });
        open.flatten().collect()
    }

    /// Counts open client connections.
    pub fn connection_count(&self) -> usize {
        self.workers.connection_count()
    }

    /// Returns the gauge of the listeners that have stopped accepting for lack of file descriptors.
    pub fn stalled_listeners(&self) -> LiveGauge {
        self.workers.stalled_listeners.clone()
    }

    /// Returns the HTTP/2 abuse protection counters.
    pub fn http2_abuse_counts(&self) -> AbuseCounts {
        self.workers.http2_counters.snapshot()
    }

    /// Returns the HTTP/3 abuse protection counters.
    pub fn http3_abuse_counts(&self) -> AbuseCounts {
        self.workers.http3_counters.snapshot()
    }

    /// Prepares the drain after a binary upgrade. The API takes no more writes. An idle connection stays
    /// until its next response: a close can cross a request, which its client may be unable to repeat.
    pub fn mark_replaced(&self) {
        self.workers.mark_replaced();
    }

    /// Closes the idle connections that [`Self::mark_replaced`] has kept.
    pub fn close_idle_connections(&self) {
        self.workers.close_idle_connections();
    }

    /// Shuts down gracefully: serves the listen backlogs, closes the listeners and idle
    /// connections, and gives requests, streams and tunnels `grace` to finish. Returns the number
    /// of connections still open.
    pub async fn drain(&self, grace: Duration) -> usize {
        let deadline = tokio::time::Instant::now() + grace;
        // Before the listeners close, so that no later response keeps its connection alive.
        self.workers.begin_drain();
        self.inherited_sockets.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.inherited_http3.lock().unwrap_or_else(PoisonError::into_inner).clear();
        // Drop the other fields, which would keep the sockets open.
        let mut stops = Vec::new();
        for (_, open) in self.lock_listeners().drain() {
            stops.extend(open.ports.into_values().map(|port| port.stop_signal));
            stops.extend(open.http3.map(|group| group.stop_signal));
        }
        stops.iter().for_each(|stop| stop.send_replace(()));
        for stop in stops {
            stop.closed().await;
        }
        while self.connection_count() > 0 && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.flush_observers().await;
        self.connection_count()
    }

    /// Aborts everything still in flight before the process exits, and notifies observers and
    /// HTTP/3 clients.
    pub async fn abort_all(&self) {
        self.socket_groups.abort_all().await;
        let deadline = tokio::time::Instant::now() + ABORT_TIMEOUT;
        while self.connection_count() > 0 && tokio::time::Instant::now() < deadline {
            // Repeat, because some tasks start waiting for something else.
            self.workers.broadcast(|_| WorkerCommand::Cut);
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.workers.broadcast_and_wait(|_, flushed| WorkerCommand::Flush(flushed)).await;
    }

    /// Replaces the observers. `observers` creates each worker's observers from its index. The
    /// previous ones are flushed when this returns, unless a worker is stuck.
    pub async fn set_observers(
        &self,
        mut observers: impl FnMut(usize) -> Vec<Box<dyn RequestObserver + Send>>,
    ) {
        self.workers
            .broadcast_and_wait(|index, replaced| {
                WorkerCommand::Observe(observers(index), replaced)
            })
            .await;
    }

    /// Waits until every worker has flushed its observers.
    pub async fn flush_observers(&self) {
        self.workers.broadcast_and_wait(|_, flushed| WorkerCommand::Flush(flushed)).await;
    }

    fn lock_listeners(&self) -> MutexGuard<'_, Listeners> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for DataPlane {
    /// Stops the workers, which closes all connections.
    fn drop(&mut self) {
        self.workers.broadcast(|_| WorkerCommand::End);
    }
}

/// Closes the listeners of an entry point.
fn close_listeners(listeners: &mut Listeners, name: &str) {
    for (listener, open) in listeners.extract_if(|listener, _| *listener.entry_point == *name) {
        if listener.transport == ListenerProtocol::Tcp {
            open.ports.values().for_each(|port| loop_detection::unregister_listener(port.address));
        }
    }
}

/// Sets `Alt-Svc` if HTTP/3 is open.
fn with_alt_svc(
    mut settings: EntryPointSettings,
    is_open: bool,
    address: SocketAddr,
) -> EntryPointSettings {
    settings.http.alt_svc = settings.http3.filter(|_| is_open).and_then(|http3| {
        let port = http3.advertised_port.unwrap_or(address.port());
        HeaderValue::from_str(&format!("h3=\":{port}\"; ma=2592000")).ok()
    });
    settings
}

fn local_address(socket: &OwnedFd) -> io::Result<SocketAddr> {
    let address = SockRef::from(socket).local_addr()?.as_socket();
    address.ok_or_else(|| io::ErrorKind::Unsupported.into())
}
