//! hot path
//!
//! The QUIC endpoint task of one socket. Each turn receives pending datagrams, lets connections
//! process them, and then lets each ready connection transmit once.

mod accept;

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use codec::http3::Http3ErrorCode;
use foldhash::{HashMap, HashMapExt};
use quinn_proto::{
    Connection, ConnectionHandle, DatagramEvent, EcnCodepoint, Endpoint as Protocol, Event,
    Transmit, VarInt,
};
use quinn_udp::RecvMeta;
use tls::quic::QuicTokenKeys;

use super::connection_id::SteeringIdGenerator;
use super::liveness_probe::LivenessProbe;
use super::ready_list::{QuicConnection, ReadyList};
use super::small_packets::{self, SMALL_PACKET_BYTES_MAX, SmallPackets};
use super::socket::{ReceivedDatagram, Socket};
use super::socket_group::{ShutdownState, SocketJob};
use super::timers::TimerQueue;
use super::transport_parameters;
use super::upgrade_forwarding::{ForwardReceiver, ForwardSender};
use crate::http3::Session;
use crate::listener::EntryPoint;
use crate::observe::certificate_rejection_log::log_quic_failure;
use crate::scheduler;
use crate::tick_loop::thread_cpu_time;
use crate::worker::Worker;
use crate::worker_pool::LoadGuard;

/// Transmits per connection and turn.
const TRANSMITS_PER_TURN: usize = 4;
/// Receive calls per turn, before the new work runs.
const RECEIVES_PER_TURN: usize = 4;
/// Requests started per turn before in-flight ones run. The rest wait as datagrams, in a hundredth
/// of the memory. A busy worker thus keeps its requests in the CPU cache and needs fewer upstream
/// connections.
const REQUESTS_PER_TURN: usize = 32;

/// A socket and its connections.
struct Endpoint {
    worker: Rc<Worker>,
    entry_point: Arc<EntryPoint>,
    socket: Socket,
    port: u16,
    quic: Protocol,
    token_keys: QuicTokenKeys,
    connections: HashMap<ConnectionHandle, ConnectionEntry>,
    /// Number of connections still in the handshake.
    handshake_count: usize,
    ready_list: Rc<ReadyList>,
    timers: TimerQueue,
    is_accepting: bool,
    generation: u8,
    /// Forwards packets to the previous owner of the socket.
    predecessor_sender: Option<ForwardSender>,
    /// Receives packets from the successor that now reads the socket.
    successor_receiver: Option<ForwardReceiver>,
    /// Datagrams in `send_buffer` that did not fit in the send buffer.
    blocked_transmit: Option<Transmit>,
    send_buffer: Vec<u8>,
    /// Buffer for responses to datagrams that belong to no connection.
    response_buffer: Vec<u8>,
    receive_queue: VecDeque<ReceivedDatagram>,
    /// The connection that received the last datagrams. Its events are not handled yet.
    pending_connection: Option<ConnectionHandle>,
    /// Requests started in this turn.
    started_request_count: usize,
    small_packets: SmallPackets,
}

/// The endpoint's state for one connection.
struct ConnectionEntry {
    transport: Rc<QuicConnection>,
    /// The client address during the handshake.
    peer: SocketAddr,
    state: State,
    /// The deadline registered in the timer queue.
    scheduled_deadline: Option<Instant>,
    /// Liveness probe, so that shutdown does not wait for a dead client.
    probe: Option<LivenessProbe>,
    /// It sends nothing until then, so that its small responses share a packet.
    paused_until: Option<Instant>,
}

enum State {
    /// Holds the handshake deadline.
    Handshake(Instant),
    Open {
        session: Rc<Session>,
        _guard: LoadGuard,
    },
    /// Only QUIC's closing state remains.
    Closed,
}

/// Serves a socket until its entry point is closed and no socket of its group has connections.
pub(crate) async fn serve(job: SocketJob, worker: Rc<Worker>) -> io::Result<()> {
    let SocketJob {
        socket,
        group,
        entry_point,
        id_generator,
        token_keys,
        mut stop_signal,
        active_guard: busy,
    } = job;
    let mut endpoint =
        Endpoint::new(Socket::new(socket)?, entry_point, id_generator, token_keys, worker)?;
    endpoint.predecessor_sender = group.open_forward_sender(id_generator.socket_index);
    {
        let mut stopped = pin!(stop_signal.changed());
        poll_fn(|context| {
            let stopped = stopped.as_mut().poll(context).map(|_| ());
            if stopped.is_pending() {
                endpoint.poll(context);
            }
            stopped
        })
        .await;
    }
    endpoint.begin_shutdown();
    drop(stop_signal);
    let (mut shutdown, mut busy) = (group.subscribe_shutdown(), Some(busy));
    let mut finished = pin!(group.wait_drained());
    loop {
        let ShutdownState { is_handed_over, is_aborted } = *shutdown.borrow_and_update();
        if !is_handed_over {
            endpoint.successor_receiver = None;
        } else if endpoint.successor_receiver.is_none() {
            endpoint.successor_receiver = group.open_forward_receiver(id_generator.socket_index);
        }
        if is_aborted {
            endpoint.cancel_requests();
        }
        let mut changed = pin!(shutdown.changed());
        let is_finished = poll_fn(|context| {
            endpoint.poll(context);
            if endpoint.connections.is_empty() {
                busy = None;
            }
            // The sockets close together. Until then, new clients are refused rather than ignored.
            match finished.as_mut().poll(context) {
                Poll::Ready(()) => Poll::Ready(true),
                Poll::Pending => changed.as_mut().poll(context).map(|_| false),
            }
        });
        if is_finished.await {
            return Ok(());
        }
    }
}

impl Endpoint {
    fn new(
        socket: Socket,
        entry_point: Arc<EntryPoint>,
        ids: SteeringIdGenerator,
        token_keys: QuicTokenKeys,
        worker: Rc<Worker>,
    ) -> io::Result<Self> {
        let config = Arc::new(transport_parameters::endpoint_config(ids, &token_keys));
        let initial_keys = tls::quic::initial_keys_config().map_err(io::Error::other)?;
        let server = transport_parameters::server_config(
            &entry_point.settings.load(),
            &token_keys,
            initial_keys,
        );
        let quic = Protocol::new(config, Some(Arc::new(server)), !socket.may_fragment(), None);
        Ok(Self {
            worker,
            entry_point,
            port: socket.local_address()?.port(),
            socket,
            quic,
            token_keys,
            connections: HashMap::new(),
            handshake_count: 0,
            ready_list: Rc::default(),
            timers: TimerQueue::new(),
            is_accepting: true,
            generation: ids.generation,
            predecessor_sender: None,
            successor_receiver: None,
            blocked_transmit: None,
            send_buffer: Vec::new(),
            response_buffer: Vec::new(),
            receive_queue: VecDeque::new(),
            pending_connection: None,
            started_request_count: 0,
            small_packets: SmallPackets::new(Instant::now(), thread_cpu_time()),
        })
    }

    /// Runs one turn.
    fn poll(&mut self, context: &mut Context<'_>) {
        self.ready_list.register_waker(context.waker());
        let now = Instant::now();
        self.transmit_ready_connections(now, context);
        let has_received = self.receive(now, context);
        while let Poll::Ready((at, connection)) = self.timers.poll_expired(now, context) {
            let entry = self.connections.get_mut(&connection);
            if let Some(entry) = entry.filter(|entry| entry.scheduled_deadline == Some(at)) {
                entry.scheduled_deadline = None;
                entry.transport.with_quic(|quic| quic.handle_timeout(Instant::now()));
                entry.transport.wake();
            }
        }
        // Let new requests run first, so that their responses share packets with QUIC's own frames.
        if has_received {
            context.waker().wake_by_ref();
        }
    }

    /// Shuts down all connections gracefully and accepts no new ones.
    fn begin_shutdown(&mut self) {
        self.is_accepting = false;
        let now = Instant::now();
        for entry in self.connections.values_mut() {
            if let State::Open { session, .. } = &entry.state {
                session.request_shutdown();
                entry.probe = Some(LivenessProbe::send(&entry.transport, now));
            }
            entry.transport.wake();
        }
    }

    /// Cancels all requests. Each connection closes once its client is notified.
    fn cancel_requests(&self) {
        for entry in self.connections.values() {
            if let State::Open { session, .. } = &entry.state {
                session.cancel_requests();
            }
        }
    }

    /// Receives pending datagrams until enough requests have started. Returns `true` if there were
    /// any.
    fn receive(&mut self, now: Instant, context: &mut Context<'_>) -> bool {
        let (mut has_received, mut receive_calls) = (false, 0);
        self.started_request_count = 0;
        while self.started_request_count < REQUESTS_PER_TURN {
            let Some(ReceivedDatagram { meta, datagram }) = self.receive_queue.pop_front() else {
                receive_calls += 1;
                if receive_calls > RECEIVES_PER_TURN || self.poll_receive(context).is_pending() {
                    break;
                }
                continue;
            };
            has_received = true;
            match &self.predecessor_sender {
                Some(channel) if self.is_other_generation(&datagram) => {
                    channel.forward(&meta, &datagram)
                }
                _ => self.handle_datagram(datagram, &meta, now),
            }
        }
        self.switch_connection(None, now);
        has_received
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let polled = match &mut self.successor_receiver {
            Some(channel) => channel.poll_receive(context, &mut self.receive_queue),
            None => self.socket.poll_receive(context, &mut self.receive_queue),
        };
        // For example, an ICMP error for an earlier send.
        polled.map(|it| {
            it.unwrap_or_else(|error| tracing::trace!(%error, "failed to receive datagrams"))
        })
    }

    /// Records which connection got a datagram, and processes the previous one's events if it
    /// differs.
    fn switch_connection(&mut self, connection: Option<ConnectionHandle>, now: Instant) {
        let previous = std::mem::replace(&mut self.pending_connection, connection);
        if let Some(previous) = previous.filter(|it| Some(*it) != connection) {
            self.process_events(previous, now);
        }
    }

    fn is_other_generation(&self, datagram: &[u8]) -> bool {
        SteeringIdGenerator::packet_generation(datagram)
            .is_some_and(|generation| generation != self.generation)
    }

    fn handle_datagram(&mut self, datagram: BytesMut, meta: &RecvMeta, now: Instant) {
        let ecn = meta.ecn.and_then(|mark| EcnCodepoint::from_bits(mark as u8));
        self.response_buffer.clear();
        let response = &mut self.response_buffer;
        match self.quic.handle(now, meta.addr, meta.dst_ip, ecn, datagram, response) {
            None => {}
            Some(DatagramEvent::Response(transmit)) => self.send_stateless_response(&transmit),
            Some(DatagramEvent::NewConnection(incoming)) => self.accept(incoming, now),
            Some(DatagramEvent::ConnectionEvent(connection, event)) => {
                let Some(entry) = self.connections.get(&connection) else { return };
                entry.transport.with_quic(|quic| quic.handle_event(event));
                entry.transport.wake();
                self.switch_connection(Some(connection), now);
            }
        }
    }

    /// Sends a stateless response, best effort.
    fn send_stateless_response(&self, transmit: &Transmit) {
        self.socket.send(transmit, &self.response_buffer);
    }

    /// Processes a connection's pending events.
    fn process_events(&mut self, connection: ConnectionHandle, now: Instant) {
        let Some(entry) = self.connections.get_mut(&connection) else { return };
        let transport = Rc::clone(&entry.transport);
        loop {
            if let Some(event) = transport.with_quic(Connection::poll_endpoint_events) {
                if let Some(response) = self.quic.handle_event(connection, event) {
                    transport.with_quic(|quic| quic.handle_event(response));
                }
                continue;
            }
            match transport.with_quic(Connection::poll) {
                None => break,
                Some(Event::Connected) if matches!(entry.state, State::Handshake(_)) => {
                    self.handshake_count -= 1;
                    // A handshake takes no slot, because its address may be forged.
                    if !self.entry_point.limit.admits_connection() {
                        let code = VarInt::from_u32(Http3ErrorCode::ExcessiveLoad as u32);
                        transport.with_quic(|quic| quic.close(now, code, Bytes::new()));
                        entry.state = State::Closed;
                        continue;
                    }
                    let guard = self.worker.track_connection(&self.entry_point);
                    let (worker, entry_point) = (&self.worker, &self.entry_point);
                    let session =
                        Session::new(worker, entry_point, &transport, entry.peer, self.port);
                    if let Some(session) = session.as_ref().filter(|_| !self.is_accepting) {
                        session.request_shutdown();
                    }
                    entry.state = match session {
                        Some(session) => State::Open { session, _guard: guard },
                        None => State::Closed,
                    };
                }
                Some(Event::Stream(event)) => {
                    if let State::Open { session, .. } = &entry.state {
                        self.started_request_count += session.handle_event(event);
                    }
                }
                Some(Event::ConnectionLost { reason }) => {
                    let peer = transport.with_quic(|quic| quic.remote_address());
                    tracing::debug!(%peer, %reason, "quic connection closed");
                    log_quic_failure(peer, &reason);
                    self.handshake_count -= usize::from(entry.close());
                }
                Some(_) => {}
            }
        }
        let should_close = match &entry.state {
            State::Handshake(end) => *end <= now,
            State::Open { session, .. } => {
                session.update_windows(now);
                session.drive_shutdown(now)
            }
            State::Closed => false,
        };
        let is_open = matches!(entry.state, State::Open { .. });
        let probe = entry.probe.as_mut().filter(|_| is_open);
        let is_dead = probe.is_some_and(|probe| probe.check_timed_out(&transport, now));
        if should_close || is_dead {
            if is_dead || matches!(entry.state, State::Handshake(_)) {
                transport.with_quic(|quic| quic.close(now, VarInt::from_u32(0), Bytes::new()));
            }
            self.handshake_count -= usize::from(entry.close());
        }
        if transport.with_quic(|quic| quic.is_drained()) {
            self.connections.remove(&connection);
        }
    }

    /// Lets all ready connections transmit until the send buffer is full.
    fn transmit_ready_connections(&mut self, now: Instant, context: &mut Context<'_>) {
        if let Some(transmit) = self.blocked_transmit.take() {
            let is_writable = self.socket.poll_writable(context).is_ready();
            if !is_writable || !self.socket.send(&transmit, &self.send_buffer) {
                self.blocked_transmit = Some(transmit);
                // Polling registers the waker for writability.
                let _ = self.socket.poll_writable(context);
                return;
            }
        }
        for _ in 0..self.ready_list.len() {
            let Some(connection) = self.ready_list.pop() else { break };
            self.transmit_connection(connection, now);
            if self.blocked_transmit.is_some() || scheduler::poll_yield(context).is_pending() {
                break;
            }
        }
        if self.ready_list.len() > 0 {
            context.waker().wake_by_ref();
        }
    }

    fn transmit_connection(&mut self, connection: ConnectionHandle, now: Instant) {
        let Some(entry) = self.connections.get_mut(&connection) else { return };
        let transport = Rc::clone(&entry.transport);
        transport.begin_turn();
        entry.paused_until.take_if(|end| *end <= now);
        if entry.paused_until.is_some() {
            return self.schedule_timer(connection);
        }
        self.process_events(connection, now);
        let mut sent_bytes = 0;
        for turn in 1.. {
            self.send_buffer.clear();
            let (max_segments, out) = (self.socket.max_gso_segments(), &mut self.send_buffer);
            let Some(transmit) =
                transport.with_quic(|quic| quic.poll_transmit(now, max_segments, out))
            else {
                break;
            };
            if !self.socket.send(&transmit, &self.send_buffer) {
                self.blocked_transmit = Some(transmit);
                transport.wake();
                return;
            }
            if turn == TRANSMITS_PER_TURN {
                transport.wake();
                return;
            }
            sent_bytes += transmit.size;
        }
        if (1..=SMALL_PACKET_BYTES_MAX).contains(&sent_bytes)
            && self.small_packets.record(now, thread_cpu_time)
            && let Some(entry) = self.connections.get_mut(&connection)
        {
            entry.pause_if_busy(now);
        }
        self.schedule_timer(connection);
    }

    /// Schedules a connection's next timer.
    fn schedule_timer(&mut self, connection: ConnectionHandle) {
        let Some(entry) = self.connections.get_mut(&connection) else { return };
        let state_deadline = match &entry.state {
            State::Handshake(end) => Some(*end),
            State::Open { session, .. } => session.next_check_at(),
            State::Closed => None,
        };
        let is_open = matches!(entry.state, State::Open { .. });
        let probe = entry.probe.as_ref().filter(|_| is_open).map(|probe| probe.deadline);
        let deadlines =
            [state_deadline, probe, entry.transport.with_quic(Connection::poll_timeout)];
        // Nothing else can be done before a pause ends.
        let next = entry.paused_until.or_else(|| deadlines.into_iter().flatten().min());
        if let Some(next) = next.filter(|next| entry.scheduled_deadline.is_none_or(|at| *next < at))
        {
            self.timers.add(next, connection);
            entry.scheduled_deadline = Some(next);
        }
    }
}

impl ConnectionEntry {
    /// Pauses the connection if more responses are likely to be ready soon.
    fn pause_if_busy(&mut self, now: Instant) {
        if let State::Open { session, .. } = &self.state
            && session.awaits_responses(small_packets::OPEN_REQUESTS_MIN)
        {
            self.paused_until = Some(now + small_packets::PAUSE);
        }
    }

    /// Marks the connection as closed and aborts its streams. Returns `true` if it was still in the
    /// handshake.
    fn close(&mut self) -> bool {
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Handshake(_) => true,
            State::Open { session, .. } => {
                session.abort_streams();
                false
            }
            State::Closed => false,
        }
    }
}
