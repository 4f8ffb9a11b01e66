//! hot path
//!
//! The request loop of an HTTP/1.1 client connection.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use ::exchange::{Body, BodyError, BodyFrame, ClientConnectionInfo, Response, UpgradedConnection};
use bytes::Bytes;
use codec::{BodyLength, ConnectionHeader, HeadError, HeadReader, ParseLimits, RequestHead};
use header_list::HeaderList;
use http::header::UPGRADE;
use http::{StatusCode, Version};
use util::memory_pressure::MemoryPressure;

use crate::entry_point_settings::EntryPointSettings;
use crate::future_pool::Job;
use crate::http::client_connection_state::{
    ClientContext, ERROR_WRITE_TIMEOUT, LINGER_TIMEOUT, NewConnection,
};
use crate::http::exchange_client::ClientSide;
use crate::http::local_responses::parse_error_text;
use crate::http::serve::{Responder, reject_malformed, serve};
use crate::http1::connection_state::{ClientBody, ClientConnection};
use crate::http1::framing::BodyFraming;
use crate::http1::respond::{self, ConnectionAction, ResponseOptions};
use crate::http2;
use crate::net::ReadSize;
use crate::observe::transfer_stats::TransferStats;
use crate::relay::{RelayOptions, relay};
use crate::upstream::pool::ConnectionLease;
use crate::worker::Worker;
use crate::worker_pool::LoadGuard;

/// Idle time after which a connection frees its buffers.
const BUFFER_RELEASE_DELAY: Duration = Duration::from_secs(2);
/// Maximum unread request body that is discarded to keep the connection alive, as in Go.
const DISCARD_BYTES_MAX: u64 = 256 * 1024;
/// Timeout for discarding a request body after the response is sent. Many clients read the response
/// only afterward.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum idle time while discarding.
const DISCARD_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection stays open after a drain starts, because its next request may be on
/// its way. With the clock's delay, it is less than a second.
const DRAIN_IDLE_WAIT: Duration = Duration::from_millis(900);
/// While memory is short, a larger head must arrive without a pause.
const SMALL_HEAD_BYTES_MAX: usize = 32 << 10;

fn deadline_after(worker: &Worker, timeout: Option<Duration>) -> Option<Instant> {
    timeout.map(|timeout| worker.clock.now() + timeout)
}

/// An HTTP/1.1 client connection.
pub(crate) struct Session {
    worker: Rc<Worker>,
    client: Rc<ClientConnection>,
    connection: Rc<ClientConnectionInfo>,
    settings: Arc<EntryPointSettings>,
    trusts_peer: bool,
    started_at: Instant,
    load_guard: LoadGuard,
}

/// The result of waiting for a request.
enum HeadOutcome {
    Request(Box<RequestHead>),
    Refused(HeadError),
    /// No request has begun before the idle timeout, or soon after a drain started.
    Idle,
    /// The client disconnected, its head was too slow, or the connection was evicted.
    Closed,
}

/// A parsed request, to be run by a runner.
struct RequestJob {
    session: Rc<Session>,
    head: Box<RequestHead>,
    /// The request's 1-based number on the connection.
    request_number: u64,
}

impl Job for RequestJob {
    type Output = ConnectionAction;

    async fn run(self) -> ConnectionAction {
        let Self { session, mut head, request_number } = self;
        let Session { worker, client, settings, .. } = &*session;
        let reply = Reply {
            session: &session,
            options: ResponseOptions::new(&head, settings),
            request_number,
        };
        // Bytes sent before the upgrade could be read as the new protocol by one side and as a
        // request by the other.
        let has_early_bytes = head.has_hop_fields
            && head.body_length.is_empty()
            && !client.socket.borrow().read_buffer.is_empty();
        if has_early_bytes && !head.requests_upgrade {
            // A middleware could complete the offer with `Connection`.
            head.headers.remove(UPGRADE);
        } else if has_early_bytes {
            let record = worker.observers.begin_record(&head, settings);
            client.transfer_stats.reset();
            return reject_malformed(&session.context(), &reply, StatusCode::BAD_REQUEST, record)
                .await;
        }
        let body = session.begin_body(&head);
        match serve(&session.context(), &reply, head, body).await {
            ConnectionAction::KeepAlive if !session.discard_body().await => {
                ConnectionAction::Linger
            }
            ConnectionAction::Close if client.may_have_unread_input().await => {
                session.discard_body().await;
                ConnectionAction::Linger
            }
            action => action,
        }
    }
}

/// The responder for one request.
struct Reply<'a> {
    session: &'a Session,
    options: ResponseOptions,
    request_number: u64,
}

impl Responder for Reply<'_> {
    type End = ConnectionAction;

    fn client(&self) -> ClientSide<'_> {
        ClientSide::Http1(&self.session.client)
    }

    fn transfer_stats(&self) -> &TransferStats {
        &self.session.client.transfer_stats
    }

    async fn send(&self, response: &mut Response, keeps_headers: bool) -> ConnectionAction {
        let Session { worker, client, .. } = self.session;
        let keeps_alive = self.options.keeps_alive
            && self.session.may_keep_alive(self.request_number)
            && client.can_discard_body(DISCARD_BYTES_MAX)
            // An upstream response may still be streaming alongside the upload.
            && (matches!(response.body, Body::Stream(_))
                || client.discard_received_chunks(DISCARD_BYTES_MAX).await);
        let options = ResponseOptions { keeps_alive, keeps_headers, ..self.options };
        client.begin_response();
        respond::send(worker, client, &options, response).await
    }

    fn parse_error_text(status: StatusCode) -> &'static str {
        parse_error_text(status)
    }

    async fn send_parse_error(&self, response: &mut Response) -> ConnectionAction {
        let Session { worker, client, .. } = self.session;
        client.timer.set(deadline_after(worker, Some(ERROR_WRITE_TIMEOUT)));
        respond::send_parse_error(client, response).await;
        ConnectionAction::Linger
    }

    async fn tunnel(
        &self,
        response: &mut Response,
        upgrade: UpgradedConnection,
    ) -> ConnectionAction {
        let ClientConnection { socket, timer, transfer_stats, .. } = &*self.session.client;
        if let Ok(lease) = upgrade.0.downcast::<ConnectionLease>() {
            codec::encode_response(
                &mut socket.borrow_mut().write_buffer,
                self.options.version,
                response.status,
                &response.headers,
                BodyLength::None,
                ConnectionHeader::Upgrade,
            );
            let (server, worker) = (&lease.connection.socket, &self.session.worker);
            let common = (&*worker.clock, &**timer, &worker.pipes);
            let watch = worker.server_watches.watch(&lease.server.endpoint);
            let throttles = self.session.client.bandwidth.take_throttles();
            let options = RelayOptions { throttles, ..RelayOptions::default() };
            let relaying = pin!(relay(socket, server, common, transfer_stats, options));
            if watch.cancel_on_down(relaying).await.is_none() {
                transfer_stats.record_body_error(BodyError::ServerDown);
                server.borrow().stream.reset_on_close();
                return ConnectionAction::Reset;
            }
        }
        ConnectionAction::Drop
    }

    fn finish_disconnected(&self) -> ConnectionAction {
        ConnectionAction::Drop
    }

    fn close_without_response(&self) -> ConnectionAction {
        ConnectionAction::Drop
    }
}

/// Switches to HTTP/2 in a new, smaller task; this future is sized for HTTP/1.1.
fn switch_to_http2(session: Rc<Session>) {
    // No request has started, so the session is not shared.
    let Some(session) = Rc::into_inner(session) else { return };
    let Session { worker, client, connection, settings, trusts_peer, load_guard, .. } = session;
    let Some(client) = Rc::into_inner(client) else { return };
    let (socket, timer) = client.into_parts();
    let connection =
        NewConnection { worker, socket, timer, connection, settings, trusts_peer, load_guard };
    http2::spawn(connection);
}

impl Session {
    /// Takes ownership of a connection.
    pub(crate) fn new(connection: NewConnection) -> Rc<Self> {
        let NewConnection { worker, socket, timer, connection, settings, trusts_peer, load_guard } =
            connection;
        let client = Rc::new(ClientConnection::new(socket, timer));
        let started_at = Instant::now();
        Rc::new(Self { worker, client, connection, settings, trusts_peer, started_at, load_guard })
    }

    /// Serves the connection until it closes or switches to HTTP/2.
    pub(crate) async fn run(self: Rc<Self>) {
        let mut reader = HeadReader::new(self.head_limits());
        let runners = self.worker.runners.for_job::<RequestJob>();
        let mut requests = 0;
        // Checking registers this task, so that an abort wakes it whatever it waits for.
        poll_fn(|context| Poll::Ready(self.client.timer.poll_expired(context))).await;
        loop {
            let head = match self.await_head(&mut reader, requests > 0).await {
                HeadOutcome::Request(head) => head,
                // Prior knowledge (RFC 9113, 3.3). Over TLS the handshake has settled the protocol.
                HeadOutcome::Refused(HeadError::Http2Preface)
                    if requests == 0 && !self.connection.is_tls() =>
                {
                    return switch_to_http2(self);
                }
                // The client would not understand an HTTP/1.1 response (RFC 9113, 3.4).
                HeadOutcome::Refused(HeadError::NotHttp) if requests == 0 => {
                    return self.lingering_close().await;
                }
                HeadOutcome::Refused(error) => {
                    let observers = &self.worker.observers;
                    let record = observers.begin_malformed_record(&self.settings, Version::HTTP_11);
                    self.client.transfer_stats.reset();
                    let reply = Reply {
                        session: &self,
                        options: ResponseOptions::default(),
                        request_number: 0,
                    };
                    // Boxed, so that it does not enlarge every connection future.
                    Box::pin(reject_malformed(&self.context(), &reply, error.status(), record))
                        .await;
                    return self.lingering_close().await;
                }
                // Without `close_notify`, a TLS client whose next request is already on its way
                // sees an error rather than a closed connection, and may not retry.
                HeadOutcome::Idle => return self.close().await,
                HeadOutcome::Closed => return,
            };
            requests += 1;
            let job = RequestJob { session: Rc::clone(&self), head, request_number: requests };
            let runner = runners.assign(job);
            match runners.run(runner).await {
                ConnectionAction::KeepAlive => {}
                ConnectionAction::Close => return self.close().await,
                ConnectionAction::Linger => return self.lingering_close().await,
                ConnectionAction::Reset => return self.reset_on_close(),
                ConnectionAction::Drop => return,
            }
        }
    }

    fn context(&self) -> ClientContext<'_> {
        let Self { worker, connection, settings, trusts_peer, .. } = self;
        ClientContext { worker, connection, settings, trusts_peer: *trusts_peer }
    }

    fn head_limits(&self) -> ParseLimits {
        self.settings.http.head_limits()
    }

    /// Waits for the next request's head.
    async fn await_head(&self, reader: &mut HeadReader, is_idle: bool) -> HeadOutcome {
        let client = &*self.client;
        let mut has_pooled_list = false;
        let idle_deadline = deadline_after(&self.worker, self.settings.http.idle_timeout);
        let mut has_started = !is_idle;
        let mut is_trim_scheduled = false;
        let mut is_draining = false;
        poll_fn(|context| {
            let mut socket = client.socket.borrow_mut();
            loop {
                if !socket.read_buffer.is_empty() {
                    // The parser holds the list while the head is incomplete; an idle connection
                    // has none.
                    let headers = match std::mem::replace(&mut has_pooled_list, true) {
                        true => HeaderList::new(),
                        false => self.worker.header_pool.take(),
                    };
                    client.timer.head_bytes.set(socket.read_buffer.len() as u32);
                    match reader.read_request(&mut socket.read_buffer, headers) {
                        Ok(Some(head)) => return Poll::Ready(HeadOutcome::Request(Box::new(head))),
                        Ok(None) => {}
                        Err(error) => return Poll::Ready(HeadOutcome::Refused(error)),
                    }
                    if !has_started && !socket.read_buffer.is_empty() {
                        has_started = true;
                        client.timer.set(deadline_after(&self.worker, self.settings.read_timeout));
                    }
                }
                match socket.poll_fill(context, ReadSize::Head) {
                    Poll::Ready(Ok(count)) if count > 0 => continue,
                    Poll::Ready(_) => return Poll::Ready(HeadOutcome::Closed),
                    Poll::Pending => {}
                }
                if socket.read_buffer.is_empty()
                    && self.worker.is_draining()
                    && (self.worker.workers.closes_idle_connections()
                        || client.timer.has_used_api.get())
                {
                    if !is_draining {
                        is_draining = true;
                        client.timer.set(deadline_after(&self.worker, Some(DRAIN_IDLE_WAIT)));
                    }
                    let is_expired = client.timer.poll_expired(context);
                    return if is_expired { Poll::Ready(HeadOutcome::Idle) } else { Poll::Pending };
                }
                if has_started {
                    socket.shrink_read_buffer();
                    client.timer.mark_incomplete(self.worker.clock.now());
                    let divisor = if MemoryPressure::AbortRequests.is_reached() { 8 } else { 1 };
                    let is_too_large = socket.read_buffer.len() > SMALL_HEAD_BYTES_MAX / divisor
                        && MemoryPressure::RefuseRequests.is_reached();
                    let is_expired = client.timer.poll_expired(context);
                    return if is_expired || is_too_large || client.timer.is_evicted() {
                        Poll::Ready(HeadOutcome::Closed)
                    } else {
                        Poll::Pending
                    };
                }
                // Idle: free the buffers first, and close the connection later.
                if !is_trim_scheduled {
                    is_trim_scheduled = true;
                    let trim = self.worker.clock.now() + BUFFER_RELEASE_DELAY;
                    client.timer.set(Some(idle_deadline.map_or(trim, |idle| idle.min(trim))));
                    client.timer.mark_idle(self.worker.clock.now());
                }
                if client.timer.is_evicted() {
                    return Poll::Ready(HeadOutcome::Closed);
                }
                if !client.timer.poll_expired(context) {
                    return Poll::Pending;
                }
                if idle_deadline.is_some_and(|idle| idle <= self.worker.clock.now()) {
                    return Poll::Ready(HeadOutcome::Idle);
                }
                socket.release_buffers();
                client.timer.extend(idle_deadline);
                // Checking registers the waker for the new deadline.
                let _ = client.timer.poll_expired(context);
                return Poll::Pending;
            }
        })
        .await
    }

    /// Sets up the request body.
    fn begin_body(&self, head: &RequestHead) -> Body {
        let client = &self.client;
        let framing = BodyFraming::new(head.body_length, &self.head_limits());
        let body = match (&framing, head.body_length) {
            (Some(_), _) => Body::Stream(Box::new(ClientBody::new(Rc::clone(client)))),
            (None, BodyLength::Fixed(_)) => Body::Full(Bytes::new()),
            (None, _) => Body::Empty,
        };
        let timeout = self.settings.read_timeout.filter(|_| framing.is_some());
        client.begin_body(framing, head.expects_continue);
        match timeout {
            None => client.timer.set(None),
            Some(_) => {
                let received = client.transfer_stats.received_bytes();
                client.minimum_rate.start(
                    &client.timer,
                    self.worker.clock.now(),
                    timeout,
                    received,
                );
            }
        }
        body
    }

    fn may_keep_alive(&self, number: u64) -> bool {
        let settings = &self.settings;
        !self.worker.is_draining()
            && !self.connection.is_revoked()
            && !self.client.transfer_stats.is_refused.get()
            && settings.http.keep_alive_requests_max.is_none_or(|max| number < max)
            && settings
                .http
                .keep_alive_time_max
                .is_none_or(|max| self.worker.clock.now().duration_since(self.started_at) < max)
    }

    /// Discards the rest of the request body. Returns `false` on failure.
    async fn discard_body(&self) -> bool {
        // The body may have failed since the response started.
        if !self.client.can_discard_body(DISCARD_BYTES_MAX) {
            return false;
        }
        let end = self.worker.clock.now() + DISCARD_TIMEOUT;
        let mut skipped = 0;
        while self.client.has_unread_body() {
            self.client.timer.set(Some(end.min(self.worker.clock.now() + DISCARD_IDLE_TIMEOUT)));
            match poll_fn(|context| self.client.poll_body(context)).await {
                Some(Ok(BodyFrame::Data(data))) => skipped += data.len() as u64,
                Some(Ok(BodyFrame::Trailers(_))) => {}
                None => break,
                Some(Err(_)) => return false,
            }
            if skipped > DISCARD_BYTES_MAX {
                return false;
            }
        }
        true
    }

    async fn close(&self) {
        self.client.timer.set(Some(self.worker.clock.now() + LINGER_TIMEOUT));
        poll_fn(|context| {
            let shut = self.client.socket.borrow_mut().stream.poll_shutdown(context);
            if shut.is_ready() || self.client.timer.poll_expired(context) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Lingering close: shuts down the write side, then discards input until the client closes.
    async fn lingering_close(&self) {
        self.close().await;
        self.client.timer.set(Some(self.worker.clock.now() + LINGER_TIMEOUT));
        poll_fn(|context| match self.client.socket.borrow_mut().poll_discard(context) {
            Poll::Pending if !self.client.timer.poll_expired(context) => Poll::Pending,
            _ => Poll::Ready(()),
        })
        .await;
    }

    /// Makes the kernel reset the connection when it is closed.
    fn reset_on_close(&self) {
        self.client.socket.borrow().stream.reset_on_close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::future_pool::future_size;

    /// The allocator's next size class would cost every slow client another KiB.
    #[test]
    fn a_request_future_fits_into_4_kib() {
        let size = future_size::<RequestJob>();
        assert!(size <= 4096, "{size} bytes");
    }
}
