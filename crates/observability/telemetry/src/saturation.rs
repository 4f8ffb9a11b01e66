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
    /// Requests or TCP connections.
    pub in_flight: AtomicUsize,
    /// Those of them with a large body, which hold more buffers.
    pub transfers: AtomicUsize,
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
                in_flight: AtomicUsize::new(0),
                transfers: AtomicUsize::new(0),
                shed_at: AtomicU64::new(0),
                has_metrics: AtomicBool::new(false),
            })
        });
        load.has_metrics.fetch_or(has_metrics, Ordering::Relaxed);
        Arc::clone(load)
    }

    /// Returns the name of the largest among the services that were shed last.
    pub fn last_shed() -> Arc<str> {
        let mut latest = None;
        Self::for_each(|load| {
            let in_flight = load.in_flight.load(Ordering::Relaxed);
            let rank = (load.shed_at.load(Ordering::Relaxed), in_flight);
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
    /// `None` until the response starts.
    pub status: Option<u16>,
}

type ServiceKey = (ServiceProtocol, Arc<str>);

static LOADS: Mutex<BTreeMap<ServiceKey, Arc<ServiceLoad>>> = Mutex::new(BTreeMap::new());
static SHED_COUNTS: [AtomicU64; ShedCause::ALL.len()] = [const { AtomicU64::new(0) }; _];
