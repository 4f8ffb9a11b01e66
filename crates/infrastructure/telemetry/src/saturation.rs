//! Process-wide measures of saturation: work in flight per service, and shed work by cause.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Why work was shed, and which.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShedCause {
    CompressionSkipped,
    IdleConnectionClosed,
    RefusedForMemory,
    RefusedForDescriptors,
    AbortedForMemory,
    HandshakeDropped,
    ConnectionLimit,
}

impl ShedCause {
    pub const ALL: [Self; 7] = [
        Self::CompressionSkipped,
        Self::IdleConnectionClosed,
        Self::RefusedForMemory,
        Self::RefusedForDescriptors,
        Self::AbortedForMemory,
        Self::HandshakeDropped,
        Self::ConnectionLimit,
    ];

    /// Returns the stable label value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::CompressionSkipped => "compression_skipped",
            Self::IdleConnectionClosed => "idle_connection_closed",
            Self::RefusedForMemory => "refused_for_memory",
            Self::RefusedForDescriptors => "refused_for_descriptors",
            Self::AbortedForMemory => "aborted_for_memory",
            Self::HandshakeDropped => "handshake_dropped",
            Self::ConnectionLimit => "connection_limit",
        }
    }

    pub fn record(self) {
        SHED_COUNTS[self as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the count since the process started.
    pub fn total(self) -> u64 {
        SHED_COUNTS[self as usize].load(Ordering::Relaxed)
    }
}

/// The namespace of a service's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceProtocol {
    Http,
    Tcp,
}

/// The work in flight for one service. All its routers share it, also across reloads.
#[derive(Debug)]
pub struct ServiceLoad {
    pub protocol: ServiceProtocol,
    pub name: Arc<str>,
    /// Requests or TCP connections in the low half, and their descriptors in the high one. So a
    /// request needs only one atomic operation at each end.
    counts: AtomicU64,
    /// What they hold in buffers, beyond [`WORK_BYTES`] each.
    pub buffer_bytes: AtomicU64,
    /// The size of the socket buffers that they may have filled.
    pub socket_capacity: AtomicU64,
    /// Their share of the socket buffers that the kernel charges to the memory limit.
    pub socket_bytes: AtomicU64,
    /// The service is refused at this many requests in flight.
    pub request_ceiling: AtomicUsize,
    /// Its descriptors when those began to run short.
    pub descriptors_before: AtomicU64,
    /// When its upstream last responded while descriptors were short, in Unix seconds.
    pub responded_at: AtomicU64,
    /// When work was last refused or aborted, in Unix seconds; 0 for never.
    pub shed_at: AtomicU64,
    /// Whether any of its routers has had metrics enabled.
    pub has_metrics: AtomicBool,
}

impl ServiceLoad {
    /// Returns the load of a service. It takes a lock, so a router keeps the result.
    pub fn for_service(protocol: ServiceProtocol, name: &Arc<str>, has_metrics: bool) -> Arc<Self> {
        let mut loads = LOADS.lock().unwrap_or_else(PoisonError::into_inner);
        let load = loads.entry((protocol, Arc::clone(name))).or_insert_with(|| {
            Arc::new(Self {
                protocol,
                name: Arc::clone(name),
                counts: AtomicU64::new(0),
                buffer_bytes: AtomicU64::new(0),
                socket_capacity: AtomicU64::new(0),
                socket_bytes: AtomicU64::new(0),
                request_ceiling: AtomicUsize::new(usize::MAX),
                descriptors_before: AtomicU64::new(0),
                responded_at: AtomicU64::new(0),
                shed_at: AtomicU64::new(0),
                has_metrics: AtomicBool::new(false),
            })
        });
        load.has_metrics.fetch_or(has_metrics, Ordering::Relaxed);
        Arc::clone(load)
    }

    #[inline]
    pub fn add(&self, requests: u8, descriptors: u8) {
        self.counts.fetch_add(pack(requests, descriptors), Ordering::Relaxed);
    }

    #[inline]
    pub fn subtract(&self, requests: u8, descriptors: u8) {
        self.counts.fetch_sub(pack(requests, descriptors), Ordering::Relaxed);
    }

    /// Counts its requests or TCP connections.
    #[inline]
    pub fn in_flight(&self) -> usize {
        self.counts.load(Ordering::Relaxed) as u32 as usize
    }

    pub fn descriptors(&self) -> u64 {
        self.counts.load(Ordering::Relaxed) >> 32
    }

    pub fn memory_bytes(&self) -> u64 {
        self.in_flight() as u64 * WORK_BYTES
            + self.buffer_bytes.load(Ordering::Relaxed)
            + self.socket_bytes.load(Ordering::Relaxed)
    }

    /// Returns the name of the largest among the services that were shed last.
    pub fn last_shed() -> Arc<str> {
        let mut latest = None;
        Self::for_each(|load| {
            let rank = (load.shed_at.load(Ordering::Relaxed), load.memory_bytes());
            latest = latest.take().max(Some((rank, Arc::clone(&load.name))));
        });
        latest.map(|(_, name)| name).unwrap_or_default()
    }

    /// Visits the services that have had traffic, and forgets those that were removed.
    pub fn for_each(mut visit: impl FnMut(&Arc<Self>)) {
        LOADS.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, load| {
            let is_in_use = Arc::strong_count(load) > 1;
            if is_in_use {
                visit(load);
            }
            is_in_use
        });
    }
}

#[inline]
fn pack(requests: u8, descriptors: u8) -> u64 {
    u64::from(descriptors) << 32 | u64::from(requests)
}

/// What an idle request or TCP connection holds: its task, its heads and the kernel's sockets.
pub const WORK_BYTES: u64 = 20 << 10;

/// A request that has not finished.
#[derive(Clone, Debug)]
pub struct InFlightRequest {
    pub age: Duration,
    pub client: IpAddr,
    pub method: String,
    pub host: String,
    /// The start of the path, without the query.
    pub path: String,
    pub router: Arc<str>,
    pub service: Arc<str>,
    /// The endpoint ID of the server of its latest attempt.
    pub server_id: Option<u64>,
    /// `None` until the response starts.
    pub status: Option<u16>,
}

/// A worker lists this many of a server's requests that wait, and as many that stream.
pub const IN_FLIGHT_LISTED_PER_GROUP: usize = 10;

type ServiceKey = (ServiceProtocol, Arc<str>);

static LOADS: Mutex<BTreeMap<ServiceKey, Arc<ServiceLoad>>> = Mutex::new(BTreeMap::new());
static SHED_COUNTS: [AtomicU64; ShedCause::ALL.len()] = [const { AtomicU64::new(0) }; _];
