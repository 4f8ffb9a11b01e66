//! hot path
//!
//! The record of a request or TCP connection in flight. It is kept in its task's timer, so the
//! clock's list of timers is also the list of a worker's work.

use std::cell::{Cell, OnceCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Instant, SystemTime};

use exchange::{Body, Exchange};
use http::{Method, StatusCode};
use routing::Route;
use smallvec::SmallVec;
use telemetry::memory_charge::MemoryAccount;
use telemetry::saturation::{InFlightRequest, ServiceLoad, ShedCause, WORK_BYTES};

use crate::flow_control::INITIAL_WINDOW;

/// Counts toward its service's load as long as it lives.
pub(crate) struct Work {
    pub(crate) load: Arc<ServiceLoad>,
    pub(crate) started_at: Instant,
    /// Set once the response has started.
    pub(crate) status: Cell<Option<StatusCode>>,
    /// The endpoint ID of the server of its latest attempt.
    pub(crate) server_id: Cell<Option<u64>>,
    pub(crate) is_aborted: Cell<bool>,
    has_own_client_socket: bool,
    has_own_upstream_socket: Cell<bool>,
    /// Whether a receiver has refused data in the current poll.
    has_backpressure: Cell<bool>,
    /// What it counts for because of backpressure: in buffers, and in sockets.
    stalled_bytes: Cell<Option<(u32, u32)>>,
    /// The size of its request head, if that is large.
    head_bytes: u32,
    /// What the client of a stream may send while nothing reads its body.
    unread_upload_bytes: Cell<u32>,
    /// Bytes that it has read from its own sockets, and the receive buffer of the last of those.
    read_bytes: Cell<u64>,
    receive_buffer_bytes: Cell<u32>,
    account: OnceCell<Arc<MemoryAccount>>,
    /// `None` for TCP, and for routers whose requests are not recorded.
    description: Option<Description>,
}

/// A copy, because a slice of the request would keep its read buffer alive.
struct Description {
    client: IpAddr,
    method: Method,
    router: Arc<str>,
    host_and_path: SmallVec<u8, 96>,
    host_length: usize,
}

impl Work {
    /// Allocates: once.
    #[inline]
    pub(crate) fn new(
        load: &Arc<ServiceLoad>,
        started_at: Instant,
        has_own_client_socket: bool,
    ) -> Rc<Self> {
        load.add(1, 1 + u8::from(has_own_client_socket));
        Rc::new(Self {
            load: Arc::clone(load),
            started_at,
            status: Cell::new(None),
            server_id: Cell::new(None),
            is_aborted: Cell::new(false),
            has_own_client_socket,
            has_own_upstream_socket: Cell::new(true),
            has_backpressure: Cell::new(false),
            stalled_bytes: Cell::new(None),
            head_bytes: 0,
            unread_upload_bytes: Cell::new(0),
            read_bytes: Cell::new(0),
            receive_buffer_bytes: Cell::new(0),
            account: OnceCell::new(),
            description: None,
        })
    }

    #[inline]
    pub(crate) fn record_request(&mut self, route: &Route, exchange: &Exchange, head_bytes: u32) {
        let request = &exchange.request;
        if !self.has_own_client_socket
            && let Body::Stream(body) = &request.body
        {
            self.record_unread_upload(body.remaining());
        }
        let head_bytes = head_bytes.saturating_add(request.headers.len() as u32 * FIELD_BYTES);
        if u64::from(head_bytes) > WORK_BYTES / 2 {
            // It is held as received, and as sent.
            self.head_bytes = head_bytes.saturating_mul(2);
            self.load.buffer_bytes.fetch_add(self.head_bytes.into(), Relaxed);
        }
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
        description.host_and_path.extend_from_slice_copy(host);
        description.host_and_path.extend_from_slice_copy(truncate(request.path().as_bytes()));
    }

    #[inline]
    pub(crate) fn record_shared_upstream(&self) {
        if self.has_own_upstream_socket.replace(false) {
            self.load.subtract(0, 1);
        }
    }

    /// Notes how much of a stream's body may wait for its reader. `None` is an unknown length.
    #[inline]
    pub(crate) fn record_unread_upload(&self, bytes: Option<u64>) {
        let bytes = bytes.unwrap_or(u64::MAX).min(INITIAL_WINDOW.into());
        let previous = u64::from(self.unread_upload_bytes.replace(bytes as u32));
        if bytes != previous {
            self.load.buffer_bytes.fetch_add(bytes.wrapping_sub(previous), Relaxed);
        }
    }

    #[inline]
    pub(crate) fn record_backpressure(&self) {
        self.has_backpressure.set(true);
    }

    /// Now and then, calls `inspect_source` for the size of the source's receive buffer.
    #[inline]
    pub(crate) fn record_read(&self, bytes: usize, inspect_source: impl FnOnce() -> usize) {
        let before = self.read_bytes.get();
        let total = before + bytes as u64;
        self.read_bytes.set(total);
        // The kernel doubles a buffer quickly at first.
        let interval = (before + 1).next_power_of_two().clamp(WORK_BYTES, INSPECTION_INTERVAL_MAX);
        if total / interval > before / interval {
            self.receive_buffer_bytes.set(inspect_source() as u32);
        }
    }

    #[inline]
    pub(crate) fn end_poll(&self) {
        if self.has_backpressure.get() || self.stalled_bytes.get().is_some() {
            self.update_stall(self.has_backpressure.take());
        }
    }

    /// Under backpressure, every buffer between the sender and the receiver fills.
    #[inline(never)]
    fn update_stall(&self, is_stalled: bool) {
        let next = is_stalled
            .then(|| (STALLED_CHUNK_BYTES, self.receive_buffer_bytes.get() + STALLED_SOCKET_BYTES));
        let previous = self.stalled_bytes.replace(next);
        if previous == next {
            return;
        }
        if let Some((buffer_bytes, socket_bytes)) = next {
            self.load.buffer_bytes.fetch_add(buffer_bytes.into(), Relaxed);
            self.load.socket_capacity.fetch_add(socket_bytes.into(), Relaxed);
        }
        if let Some((buffer_bytes, socket_bytes)) = previous {
            self.load.buffer_bytes.fetch_sub(buffer_bytes.into(), Relaxed);
            self.load.socket_capacity.fetch_sub(socket_bytes.into(), Relaxed);
        }
    }

    pub(crate) fn account(&self) -> Arc<MemoryAccount> {
        Arc::clone(self.account.get_or_init(|| MemoryAccount::new(&self.load)))
    }

    pub(crate) fn has_buffered(&self) -> bool {
        self.account.get().is_some()
    }

    /// Returns what an abort would free.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let (buffer_bytes, socket_capacity) = self.stalled_bytes.get().unwrap_or_default();
        let socket_bytes = u64::from(socket_capacity)
            .saturating_mul(self.load.socket_bytes.load(Relaxed))
            / self.load.socket_capacity.load(Relaxed).max(1);
        let charged_bytes = self.account.get().map_or(0, |account| account.bytes());
        WORK_BYTES
            + u64::from(self.head_bytes)
            + u64::from(buffer_bytes + self.unread_upload_bytes.get())
            + socket_bytes
            + charged_bytes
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
            server_id: self.server_id.get(),
            status: self.status.get().map(|status| status.as_u16()),
        })
    }
}

impl Drop for Work {
    #[inline]
    fn drop(&mut self) {
        let descriptors =
            u8::from(self.has_own_client_socket) + u8::from(self.has_own_upstream_socket.get());
        self.load.subtract(1, descriptors);
        self.record_unread_upload(Some(0));
        if self.head_bytes > 0 || self.stalled_bytes.get().is_some() {
            self.load.buffer_bytes.fetch_sub(self.head_bytes.into(), Relaxed);
            self.update_stall(false);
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

/// A header beyond its text.
const FIELD_BYTES: u32 = 40;
/// A chunk that waits, and its TLS record.
const STALLED_CHUNK_BYTES: u32 = 32 << 10;
/// Unsent and unacknowledged data.
const STALLED_SOCKET_BYTES: u32 = 256 << 10;
const INSPECTION_INTERVAL_MAX: u64 = 512 << 10;
/// More than the request log shows, so that its redaction sees where the text was cut.
const TEXT_BYTES_MAX: usize = 264;
const METHOD_LENGTH_MAX: usize = 20;
