//! hot path
//!
//! The exchange loop: runs the middlewares' request phases of a routed request, forwards it to an
//! upstream, and runs the response phases in reverse. `route_request.rs` starts it.

use std::rc::Rc;
use std::sync::Arc;

use ::exchange::{
    ClientConnectionInfo, Exchange, InternalService, MiddlewareFlow, MiddlewarePhases, ProxyError,
    Request, Response, Stage,
};
use http::StatusCode;
use routing::{
    Failover, FilesWithScripts, LoadBalancer, Mirroring, NginxService, RouteTarget, Service,
    ServiceKind,
};
use telemetry::{AccessRecord, ReasonCode};

use crate::http::chain::{ChainStage, MiddlewareChain, RouteHop};
use crate::http::exchange_client::ClientSide;
use crate::http::hold::{AfterHold, Hold};
use crate::http::local_responses::{
    end_with_failure, no_match, no_server, prepend_sticky_cookies, record_middleware_response,
    respond_locally, set_internal_response,
};
use crate::http::original_request::note_wait;
use crate::http::request_origin::Downstream;
use crate::http::response_phases::RetryAction;
use crate::http::resume::{RouteOrigin, ServiceVersions};
use crate::http::{cache_sides, failover_and_mirroring, foreign_identity};
use crate::observe::{self, SERVICE_PREFIX, ServiceCall, spans};
use crate::overload::admission::{admit_request, try_admit_request};
use crate::upstream::attempt::AttemptHistory;
use crate::visits::{self, Responder};
use crate::worker::Worker;

/// Creates an exchange.
#[inline(always)]
pub(crate) fn new_exchange(
    worker: &Worker,
    connection: &Rc<ClientConnectionInfo>,
    request: Request,
    record: Box<AccessRecord>,
) -> Exchange {
    Exchange {
        connection: Rc::clone(connection),
        request,
        response: Response::default(),
        failure: None,
        delivery: Default::default(),
        retry_budget: None,
        guard_count: 0,
        cache_notes: Default::default(),
        subrequest_client: worker.subrequest_client(),
        started_at: worker.clock.now(),
        record,
    }
}

/// Runs an exchange from a router or service to the upstream and back. A retry is another iteration
/// of the loop.
pub(crate) async fn run_from(
    worker: &Rc<Worker>,
    downstream: Downstream<'_>,
    exchange: &mut Exchange,
    start: RouteHop<'_>,
) {
    let versions = ServiceVersions::default();
    let mut driver = ExchangeDriver::new(worker, downstream, start, &versions);
    driver.enter_hop(start, exchange);
    driver.run_to_completion(exchange).await;
}

/// The state of an exchange as it passes through routers, services and their middlewares.
pub(super) struct ExchangeDriver<'s> {
    pub(super) worker: &'s Rc<Worker>,
    pub(super) downstream: Downstream<'s>,
    pub(super) chain: MiddlewareChain<'s>,
    /// Where a client's request was routed.
    pub(super) origin: Option<&'s RouteOrigin<'s>>,
    pub(super) versions: &'s ServiceVersions,
    /// The request may have waited since it was routed or last resumed.
    pub(super) has_waited: bool,
    /// Set once the request has been held for a restarting service.
    pub(super) hold: Option<Box<Hold>>,
    /// The current router or service.
    pub(super) hop: RouteHop<'s>,
    /// Number of stages that have passed the request.
    pub(super) passed_stage_count: usize,
    pub(super) attempts: AttemptHistory<'s>,
    /// The servers after whose results a middleware has retried.
    pub(super) retried_servers: Vec<u64>,
    /// The server of the last attempt.
    pub(super) last_server_id: Option<u64>,
    /// The server that holds a sticky client's session, unless a failure has moved the client.
    pub(super) session_server_id: Option<u64>,
    pub(super) attempt_count: u32,
    /// Spans all attempts, so that a `retry` middleware does not multiply `connectRetries`.
    pub(super) connect_retry_count: u32,
}

/// The action that follows the stages of a router or service.
enum Action<'s> {
    Enter(RouteHop<'s>),
    Forward(&'s Arc<Service>, &'s LoadBalancer),
    Internal(&'s dyn InternalService),
    Scripted(&'s FilesWithScripts),
    Nginx(&'s NginxService),
    Failover(&'s Failover),
    Mirroring(&'s Mirroring),
    Answer(Box<Response>, ReasonCode),
}

impl<'s> ExchangeDriver<'s> {
    pub(super) fn new(
        worker: &'s Rc<Worker>,
        downstream: Downstream<'s>,
        hop: RouteHop<'s>,
        versions: &'s ServiceVersions,
    ) -> Self {
        Self {
            worker,
            downstream,
            chain: MiddlewareChain::default(),
            hop,
            origin: None,
            versions,
            has_waited: false,
            hold: None,
            passed_stage_count: 0,
            attempts: AttemptHistory::default(),
            retried_servers: Vec::new(),
            last_server_id: None,
            session_server_id: None,
            attempt_count: 0,
            connect_retry_count: 0,
        }
    }

    /// Runs the request and response phases until no retry or failover is requested.
    pub(super) async fn run_to_completion(&mut self, exchange: &mut Exchange) {
        loop {
            self.attempt_count += 1;
            if self.attempt_count > 1 && self.downstream.has_timed_out() {
                let failure = ProxyError::before_sending(ReasonCode::RouterTimeout);
                self.store_result(Err(failure), None, exchange);
            } else {
                self.run_request_phases(exchange).await;
            }
            if self.is_rerouted() {
                return;
            }
            if exchange.cache_notes.fetch_log.is_some() {
                self.report_to_caches(exchange);
            }
            if exchange.record.visit.is_some() {
                visits::record_attempt(exchange, self.responder(), &self.downstream);
            }
            prepend_sticky_cookies(&mut exchange.response, &self.chain.sticky_cookies);
            self.downstream.advertise_http3(&mut exchange.response);
            if !self.chain.needs_response() && exchange.record.trace.is_none() {
                return;
            }
            let Some(retry_action) = self.run_response_phases(exchange).await else { return };
            // The client does not get this response: another attempt or another service follows.
            if let Some(call) = ServiceCall::take_from_exchange(&self.worker.observers, exchange) {
                call.finish();
            }
            if !matches!(retry_action, RetryAction::Repeat) {
                self.retried_servers.extend(self.last_server_id);
            }
            self.attempts = AttemptHistory::default();
            self.has_waited = true;
            match retry_action {
                RetryAction::Repeat => self.prepare_repeat(exchange),
                RetryAction::Service(service) => {
                    spans::record_failover(&mut exchange.record, self.passed_stage_count);
                    self.chain.stages.truncate(self.passed_stage_count);
                    self.enter_hop(RouteHop::Service(service), exchange);
                }
                RetryAction::Stage { index, delay } => {
                    if !self.prepare_retry(index, delay, exchange).await {
                        return;
                    }
                }
            }
        }
    }

    /// Returns the step that has ended the request phases.
    #[cold]
    fn responder(&self) -> Responder<'_> {
        match self.chain.stages.get(self.passed_stage_count) {
            Some(ChainStage { stage, .. }) => Responder::Middleware(stage.name()),
            None if self.last_server_id.is_some() => Responder::Upstream,
            None => Responder::Local,
        }
    }

    /// Returns `false` after refusing a write, which a replaced process would confirm and then lose.
    fn admit_to_api(&self, exchange: &mut Exchange) -> bool {
        if let Some(client) = self.downstream.client {
            client.timer().has_used_api.set(true);
        }
        if self.worker.workers.is_replaced() && !exchange.request.method.is_safe() {
            let response = Response::error(StatusCode::SERVICE_UNAVAILABLE, "Service Unavailable");
            set_internal_response(exchange, response, ReasonCode::Shutdown);
            return false;
        }
        exchange.delivery.record();
        true
    }

    /// Enters a router or service.
    #[inline(always)]
    pub(super) fn enter_hop(&mut self, hop: RouteHop<'s>, exchange: &mut Exchange) {
        if exchange.request.extensions.is_some() {
            let cookies = &mut self.chain.sticky_cookies;
            exchange.guard_count +=
                u32::from(cache_sides::leaves_side(&exchange.request, self.hop, hop, cookies));
        }
        self.hop = hop;
        if let RouteHop::Route(route) = hop {
            spans::enter_router(&mut exchange.record, route, self.chain.stages.len());
            if let Some(filter) = &route.identity_filter {
                self.keep_original(exchange);
                foreign_identity::remove(filter, route, exchange);
            }
            if let Some(timeouts) = &route.timeouts
                && let Some(client) = self.downstream.client
            {
                client.apply_timeouts(&self.worker.clock, timeouts);
            }
        }
        if !hop.stages().is_empty() {
            self.keep_original(exchange);
        }
        exchange.cache_notes.record_hop(hop.stages());
        self.chain.enter_hop(hop);
    }

    /// Runs request phases until an upstream, a middleware or Ferrovia itself produces a response.
    #[expect(clippy::too_many_lines, reason = "a nested future would cost every request")]
    async fn run_request_phases(&mut self, exchange: &mut Exchange) {
        loop {
            while self.passed_stage_count < self.chain.stages.len() {
                let ChainStage { stage, state, cookie_count, .. } =
                    &mut self.chain.stages[self.passed_stage_count];
                spans::enter_middleware(&mut exchange.record, self.passed_stage_count, stage);
                exchange.guard_count += u32::from(stage.prevents_caching());
                if let Some(log) = &mut exchange.cache_notes.fetch_log {
                    log.watch_headers(&exchange.request.headers, Some(stage));
                }
                let flow = match &**stage {
                    stage if exchange.connection.is_client_unknown && stage.checks_address() => {
                        exchange.record.record_dependency_failure();
                        MiddlewareFlow::respond(Response::missing_address_list())
                    }
                    stage if stage.phases() == MiddlewarePhases::Response => {
                        MiddlewareFlow::Continue
                    }
                    Stage::Sync { middleware, .. } => middleware.on_request(exchange, state),
                    Stage::Async { middleware, .. } => {
                        self.has_waited = true;
                        middleware.redact_log(&mut exchange.record);
                        if middleware.as_cache().is_some_and(|cache| cache.has_sides()) {
                            let now = self.worker.clock.coarse_now();
                            let cookies = &mut self.chain.sticky_cookies;
                            cache_sides::select(self.hop, exchange, cookies, now);
                        }
                        let route = self.origin.map(|origin| origin.route);
                        let phase = note_wait(route, middleware.on_request(exchange, state));
                        let outcome = self.downstream.cancel_on_disconnect(phase).await;
                        outcome.unwrap_or_else(|failure| end_with_failure(exchange, failure))
                    }
                };
                *cookie_count = self.chain.sticky_cookies.len();
                let flow = match flow {
                    MiddlewareFlow::RespondAhead(background) => {
                        self.respond_and_continue(*background, exchange)
                    }
                    MiddlewareFlow::LimitBandwidth(buckets) => {
                        self.downstream.limit_bandwidth(&buckets, &mut exchange.request.body);
                        MiddlewareFlow::Continue
                    }
                    flow => flow,
                };
                let ChainStage { stage, .. } = &self.chain.stages[self.passed_stage_count];
                if let MiddlewareFlow::Respond(response) = flow {
                    return self.store_middleware_response(stage, *response, exchange);
                }
                self.passed_stage_count += 1;
            }
            if let Some(log) = &mut exchange.cache_notes.fetch_log {
                log.watch_headers(&exchange.request.headers, None);
            }
            if self.has_waited
                && let RouteHop::Service(service) = self.hop
            {
                let Some(current) = self.resume(service, exchange) else { return };
                self.hop = RouteHop::Service(current);
            }
            let entered = match self.next_action(exchange) {
                Action::Enter(hop) => {
                    if let RouteHop::Route(child) = hop
                        && !Box::pin(self.admit_to_child(child, exchange)).await
                    {
                        return;
                    }
                    self.enter_hop(hop, exchange);
                    continue;
                }
                Action::Forward(service, balancer) => {
                    if self.try_servers(service, balancer, exchange).await {
                        return;
                    }
                    self.reenter_parent(exchange);
                    continue;
                }
                Action::Internal(service) => {
                    // Unlike files and fixed responses, the API has effects.
                    if service.kind() == "internal" && !self.admit_to_api(exchange) {
                        return;
                    }
                    let response = service.respond(exchange).await;
                    return set_internal_response(exchange, response, service.error_reason());
                }
                Action::Scripted(FilesWithScripts { file_service, script_service }) => {
                    self.keep_original(exchange);
                    let response = file_service.respond(exchange).await;
                    if exchange.request.script().is_none() {
                        let reason = file_service.error_reason();
                        return set_internal_response(exchange, response, reason);
                    }
                    self.enter_hop(RouteHop::Service(script_service), exchange);
                    continue;
                }
                Action::Nginx(service) => {
                    self.keep_original(exchange);
                    exchange.guard_count += u32::from(service.is_guard);
                    return self.serve_nginx(service, exchange).await;
                }
                // Boxed, so that they do not enlarge every exchange future.
                Action::Failover(failover) => {
                    let (depth, cookies) = (self.chain.stages.len(), &self.chain.sticky_cookies);
                    let worker = self.worker;
                    Box::pin(failover_and_mirroring::enter_failover(
                        worker, failover, exchange, depth, cookies,
                    ))
                    .await
                }
                Action::Mirroring(mirroring) => {
                    let depth = self.chain.stages.len();
                    Box::pin(failover_and_mirroring::enter_mirroring(mirroring, exchange, depth))
                        .await
                }
                Action::Answer(response, reason) => Err((response, reason)),
            };
            self.has_waited = true;
            match entered {
                Ok((service, interceptor)) => {
                    self.chain.interceptors.extend(interceptor);
                    self.enter_hop(RouteHop::Service(service), exchange);
                }
                Err((response, reason)) => {
                    respond_locally(exchange, *response, reason);
                    if reason != ReasonCode::NoHealthyServer {
                        return;
                    }
                    exchange.failure = Some(self.no_healthy_server_error());
                    if Box::pin(self.hold_for_children(exchange)).await != AfterHold::TryServers {
                        return;
                    }
                    self.discard_failure(exchange);
                    self.attempts.failed.clear();
                }
            }
        }
    }

    /// Returns `false` if the request was refused for overload.
    async fn admit_to_child(&self, child: &routing::Route, exchange: &mut Exchange) -> bool {
        observe::record_child_route(&mut exchange.record, child);
        visits::sample_request(self.worker, child, exchange);
        let Some(client) = self.downstream.client else { return true };
        try_admit_request(self.worker, client.timer(), child, exchange)
            || admit_request(self.worker, client.timer(), child, exchange).await
    }

    /// Stores the response with which a middleware ends the request phases.
    fn store_middleware_response(
        &self,
        stage: &Stage,
        response: Response,
        exchange: &mut Exchange,
    ) {
        record_middleware_response(&mut exchange.record, stage);
        // A middleware that buffers the body only relays the client's timeout.
        if response.status == StatusCode::REQUEST_TIMEOUT
            && self.downstream.client.is_some_and(ClientSide::has_unread_body)
        {
            exchange.record.reason = Some(ReasonCode::ClientTimeout);
        }
        spans::record_rejection(&mut exchange.record, stage, response.status);
        exchange.response = response;
    }

    /// Determines what follows the stages of the current hop.
    fn next_action(&mut self, exchange: &Exchange) -> Action<'s> {
        let service: &'s Arc<Service> = match self.hop {
            RouteHop::Route(route) => match &route.target {
                RouteTarget::Children(index) => {
                    return match index.find(&exchange.request, &exchange.connection) {
                        Some(child) => Action::Enter(RouteHop::Route(child)),
                        None => {
                            let (response, reason) = no_match(Some(index), exchange);
                            Action::Answer(Box::new(response), reason)
                        }
                    };
                }
                RouteTarget::Service(service) | RouteTarget::Closed { service, .. } => {
                    return Action::Enter(RouteHop::Service(service));
                }
            },
            RouteHop::Service(service) => service,
        };
        if self.attempts.parent.is_some() || service.load_balancer().is_none() {
            self.track_parent(service, &exchange.request);
        }
        let picked = match &service.kind {
            ServiceKind::LoadBalancer(balancer) => return Action::Forward(service, balancer),
            ServiceKind::Internal(internal) => return Action::Internal(&**internal),
            ServiceKind::Scripted(scripted) => return Action::Scripted(scripted),
            ServiceKind::Nginx(nginx)
                if exchange.connection.is_client_unknown && nginx.checks_address =>
            {
                let response = Box::new(Response::missing_address_list());
                return Action::Answer(response, ReasonCode::RouterClosed);
            }
            ServiceKind::Nginx(nginx) => return Action::Nginx(nginx),
            ServiceKind::Mirroring(mirroring) => return Action::Mirroring(mirroring),
            ServiceKind::Failover(failover) => return Action::Failover(failover),
            ServiceKind::Weighted(weighted) => {
                match cache_sides::take_pick(&exchange.request, service) {
                    Some(index) => weighted.services.get(index),
                    None => weighted.pick(self.pick_context(&exchange.request)).map(|pick| {
                        self.chain.sticky_cookies.extend(pick.set_cookie);
                        pick.target
                    }),
                }
            }
            ServiceKind::HighestRandomWeight(hashed) => {
                hashed.pick(self.pick_context(&exchange.request))
            }
        };
        match picked {
            Some(service) => Action::Enter(RouteHop::Service(service)),
            None => Action::Answer(Box::new(no_server()), ReasonCode::NoHealthyServer),
        }
    }

    /// Returns the failure for a service without a healthy server.
    #[cold]
    fn no_healthy_server_error(&self) -> ProxyError {
        let failure = ProxyError::before_sending(ReasonCode::NoHealthyServer);
        match self.hop {
            RouteHop::Service(service) => {
                failure.with_detail(format_args!("{SERVICE_PREFIX}{}", service.name))
            }
            RouteHop::Route(_) => failure,
        }
    }
}
