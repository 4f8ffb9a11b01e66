//! The state that a worker's connections share. It knows no client protocol.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use arc_swap::cache::Cache;
use exchange::SubrequestClient;
use http::HeaderValue;
use routing::RoutingSnapshot;
use telemetry::RequestObserver;

use crate::coarse_clock::CoarseClock;
use crate::future_pool::RunnerPools;
use crate::handshake_queue::HandshakeQueue;
use crate::header_pool::HeaderListPool;
use crate::listener::EntryPoint;
use crate::multiplexed::flood::AbuseCounters;
use crate::net::{BodyCopies, PipePool};
use crate::observe::{FailureLog, Observers};
use crate::overload::blame::Blame;
use crate::scheduler::{Scheduler, TimeShare};
use crate::upstream::pool::ConnectionPool;
use crate::upstream::server_watch::ServerWatches;
use crate::worker_pool::{LoadGuard, WorkerPool};

/// The state that all connections of a worker share.
pub(crate) struct Worker {
    /// Zero-based index.
    pub(crate) index: usize,
    pub(crate) clock: Rc<CoarseClock>,
    pub(crate) scheduler: Rc<Scheduler>,
    /// Shared by all connections until their handshakes end, so that a burst cannot delay requests.
    pub(crate) handshake_share: Rc<TimeShare>,
    pub(crate) handshake_queue: HandshakeQueue,
    pub(crate) connection_pool: Rc<ConnectionPool>,
    pub(crate) server_watches: ServerWatches,
    pub(crate) header_pool: Rc<HeaderListPool>,
    pub(crate) pipes: Rc<PipePool>,
    pub(crate) body_copies: BodyCopies,
    pub(crate) runners: RunnerPools,
    pub(crate) hostname: HeaderValue,
    pub(crate) observers: Rc<Observers>,
    /// Number of in-flight background requests.
    pub(crate) background_request_count: Rc<Cell<usize>>,
    /// The state of the generator that samples visits.
    pub(crate) visit_random: Cell<u64>,
    /// Who causes a shortage of descriptors, and the tick in which that was decided.
    pub(crate) descriptor_blame: Cell<Option<(Instant, Blame)>>,
    pub(crate) workers: Arc<WorkerPool>,
    snapshot: RefCell<Cache<Arc<ArcSwap<RoutingSnapshot>>, Arc<RoutingSnapshot>>>,
    subrequest_client: Rc<dyn SubrequestClient>,
    unobserved_subrequest_client: Rc<dyn SubrequestClient>,
}

impl Worker {
    /// `new_client` creates the client for middlewares; `true` asks for one that is not observed.
    pub(crate) fn new(
        index: usize,
        workers: Arc<WorkerPool>,
        observers: Vec<Box<dyn RequestObserver + Send>>,
        new_client: fn(Weak<Self>, bool) -> Rc<dyn SubrequestClient>,
    ) -> Rc<Self> {
        let (clock, header_pool) = (Rc::new(CoarseClock::new()), Rc::<HeaderListPool>::default());
        let observers = Observers::new(Rc::clone(&clock), Rc::clone(&header_pool), observers);
        let snapshot = RefCell::new(Cache::new(Arc::clone(&workers.snapshot)));
        Rc::new_cyclic(|this: &Weak<Self>| {
            let client = |is_unobserved| new_client(Weak::clone(this), is_unobserved);
            let scheduler = Scheduler::new(Rc::clone(&clock));
            let handshake_share = scheduler.new_infrastructure_share();
            Self {
                index,
                handshake_queue: HandshakeQueue::new(
                    Rc::clone(&handshake_share),
                    workers.worker_count(),
                ),
                handshake_share,
                scheduler,
                clock,

                connection_pool: Rc::new(ConnectionPool::new(workers.idle_directory.clone())),
                server_watches: ServerWatches::default(),
                header_pool,
                pipes: Rc::default(),
                body_copies: BodyCopies::default(),
                runners: RunnerPools::default(),
                hostname: hostname(),
                observers: Rc::new(observers),
                background_request_count: Rc::default(),
                visit_random: Cell::new(fastrand::u64(..) | 1),
                descriptor_blame: Cell::new(None),
                workers,
                snapshot,
                subrequest_client: client(false),
                unobserved_subrequest_client: client(true),
            }
        })
    }

    /// Returns the active configuration.
    pub(crate) fn snapshot(&self) -> Arc<RoutingSnapshot> {
        Arc::clone(self.snapshot.borrow_mut().load())
    }

    /// Returns the active configuration, unless it is still `known`.
    pub(crate) fn snapshot_after(&self, known: &RoutingSnapshot) -> Option<Arc<RoutingSnapshot>> {
        let mut cache = self.snapshot.borrow_mut();
        let active = cache.load();
        (!std::ptr::eq(&**active, known)).then(|| Arc::clone(active))
    }

    /// How many workers there are.
    pub(crate) fn worker_count(&self) -> usize {
        self.workers.worker_count()
    }

    /// Returns the HTTP/2 abuse protection counters.
    pub(crate) fn http2_counters(&self) -> &AbuseCounters {
        &self.workers.http2_counters
    }

    /// Returns the HTTP/3 abuse protection counters.
    pub(crate) fn http3_counters(&self) -> &AbuseCounters {
        &self.workers.http3_counters
    }

    /// Returns the log of upstream failures.
    pub(crate) fn failure_log(&self) -> &FailureLog {
        &self.workers.failure_log
    }

    /// Returns the subrequest handle for middlewares.
    pub(crate) fn subrequest_client(&self) -> Rc<dyn SubrequestClient> {
        Rc::clone(&self.subrequest_client)
    }

    /// As [`Self::subrequest_client`], for requests that are not observed.
    pub(crate) fn unobserved_subrequest_client(&self) -> Rc<dyn SubrequestClient> {
        Rc::clone(&self.unobserved_subrequest_client)
    }

    /// Returns `true` if connections must close after their current request.
    pub(crate) fn is_draining(&self) -> bool {
        self.workers.is_draining()
    }

    /// Counts a session of an entry point as one of this worker's connections.
    pub(crate) fn track_connection(&self, entry_point: &EntryPoint) -> LoadGuard {
        self.workers.track_connection(self.index, entry_point)
    }
}

/// Returns the machine's hostname, for `X-Forwarded-Server`.
pub(crate) fn hostname() -> HeaderValue {
    HeaderValue::from_bytes(rustix::system::uname().nodename().to_bytes())
        .unwrap_or(HeaderValue::from_static("localhost"))
}
