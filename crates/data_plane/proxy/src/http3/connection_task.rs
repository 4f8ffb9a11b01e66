//! hot path
//!
//! An HTTP/3 client connection: starts requests, enforces limits and shuts down gracefully.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::exchange::{ClientAuthState, ClientConnectionInfo, TlsInfo};
use bytes::Bytes;
use codec::ResponsePriority;
use codec::http3::{Http3ErrorCode, Http3ProtocolError, Http3RequestPart};
use codec::{FieldLimits, FieldSection, ParseLimits, StreamError};
use foldhash::{HashMap, HashMapExt};
use quinn_proto::{Dir, StreamEvent, StreamId};
use tls::quic::QuicHandshakeData;

use super::control::ControlStreams;
use super::receive_window::ReceiveWindow;
use super::send_queue::SendQueue;
use super::spill::SpillTask;
use super::stream::{ReadOutcome, Stream, code_to_varint};
use crate::entry_point_settings::EntryPointSettings;
use crate::future_pool::RunnerPool;
use crate::listener::EntryPoint;
use crate::multiplexed;
use crate::multiplexed::flood::{AbuseCounters, LeakyBucket, increment};
use crate::multiplexed::{OpenStreams, StreamJob};
use crate::quic::ready_list::QuicConnection;
use crate::scheduler::TimeShare;
use crate::worker::Worker;

/// Timeout for the client's SETTINGS.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum delay between the first and the final GOAWAY.
const GOAWAY_DELAY_MIN: Duration = Duration::from_millis(20);
/// The highest possible request stream ID (RFC 9114, 5.2).
const REQUEST_STREAM_ID_MAX: u64 = (1 << 62) - 4;

/// The state that all streams of a connection share.
pub(crate) struct Session {
    pub(super) runners: Rc<RunnerPool<StreamJob<Self>>>,
    pub(super) time_share: Rc<TimeShare>,
    pub(super) worker: Rc<Worker>,
    pub(super) connection: Rc<ClientConnectionInfo>,
    pub(super) settings: Arc<EntryPointSettings>,
    pub(super) trusts_peer: bool,
    pub(super) transport: Rc<QuicConnection>,
    pub(super) open_streams: OpenStreams,
    pub(super) streams: RefCell<HashMap<StreamId, Stream>>,
    pub(super) control_streams: RefCell<ControlStreams>,
    started_at: Instant,
    overhead_frame_bucket: RefCell<LeakyBucket>,
    /// Bytes buffered for incomplete heads.
    buffered_head_bytes: Cell<usize>,
    /// Requests with an incomplete head, and when they arrived.
    incomplete_heads: RefCell<VecDeque<(StreamId, Instant)>>,
    pub(super) receive_window: RefCell<ReceiveWindow>,
    pub(super) spill_task: RefCell<SpillTask>,
    pub(super) send_queue: RefCell<SendQueue>,
    /// The stream ID after the last started request.
    pub(super) next_request_id: Cell<u64>,
    goaway_state: Cell<GoAwayState>,
    /// The error with which the connection must close immediately.
    close_error: Cell<Option<Http3ErrorCode>>,
    is_shutdown_requested: Cell<bool>,
    /// GOAWAY is due, so that the receive window can return to the budget. The client then closes
    /// the connection, because it may not have read all the responses that it has acknowledged.
    pub(super) is_retiring: Cell<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GoAwayState {
    None,
    /// The first GOAWAY was sent and should have arrived by this time.
    Announced(Instant),
    /// The final GOAWAY was sent.
    Final,
}

impl Session {
    /// Starts a session after the handshake. `peer` is the validated client address, and `port` is
    /// the socket's port.
    pub(crate) fn new(
        worker: &Rc<Worker>,
        entry_point: &EntryPoint,
        transport: &Rc<QuicConnection>,
        peer: SocketAddr,
        port: u16,
    ) -> Option<Rc<Self>> {
        let handshake = transport.with_quic(|quic| quic.crypto_session().handshake_data())?;
        let QuicHandshakeData { session, options_name, policy_id } = *handshake.downcast().ok()?;
        let tls = TlsInfo {
            server_name: session.server_name,
            options_name,
            version: session.version,
            cipher: session.cipher,
            peer_certificates: session.peer_certificates,
            client_subject: session.client_subject,
            client_auth: ClientAuthState::new(policy_id),
        };
        let settings = entry_point.settings.load_full();
        let local = transport.with_quic(|quic| quic.local_ip());
        let local = (local.unwrap_or(settings.address.ip()), port).into();
        let now = worker.clock.now();
        let mut info =
            ClientConnectionInfo::new(peer, local, Arc::clone(&settings.name), Some(tls));
        info.own_proxies = settings.own_proxies();
        let session = Rc::new(Self {
            runners: worker.runners.for_job(),
            time_share: worker.scheduler.new_share(),
            connection: Rc::new(info),
            trusts_peer: settings.http.forwarded.trusts(peer.ip()),
            worker: Rc::clone(worker),
            settings,
            transport: Rc::clone(transport),
            open_streams: OpenStreams::new(now),
            streams: RefCell::new(HashMap::new()),
            control_streams: RefCell::new(ControlStreams::new()),
            started_at: now,
            overhead_frame_bucket: RefCell::new(LeakyBucket::for_overhead_frames(now)),
            buffered_head_bytes: Cell::new(0),
            incomplete_heads: RefCell::default(),
            receive_window: RefCell::default(),
            spill_task: RefCell::default(),
            send_queue: RefCell::default(),
            next_request_id: Cell::new(0),
            goaway_state: Cell::new(GoAwayState::None),
            close_error: Cell::new(None),
            is_shutdown_requested: Cell::new(false),
            is_retiring: Cell::new(false),
        });
        session.send_settings();
        Some(session)
    }

    pub(super) fn abuse_counters(&self) -> &AbuseCounters {
        self.worker.http3_counters()
    }

    /// Closes the connection with an error.
    pub(super) fn close_with_error(&self, code: Http3ErrorCode) {
        if self.close_error.get().is_none() {
            self.close_error.set(Some(code));
            self.transport.wake();
        }
    }

    /// Counts a frame that made no progress.
    pub(super) fn record_overhead_frame(&self) {
        if !self.overhead_frame_bucket.borrow_mut().try_add(self.worker.clock.now()) {
            increment(&self.abuse_counters().frame_floods);
            self.close_with_error(Http3ErrorCode::ExcessiveLoad);
        }
    }

    /// Requests a graceful shutdown.
    pub(crate) fn request_shutdown(&self) {
        self.is_shutdown_requested.set(true);
    }

    /// Cancels all requests. The connection closes once the client is notified.
    pub(crate) fn cancel_requests(&self) {
        self.request_shutdown();
        self.transport.with_quic(|quic| {
            for (id, stream) in &mut *self.streams.borrow_mut() {
                stream.reset(*id, quic, Http3ErrorCode::RequestCancelled, StreamError::Reset);
            }
        });
        self.transport.wake();
    }

    /// Aborts all streams because the connection is lost.
    pub(crate) fn abort_streams(&self) {
        self.streams.borrow_mut().values_mut().for_each(|stream| stream.abort(StreamError::Gone));
        self.spill_task.borrow().wake();
    }

    /// Handles a stream event. Returns the number of requests started.
    pub(crate) fn handle_event(self: &Rc<Self>, event: StreamEvent) -> usize {
        let previous_id = self.next_request_id.get();
        self.dispatch_event(event);
        // Request stream IDs are multiples of four.
        usize::try_from((self.next_request_id.get() - previous_id) / 4).unwrap_or_default()
    }

    fn dispatch_event(self: &Rc<Self>, event: StreamEvent) {
        match event {
            StreamEvent::Opened { dir } => {
                while let Some(id) = self.transport.with_quic(|quic| quic.streams().accept(dir)) {
                    match dir {
                        Dir::Bi if !self.accepts_requests() => {
                            self.streams.borrow_mut().insert(id, Stream::default());
                            self.reset_request(id, Http3ErrorCode::RequestRejected);
                        }
                        Dir::Bi => {
                            self.streams.borrow_mut().insert(id, Stream::default());
                            self.read_head(id);
                            self.start_head_timeout(id);
                        }
                        Dir::Uni => self.accept_uni_stream(id),
                    }
                }
                self.raise_stream_limit();
            }
            StreamEvent::Readable { id } if id.dir() == Dir::Uni => self.read_uni_stream(id),
            StreamEvent::Readable { id } => self.on_readable(id),
            // QUIC reports the most recently blocked stream first, so its order is of no use.
            StreamEvent::Writable { .. } => self.send_queue.borrow_mut().has_room = true,
            StreamEvent::Stopped { id, error_code } => {
                if self.control_streams.borrow().is_local(id) {
                    return self.close_with_error(Http3ErrorCode::ClosedCriticalStream);
                }
                // The client cannot open a replacement stream until this one is reset (RFC 9000,
                // 3.5).
                let _ = self.transport.with_quic(|quic| quic.send_stream(id).reset(error_code));
                self.with_stream(id, |stream, _| stream.abort(StreamError::Gone));
                self.remove_if_finished(id);
            }
            StreamEvent::Finished { .. } | StreamEvent::Available { .. } => {}
        }
    }

    /// Starts the timeout for an incomplete request head.
    fn start_head_timeout(&self, id: StreamId) {
        let is_waiting = || self.streams.borrow().get(&id).is_some_and(|it| !it.is_head_read);
        if self.settings.read_timeout.is_some() && is_waiting() {
            self.incomplete_heads.borrow_mut().push_back((id, self.worker.clock.now()));
        }
    }

    /// Raises the concurrent stream limit for a client that uses its current one.
    fn raise_stream_limit(&self) {
        let (open, max) =
            (self.streams.borrow().len() as u64, self.settings.http.http2.concurrent_streams_max);
        self.transport.with_quic(|quic| {
            let allowed = quic.max_concurrent_streams(Dir::Bi);
            if allowed < max.into() && open >= allowed / 2 {
                let raised = u32::try_from(allowed * 2).unwrap_or(max).min(max);
                quic.set_max_concurrent_streams(Dir::Bi, raised.into());
            }
        });
    }

    /// Returns `true` if at least `count` requests are open, and no upload needs acknowledgments
    /// or credit to continue.
    pub(crate) fn awaits_responses(&self, count: usize) -> bool {
        self.streams.borrow().len() >= count
            && self.receive_window.borrow().stall_check_at.is_none()
    }

    /// Returns `true` until the final GOAWAY.
    pub(super) fn accepts_requests(&self) -> bool {
        self.goaway_state.get() != GoAwayState::Final
    }

    /// Records that a request's handler is done.
    pub(super) fn end_request(&self, id: StreamId) {
        self.with_stream(id, |stream, quic| stream.close(id, quic));
        self.remove_if_finished(id);
        self.transport.wake();
    }

    /// Calls `action` with a stream, if it still exists.
    pub(super) fn with_stream<T>(
        &self,
        id: StreamId,
        action: impl FnOnce(&mut Stream, &mut quinn_proto::Connection) -> T,
    ) -> Option<T> {
        let mut streams = self.streams.borrow_mut();
        let stream = streams.get_mut(&id)?;
        Some(self.transport.with_quic(|quic| action(stream, quic)))
    }

    /// Removes a closed stream once QUIC has all its bytes.
    pub(super) fn remove_if_finished(&self, id: StreamId) {
        let mut streams = self.streams.borrow_mut();
        if streams.get(&id).is_some_and(Stream::is_finished) {
            streams.remove(&id);
        }
    }

    /// Handles new data or a reset on a request stream.
    fn on_readable(self: &Rc<Self>, id: StreamId) {
        let is_head_read = self.with_stream(id, |stream, quic| {
            if stream.is_head_read && matches!(quic.recv_stream(id).received_reset(), Ok(Some(_))) {
                stream.abort(StreamError::Gone);
            }
            stream.wake_reader();
            self.receive_window.borrow_mut().watch_for_stalls(self.worker.clock.now());
            stream.is_head_read
        });
        if is_head_read == Some(false) {
            self.read_head(id);
        }
    }

    pub(super) fn field_limits(&self) -> FieldLimits {
        FieldLimits {
            max_bytes: self.settings.http.head_bytes_max,
            max_count: ParseLimits::default().field_count,
        }
    }

    /// Reads a request head and starts the request once it is complete.
    fn read_head(self: &Rc<Self>, id: StreamId) {
        let limits = self.field_limits();
        let outcome = self.with_stream(id, |stream, quic| {
            let buffered_before = stream.buffered_head_bytes();
            let recycled = || self.worker.header_pool.take();
            let outcome =
                stream.read_part(id, quic, limits, recycled, || self.record_overhead_frame());
            self.buffered_head_bytes.set(
                self.buffered_head_bytes.get() + stream.buffered_head_bytes() - buffered_before,
            );
            let end_stream = matches!(outcome, ReadOutcome::Part(Http3RequestPart::Head(_)))
                && stream.mark_head_read(id, quic);
            (outcome, end_stream)
        });
        match outcome {
            Some((ReadOutcome::Part(Http3RequestPart::Head(fields)), end_stream)) => {
                self.start_request(id, fields, end_stream)
            }
            Some((ReadOutcome::Nothing, _)) => {
                let buffered_max = limits.max_bytes.saturating_mul(BUFFERED_HEADS_MAX);
                if self.buffered_head_bytes.get()
                    > buffered_max.saturating_add(HEAD_BUFFER_ALLOWANCE)
                {
                    increment(&self.abuse_counters().protocol_errors);
                    self.close_with_error(Http3ErrorCode::ExcessiveLoad);
                }
            }
            Some((ReadOutcome::Fault(Http3ProtocolError::Connection(code)), _)) => {
                increment(&self.abuse_counters().protocol_errors);
                self.close_with_error(code);
            }
            Some((ReadOutcome::Fault(Http3ProtocolError::Stream(code)), _)) => {
                increment(&self.abuse_counters().malformed_requests);
                self.reset_request(id, code);
            }
            // The decoder yields nothing else before a head.
            Some(_) => self.reset_request(id, Http3ErrorCode::RequestCancelled),
            None => {}
        }
    }

    /// Resets a request that has not started.
    fn reset_request(&self, id: StreamId, code: Http3ErrorCode) {
        self.with_stream(id, |stream, quic| stream.reset(id, quic, code, StreamError::Reset));
        if let Some(stream) = self.streams.borrow_mut().remove(&id) {
            self.buffered_head_bytes
                .set(self.buffered_head_bytes.get() - stream.buffered_head_bytes());
        }
        self.transport.wake();
        multiplexed::record_aborted_stream(self);
    }

    fn start_request(self: &Rc<Self>, id: StreamId, fields: FieldSection, end_stream: bool) {
        let request_id = u64::from(id);
        if !self.accepts_requests() {
            return self.reset_request(id, Http3ErrorCode::RequestRejected);
        }
        self.next_request_id.set(self.next_request_id.get().max(request_id + 4));
        let early = self.control_streams.borrow_mut().take_priority(request_id);
        let send_state = self.send_queue.borrow().new_send_state(&fields.headers, early);
        self.with_stream(id, |stream, _| stream.send_state = send_state);
        if !end_stream {
            self.receive_window.borrow_mut().watch_for_stalls(self.worker.clock.now());
        }
        multiplexed::start_stream(self, id, fields, end_stream);
    }

    /// Sets the send priority of a response.
    pub(super) fn set_priority(&self, id: StreamId, priority: ResponsePriority) {
        self.with_stream(id, |stream, _| stream.send_state.priority = priority);
    }

    /// Runs timeouts and shutdown steps that are due. Returns `true` if the connection is closed.
    pub(crate) fn drive_shutdown(&self, now: Instant) -> bool {
        if self.open_streams.is_flooded() && self.close_error.get().is_none() {
            increment(&self.abuse_counters().stream_floods);
            self.close_error.set(Some(Http3ErrorCode::ExcessiveLoad));
        }
        if !self.control_streams.borrow().has_settings()
            && self.started_at + SETTINGS_TIMEOUT <= now
        {
            self.close_error.set(Some(Http3ErrorCode::MissingSettings));
        }
        self.reset_timed_out_heads(now);
        if let Some(code) = self.close_error.get() {
            let peer = self.connection.peer;
            tracing::debug!(%peer, ?code, "ended an http/3 connection");
            return self.close(code, now);
        }
        if self.worker.is_draining()
            || self.connection.is_revoked()
            || self.open_streams.should_shut_down(&self.settings.http, None, now)
        {
            self.request_shutdown();
        }
        match self.goaway_state.get() {
            GoAwayState::None => {
                if self.is_shutdown_requested.get() || self.is_retiring.get() {
                    self.open_streams.mark_goaway_sent(now);
                    self.send_goaway(REQUEST_STREAM_ID_MAX);
                    let time = self.transport.with_quic(|quic| quic.rtt()) * 2;
                    self.goaway_state.set(GoAwayState::Announced(now + time.max(GOAWAY_DELAY_MIN)));
                }
                false
            }
            GoAwayState::Announced(final_goaway_at) => {
                if final_goaway_at <= now {
                    self.send_goaway(self.next_request_id.get());
                    self.goaway_state.set(GoAwayState::Final);
                    self.release_unused_credit();
                }
                false
            }
            // CONNECTION_CLOSE would overtake undelivered data. One stream is the control stream.
            GoAwayState::Final => {
                let is_delivered =
                    self.transport.with_quic(|quic| quic.streams().send_streams() <= 1);
                is_delivered
                    && self.is_shutdown_requested.get()
                    && self.open_streams.is_idle()
                    && self.close(Http3ErrorCode::NoError, now)
            }
        }
    }

    fn close(&self, code: Http3ErrorCode, now: Instant) -> bool {
        self.transport.with_quic(|quic| quic.close(now, code_to_varint(code), Bytes::new()));
        true
    }

    /// Resets requests whose head has timed out.
    fn reset_timed_out_heads(&self, now: Instant) {
        while let Some((id, _)) = self.next_head_deadline().filter(|(_, end)| *end <= now) {
            self.reset_request(id, Http3ErrorCode::RequestIncomplete);
        }
    }

    /// Returns the oldest request with an incomplete head, and its deadline.
    fn next_head_deadline(&self) -> Option<(StreamId, Instant)> {
        let timeout = self.settings.read_timeout?;
        let mut waiting = self.incomplete_heads.borrow_mut();
        let streams = self.streams.borrow();
        while let Some((id, since)) = waiting.front() {
            if streams.get(id).is_some_and(|stream| !stream.is_head_read) {
                return Some((*id, *since + timeout));
            }
            waiting.pop_front();
        }
        None
    }

    /// Returns when the next check is due.
    pub(crate) fn next_check_at(&self) -> Option<Instant> {
        let settings_deadline = (!self.control_streams.borrow().has_settings())
            .then(|| self.started_at + SETTINGS_TIMEOUT);
        let goaway_deadline = match self.goaway_state.get() {
            GoAwayState::None => self.open_streams.next_check_at(&self.settings.http, None),
            GoAwayState::Announced(final_goaway_at) => Some(final_goaway_at),
            GoAwayState::Final => None,
        };
        let head = self.next_head_deadline().map(|(_, end)| end);
        [settings_deadline, goaway_deadline, head, self.receive_window.borrow().stall_check_at]
            .into_iter()
            .flatten()
            .min()
    }
}

/// Incomplete heads may use as much memory as this many maximum-size heads, plus
/// `HEAD_BUFFER_ALLOWANCE`.
const BUFFERED_HEADS_MAX: usize = 4;
const HEAD_BUFFER_ALLOWANCE: usize = 1 << 20;
