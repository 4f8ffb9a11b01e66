//! hot path
//!
//! Finds the route of a client's request, and starts the exchange loop there.

use ::exchange::{Exchange, Request, Response};
use http::StatusCode;
use routing::RoutingSnapshot;

use crate::http::chain::RouteHop;
use crate::http::client_connection_state::ClientContext;
use crate::http::exchange_client::ClientSide;
use crate::http::exchange_loop::ExchangeDriver;
use crate::http::hold::{self, Hold, HoldTerms};
use crate::http::local_responses::{
    advertise_http3, failure_response, respond_locally, route_rejection,
};
use crate::http::request_origin::Downstream;
use crate::http::resume::{RouteOrigin, ServiceVersions};
use crate::http::subrequest::Subrequests;
use crate::http::{client_auth, local_responses};
use crate::overload::admission::{admit_request, try_admit_request};
use crate::{observe, on_demand_tls, visits};

/// An exchange whose route has changed while it waited.
pub(crate) struct Rerouted {
    /// Set if it has been held.
    terms: Option<HoldTerms>,
}

/// Produces the response to a client's request. Its route and middlewares are from one snapshot.
///
/// If it returns a value, the exchange has no response yet, and needs [`route_afresh`].
pub(crate) async fn run(
    context: &ClientContext<'_>,
    client: ClientSide<'_>,
    exchange: &mut Exchange,
    snapshot: &RoutingSnapshot,
    earlier: Option<Box<Rerouted>>,
) -> Option<Box<Rerouted>> {
    let ClientContext { worker, connection, settings, .. } = *context;
    let downstream = Downstream { connection, client: Some(client), settings: Some(settings) };
    if let Some(challenges) = &settings.http.acme_challenges
        && let Request { authority, target, .. } = &exchange.request
        && let Some(key_authorization) =
            challenges.key_authorization(authority.name(), target.path())
    {
        exchange.response = Response::with_body(StatusCode::OK, key_authorization);
        advertise_http3(settings, &mut exchange.response);
        return None;
    }
    if settings.on_demand_tls.is_some() && !connection.is_tls() {
        on_demand_tls::prefetch_certificate(settings, snapshot, &exchange.request, connection);
    }
    if snapshot.absent_routers.get().is_some()
        && worker.workers.outages.is_active(worker.clock.coarse_now())
    {
        let terms = earlier.as_ref().and_then(|it| it.terms);
        match Box::pin(hold::await_route(worker, downstream, snapshot, exchange, terms)).await {
            Ok(None) => {}
            Ok(terms) => return Some(Box::new(Rerouted { terms })),
            Err(failure) => {
                respond_locally(exchange, failure_response(&failure), failure.reason);
                exchange.failure = Some(failure);
                return None;
            }
        }
    }
    let Some(route) = snapshot.find_route(&exchange.request, &exchange.connection) else {
        worker.observers.begin_trace(exchange, settings.http.observability);
        visits::sample_unrouted(worker, exchange);
        local_responses::respond_unrouted(exchange, snapshot);
        advertise_http3(settings, &mut exchange.response);
        return None;
    };
    observe::record_route(&mut exchange.record, route);
    let is_unobserved = !route.observability.metrics;
    if let Some(parent_span) = worker.observers.begin_trace(exchange, route.observability) {
        exchange.subrequest_client = Subrequests::with_trace(worker, parent_span, is_unobserved);
    } else if is_unobserved {
        exchange.subrequest_client = worker.unobserved_subrequest_client();
    }
    if !client_auth::is_admitted(snapshot, exchange) {
        let (response, reason) = local_responses::misdirected();
        respond_locally(exchange, response, reason);
        return None;
    }
    if let Some((response, reason)) = route_rejection(snapshot, route, exchange) {
        respond_locally(exchange, response, reason);
        advertise_http3(settings, &mut exchange.response);
        return None;
    }
    if route.has_later_cache {
        exchange.cache_notes.record_arrival(&exchange.request);
    }
    visits::sample_request(worker, route, exchange);
    if !try_admit_request(worker, client.timer(), route, exchange)
        && !Box::pin(admit_request(worker, client.timer(), route, exchange)).await
    {
        return None;
    }
    let (origin, versions) = (RouteOrigin::new(snapshot, route), ServiceVersions::default());
    let mut driver = ExchangeDriver::new(worker, downstream, RouteHop::Route(route), &versions);
    driver.origin = Some(&origin);
    driver.hold = earlier.and_then(|it| it.terms).map(Hold::new);
    driver.enter_hop(driver.hop, exchange);
    driver.run_to_completion(exchange).await;
    if origin.is_rerouted.get() {
        let terms = driver.hold.as_ref().map(|hold| hold.terms);
        drop(driver);
        return origin.original.restore(exchange).then(|| Box::new(Rerouted { terms }));
    }
    if exchange.response.is_interstitial {
        exchange.response.enforce_interstitial_headers();
    }
    if let Some(failure) = &exchange.failure {
        worker.failure_log().record_request_failure(&exchange.record, failure, worker.clock.now());
    }
    None
}

/// Runs an exchange again, until its route stays the same.
pub(crate) async fn route_afresh(
    context: &ClientContext<'_>,
    client: ClientSide<'_>,
    exchange: &mut Exchange,
    rerouted: Box<Rerouted>,
) {
    let mut next = Some(rerouted);
    while next.is_some() {
        client.deadlines().clear();
        client.bandwidth().clear();
        exchange.response = Response::default();
        exchange.failure = None;
        exchange.retry_budget = None;
        exchange.guard_count = 0;
        exchange.cache_notes = Default::default();
        exchange.subrequest_client = context.worker.subrequest_client();
        exchange.record.reason = None;
        exchange.record.route = Default::default();
        let snapshot = context.worker.snapshot();
        next = run(context, client, exchange, &snapshot, next).await;
    }
}
