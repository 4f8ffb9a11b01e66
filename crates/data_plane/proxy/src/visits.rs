//! hot path
//!
//! Samples requests and TCP connections for the status of sites. The cold functions allocate.
//!
//! Samples read the exact time. The worker's coarse clock could date a request before the
//! configuration change that it followed.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::effective_status;
use exchange::{Exchange, FailureSide, ProxyError, Response};
use routing::layer4::TcpRoute;
use routing::{Endpoint, Route};
use telemetry::ReasonCode;
use telemetry::metrics::ProtocolLabel;
use telemetry::visits::{
    ActiveVisit, SampleKind, VisitRequest, VisitResult, VisitSampler, VisitSubject, hash_host,
};

use crate::http::request_origin::Downstream;
use crate::observe::transfer_stats::TransferStats;
use crate::worker::Worker;

/// Decides whether to sample a request that enters a router.
#[inline]
pub(crate) fn sample_request(worker: &Worker, route: &Route, exchange: &mut Exchange) {
    if let Some(kind) = select(worker, &route.sampler) {
        let subject = VisitSubject::Router(Arc::clone(&route.name));
        begin_request(worker, &route.sampler, kind, subject, exchange);
    }
}

/// Samples a request that no router takes. Its site may have lost its routers with its servers.
#[cold]
pub(crate) fn sample_unrouted(worker: &Worker, exchange: &mut Exchange) {
    let Some(feed) = worker.workers.visit_feed.get() else { return };
    let sampler = feed.unrouted_sampler(hash_host(exchange.request.authority.name()));
    if let Some(kind) = select(worker, sampler) {
        begin_request(worker, sampler, kind, VisitSubject::Unrouted, exchange);
    }
}

#[inline]
fn select(worker: &Worker, sampler: &VisitSampler) -> Option<SampleKind> {
    // A multiplicative congruential generator costs one multiplication.
    worker.visit_random.update(|state| state.wrapping_mul(0xf135_7aea_2e62_a9c5));
    sampler.select(worker.clock.coarse_now().millis_since_origin(), worker.visit_random.get())
}

fn begin(
    worker: &Worker,
    sampler: &Arc<VisitSampler>,
    kind: SampleKind,
    describe: impl FnOnce() -> (VisitSubject, VisitRequest),
) -> Option<ActiveVisit> {
    if kind == SampleKind::Random {
        sampler.charge(worker.clock.coarse_now().millis_since_origin());
    }
    let feed = worker.workers.visit_feed.get().filter(|feed| !feed.is_full())?;
    let (subject, request) = describe();
    Some(ActiveVisit::begin(feed, sampler, kind, subject, request, Instant::now()))
}

#[cold]
fn begin_request(
    worker: &Worker,
    sampler: &Arc<VisitSampler>,
    kind: SampleKind,
    subject: VisitSubject,
    exchange: &mut Exchange,
) {
    let Exchange { request, connection, record, .. } = exchange;
    // A sampler always selects its first request.
    record_use(worker, request.authority.name());
    let describe = || {
        let mut visit = VisitRequest::from_http(
            &request.method,
            request.authority.name(),
            request.path(),
            request.query().unwrap_or_default(),
            &request.headers,
            connection.peer.ip(),
        );
        let is_upload = request.body.length().is_none_or(|length| length > SMALL_BODY_BYTES_MAX);
        visit.may_wait |= is_upload && !ProtocolLabel::detect(&request.headers, None).is_grpc();
        if request.upgrade().is_some() {
            // A server may accept only upgrades at this URL.
            visit.is_home = false;
            visit.pattern = !visit.pattern;
        }
        (subject, visit)
    };
    if let Some(mut active) = begin(worker, sampler, kind, describe) {
        active.parent = record.visit.take();
        record.visit = Some(Box::new(active));
    }
}

/// Notes that a hostname or an entry point has had a client. Returns `false` if nothing listens yet.
#[cold]
pub(crate) fn record_use(worker: &Worker, name: &str) -> bool {
    worker.workers.visit_feed.get().map(|feed| feed.used_sites.insert(name)).is_some()
}

/// The step that has ended the request phases.
pub(crate) enum Responder<'a> {
    Middleware(&'a Arc<str>),
    Upstream,
    Local,
}

/// Notes the result of the request phases, before an error page or a stale response hides it.
#[cold]
pub(crate) fn record_attempt(
    exchange: &mut Exchange,
    responder: Responder<'_>,
    downstream: &Downstream<'_>,
) {
    let Exchange { response, failure, record, .. } = exchange;
    let Some(active) = &mut record.visit else { return };
    let status = response.status.as_u16();
    active.result = match (failure, responder) {
        (Some(failure), _) if failure.reason == ReasonCode::ClientGone => VisitResult::Abandoned,
        (Some(failure), _) if failure.side() == FailureSide::Client => VisitResult::Inconclusive,
        (Some(failure), _) if is_client_late(failure, active.visit.started_at, downstream) => {
            VisitResult::Inconclusive
        }
        (Some(failure), _) => VisitResult::ProxyError(failure.reason),
        (None, Responder::Middleware(name)) if active.has_failed_dependency.get() => {
            VisitResult::DependencyFailed(Arc::clone(name))
        }
        (None, Responder::Middleware(name)) => VisitResult::Middleware(Arc::clone(name), status),
        (None, Responder::Upstream) => {
            VisitResult::Upstream(effective_status(status, response.headers.get("grpc-status")))
        }
        // The service that has responded decides whether its own status is intended.
        (None, Responder::Local)
            if let Some(reason) = record.reason
                && status >= 500
                && !matches!(reason, ReasonCode::InternalService | ReasonCode::NoFile) =>
        {
            VisitResult::ProxyError(reason)
        }
        // An `nginx` service passes on its upstream's response.
        (None, Responder::Local) if active.result == VisitResult::Upstream(status) => return,
        (None, Responder::Local) => VisitResult::Local(status),
    };
}

/// Returns `true` if a slow upload has caused a timeout, whether ours or the server's.
fn is_client_late(failure: &ProxyError, started_at: Instant, downstream: &Downstream<'_>) -> bool {
    let waiting_since = downstream.client.and_then(|client| client.upload_wait().since());
    match failure.reason {
        // These include the upload, which may have left the server little time.
        ReasonCode::RouterTimeout | ReasonCode::AttemptTimeout => {
            waiting_since.is_some() || downstream.upload_wait() > started_at.elapsed() / 2
        }
        ReasonCode::ResponseHeaderTimeout | ReasonCode::UpstreamReadTimeout => {
            waiting_since.is_some()
        }
        _ => {
            failure.is_connection_lost() && waiting_since.is_some_and(|it| it.elapsed() > STALL_MIN)
        }
    }
}

/// Publishes the result. Returns the visit if the response body may still change it.
#[cold]
pub(crate) fn record_head(
    mut active: Box<ActiveVisit>,
    response: &Response,
) -> Option<Box<ActiveVisit>> {
    active.publish_head(Instant::now());
    active.body_length = response.body.length();
    let content_type = response.headers.get(http::header::CONTENT_TYPE);
    let is_stream = response.upgrade.is_some()
        || active.visit.request.may_wait
        || content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
    (!is_stream).then_some(active)
}

#[cold]
pub(crate) fn record_body(active: &ActiveVisit, transfer: &TransferStats) {
    // Socket buffers take this much, so the client has not held the body up.
    let has_stalled = transfer.sent_bytes.get()
        < active.body_length.unwrap_or(u64::MAX).min(SMALL_BODY_BYTES_MAX)
        && active.visit.head.get().is_some_and(|(time, _)| time.elapsed() > STALL_MIN);
    let failure =
        match transfer.abort_reason.get() {
            Some(reason @ (ReasonCode::UpstreamCutBody | ReasonCode::UpstreamReadTimeout)) => {
                Some(VisitResult::ProxyError(reason))
            }
            Some(
                ReasonCode::ClientGone | ReasonCode::RouterTimeout | ReasonCode::AttemptTimeout,
            ) if has_stalled => match active.body_length {
                Some(_) => Some(VisitResult::ProxyError(ReasonCode::UpstreamCutBody)),
                None => active.visit.request.is_navigation.then_some(VisitResult::Abandoned),
            },
            _ => {
                let status = effective_status(200, transfer.grpc_status.borrow().as_ref());
                (status != 200).then_some(VisitResult::Upstream(status))
            }
        };
    if let Some(failure) = failure {
        active.publish_late_failure(&failure);
    }
}

/// Samples a finished TCP connection. It has failed if the server ignored the client's data.
pub(crate) fn sample_connection(
    worker: &Worker,
    route: &TcpRoute,
    client: IpAddr,
    server: &Endpoint,
    transfer: &TransferStats,
) {
    let Some(kind) = select(worker, &route.sampler) else { return };
    let result = match (transfer.received_bytes(), transfer.sent_bytes.get()) {
        (_, 1..) => VisitResult::Upstream(200),
        // A server with other clients may only have dropped a port scanner.
        (1.., 0) if server.open_connections.value() <= 1 => {
            VisitResult::ProxyError(ReasonCode::UpstreamClosedBeforeHeaders)
        }
        _ => return,
    };
    let describe = || {
        (VisitSubject::TcpService(Arc::clone(&route.service.name)), VisitRequest::from_tcp(client))
    };
    if let Some(mut active) = begin(worker, &route.sampler, kind, describe) {
        active.result = result;
        active.publish_head(Instant::now());
    }
}

const SMALL_BODY_BYTES_MAX: u64 = 16 << 10;
const STALL_MIN: Duration = Duration::from_millis(1500);
