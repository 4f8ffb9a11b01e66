//! hot path
//!
//! Load balancer feedback: the results of requests, in-flight requests per server, and response times.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant, SystemTime};

use balance::results::{ClientId, EpisodeNotice, Outcome, Page, RequestEvent, RequestResult};
use balance::{CoarseInstant, DrainPhase, ResponseClass, effective_status};
use exchange::{Body, BodyError, BodyFrame, BodyStream, ProxyError, Request, Response};
use http::header::CONTENT_TYPE;
use routing::{InFlightGuard, ServerNotice, ServerPool};
use telemetry::visits::VisitRequest;
use telemetry::{ReasonCode, redact_url};

use crate::coarse_clock::{CoarseClock, TICK};
use crate::upstream::attempt::Attempt;
use crate::upstream::pool::ConnectionLease;
use crate::upstream::recovery_probes;

/// Records the result of an attempt. Returns `true` if the server has responded with a status below 500.
#[inline(always)]
pub(crate) fn record_result(
    attempt: &Attempt<'_>,
    request: &Request,
    result: &mut Result<Response, ProxyError>,
) -> bool {
    let Attempt { server, progress, balancer, .. } = attempt;
    let response = match result {
        Ok(response) if !response.status.is_server_error() => response,
        _ => {
            record_failure(attempt, request, result);
            return false;
        }
    };
    let now = attempt.worker.clock.coarse_now();
    server.endpoint.record_response(now);
    if progress.wait.get().is_reported || server.endpoint.results.wants_fast_response(now) {
        record_response(attempt, request, response);
    } else if balancer.pool.has_thresholds() {
        count_response(attempt, request, response);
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
    let Attempt { balancer, index, ref progress, is_pinned, .. } = *attempt;
    let times = (CoarseInstant::from_instant(sent_at), CoarseInstant::from_instant(now));
    let describe = |outcome: Outcome| RequestResult {
        page: page(attempt, request).0,
        is_pinned,
        ..outcome.into()
    };
    let (mut wait, client) = (progress.wait.get(), client_id(attempt, request));
    let (notice, interval) = balancer.pool.check_wait(index, &mut wait, times, (client, describe));
    progress.wait.set(wait);
    log_notice(&balancer.pool, index, notice);
    interval
}

/// Counts a failed probe toward the pool's thresholds.
pub(crate) fn record_failed_probe(pool: &ServerPool, index: usize, now: CoarseInstant) {
    if pool.has_thresholds() {
        let result = RequestResult { is_threshold_failure: true, ..Outcome::Unreachable.into() };
        let event = RequestEvent::Result(result, Duration::ZERO);
        log_notice(pool, index, pool.record(index, (event, ClientId::default()), now));
    }
}

/// Returns the status that a response head amounts to.
pub(crate) fn effective_status_of(response: &Response) -> u16 {
    effective_status(response.status.as_u16(), response.headers.get(GRPC_STATUS))
}

const GRPC_STATUS: &str = "grpc-status";

#[inline(never)]
fn record_response(attempt: &Attempt<'_>, request: &Request, response: &mut Response) {
    let Attempt { worker, balancer, index, is_pinned, server, .. } = *attempt;
    let (pool, now) = (&balancer.pool, worker.clock.coarse_now());
    let ((page, is_home), status) = (page(attempt, request), effective_status_of(response));
    // What a pinned client asks for may be missing on all servers, and no peer would show that.
    let has_worked = || (is_home || !is_pinned) && pool.has_page_worked(index, page.id, now);
    let outcome = Outcome::from(ResponseClass::new(status, has_worked));
    if outcome == Outcome::Error {
        server.endpoint.describe_failure(outcome, wall_time(&worker.clock), || {
            match response.status.is_server_error() {
                true => format!("status {status}"),
                false => "a gRPC error".to_owned(),
            }
        });
    }
    let is_threshold_failure = pool.is_failure_status(response.status);
    let result = RequestResult { page, is_pinned, is_threshold_failure, ..outcome.into() };
    let client = record(attempt, request, result);
    if !is_threshold_failure {
        let head = (outcome == Outcome::Success).then_some(result);
        await_body(attempt, response, head.map(|it| (it, client)));
    }
}

/// Counts a response that the server's results do not need toward the pool's thresholds.
#[inline(never)]
fn count_response(attempt: &Attempt<'_>, request: &Request, response: &mut Response) {
    match attempt.balancer.pool.is_failure_status(response.status) {
        true => record_response(attempt, request, response),
        false => await_body(attempt, response, None),
    }
}

/// The body of a response that started well may still fail.
fn await_body(
    attempt: &Attempt<'_>,
    response: &mut Response,
    head: Option<(RequestResult, ClientId)>,
) {
    let Attempt { worker, balancer, index, .. } = *attempt;
    // An event stream has no regular end.
    let has_end = || {
        let content_type = response.headers.get(CONTENT_TYPE);
        !content_type.is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"))
    };
    if !matches!(response.body, Body::Stream(_)) {
        balancer.pool.count_success(index, worker.clock.coarse_now());
    } else if balancer.pool.has_thresholds() || head.is_some() && has_end() {
        let (pool, clock) = (Arc::clone(&balancer.pool), Rc::clone(&worker.clock));
        track_response(response, None, Some(BodyReporter { pool, index, clock, head }));
    }
}

/// Records a 5xx or a failure. An unreachable server is deprioritized.
#[cold]
fn record_failure(
    attempt: &Attempt<'_>,
    request: &Request,
    result: &mut Result<Response, ProxyError>,
) {
    let (clock, endpoint) = (&attempt.worker.clock, &attempt.server.endpoint);
    if result.as_ref().is_err_and(|failure| !attempt.blames_server(failure)) {
        return;
    }
    endpoint.totals.request_errors.fetch_add(1, Ordering::Relaxed);
    let failure = match result {
        Ok(response) => return record_response(attempt, request, response),
        Err(failure) => &*failure,
    };
    if failure.is_dropped() || failure.reason == ReasonCode::ConnectRefused {
        attempt.watch_server();
    }
    // A request that has moved on may have met only a lost packet. The probes decide.
    let is_final = attempt.history.reroute.get().is_none();
    if failure.is_unreachable() {
        endpoint.totals.failures.fetch_add(1, Ordering::Relaxed);
        if is_final {
            endpoint.back_off(clock.coarse_now(), failure.reason);
            if recovery_probes::detects(failure.reason) {
                attempt.suspect_server();
            }
        }
    }
    let pool = &attempt.balancer.pool;
    let outcome = if failure.is_unreachable() || failure.reason == ReasonCode::TlsVerifyFailed {
        Outcome::Unreachable
    } else if !failure.request_was_sent {
        Outcome::Unsent
    } else if failure.is_dropped() {
        Outcome::Dropped(
            pool.session_id(&request.headers, attempt.downstream.balancing_key(request)),
        )
    } else {
        Outcome::Unanswered
    };
    endpoint.describe_failure(outcome, wall_time(clock), || failure.message());
    let is_threshold_failure = is_final && counts_failures(pool, attempt.index);
    let (page, is_pinned) = (page(attempt, request).0, attempt.is_pinned);
    record(
        attempt,
        request,
        RequestResult { page, is_pinned, is_threshold_failure, ..outcome.into() },
    );
}

/// Returns `true` if a server's failures count toward thresholds. The deadline of a drain is not the
/// server's failure.
fn counts_failures(pool: &ServerPool, index: usize) -> bool {
    pool.has_thresholds() && !pool.endpoint(index).overrides.has_reached(DrainPhase::Closing)
}

/// Ends the attempt's wait with a result, and returns its client.
fn record(attempt: &Attempt<'_>, request: &Request, result: RequestResult) -> ClientId {
    let (pool, now) = (&attempt.balancer.pool, attempt.worker.clock.coarse_now());
    let (event, client) =
        (attempt.progress.wait.get().end(result, now), client_id(attempt, request));
    log_notice(pool, attempt.index, pool.record(attempt.index, (event, client), now));
    client
}

/// Identifies a request's page as the status of sites does, and tells if it is the home page.
fn page(attempt: &Attempt<'_>, request: &Request) -> (Page, bool) {
    let VisitRequest { host, pattern, is_auxiliary, is_home, .. } = VisitRequest::from_http(
        &request.method,
        request.authority.name(),
        request.path(),
        request.query().unwrap_or_default(),
        &request.headers,
        attempt.downstream.connection.peer.ip(),
    );
    (Page { id: host ^ pattern, is_auxiliary }, is_home)
}

fn client_id(attempt: &Attempt<'_>, request: &Request) -> ClientId {
    ClientId::new(attempt.downstream.balancing_key(request))
}

fn wall_time(clock: &CoarseClock) -> SystemTime {
    clock.to_wall_time(clock.now())
}

fn log_notice(pool: &ServerPool, index: usize, notice: Option<ServerNotice>) {
    let Some(notice) = notice else { return };
    let (service, server) = (pool.service_name(), &*redact_url(pool.server_name(index)));
    match notice {
        ServerNotice::Down => {
            pool.endpoint(index).last_failures.record_outage("passive health check failed");
            tracing::warn!(service, server, "server is down: passive health check failed");
        }
        ServerNotice::Ejected { errors, requests } => {
            tracing::warn!(service, server, errors, requests, "server is ejected: too many errors");
        }
        ServerNotice::Avoidance(EpisodeNotice::Lasting(cause)) => {
            tracing::warn!(service, server, "server is avoided: {}", cause.as_str());
        }
        ServerNotice::Avoidance(EpisodeNotice::Recovered) => {
            tracing::info!(service, server, "server is no longer avoided");
        }
    }
}

/// Tracks the load that a request puts on its server.
pub(crate) struct RequestTracker<'a> {
    in_flight: InFlightGuard,
    wait: Option<TimedWait<'a>>,
}

impl<'a> RequestTracker<'a> {
    /// Starts tracking. `in_flight` is set if the request is already counted.
    pub(crate) fn begin(attempt: &'a Attempt<'a>, in_flight: Option<InFlightGuard>) -> Self {
        let (pool, endpoint) = (&attempt.balancer.pool, &attempt.server.endpoint);
        let in_flight = in_flight.unwrap_or_else(|| InFlightGuard::new(endpoint));
        let wait = pool.needs_response_times().then(|| {
            endpoint.load.begin_wait(attempt.worker.clock.coarse_now());
            // The worker's clock is too coarse for this.
            let (started_at, earlier_upload_wait) =
                (Instant::now(), attempt.downstream.upload_wait());
            TimedWait { attempt, started_at, earlier_upload_wait, is_success: false }
        });
        Self { in_flight, wait }
    }

    /// Ends the wait. A response with a streaming body stays in flight until it is complete.
    pub(crate) fn finish(
        mut self,
        result: Result<Response, ProxyError>,
    ) -> Result<Response, ProxyError> {
        let mut response = result?;
        if let Some(wait) = &mut self.wait {
            wait.is_success = response.status.as_u16() < 400;
        }
        track_response(&mut response, Some(self.in_flight), None);
        Ok(response)
    }
}

/// Records a response time when it is dropped, so that canceled requests count too.
struct TimedWait<'a> {
    attempt: &'a Attempt<'a>,
    started_at: Instant,
    earlier_upload_wait: Duration,
    is_success: bool,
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
        // A success would have taken at least this long.
        if self.is_success || elapsed > expected().max(TICK) {
            load.record_response_time(elapsed, now);
        }
    }
}

/// Reports how a streaming response has ended.
struct BodyReporter {
    pool: Arc<ServerPool>,
    index: usize,
    clock: Rc<CoarseClock>,
    /// The success that was recorded for its head, if any.
    head: Option<(RequestResult, ClientId)>,
}

impl BodyReporter {
    fn report(self, last_frame: Option<&Result<BodyFrame, BodyError>>) {
        let Self { pool, index, clock, head } = self;
        let (outcome, why) = match last_frame {
            // These say nothing about the server.
            Some(Err(BodyError::ClientLeft | BodyError::TimedOut | BodyError::ServerDown)) => {
                return;
            }
            Some(Err(error)) => (Outcome::Error, Some(error)),
            Some(Ok(BodyFrame::Trailers(trailers))) => {
                let status = effective_status(200, trailers.get(GRPC_STATUS));
                (ResponseClass::new(status, || false).into(), None)
            }
            _ => (Outcome::Success, None),
        };
        let (is_cut, now) = (why.is_some(), clock.coarse_now());
        if !is_cut {
            pool.count_success(index, now);
        }
        let is_threshold_failure = is_cut && counts_failures(&pool, index);
        let event = match head {
            _ if outcome == Outcome::Success => return,
            Some((head, client)) => (
                RequestEvent::Correction(RequestResult { outcome, is_threshold_failure, ..head }),
                client,
            ),
            None if is_threshold_failure => {
                let result = RequestResult { is_threshold_failure, ..outcome.into() };
                (RequestEvent::Result(result, Duration::ZERO), ClientId::default())
            }
            None => return,
        };
        if outcome == Outcome::Error {
            let describe = || why.map_or_else(|| "a gRPC error".to_owned(), BodyError::to_string);
            pool.endpoint(index).describe_failure(outcome, wall_time(&clock), describe);
        }
        log_notice(&pool, index, pool.record(index, event, now));
    }
}

/// Keeps the request in flight until the server is done with it, and watches the rest of the
/// response.
fn track_response(
    response: &mut Response,
    in_flight: Option<InFlightGuard>,
    reporter: Option<BodyReporter>,
) {
    let lease =
        response.upgrade.as_ref().and_then(|upgrade| upgrade.0.downcast_ref::<ConnectionLease>());
    if let Some(lease) = lease {
        if in_flight.is_some() {
            lease.in_flight.set(in_flight);
        }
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
    reporter: Option<BodyReporter>,
}

impl BodyStream for TrackedBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        let frame = ready!(self.body.poll_frame(context));
        let is_finished = match &frame {
            // A reader that knows the length does not poll again after the last byte.
            Some(Ok(BodyFrame::Data(_))) => self.body.remaining() == Some(0),
            None | Some(Ok(BodyFrame::Trailers(_)) | Err(_)) => true,
        };
        if is_finished {
            self.in_flight = None;
            if let Some(reporter) = self.reporter.take() {
                reporter.report(frame.as_ref());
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
