//! hot path
//!
//! The record of a request or TCP connection in flight. It is kept in its task's timer, so the
//! clock's list of timers is also the list of a worker's work.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Instant, SystemTime};

use exchange::{Body, Exchange};
use header_list::HeaderList;
use http::{Method, StatusCode};
use routing::Route;
use smallvec::SmallVec;
use telemetry::saturation::{InFlightRequest, ServiceLoad, ShedCause};

/// Counts toward its service's load as long as it lives.
pub(crate) struct Work {
    pub(crate) load: Arc<ServiceLoad>,
    pub(crate) started_at: Instant,
    /// Set once the response has started.
    pub(crate) status: Option<StatusCode>,
    pub(crate) is_aborted: bool,
    is_transfer: bool,
    /// `None` for TCP, and for routers whose requests are not recorded.
    description: Option<Description>,
}

/// A copy, because a slice of the request would keep its read buffer alive.
struct Description {
    client: IpAddr,
    method: Method,
    router: Arc<str>,
    host_and_path: SmallVec<[u8; 96]>,
    host_length: usize,
}

impl Work {
    /// Allocates: once.
    #[inline]
    pub(crate) fn new(load: &Arc<ServiceLoad>, started_at: Instant) -> Box<Self> {
        load.in_flight.fetch_add(1, Relaxed);
        Box::new(Self {
            load: Arc::clone(load),
            started_at,
            status: None,
            is_aborted: false,
            is_transfer: false,
            description: None,
        })
    }

    #[inline]
    pub(crate) fn record_request(&mut self, route: &Route, exchange: &Exchange) {
        let request = &exchange.request;
        self.record_body(&request.body, &request.headers);
        if !route.observability.access_logs {
            return;
        }
        let host = truncate(request.authority.name_bytes());
        let description = self.description.insert(Description {
            client: exchange.connection.peer.ip(),
            method: request.method.clone(),
            router: Arc::clone(&route.name),
            host_and_path: SmallVec::new(),
            host_length: host.len(),
        });
        description.host_and_path.extend_from_slice(host);
        description.host_and_path.extend_from_slice(truncate(request.path().as_bytes()));
    }

    /// Counts the work as a transfer if the body can fill buffers.
    #[inline]
    pub(crate) fn record_body(&mut self, body: &Body, headers: &HeaderList) {
        let is_large = match body.length() {
            Some(length) => length > TRANSFER_BYTES_MIN,
            None => !headers.get(http::header::CONTENT_TYPE).is_some_and(|value| {
                let value = value.as_bytes();
                value.starts_with(b"text/event-stream") || value.starts_with(b"application/grpc")
            }),
        };
        if is_large && !std::mem::replace(&mut self.is_transfer, true) {
            self.load.transfers.fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.description.is_some()
    }

    pub(crate) fn describe(&self, now: Instant) -> Option<InFlightRequest> {
        let description = self.description.as_ref()?;
        let (host, path) = description.host_and_path.split_at(description.host_length);
        Some(InFlightRequest {
            age: now.saturating_duration_since(self.started_at),
            client: description.client.to_canonical(),
            method: description.method.as_str().chars().take(METHOD_LENGTH_MAX).collect(),
            host: String::from_utf8_lossy(host).into_owned(),
            path: String::from_utf8_lossy(path).into_owned(),
            router: Arc::clone(&description.router),
            service: Arc::clone(&self.load.name),
            status: self.status.map(|status| status.as_u16()),
        })
    }
}

impl Drop for Work {
    #[inline]
    fn drop(&mut self) {
        self.load.in_flight.fetch_sub(1, Relaxed);
        if self.is_transfer {
            self.load.transfers.fetch_sub(1, Relaxed);
        }
    }
}

#[cold]
pub(crate) fn record_shed(load: &ServiceLoad, cause: ShedCause) {
    load.shed_at.store(util::unix_seconds(SystemTime::now()), Relaxed);
    cause.record();
}

#[inline]
fn truncate(text: &[u8]) -> &[u8] {
    &text[..text.len().min(TEXT_BYTES_MAX)]
}

pub(crate) const TRANSFER_BYTES_MIN: u64 = 128 << 10;
/// More than the request log shows, so that its redaction sees where the text was cut.
const TEXT_BYTES_MAX: usize = 264;
const METHOD_LENGTH_MAX: usize = 20;
