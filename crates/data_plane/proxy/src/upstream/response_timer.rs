//! hot path
//!
//! Times the wait for a response head: `responseHeaderTimeout`, and the check for a silent host.
//!
//! A slow application still has a kernel that acknowledges the request, and a host without power
//! does not. So a request that waits asks the local kernel, at growing intervals. A fast response
//! costs no system call.

use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use balance::reachability::{
    DeliveryCheck, DeliveryWatch, ServerEvent, ServerState, WaitingRequest,
};
use exchange::{ProxyError, Request};
use telemetry::ReasonCode;

use crate::coarse_clock::DeadlineTimer;
use crate::net::{KeepAliveGuard, KeepAlivePace, Socket};
use crate::upstream::attempt::{Attempt, Reroute};
use crate::upstream::balancer_feedback::record_wait;
use crate::upstream::close_evidence::{self, CloseEvidence};

const FIRST_CHECK: Duration = routing::ReportedWait::FIRST_CHECK;

/// The connection that a request was sent on.
pub(super) trait SentOn {
    /// Calls `inspect`, unless the socket is closed.
    fn with_socket(&self, inspect: &mut dyn FnMut(&Socket));

    /// Returns `true` if the connection has carried another request.
    fn is_reused(&self) -> bool;

    /// Returns the kernel's account of the connection, where there is one.
    fn delivery(&self) -> Option<system::TcpDelivery> {
        let mut delivery = None;
        self.with_socket(&mut |socket| delivery = system::tcp_delivery(socket.tcp()).ok());
        delivery
    }

    /// Keeps further requests off a multiplexed connection.
    fn retire(&self) {}
}

/// The timer of one request.
pub(super) struct ResponseTimer<'a> {
    attempt: &'a Attempt<'a>,
    request: &'a Request,
    timer: &'a DeadlineTimer,
    connection: &'a dyn SentOn,
    /// When the kernel had the whole request.
    sent_at: Option<Instant>,
    /// Times the checks until then, while `timer` belongs to the request body.
    upload_timer: Option<Rc<DeadlineTimer>>,
    /// The request waits for its client, so `leasttime` must not count it as unanswered.
    is_waiting_for_client: bool,
    watch: DeliveryWatch,
    /// Probes a suspect host while the request waits for its response.
    fast_keep_alive: Option<KeepAliveGuard>,
    /// Set from the first check on.
    checks: Option<Box<Checks>>,
}

/// When a slow request next checks its delivery and its lateness, if at all.
struct Checks {
    delivery_at: Option<Instant>,
    lateness_at: Option<Instant>,
}

impl<'a> ResponseTimer<'a> {
    #[inline]
    pub(super) fn new(
        attempt: &'a Attempt<'a>,
        request: &'a Request,
        timer: &'a DeadlineTimer,
        connection: &'a dyn SentOn,
    ) -> Self {
        Self {
            attempt,
            request,
            timer,
            connection,
            sent_at: None,
            upload_timer: None,
            is_waiting_for_client: false,
            watch: DeliveryWatch::default(),
            fast_keep_alive: None,
            checks: None,
        }
    }

    /// Starts the timer once the request is sent. Later calls have no effect.
    #[inline]
    pub(super) fn start(&mut self) {
        if self.sent_at.is_none() {
            let now = self.attempt.worker.clock.now();
            let timeout = self.attempt.balancer.transport.response_header_timeout;
            self.sent_at = Some(now);
            self.set_waiting_for_client(false);
            self.timer.set(Some(now + timeout.map_or(FIRST_CHECK, |it| it.min(FIRST_CHECK))));
        }
    }

    pub(super) fn is_started(&self) -> bool {
        self.sent_at.is_some()
    }

    /// Resolves when the wait must end.
    #[inline]
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<ProxyError> {
        let Attempt { downstream, balancer, .. } = self.attempt;
        if let Poll::Ready(reason) = downstream.poll_abort(context) {
            return Poll::Ready(ProxyError::after_sending(reason));
        }
        let Some(sent_at) = self.sent_at else {
            if let Err(failure) = self.check_upload(context) {
                return Poll::Ready(failure);
            }
            return downstream
                .poll_body_timeout(&balancer.transport, context)
                .map(ProxyError::after_sending);
        };
        while self.timer.poll_expired(context) {
            if let Err(failure) = self.on_expiry(sent_at) {
                return Poll::Ready(failure);
            }
        }
        Poll::Pending
    }

    /// Records how a lost connection has ended.
    #[cold]
    pub(super) fn note_close(&self, failure: &ProxyError) {
        let Attempt { worker, history, progress, .. } = self.attempt;
        let was_pooled = self.connection.is_reused();
        if !failure.is_connection_lost() {
            return;
        }
        if !failure.is_abandoned {
            let waited = self.sent_at.map(|it| worker.clock.now() - it).unwrap_or_default();
            let is_stale = was_pooled
                && close_evidence::has_closed_promptly(self.connection.delivery(), waited);
            progress.close.set(CloseEvidence { is_stale, was_new: !was_pooled, is_unread: false });
        } else if was_pooled && history.may_duplicate() {
            progress.close.set(CloseEvidence::FORGOTTEN);
        }
    }

    #[inline(never)]
    fn check_upload(&mut self, context: &mut Context<'_>) -> Result<(), ProxyError> {
        if self.attempt.balancer.pool.needs_response_times() {
            self.set_waiting_for_client(self.attempt.downstream.is_awaiting_upload());
        }
        let clock = &self.attempt.worker.clock;
        let timer = Rc::clone(self.upload_timer.get_or_insert_with(|| {
            let timer = clock.new_timer();
            timer.set(Some(clock.now() + FIRST_CHECK));
            timer
        }));
        while timer.poll_expired(context) {
            timer.set(self.check_delivery(None)?.map(|it| clock.now() + it));
        }
        Ok(())
    }

    /// Suspends or resumes the wait that `RequestTracker` has begun.
    #[inline]
    fn set_waiting_for_client(&mut self, is_waiting: bool) {
        if std::mem::replace(&mut self.is_waiting_for_client, is_waiting) != is_waiting {
            let load = &self.attempt.server.endpoint.load;
            match is_waiting {
                true => load.end_wait(),
                false => load.begin_wait(self.attempt.worker.clock.coarse_now()),
            }
        }
    }

    #[cold]
    fn on_expiry(&mut self, sent_at: Instant) -> Result<(), ProxyError> {
        let now = self.attempt.worker.clock.now();
        let deadline =
            self.attempt.balancer.transport.response_header_timeout.map(|it| sent_at + it);
        if self.timer.is_aborted() || deadline.is_some_and(|deadline| deadline <= now) {
            return Err(ProxyError::after_sending(ReasonCode::ResponseHeaderTimeout));
        }
        let mut checks = self.checks.take().unwrap_or_else(|| {
            Box::new(Checks {
                delivery_at: Some(now),
                lateness_at: self.attempt.progress.is_judged.then_some(now),
            })
        });
        if checks.delivery_at.is_some_and(|due| due <= now) {
            checks.delivery_at = self.check_delivery(Some(now - sent_at))?.map(|it| now + it);
        }
        if checks.lateness_at.is_some_and(|due| due <= now) {
            checks.lateness_at =
                record_wait(self.attempt, self.request, sent_at, now).map(|it| now + it);
        }
        self.timer
            .set([checks.delivery_at, checks.lateness_at, deadline].into_iter().flatten().min());
        self.checks = Some(checks);
        Ok(())
    }

    /// Returns the time until the next check, if one is needed.
    fn check_delivery(&mut self, waited: Option<Duration>) -> Result<Option<Duration>, ProxyError> {
        let endpoint = &self.attempt.server.endpoint;
        if endpoint.socket_path.is_some() {
            return Ok(None);
        }
        let now = CoarseInstant::from_instant(Instant::now());
        let state = endpoint.state(now);
        let request = WaitingRequest {
            waited,
            has_peers: self.attempt.has_peers(),
            is_server_in_doubt: state != ServerState::Reachable || !endpoint.health.is_up(now),
        };
        let Some(delivery) = self.connection.delivery() else {
            // Without the kernel's account, only the probes of other requests tell.
            if state == ServerState::Silent {
                self.connection.retire();
                self.leave_silent_server(DeliveryCheck::default())?;
            }
            return Ok(request.check_interval());
        };
        let probe_passed_at = || endpoint.health.reachability.machine().probe_passed_at();
        let check = self.watch.check(request, &delivery, probe_passed_at, now);
        if !delivery.is_unacknowledged {
            self.pace_keep_alive(request);
        }
        if check.has_become_late {
            self.report_silence(now);
        }
        if check.is_late {
            self.leave_silent_server(check)?;
            self.leave_dropped_connection(check)?;
        }
        Ok(check.next_check)
    }

    fn report_silence(&self, now: CoarseInstant) {
        let Attempt { server, connections, balancer, .. } = self.attempt;
        self.attempt.suspect_server();
        if self.is_established() {
            server.endpoint.health.reachability.record(ServerEvent::ConnectionSilent, now);
            connections.close_idle_to(server, &balancer.transport);
        }
        self.connection.retire();
    }

    /// Fails if the request is better off on another server.
    fn leave_silent_server(&self, check: DeliveryCheck) -> Result<(), ProxyError> {
        let Some(reroute) = self.find_reroute() else { return Ok(()) };
        let is_lost = self.is_established() || self.attempt.is_server_gone();
        if self.attempt.history.may_duplicate() {
            self.attempt.history.reroute.set(Some(reroute));
        } else if !is_lost || !check.is_expired || self.has_explicit_timeout() {
            return Ok(());
        }
        Err(self.abandon(ReasonCode::UpstreamUnresponsive, "the host does not acknowledge data"))
    }

    /// Fails if the request is better off on another connection.
    fn leave_dropped_connection(&self, check: DeliveryCheck) -> Result<(), ProxyError> {
        let history = self.attempt.history;
        if check.is_stale && history.may_duplicate() && self.connection.is_reused() {
            let detail = "a pooled connection stopped acknowledging data";
            return Err(self.abandon(ReasonCode::UpstreamResetBeforeHeaders, detail));
        }
        let has_worked = self.is_established() || self.watch.has_seen_acknowledgment();
        if !has_worked || self.has_explicit_timeout() {
            return Ok(());
        }
        if check.is_dropped {
            let detail = "the connection stopped acknowledging data, although new ones work";
            return Err(self.abandon(ReasonCode::UpstreamUnresponsive, detail));
        }
        if check.needs_probe {
            self.attempt.probe_server();
        }
        Ok(())
    }

    fn abandon(&self, reason: ReasonCode, detail: &str) -> ProxyError {
        // The kernel must not deliver the request when the host returns.
        self.connection.with_socket(&mut Socket::reset_on_close);
        ProxyError::abandoned(reason).with_detail(detail)
    }

    fn find_reroute(&self) -> Option<Reroute> {
        let equivalent =
            || self.attempt.equivalents().next().map(|it| Reroute::Server(it.endpoint.id));
        self.attempt.find_reroute().or_else(equivalent)
    }

    /// Returns `true` if the server has acknowledged data on this connection. A full listen backlog
    /// can drop the data of a new one, although its handshake seemed complete.
    fn is_established(&self) -> bool {
        self.connection.is_reused() || self.fast_keep_alive.is_some()
    }

    fn has_explicit_timeout(&self) -> bool {
        let transport = &self.attempt.balancer.transport;
        transport.response_header_timeout.is_some() || transport.attempt_timeouts.is_some()
    }

    fn pace_keep_alive(&mut self, request: WaitingRequest) {
        let may_end = self.attempt.history.may_duplicate() || !self.has_explicit_timeout();
        let is_fast = request.is_server_in_doubt
            && may_end
            && request.has_peers
            && self.attempt.has_reachable_peer();
        if !is_fast {
            self.fast_keep_alive = None;
        } else if self.fast_keep_alive.is_none() {
            self.connection.with_socket(&mut |socket| {
                self.fast_keep_alive =
                    socket.shared().and_then(|it| it.speed_up_keep_alive(KeepAlivePace::Fast));
            });
        }
    }
}

impl Drop for ResponseTimer<'_> {
    #[inline]
    fn drop(&mut self) {
        // The response uses the same timer.
        if self.sent_at.is_some() {
            self.timer.extend(None);
        }
        if let Some(timer) = self.upload_timer.take() {
            self.set_waiting_for_client(false);
            self.attempt.worker.clock.recycle_timer(timer);
        }
    }
}
