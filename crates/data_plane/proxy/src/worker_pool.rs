//! The worker pool: the state that workers share, their load and their commands.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use routing::RoutingSnapshot;
use telemetry::RequestObserver;
use telemetry::metrics::{GaugeGuard, LiveGauge};
use telemetry::saturation::{InFlightRequest, ServiceLoad};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::connection_limit::ConnectionSlot;
use crate::holding::Outages;
use crate::listener::{EntryPoint, ListenerJob, SiteCheckJob};
use crate::multiplexed::flood::AbuseCounters;
use crate::observe::FailureLog;
use crate::overload::policy::AbortOrder;
use crate::overload::state::OverloadState;
use crate::quic::socket_group::SocketJob;
use crate::upstream::idle_list::IdleDirectory;

/// All workers, and the state that they share.
pub(crate) struct WorkerPool {
    pub(crate) snapshot: Arc<ArcSwap<RoutingSnapshot>>,
    pub(crate) http2_counters: AbuseCounters,
    pub(crate) http3_counters: AbuseCounters,
    pub(crate) failure_log: FailureLog,
    pub(crate) visit_feed: std::sync::OnceLock<Arc<telemetry::visits::VisitFeed>>,
    /// `None` with a single worker.
    pub(crate) idle_directory: Option<Arc<IdleDirectory>>,
    /// The listeners that have stopped accepting for lack of file descriptors or memory.
    pub(crate) stalled_listeners: LiveGauge,
    /// The open ports of all port ranges.
    pub(crate) range_ports: LiveGauge,
    pub(crate) overload: OverloadState,
    pub(crate) outages: Outages,
    pub(crate) relist_requests: std::sync::OnceLock<UnboundedSender<routing::RelistRequest>>,
    is_draining: AtomicBool,
    keeps_idle_connections: AtomicBool,
    is_replaced: AtomicBool,
    handles: Vec<Handle>,
    /// Each worker sets its own when it starts.
    pub(crate) runtimes: Vec<std::sync::OnceLock<tokio::runtime::RuntimeMetrics>>,
}

/// A handle to one worker.
struct Handle {
    commands: UnboundedSender<WorkerCommand>,
    connection_count: Arc<AtomicUsize>,
    /// CPU utilization, in thousandths.
    cpu_permille: AtomicU32,
}

impl WorkerPool {
    /// Creates the pool with an empty snapshot. Also returns the command queue of each worker.
    pub(crate) fn new(count: NonZeroUsize) -> (Arc<Self>, Vec<UnboundedReceiver<WorkerCommand>>) {
        let channels = (0..count.get()).map(|_| {
            let (commands, receiver) = unbounded_channel();
            (
                Handle {
                    commands,
                    connection_count: Arc::default(),
                    cpu_permille: AtomicU32::new(0),
                },
                receiver,
            )
        });
        let (handles, receiver): (_, Vec<_>) = channels.unzip();
        let workers = Arc::new(Self {
            snapshot: Arc::default(),
            http2_counters: AbuseCounters::default(),
            http3_counters: AbuseCounters::default(),
            failure_log: FailureLog::default(),
            visit_feed: Default::default(),
            idle_directory: (count.get() > 1).then(Arc::default),
            stalled_listeners: LiveGauge::default(),
            range_ports: LiveGauge::default(),
            overload: OverloadState::default(),
            outages: Outages::default(),
            relist_requests: Default::default(),
            is_draining: AtomicBool::new(false),
            keeps_idle_connections: AtomicBool::new(false),
            is_replaced: AtomicBool::new(false),
            handles,
            runtimes: vec![Default::default(); count.get()],
        });
        (workers, receiver)
    }

    /// Counts the workers.
    pub(crate) fn worker_count(&self) -> usize {
        self.handles.len()
    }

    /// Counts open client connections.
    pub(crate) fn connection_count(&self) -> usize {
        (0..self.worker_count()).map(|index| self.worker_connection_count(index)).sum()
    }

    /// How many connections a worker has.
    pub(crate) fn worker_connection_count(&self, index: usize) -> usize {
        self.handles[index].connection_count.load(Ordering::Relaxed)
    }

    /// Records a worker's CPU utilization.
    pub(crate) fn set_utilization(&self, index: usize, utilization: f32) {
        self.handles[index].cpu_permille.store((utilization * 1000.0) as u32, Ordering::Relaxed);
    }

    /// Returns the utilization of the busiest worker.
    pub(crate) fn max_utilization(&self) -> f32 {
        self.utilizations().fold(0.0, f64::max) as f32
    }

    pub(crate) fn utilizations(&self) -> impl Iterator<Item = f64> {
        let usages = self.handles.iter().map(|worker| worker.cpu_permille.load(Ordering::Relaxed));
        usages.map(|permille| f64::from(permille) / 1000.0)
    }

    /// Returns `true` if connections must close after their current request.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    /// Returns `true` if a connection without a request must close soon.
    pub(crate) fn closes_idle_connections(&self) -> bool {
        self.is_draining() && !self.keeps_idle_connections.load(Ordering::Acquire)
    }

    /// Returns `true` once a binary upgrade has replaced this process.
    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Acquire)
    }

    pub(crate) fn mark_replaced(&self) {
        self.is_replaced.store(true, Ordering::Release);
        self.keeps_idle_connections.store(true, Ordering::Release);
    }

    pub(crate) fn close_idle_connections(&self) {
        self.keeps_idle_connections.store(false, Ordering::Release);
        self.broadcast(|_| WorkerCommand::Drain);
    }

    /// Makes connections close after their current request.
    pub(crate) fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Release);
        self.broadcast(|_| WorkerCommand::Drain);
    }

    /// Sends a command to one worker. The index wraps around.
    pub(crate) fn send_command(&self, index: usize, command: WorkerCommand) {
        let _ = self.handles[index % self.worker_count()].commands.send(command);
    }

    /// Sends every worker a command built from its index.
    pub(crate) fn broadcast(&self, mut command: impl FnMut(usize) -> WorkerCommand) {
        (0..self.worker_count()).for_each(|index| self.send_command(index, command(index)));
    }

    /// Sends every worker a command and waits for completion, unless a worker is stuck.
    pub(crate) async fn broadcast_and_wait(
        &self,
        mut command: impl FnMut(usize, oneshot::Sender<()>) -> WorkerCommand,
    ) {
        let mut acks = Vec::new();
        self.broadcast(|index| {
            let (done, ack) = oneshot::channel();
            acks.push(ack);
            command(index, done)
        });
        let all = async {
            for ack in acks {
                let _ = ack.await;
            }
        };
        let _ = tokio::time::timeout(COMMAND_TIMEOUT, all).await;
    }

    /// Counts a connection of an entry point as one of a worker's.
    pub(crate) fn track_connection(&self, index: usize, entry_point: &EntryPoint) -> LoadGuard {
        LoadGuard::new(Arc::clone(&self.handles[index].connection_count), entry_point)
    }
}

/// A command for a worker.
pub(crate) enum WorkerCommand {
    /// Serve this connection.
    Serve {
        stream: std::net::TcpStream,
        peer: SocketAddr,
        entry_point: Arc<EntryPoint>,
        guard: LoadGuard,
    },
    /// Accept connections for all workers, or serve UDP sessions.
    Listen(ListenerJob),
    /// Serve the QUIC connections on this socket.
    Quic(SocketJob),
    /// Run a tick, which releases the previous snapshot.
    Tick,
    /// Wake all connections, so that they notice the drain.
    Drain,
    /// Close some idle client connections, to free file descriptors or memory.
    EvictIdle,
    /// Abort a share of the work of these services, to free memory.
    AbortLargest(Vec<(Arc<ServiceLoad>, AbortOrder)>),
    /// Reply with the oldest requests in flight.
    ListOldest(std::sync::mpsc::Sender<Vec<InFlightRequest>>),
    /// Abort all connections, including in-flight requests.
    Cut,
    /// Like `Cut`, for the TCP connections and UDP sessions of one entry point.
    CutEntryPoint(Arc<str>),
    /// Flush the observers and acknowledge.
    Flush(oneshot::Sender<()>),
    /// Replace the observers and acknowledge.
    Observe(Vec<Box<dyn RequestObserver + Send>>, oneshot::Sender<()>),
    /// Run a site check.
    Check(Box<SiteCheckJob>),
    /// Drop everything and end the thread.
    End,
}

/// Counts a connection as long as it lives.
pub(crate) struct LoadGuard {
    connection_count: Arc<AtomicUsize>,
    _entry_point_guard: GaugeGuard,
    _slot: ConnectionSlot,
}

impl LoadGuard {
    pub(crate) fn new(connection_count: Arc<AtomicUsize>, entry_point: &EntryPoint) -> Self {
        connection_count.fetch_add(1, Ordering::Relaxed);
        Self {
            connection_count,
            _entry_point_guard: entry_point.connections.increment_scoped(),
            _slot: entry_point.limit.occupy(),
        }
    }
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.connection_count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Timeout for workers to complete a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1);
