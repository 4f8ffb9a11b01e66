//! hot path
//!
//! Load balancer feedback: in-flight requests per server, response times and passive health checks.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use balance::avoidance::{EpisodeNotice, ResponseEvent};
use balance::{CoarseInstant, DrainPhase};
use exchange::{Body, BodyError, BodyFrame, BodyStream, ProxyError, Request, Response};
use routing::{Ejection, FailureStage, InFlightGuard, ServerPool};
use telemetry::{ReasonCode, redact_url};

use crate::coarse_clock::{CoarseClock, TICK};
use crate::upstream::attempt::Attempt;
use crate::upstream::pool::ConnectionLease;
use crate::upstream::recovery_probes;

/// Added to the response time of a failed request.
const FAILURE_LATENCY_PENALTY: Duration = Duration::from_secs(1);

/// Records the result of an attempt. Returns `true` if the server has served the request.
#[inline(always)]
pub(crate) fn record_result(
    attempt: &Attempt<'_>,
    request: &Request,
    result: &Result<Response, ProxyError>,
) -> bool {
    let Attempt { server, progress, .. } = attempt;
    if !matches!(result, Ok(response) if !response.status.is_server_error()) {
        record_failure(attempt, result);
        record_miss(attempt, request, result);
        return false;
    }
    let now = attempt.worker.clock.coarse_now();
    server.endpoint.record_response(now);
    let wait = progress.wait.get();
    if progress.is_judged
        && (wait.sent_at.is_some() || server.endpoint.responses.wants_fast_response(now))
    {
        record_event(attempt, request, wait.served(now));
    }
    true
}

/// Reports a request that is slow to get its response head. Returns the time until the next report,
/// if one is needed.
pub(crate) fn record_wait(
    attempt: &Attempt<'_>,
    request: &Request,
    sent_at: Instant,
    now: Instant,
) -> Option<Duration> {
    let Attempt { balancer, index, progress, downstream, .. } = attempt;
    let times = (CoarseInstant::from_instant(sent_at), CoarseInstant::from_instant(now));
    let (mut wait, client) = (progress.wait.get(), downstream.balancing_key(request));
    let check = balancer.pool.check_wait(*index, &mut wait, times, client);
    progress.wait.set(wait);
    if let Some(notice) = check.notice {
        log_episode(attempt, notice);
    }
    check.interval
}

/// Reports a failure of a request that the server has received. Reachability covers the others.
#[cold]
fn record_miss(attempt: &Attempt<'_>, request: &Request, result: &Result<Response, ProxyError>) {
    let is_late = attempt.progress.wait.get().is_late;
    let event = match result {
        _ if !attempt.progress.is_judged => return,
        Ok(_) => ResponseEvent::Failed { is_late, has_response: true },
        Err(failure) if !failure.request_was_sent || !attempt.blames_server(failure) => return,
        Err(failure) if failure.is_dropped() => {
            let client = attempt.downstream.balancing_key(request);
            let session = attempt.balancer.pool.session_id(&request.headers, client);
            ResponseEvent::Dropped { is_late, session }
        }
        Err(_) => ResponseEvent::Failed { is_late, has_response: false },
    };
    record_event(attempt, request, event);
}

#[inline(never)]
fn record_event(attempt: &Attempt<'_>, request: &Request, event: ResponseEvent) {
    let (pool, now) = (&attempt.balancer.pool, attempt.worker.clock.coarse_now());
    let client = attempt.downstream.balancing_key(request);
    if let Some(notice) = pool.record_event(attempt.index, event, client, now) {
        log_episode(attempt, notice);
    }
}

/// Logs that a server has been avoided for long, or no longer is.
#[cold]
fn log_episode(attempt: &Attempt<'_>, notice: EpisodeNotice) {
    let service = attempt.balancer.pool.service_name();
    let server = &*redact_url(&attempt.server.url);
    match notice {
        EpisodeNotice::Lasting(cause) => {
            tracing::warn!(service, server, "server is avoided: {}", cause.as_str());
        }
        EpisodeNotice::Recovered => tracing::info!(service, server, "server is no longer avoided"),
    }
}

/// Records a server failure. An unreachable server is deprioritized.
#[cold]
fn record_failure(attempt: &Attempt<'_>, result: &Result<Response, ProxyError>) {
    let (clock, endpoint) = (&attempt.worker.clock, &attempt.server.endpoint);
    let now = clock.to_wall_time(clock.now());
    match result {
        Ok(response) => {
            let describe = || format!("status {}", response.status.as_u16());
            endpoint.record_failure(FailureStage::Response, now, describe);
        }
        Err(failure) if !attempt.blames_server(failure) => return,
        Err(failure) => {
            let is_untrusted = failure.reason == ReasonCode::TlsVerifyFailed;
            let stage = if failure.is_unreachable() || is_untrusted {
                FailureStage::Connect
            } else {
                FailureStage::Response
            };
            endpoint.record_failure(stage, now, || failure.message());
        }
    }
    endpoint.totals.request_errors.fetch_add(1, Ordering::Relaxed);
    if result.as_ref().is_err_and(|it| it.is_dropped() || it.reason == ReasonCode::ConnectRefused) {
        attempt.watch_server();
    }
    if let Err(failure) = result
        && failure.is_unreachable()
    {
        endpoint.totals.failures.fetch_add(1, Ordering::Relaxed);
        // After a lost race, the probes decide.
        if attempt.history.reroute.get().is_none() {
            endpoint.back_off(clock.coarse_now(), failure.reason);
            if recovery_probes::detects(failure.reason) {
                attempt.suspect_server();
            }
        }
    }
}

/// Tracks a request to a picked server.
pub(crate) struct RequestTracker<'a> {
    attempt: &'a Attempt<'a>,
    in_flight: Option<InFlightGuard>,
    wait: Option<TimedWait<'a>>,
}

impl<'a> RequestTracker<'a> {
    /// Starts tracking. `in_flight` is set if the request is already counted.
    pub(crate) fn begin(attempt: &'a Attempt<'a>, in_flight: Option<InFlightGuard>) -> Self {
        let (pool, endpoint) = (&attempt.balancer.pool, &attempt.server.endpoint);
        let in_flight =
            in_flight.or_else(|| pool.needs_load().then(|| InFlightGuard::new(endpoint)));
        let wait = pool.needs_response_times().then(|| {
            endpoint.load.begin_wait(attempt.worker.clock.coarse_now());
            // The worker's clock is too coarse for this.
            let (started_at, earlier_upload_wait) =
                (Instant::now(), attempt.downstream.upload_wait());
            TimedWait { attempt, started_at, earlier_upload_wait, is_success: None }
        });
        Self { attempt, in_flight, wait }
    }

    /// Records the result. A response with a streaming body stays in flight and counts as a success
    /// only once it is complete.
    pub(crate) fn finish(
        mut self,
        result: Result<Response, ProxyError>,
    ) -> Result<Response, ProxyError> {
        let Attempt { worker, balancer, index, history, .. } = *self.attempt;
        // A request that has moved on may have met only a lost packet.
        let is_success =
            server_succeeded(self.attempt, &result).filter(|_| history.reroute.get().is_none());
        let mut reporter = None;
        if let Some(is_success) = is_success.filter(|_| balancer.pool.needs_outcomes()) {
            // The body of a response that started well may still fail.
            if is_success && result.as_ref().is_ok_and(|it| matches!(it.body, Body::Stream(_))) {
                let (pool, clock) = (Arc::clone(&balancer.pool), Rc::clone(&worker.clock));
                reporter = Some(HealthReporter { pool, index, clock });
            } else {
                record_outcome(&balancer.pool, index, is_success, worker.clock.coarse_now());
            }
        }
        // An unreachable server is in backoff instead, and returns as soon as it is back.
        if let Some(wait) = &mut self.wait
            && !result.as_ref().is_err_and(ProxyError::is_unreachable)
        {
            wait.is_success = is_success;
        }
        let mut response = result?;
        if self.in_flight.is_some() || reporter.is_some() {
            track_response(&mut response, self.in_flight, reporter);
        }
        Ok(response)
    }
}

/// Records a response time when it is dropped, so that canceled requests count too.
struct TimedWait<'a> {
    attempt: &'a Attempt<'a>,
    started_at: Instant,
    earlier_upload_wait: Duration,
    is_success: Option<bool>,
}

impl Drop for TimedWait<'_> {
    fn drop(&mut self) {
        let (load, now) =
            (&self.attempt.server.endpoint.load, self.attempt.worker.clock.coarse_now());
        let upload_wait =
            self.attempt.downstream.upload_wait().saturating_sub(self.earlier_upload_wait);
        let elapsed = self.started_at.elapsed().saturating_sub(upload_wait);
        load.end_wait();
        let expected = || Duration::from_millis(load.response_time_ms(now) as u64);
        match self.is_success {
            Some(true) => load.record_response_time(elapsed, now),
            // Traefik ignores failures, so a server that fails immediately appears fastest.
            Some(false) => {
                load.record_response_time(elapsed.max(expected()) + FAILURE_LATENCY_PENALTY, now)
            }
            // The response would have taken at least this long.
            None if elapsed > expected().max(TICK) => load.record_response_time(elapsed, now),
            None => {}
        }
    }
}

/// Reports the result of a streaming response to the pool.
struct HealthReporter {
    pool: Arc<ServerPool>,
    index: usize,
    clock: Rc<CoarseClock>,
}

impl HealthReporter {
    fn report(&self, is_success: bool) {
        record_outcome(&self.pool, self.index, is_success, self.clock.coarse_now());
    }
}

/// Reports a result to the pool, and logs an ejection.
pub(crate) fn record_outcome(
    pool: &ServerPool,
    index: usize,
    is_success: bool,
    now: CoarseInstant,
) {
    // The deadline of a drain is not the server's failure.
    if !is_success && pool.endpoint(index).overrides.has_reached(DrainPhase::Closing) {
        return;
    }
    let Some(ejection) = pool.record_outcome(index, is_success, now) else { return };
    let (service, server) = (pool.service_name(), &*redact_url(pool.server_name(index)));
    match ejection {
        Ejection::PassiveCheck => {
            pool.endpoint(index).last_failures.record_outage("passive health check failed");
            tracing::warn!(service, server, "server is down: passive health check failed");
        }
        Ejection::ErrorRate { errors, requests } => {
            tracing::warn!(service, server, errors, requests, "server is ejected: too many errors");
        }
    }
}

/// Returns whether the server succeeded, or `None` if the failure was not the server's. A client
/// disconnect is ignored; Traefik counts it against a server that was not contacted yet.
fn server_succeeded(attempt: &Attempt<'_>, result: &Result<Response, ProxyError>) -> Option<bool> {
    match result {
        Ok(response) => Some(!attempt.balancer.pool.is_failure_status(response.status)),
        Err(failure) => attempt.blames_server(failure).then_some(false),
    }
}

/// Keeps the request in flight until the server is done with it, and watches the rest of the
/// response.
fn track_response(
    response: &mut Response,
    in_flight: Option<InFlightGuard>,
    reporter: Option<HealthReporter>,
) {
    let lease =
        response.upgrade.as_ref().and_then(|upgrade| upgrade.0.downcast_ref::<ConnectionLease>());
    if let Some(lease) = lease {
        lease.in_flight.set(in_flight);
        return;
    }
    response.body = match response.body.take() {
        Body::Stream(body) => Body::Stream(Box::new(TrackedBody { body, in_flight, reporter })),
        body => body,
    };
}

/// A tracked streaming response body.
struct TrackedBody {
    body: Box<dyn BodyStream>,
    in_flight: Option<InFlightGuard>,
    /// Dropped without a result if the client disconnects, which says nothing about the server.
    reporter: Option<HealthReporter>,
}

impl BodyStream for TrackedBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        let frame = ready!(self.body.poll_frame(context));
        let is_finished = match &frame {
            // A reader that knows the length does not poll again after the last byte.
            Some(Ok(_)) => self.body.remaining() == Some(0),
            None | Some(Err(_)) => true,
        };
        if is_finished {
            self.in_flight = None;
            if let Some(reporter) = self.reporter.take()
                && !matches!(frame, Some(Err(BodyError::ClientLeft | BodyError::ServerDown)))
            {
                reporter.report(!matches!(frame, Some(Err(_))));
            }
        }
        Poll::Ready(frame)
    }

    fn remaining(&self) -> Option<u64> {
        self.body.remaining()
    }

    fn hint_read_size(&mut self, size: usize) {
        self.body.hint_read_size(size);
    }

    fn poll_upload(&mut self, context: &mut Context<'_>) {
        self.body.poll_upload(context);
    }

    fn zero_copy_source(&mut self) -> Option<&mut dyn Any> {
        self.body.zero_copy_source()
    }
}
