//! Background requests that no client waits for: mirrored requests and cache revalidations.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::exchange::{Exchange, MiddlewareFlow, Request, ResponseWithBackgroundRequest, StageState};
use routing::{Route, Service};
use util::memory_pressure::MemoryPressure;

use crate::entry_point_settings::EntryPointSettings;
use crate::http::chain::{ChainStage, RouteHop};
use crate::http::exchange_loop::{ExchangeDriver, new_exchange, run_from};
use crate::http::request_origin::Downstream;
use crate::http::resume::ServiceVersions;
use crate::http::subrequest::join_trace;
use crate::observe::{ServiceCall, spans};
use crate::worker::Worker;

/// Maximum in-flight background requests per worker. Further ones are dropped, so that a slow
/// mirror cannot exhaust memory.
const IN_FLIGHT_MAX: usize = 1024;
/// Timeout for the complete response.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Where a background request starts.
enum Start {
    Service(Arc<Service>),
    /// After a stage that has already passed it.
    Stage {
        owner: OwnedHop,
        index: usize,
        state: StageState,
    },
}

/// An owned [`RouteHop`] that lives as long as the request.
enum OwnedHop {
    Route(Arc<Route>),
    Service(Arc<Service>),
}

impl OwnedHop {
    fn as_route_hop(&self) -> RouteHop<'_> {
        match self {
            Self::Route(route) => RouteHop::Route(route),
            Self::Service(service) => RouteHop::Service(service),
        }
    }
}

impl ExchangeDriver<'_> {
    /// Responds to the client and continues a background request after the current stage.
    #[cold]
    pub(super) fn respond_and_continue(
        &mut self,
        background: ResponseWithBackgroundRequest,
        exchange: &Exchange,
    ) -> MiddlewareFlow {
        let ResponseWithBackgroundRequest { response, request, state } = background;
        let ChainStage { stage, hop, .. } = &self.chain.stages[self.passed_stage_count];
        let number = hop.stages().iter().position(|other| std::ptr::eq(other, *stage));
        let owner = match *hop {
            RouteHop::Route(route) => OwnedHop::Route(Arc::clone(route)),
            RouteHop::Service(service) => OwnedHop::Service(Arc::clone(service)),
        };
        if let Some(number) = number {
            let start = Start::Stage { owner, index: number, state };
            spawn_request(self.worker, self.downstream.settings, exchange, start, request);
        }
        MiddlewareFlow::respond(response)
    }
}

/// Sends a copy of a request to a mirror.
pub(super) fn spawn_mirror_request(
    worker: &Rc<Worker>,
    settings: Option<&Arc<EntryPointSettings>>,
    original: &Exchange,
    service: Arc<Service>,
    request: Request,
) {
    spawn_request(worker, settings, original, Start::Service(service), request);
}

fn spawn_request(
    worker: &Rc<Worker>,
    settings: Option<&Arc<EntryPointSettings>>,
    original: &Exchange,
    start: Start,
    request: Request,
) {
    let Some(permit) = BackgroundPermit::try_acquire(&worker.background_request_count) else {
        tracing::debug!("too many background requests in flight");
        return;
    };
    let is_observed =
        original.record.interest.is_some() && original.record.enabled_observers.metrics;
    let record = worker.observers.begin_subrequest_record(&request, is_observed);
    let mut exchange = new_exchange(worker, &original.connection, request, record);
    exchange.cache_notes.arrival.clone_from(&original.cache_notes.arrival);
    let branch = original.record.trace.as_ref().map(|trace| trace.parent_span());
    join_trace(worker, &mut exchange, branch.as_ref(), !is_observed);
    let worker = Rc::clone(worker);
    let settings = settings.cloned();
    let task = async move {
        let connection = Rc::clone(&exchange.connection);
        let settings = settings.as_ref();
        let downstream = Downstream { connection: &connection, client: None, settings };
        run(&worker, downstream, start, &mut exchange).await;
        worker.observers.end_trace(&mut exchange.record);
        if let Some(failure) = &exchange.failure {
            let reason = failure.reason.as_str();
            let service = exchange.record.route.service.as_deref();
            tracing::debug!(service, reason, "background request failed");
        }
        if let Some(call) = ServiceCall::take_from_exchange(&worker.observers, &mut exchange) {
            call.finish_after_body(&mut exchange.response.body);
        }
        // Drain the body, so that the connection can be reused.
        let body = &mut exchange.response.body;
        while let Some(Ok(_)) = body.next_frame().await {}
    };
    tokio::task::spawn_local(async move {
        let _ = tokio::time::timeout(TIMEOUT, task).await;
        drop(permit);
    });
}

async fn run(
    worker: &Rc<Worker>,
    downstream: Downstream<'_>,
    start: Start,
    exchange: &mut Exchange,
) {
    match start {
        Start::Service(service) => {
            run_from(worker, downstream, exchange, RouteHop::Service(&service)).await;
        }
        Start::Stage { owner, index, state } => {
            let hop = owner.as_route_hop();
            let versions = ServiceVersions::default();
            let mut driver = ExchangeDriver::new(worker, downstream, hop, &versions);
            if let RouteHop::Route(route) = hop {
                spans::enter_router(&mut exchange.record, route, 0);
            }
            exchange.cache_notes.begin_fetch();
            driver.chain.resume_at(hop, index, state);
            if let Some(ChainStage { stage, .. }) = driver.chain.stages.first() {
                spans::enter_middleware(&mut exchange.record, 0, stage);
            }
            driver.passed_stage_count = 1;
            driver.run_to_completion(exchange).await;
        }
    }
}

/// A permit for one in-flight background request.
struct BackgroundPermit(Rc<Cell<usize>>);

const IN_FLIGHT_IN_SHORTAGE_MAX: usize = 4;

impl BackgroundPermit {
    fn try_acquire(in_flight: &Rc<Cell<usize>>) -> Option<Self> {
        // They count toward no service, so they must stop before any client is refused.
        let is_short =
            MemoryPressure::CloseIdle.is_reached() || crate::net::were_descriptors_short();
        let in_flight_max = if is_short { IN_FLIGHT_IN_SHORTAGE_MAX } else { IN_FLIGHT_MAX };
        if in_flight.get() >= in_flight_max {
            return None;
        }
        in_flight.set(in_flight.get() + 1);
        Some(Self(Rc::clone(in_flight)))
    }
}

impl Drop for BackgroundPermit {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
