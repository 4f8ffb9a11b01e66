//! hot path
//!
//! A series: one worker's counters for one label set.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::metrics::buckets::BucketBounds;
use crate::metrics::counter::LocalCounter;

/// The kind of object that a series belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Scope {
    /// `primary_name` is the entry point.
    EntryPoint,
    /// `primary_name` is the entry point, `secondary_name` a middleware that responded there.
    Middleware,
    /// `primary_name` is the router, `secondary_name` its service.
    Router,
    /// `primary_name` is the service.
    Service,
    /// `primary_name` is the service, `secondary_name` the URL of one of its servers.
    Server,
}

impl Scope {
    pub(super) const COUNT: usize = Self::Server as usize + 1;
}

/// The names shared by all series of one object.
#[derive(Debug)]
pub(super) struct SeriesIdentity {
    pub(super) scope: Scope,
    pub(super) primary_name: Arc<str>,
    pub(super) secondary_name: Arc<str>,
    /// Set once the object is removed and its series are no longer read.
    is_retired: AtomicBool,
}

/// One series of one worker.
pub(super) struct Series {
    pub(super) identity: Arc<SeriesIdentity>,
    pub(super) counts: Counts,
}

/// The counters of a series.
pub(super) enum Counts {
    /// Exchanges by status, method and protocol.
    Exchanges { labels: PackedLabels, exchanges: ExchangeCounters },
    /// Exchanges by status, method, protocol and header labels.
    Headers { labels: PackedLabels, values: Box<[Arc<str>]>, count: LocalCounter },
    /// Exchanges over TLS, by version and cipher suite.
    Tls { version: &'static str, cipher: &'static str, count: LocalCounter },
    /// Retry attempts.
    Retries(LocalCounter),
    /// Locally generated responses, by reason.
    Reason { reason: Arc<str>, count: LocalCounter },
    /// Exchanges without further labels.
    Plain(ExchangeCounters),
}

/// Count, duration histogram and byte totals of exchanges.
pub(super) struct ExchangeCounters {
    pub(super) buckets: Box<[LocalCounter]>,
    pub(super) duration_nanos: LocalCounter,
    pub(super) request_bytes: LocalCounter,
    pub(super) response_bytes: LocalCounter,
}

/// Duration of an exchange, with its bucket index.
#[derive(Clone, Copy)]
pub(super) struct BucketedDuration {
    nanoseconds: u64,
    bucket: usize,
}

/// Status, method and protocol packed into one integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct PackedLabels(u32);

impl SeriesIdentity {
    pub(super) fn new(scope: Scope, primary_name: Arc<str>, secondary_name: Arc<str>) -> Self {
        Self { scope, primary_name, secondary_name, is_retired: AtomicBool::new(false) }
    }

    /// Returns the configuration objects that the series belong to. Removing any of them evicts the
    /// series.
    pub(super) fn owners(&self) -> Vec<SeriesOwner> {
        let (first, second) = (Arc::clone(&self.primary_name), Arc::clone(&self.secondary_name));
        match self.scope {
            Scope::EntryPoint => vec![SeriesOwner::EntryPoint(first)],
            // Built-in stages, such as `fastcgi@internal`, are in no configuration.
            Scope::Middleware if second.ends_with("@internal") => {
                vec![SeriesOwner::EntryPoint(first)]
            }
            Scope::Middleware => {
                vec![SeriesOwner::EntryPoint(first), SeriesOwner::Middleware(second)]
            }
            // The service of a parent router or a closed router is a placeholder that never exists.
            Scope::Router
                if second.strip_suffix("-muxer") == Some(&*first)
                    || second.ends_with("@internal") =>
            {
                vec![SeriesOwner::Router(first)]
            }
            Scope::Router => vec![SeriesOwner::Router(first), SeriesOwner::Service(second)],
            Scope::Service => vec![SeriesOwner::Service(first)],
            Scope::Server => {
                vec![SeriesOwner::Service(Arc::clone(&first)), SeriesOwner::Server(first, second)]
            }
        }
    }

    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }
}

impl Counts {
    /// Returns the number of events counted.
    pub(super) fn total(&self) -> u64 {
        match self {
            Self::Exchanges { exchanges, .. } | Self::Plain(exchanges) => {
                exchanges.buckets.iter().map(LocalCounter::value).sum()
            }
            Self::Headers { count, .. }
            | Self::Tls { count, .. }
            | Self::Retries(count)
            | Self::Reason { count, .. } => count.value(),
        }
    }

    pub(super) fn exchanges(&self) -> Option<&ExchangeCounters> {
        match self {
            Self::Exchanges { exchanges, .. } | Self::Plain(exchanges) => Some(exchanges),
            Self::Headers { .. } | Self::Tls { .. } | Self::Retries(_) | Self::Reason { .. } => {
                None
            }
        }
    }

    /// Counts an exchange.
    pub(super) fn record(&self, time: BucketedDuration, bytes: (u64, u64)) {
        match self {
            Self::Exchanges { exchanges, .. } | Self::Plain(exchanges) => {
                exchanges.record(time, bytes)
            }
            Self::Headers { count, .. }
            | Self::Tls { count, .. }
            | Self::Retries(count)
            | Self::Reason { count, .. } => count.add(1),
        }
    }
}

impl ExchangeCounters {
    pub(super) fn new(bounds: &BucketBounds) -> Self {
        Self {
            buckets: (0..bounds.bucket_count()).map(|_| LocalCounter::default()).collect(),
            duration_nanos: LocalCounter::default(),
            request_bytes: LocalCounter::default(),
            response_bytes: LocalCounter::default(),
        }
    }

    pub(super) fn record(&self, time: BucketedDuration, bytes: (u64, u64)) {
        if let Some(count) = self.buckets.get(time.bucket) {
            count.add(1);
        }
        self.duration_nanos.add(time.nanoseconds);
        self.request_bytes.add(bytes.0);
        self.response_bytes.add(bytes.1);
    }
}

impl BucketedDuration {
    pub(super) fn new(duration: Duration, bounds: &BucketBounds) -> Self {
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self { nanoseconds, bucket: bounds.bucket_index(duration) }
    }
}

impl PackedLabels {
    pub(super) fn new(code: u16, method: u8, protocol: u8) -> Self {
        Self(u32::from(code) | u32::from(method) << 16 | u32::from(protocol) << 24)
    }

    pub(super) fn code(self) -> u16 {
        self.0 as u16
    }

    pub(super) fn method(self) -> u8 {
        (self.0 >> 16) as u8
    }

    pub(super) fn protocol(self) -> u8 {
        (self.0 >> 24) as u8
    }
}

/// A configuration object that series belong to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SeriesOwner {
    EntryPoint(Arc<str>),
    Router(Arc<str>),
    Middleware(Arc<str>),
    Service(Arc<str>),
    /// A service's server, by its URL.
    Server(Arc<str>, Arc<str>),
}
