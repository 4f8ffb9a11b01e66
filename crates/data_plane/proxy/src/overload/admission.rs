//! hot path
//!
//! Admits a request or TCP connection to its service, unless a resource is short and that service
//! is the cause. This comes before the router's middlewares, so none is ever skipped.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use exchange::{Exchange, Response};
use http::header::{CACHE_CONTROL, RETRY_AFTER};
use http::{HeaderValue, StatusCode, Version};
use routing::Route;
use routing::layer4::TcpRoute;
use telemetry::ReasonCode;
use telemetry::saturation::{ServiceLoad, ServiceProtocol, ShedCause};
use telemetry::visits::VisitResult;

use super::descriptors;
use crate::coarse_clock::DeadlineTimer;
use crate::work::{Work, record_shed};
use crate::worker::Worker;
use crate::{current_work, net};

/// Admits a request if nothing is short. Otherwise [`admit_request`] must decide.
#[inline]
pub(crate) fn try_admit_request(
    worker: &Worker,
    timer: &DeadlineTimer,
    route: &Route,
    exchange: &Exchange,
) -> bool {
    if route.observability.is_internal {
        return true;
    }
    let is_admitted = !may_be_short(worker);
    if is_admitted {
        begin_request(timer, route, exchange);
    }
    is_admitted
}

/// Returns `false` if it has refused the request, and set its response.
pub(crate) async fn admit_request(
    worker: &Worker,
    timer: &DeadlineTimer,
    route: &Route,
    exchange: &mut Exchange,
) -> bool {
    let verdict = decide(worker, load_of(route)).await;
    match verdict {
        Ok(()) => begin_request(timer, route, exchange),
        Err(reason) => refuse(exchange, reason),
    }
    verdict.is_ok()
}

pub(crate) async fn admit_connection(
    worker: &Worker,
    timer: &DeadlineTimer,
    route: &TcpRoute,
) -> Result<(), ReasonCode> {
    let name = &route.service.name;
    let load =
        route.load.get_or_init(|| ServiceLoad::for_service(ServiceProtocol::Tcp, name, true));
    if may_be_short(worker) {
        Box::pin(decide(worker, load)).await?;
    }
    begin(timer, Work::new(load, worker.clock.now(), true));
    Ok(())
}

/// Notes the response. Returns `true` if the request was refused, or aborted before it had one.
#[inline]
pub(crate) fn record_response(
    worker: &Worker,
    timer: &DeadlineTimer,
    exchange: &mut Exchange,
) -> bool {
    if let Some(work) = &*timer.work.borrow() {
        if work.is_aborted.take() {
            timer.clear_abort();
            if exchange.failure.take().is_some() {
                refuse(exchange, ReasonCode::MemoryShort);
            }
        }
        work.status.set(Some(exchange.response.status));
        if net::were_descriptors_short() && exchange.record.reason.is_none() {
            descriptors::record_success(worker, &work.load);
        }
    }
    matches!(exchange.record.reason, Some(ReasonCode::MemoryShort | ReasonCode::DescriptorsShort))
}

#[inline]
fn load_of(route: &Route) -> &Arc<ServiceLoad> {
    route.load.get_or_init(|| {
        ServiceLoad::for_service(
            ServiceProtocol::Http,
            &route.service_name,
            route.observability.metrics,
        )
    })
}

#[inline]
fn begin_request(timer: &DeadlineTimer, route: &Route, exchange: &Exchange) {
    let has_own_socket = exchange.request.version < Version::HTTP_2;
    let mut work = Work::new(load_of(route), exchange.started_at, has_own_socket);
    if let Some(work) = Rc::get_mut(&mut work) {
        work.record_request(route, exchange, timer.head_bytes.get());
    }
    begin(timer, work);
}

/// A child router replaces the work of its parent.
#[inline]
fn begin(timer: &DeadlineTimer, work: Rc<Work>) {
    if let Some(parent) = timer.work.replace(Some(Rc::clone(&work))) {
        work.is_aborted.set(parent.is_aborted.get());
    }
    current_work::replace(Some(work));
}

/// Returns `true` while memory or file descriptors are short.
#[inline]
pub(crate) fn may_be_short(worker: &Worker) -> bool {
    worker.workers.overload.has_request_ceilings.load(Relaxed) || net::were_descriptors_short()
}

/// A burst for a fast service waits for descriptors, because its turn comes soon. Once a wait has
/// been in vain, the service is refused at once, so that its clients release their own descriptors.
async fn decide(worker: &Worker, load: &ServiceLoad) -> Result<(), ReasonCode> {
    let deadline = Instant::now() + DESCRIPTOR_WAIT_MAX;
    loop {
        if load.in_flight() >= load.request_ceiling.load(Relaxed) {
            record_shed(load, ShedCause::RefusedForMemory);
            return Err(ReasonCode::MemoryShort);
        }
        if !descriptors::causes_shortage(worker, load) {
            return Ok(());
        }
        let shed_seconds_ago =
            util::unix_seconds(SystemTime::now()).abs_diff(load.shed_at.load(Relaxed));
        if shed_seconds_ago <= *RETRY_AFTER_SECONDS.end() || Instant::now() >= deadline {
            record_shed(load, ShedCause::RefusedForDescriptors);
            return Err(ReasonCode::DescriptorsShort);
        }
        tokio::time::sleep(net::FD_RETRY_DELAY).await;
    }
}

#[cold]
fn refuse(exchange: &mut Exchange, reason: ReasonCode) {
    let text = match reason {
        ReasonCode::MemoryShort => "overloaded: short of memory",
        _ => "overloaded: short of file descriptors",
    };
    let mut response = Response::error(StatusCode::SERVICE_UNAVAILABLE, text);
    // The jitter keeps refused clients from returning together.
    let seconds = fastrand::u64(RETRY_AFTER_SECONDS);
    response.headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    response.headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    exchange.response = response;
    exchange.record.reason = Some(reason);
    if let Some(visit) = &mut exchange.record.visit {
        visit.result = VisitResult::ProxyError(reason);
    }
}

/// When refused clients return.
const RETRY_AFTER_SECONDS: RangeInclusive<u64> = 3..=9;
/// Shorter than the pause of a listener that fails `/ping`.
const DESCRIPTOR_WAIT_MAX: Duration = Duration::from_millis(1500);
