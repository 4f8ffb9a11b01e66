//! hot path
//!
//! Admits a request or TCP connection to its service, unless a resource is short and that service
//! holds the most of it. This comes before the router's middlewares, so none is ever skipped.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use exchange::{Exchange, Response};
use http::header::{CACHE_CONTROL, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use routing::Route;
use routing::layer4::TcpRoute;
use telemetry::ReasonCode;
use telemetry::saturation::{ServiceLoad, ServiceProtocol, ShedCause};
use telemetry::visits::VisitResult;
use util::memory_pressure::MemoryPressure;

use super::census::{Census, memory_weight};
use crate::coarse_clock::DeadlineTimer;
use crate::net::{self, DescriptorUse};
use crate::work::{TRANSFER_BYTES_MIN, Work, record_shed};
use crate::worker::Worker;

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
    timer.work.replace(Some(Work::new(load, worker.clock.now())));
    Ok(())
}

/// Notes the response. Returns `true` if the request was refused, or aborted before it had one.
#[inline]
pub(crate) fn record_response(
    worker: &Worker,
    timer: &DeadlineTimer,
    exchange: &mut Exchange,
) -> bool {
    if let Some(work) = &mut *timer.work.borrow_mut() {
        if std::mem::take(&mut work.is_aborted) {
            timer.clear_abort();
            if exchange.failure.take().is_some() {
                refuse(exchange, ReasonCode::MemoryShort);
            }
        }
        work.status = Some(exchange.response.status);
        work.record_body(&exchange.response.body, &exchange.response.headers);
        if MemoryPressure::RefuseRequests.is_reached() {
            refuse_excess_download(worker, &work.load, exchange);
        }
    }
    matches!(exchange.record.reason, Some(ReasonCode::MemoryShort | ReasonCode::DescriptorsShort))
}

/// A burst is admitted before any response shows its size. A 503 is better than a later reset.
#[cold]
fn refuse_excess_download(worker: &Worker, load: &ServiceLoad, exchange: &mut Exchange) {
    let ceiling = worker.workers.overload.weight_ceiling.load(Relaxed);
    // A response of unknown length is usually short, and its end frees memory.
    if exchange.request.method.is_safe()
        && exchange.response.body.length() > Some(TRANSFER_BYTES_MIN)
        && memory_weight(load) > ceiling.saturating_add(ceiling / 8)
    {
        record_shed(load, ShedCause::RefusedForMemory);
        refuse(exchange, ReasonCode::MemoryShort);
    }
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

/// A child router replaces the work of its parent.
#[inline]
fn begin_request(timer: &DeadlineTimer, route: &Route, exchange: &Exchange) {
    let mut work = Work::new(load_of(route), exchange.started_at);
    work.record_request(route, exchange);
    let mut slot = timer.work.borrow_mut();
    work.is_aborted = slot.as_ref().is_some_and(|parent| parent.is_aborted);
    *slot = Some(work);
}

#[inline]
fn may_be_short(worker: &Worker) -> bool {
    worker.workers.overload.weight_ceiling.load(Relaxed) != usize::MAX
        || net::were_descriptors_short()
}

/// A burst for a fast service waits for descriptors, because its turn comes soon. Once a wait has
/// been in vain, the service is refused at once, so that its clients release their own descriptors.
async fn decide(worker: &Worker, load: &ServiceLoad) -> Result<(), ReasonCode> {
    let deadline = Instant::now() + DESCRIPTOR_WAIT_MAX;
    loop {
        if memory_weight(load) >= worker.workers.overload.weight_ceiling.load(Relaxed) {
            record_shed(load, ShedCause::RefusedForMemory);
            return Err(ReasonCode::MemoryShort);
        }
        if !holds_scarce_descriptors(worker, load) {
            return Ok(());
        }
        let shed_seconds_ago =
            util::unix_seconds(SystemTime::now()).abs_diff(load.shed_at.load(Relaxed));
        if shed_seconds_ago <= RETRY_AFTER_SECONDS_MAX || Instant::now() >= deadline {
            record_shed(load, ShedCause::RefusedForDescriptors);
            return Err(ReasonCode::DescriptorsShort);
        }
        tokio::time::sleep(DESCRIPTOR_RETRY_DELAY).await;
    }
}

fn holds_scarce_descriptors(worker: &Worker, load: &ServiceLoad) -> bool {
    if !net::were_descriptors_short() {
        return false;
    }
    let now = worker.clock.now();
    let cached = worker.census.get().filter(|(taken_at, _)| *taken_at == now);
    let census = cached.map_or_else(Census::take, |(_, census)| census);
    worker.census.set(Some((now, census)));
    let in_flight = load.in_flight.load(Relaxed);
    let is_scarce = || DescriptorUse::measure() >= DescriptorUse::RefuseRequests;
    // With few requests in flight, connections hold the descriptors, and refusals would not help.
    if in_flight <= census.largest_in_flight / 2
        || in_flight.max(census.in_flight) < system::open_file_limit() / 8
        || !is_scarce()
    {
        return false;
    }
    worker.connection_pool.close_idle();
    is_scarce()
}

#[cold]
fn refuse(exchange: &mut Exchange, reason: ReasonCode) {
    let text = match reason {
        ReasonCode::MemoryShort => "overloaded: short of memory",
        _ => "overloaded: short of file descriptors",
    };
    let mut response = Response::error(StatusCode::SERVICE_UNAVAILABLE, text);
    // The jitter keeps refused clients from returning together.
    let seconds = fastrand::u64(RETRY_AFTER_SECONDS_MIN..=RETRY_AFTER_SECONDS_MAX);
    response.headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    response.headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    exchange.response = response;
    exchange.record.reason = Some(reason);
    if let Some(visit) = &mut exchange.record.visit {
        visit.result = VisitResult::ProxyError(reason);
    }
}

/// Shorter than the pause of a listener that fails `/ping`.
const DESCRIPTOR_WAIT_MAX: Duration = Duration::from_millis(1500);
const DESCRIPTOR_RETRY_DELAY: Duration = Duration::from_millis(20);
const RETRY_AFTER_SECONDS_MIN: u64 = 3;
const RETRY_AFTER_SECONDS_MAX: u64 = 9;
