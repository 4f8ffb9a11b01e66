//! Takes a site check through admission, routers, middlewares and services to every server.
//!
//! A check arrives as a worker's command and never on a socket, so no client can pose as one, and
//! ordinary requests test no flag. It reaches no observer, and gives load balancers no feedback.
//! Response phases do not run, so no cache or error page can hide a failure.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::exchange::{
    Body, BodyError, BodyFrame, ClientConnectionInfo, Exchange, LocalFuture, MiddlewareFlow,
    MiddlewarePhases, PreviewOutcome, ProxyError, Request, Response, Stage, StageState,
};
use config::dynamic::SiteCheckMode;
use futures_util::future::{join, join_all};
use http::StatusCode;
use http::header::{LOCATION, SET_COOKIE};
use routing::rule::ExampleRequest;
use routing::site_check::{CheckHandler, CheckOutcome, CheckResponse, SiteCheck, SiteCheckReport};
use routing::{Failover, LoadBalancer, RouteTarget, Service, ServiceKind};
use telemetry::ReasonCode;
use tokio::time::{Instant, timeout_at};

use crate::dry_run;
use crate::http::chain::RouteHop;
use crate::http::exchange_loop::new_exchange;
use crate::http::local_responses::route_rejection;
use crate::http::nginx_host;
use crate::http::request_origin::Downstream;
use crate::listener::SiteCheckJob;
use crate::upstream::attempt::{Attempt, AttemptHistory, AttemptProgress};
use crate::upstream::forward::forward;
use crate::worker::Worker;

/// Runs a check and replies with its report.
pub(crate) async fn run(worker: Rc<Worker>, job: SiteCheckJob) {
    let SiteCheckJob { check, settings, local, tls, reply } = job;
    let (peer, name) = ((check.request.client_ip, CLIENT_PORT).into(), Arc::clone(&settings.name));
    let mut connection = Rc::new(ClientConnectionInfo::new(peer, local, name, tls));
    let admitted =
        dry_run::admit(&settings, &mut connection, request_head(&check.request).as_bytes());
    let (progress, outcomes) = (Progress::default(), RefCell::default());
    let walk = CheckWalk {
        worker: &worker,
        downstream: Downstream { connection: &connection, client: None, settings: Some(&settings) },
        check: &check,
        deadline: Instant::now() + check.timeout,
        progress: &progress,
        outcomes: &outcomes,
        is_standby: false,
    };
    match admitted {
        Ok(request) => walk.route(walk.new_exchange(&connection, request)).await,
        Err(rejection) => walk.reject(rejection.reason, rejection.status),
    }
    let auth_failures = progress.auth_failures.take();
    let _ = reply.send(SiteCheckReport { outcomes: outcomes.take(), auth_failures });
}

/// One branch of a check.
#[derive(Clone, Copy)]
pub(super) struct CheckWalk<'a> {
    pub(super) worker: &'a Rc<Worker>,
    pub(super) downstream: Downstream<'a>,
    pub(super) check: &'a SiteCheck,
    pub(super) deadline: Instant,
    pub(super) progress: &'a Progress,
    pub(super) outcomes: &'a RefCell<Vec<CheckOutcome>>,
    pub(super) is_standby: bool,
}

/// The state that all branches share.
#[derive(Default)]
pub(super) struct Progress {
    auth_failures: RefCell<Vec<(Arc<str>, String)>>,
    /// Later stages may refer to these.
    stage_states: RefCell<Vec<StageState>>,
    hop_count: Cell<usize>,
    server_count: Cell<usize>,
}

impl<'a> CheckWalk<'a> {
    async fn route(self, exchange: Exchange) {
        let snapshot = &self.check.snapshot;
        let Some(route) = snapshot.find_route(&exchange.request, &exchange.connection) else {
            return self.reject(Some(ReasonCode::NoRouterMatched), StatusCode::NOT_FOUND);
        };
        if let Some((response, reason)) = route_rejection(snapshot, route, &exchange) {
            return self.reject(Some(reason), response.status);
        }

        self.enter(RouteHop::Route(route), &exchange).await;
    }

    /// Sends a copy of the request through a router or service.
    fn enter(self, hop: RouteHop<'a>, original: &Exchange) -> LocalFuture<'a, ()> {
        let mut exchange = self.new_exchange(&original.connection, copy(&original.request));
        Box::pin(async move {
            self.progress.hop_count.update(|count| count + 1);
            if self.progress.hop_count.get() > HOPS_MAX
                || self.run_stages(hop.stages(), &mut exchange).await.is_err()
            {
                return;
            }
            let next = match hop {
                RouteHop::Service(service) => return self.serve(service, exchange).await,
                RouteHop::Route(route) => match &route.target {
                    RouteTarget::Service(service) | RouteTarget::Closed { service, .. } => {
                        Some(RouteHop::Service(service))
                    }
                    // A child's rule may need a header that only authenticated requests have.
                    RouteTarget::Children(index) => {
                        index.find(&exchange.request, &exchange.connection).map(RouteHop::Route)
                    }
                },
            };
            if let Some(next) = next {
                self.enter(next, &exchange).await;
            }
        })
    }

    /// Runs request phases. The error is the status with which a middleware ended the branch.
    pub(super) async fn run_stages(
        self,
        stages: &[Stage],
        exchange: &mut Exchange,
    ) -> Result<(), StatusCode> {
        for stage in stages.iter().filter(|it| it.phases() != MiddlewarePhases::Response) {
            let result = match (self.check.mode_of)(stage.name()) {
                SiteCheckMode::Run => self.with_deadline(self.run_stage(stage, exchange)).await,
                SiteCheckMode::Preview => match stage.preview(exchange).outcome {
                    PreviewOutcome::Answers(response) => Ok(Some(*response)),
                    PreviewOutcome::Passes | PreviewOutcome::MayPass => Ok(None),
                },
                mode @ (SiteCheckMode::Bypass | SiteCheckMode::Authorize | SiteCheckMode::Stop) => {
                    let result =
                        timeout_at(self.deadline, self.check_auth(stage, mode, exchange)).await;
                    let is_late = result.is_err();
                    if let Err(error) = result.unwrap_or_else(|_| Err(self.timeout_text())) {
                        self.progress
                            .auth_failures
                            .borrow_mut()
                            .push((Arc::clone(stage.name()), error));
                    }
                    if is_late || mode == SiteCheckMode::Stop {
                        return Err(StatusCode::FORBIDDEN);
                    }
                    Ok(None)
                }
            };
            if let Some(result) = result.transpose() {
                let status = result.as_ref().map_or_else(ProxyError::status, |it| it.status);
                self.record(CheckHandler::Middleware(Arc::clone(stage.name())), result);
                return Err(status);
            }
        }
        Ok(())
    }

    async fn run_stage(self, stage: &Stage, exchange: &mut Exchange) -> Option<Response> {
        let mut state = None;
        let flow = match stage {
            Stage::Sync { middleware, .. } => middleware.on_request(exchange, &mut state),
            Stage::Async { middleware, .. } => middleware.on_request(exchange, &mut state).await,
        };
        self.progress.stage_states.borrow_mut().push(state);
        match flow {
            MiddlewareFlow::Respond(response) => Some(*response),
            _ => None,
        }
    }

    async fn check_auth(
        self,
        stage: &Stage,
        mode: SiteCheckMode,
        exchange: &mut Exchange,
    ) -> Result<(), String> {
        if mode == SiteCheckMode::Authorize {
            return match self.run_stage(stage, exchange).await.map(|it| it.status.as_u16()) {
                // These 4xx statuses mean a wrong address, not a denied client.
                Some(status @ (404 | 405 | 500..)) => Err(format!("visitors get status {status}")),
                _ => Ok(()),
            };
        }
        match stage {
            Stage::Async { middleware, .. } => middleware.check_auth_service(exchange).await,
            Stage::Sync { .. } => Ok(()),
        }
    }

    async fn serve(self, service: &'a Arc<Service>, mut exchange: Exchange) {
        let local = CheckHandler::LocalService(Arc::clone(&service.name));
        let children = match &service.kind {
            ServiceKind::Weighted(weighted) => &weighted.services[..],
            ServiceKind::HighestRandomWeight(hashed) => &hashed.services[..],
            ServiceKind::Mirroring(mirroring) => std::slice::from_ref(&mirroring.service),
            ServiceKind::Failover(failover) => return self.fail_over(failover, &exchange).await,
            ServiceKind::LoadBalancer(balancer) => {
                return self.send_to_all(&service.name, balancer, &exchange.request).await;
            }
            // The API must never see a request that has bypassed its authentication.
            ServiceKind::Internal(_) if service.name.ends_with("@internal") => {
                let is_noop = &*service.name == "noop@internal";
                let status = if is_noop { StatusCode::IM_A_TEAPOT } else { StatusCode::OK };
                return self.record(local, Ok(Response::new(status)));
            }
            ServiceKind::Internal(internal) => {
                return self
                    .record(local, self.with_deadline(internal.respond(&mut exchange)).await);
            }
            ServiceKind::Scripted(scripted) => {
                let result = self.with_deadline(scripted.file_service.respond(&mut exchange)).await;
                if exchange.request.script().is_none() {
                    return self.record(local, result);
                }
                std::slice::from_ref(&scripted.script_service)
            }
            ServiceKind::Nginx(nginx) => {
                let outcomes = RefCell::default();
                let block = nginx_host::check_block(
                    CheckWalk { outcomes: &outcomes, ..self },
                    nginx,
                    &mut exchange,
                );
                let result = self.with_deadline(block).await;
                if outcomes.borrow().is_empty() {
                    self.record(local, result.map(|()| exchange.response));
                }
                return self.outcomes.borrow_mut().extend(outcomes.take());
            }
        };
        join_all(children.iter().map(|it| self.enter(RouteHop::Service(it), &exchange))).await;
    }

    /// Handles an nginx block's `*_pass`. The block sees a success, so its error pages do not run.
    pub(super) async fn pass_from_block(self, hop: RouteHop<'a>, exchange: &mut Exchange) {
        self.enter(hop, exchange).await;
        exchange.response = Response::new(StatusCode::OK);
    }

    async fn fail_over(self, failover: &Failover, exchange: &Exchange) {
        let (outcomes, statuses) = (RefCell::default(), &failover.fallback_statuses);
        let primary = CheckWalk { outcomes: &outcomes, ..self };
        let fallback = CheckWalk { is_standby: self.is_standby || statuses.is_empty(), ..self };
        join(
            primary.enter(RouteHop::Service(&failover.service), exchange),
            fallback.enter(RouteHop::Service(&failover.fallback), exchange),
        )
        .await;
        // Such as a 404 from static files in front of an application.
        let is_routine =
            |it: &CheckResponse| it.status.is_client_error() && statuses.contains(it.status);
        let kept =
            outcomes.take().into_iter().filter(|it| !it.result.as_ref().is_ok_and(is_routine));
        self.outcomes.borrow_mut().extend(kept);
    }

    async fn send_to_all(self, service: &Arc<str>, balancer: &LoadBalancer, request: &Request) {
        let (LoadBalancer { servers, pool, .. }, now) = (balancer, self.worker.clock.coarse_now());
        let mut indexes = Vec::from_iter((0..servers.len()).filter(|index| {
            servers[*index].endpoint.accepts_new_clients(now)
                && (pool.ignores_weights() || pool.weight(*index) > 0)
        }));
        let budget = SERVERS_MAX - self.progress.server_count.get();
        if indexes.len() > budget {
            fastrand::shuffle(&mut indexes);
            indexes.truncate(budget);
        }
        self.progress.server_count.update(|count| count + indexes.len());
        let results =
            join_all(indexes.iter().map(|it| self.send(balancer, *it, copy(request)))).await;
        for (index, result) in indexes.into_iter().zip(results) {
            let (service, server) = (Arc::clone(service), Arc::clone(&servers[index]));
            let has_health_check = pool.health_checks().get(&server.endpoint).is_some();
            let walk = CheckWalk { is_standby: self.is_standby || pool.tier(index) > 0, ..self };
            walk.record(CheckHandler::Server { service, server, has_health_check }, result);
        }
    }

    async fn send(
        self,
        balancer: &LoadBalancer,
        index: usize,
        mut request: Request,
    ) -> Result<Response, ProxyError> {
        let (worker, server) = (self.worker, &balancer.servers[index]);
        // A pooled connection would hide a closed listener, and hold a descriptor for each site.
        let pool = worker.connection_pool.for_client(
            self.downstream.connection,
            server,
            &balancer.transport,
        );
        let attempt = Attempt {
            worker,
            downstream: &self.downstream,
            balancer,
            server,
            index,
            is_pinned: true,
            connections: &pool.unwrap_or_default(),
            history: &AttemptHistory::without_reroutes(),
            progress: AttemptProgress::default(),
        };
        let mut response = self.with_deadline(forward(&attempt, &mut request)).await??;
        let (body, is_page) = (response.body.take(), response.headers.has_media_type("text/html"));
        let unfinished = |error: ProxyError| {
            error.with_detail(format!("the response did not end within {:?}", self.check.timeout))
        };
        let result = match body.length() {
            _ if is_page => {
                self.with_deadline(discard(body, PAGE_BYTES_MAX)).await.map_err(unfinished)?
            }
            Some(..=BODY_BYTES_MAX) => {
                self.with_deadline(discard(body, BODY_BYTES_MAX)).await.map_err(unfinished)?
            }
            // A download.
            Some(_) => Ok(()),
            // It may be an event stream, which never ends.
            None => {
                let deadline = self.deadline.min(Instant::now() + STREAM_WAIT);
                timeout_at(deadline, discard(body, BODY_BYTES_MAX)).await.unwrap_or(Ok(()))
            }
        };
        result
            .map(|()| response)
            .map_err(|_| ProxyError::after_sending(ReasonCode::UpstreamCutBody))
    }

    async fn with_deadline<T>(self, work: impl Future<Output = T>) -> Result<T, ProxyError> {
        let late = ProxyError::after_sending(ReasonCode::ResponseHeaderTimeout);
        timeout_at(self.deadline, work).await.map_err(|_| late.with_detail(self.timeout_text()))
    }

    fn timeout_text(self) -> String {
        format!("no response within {:?}", self.check.timeout)
    }

    fn new_exchange(self, connection: &Rc<ClientConnectionInfo>, request: Request) -> Exchange {
        let record = self.worker.observers.begin_subrequest_record(&request, false);
        let subrequest_client = self.worker.unobserved_subrequest_client();
        Exchange { subrequest_client, ..new_exchange(self.worker, connection, request, record) }
    }

    fn reject(self, reason: Option<ReasonCode>, status: StatusCode) {
        self.record(CheckHandler::Routing(reason), Ok(Response::new(status)));
    }

    fn record(self, handler: CheckHandler, result: Result<Response, ProxyError>) {
        let result = result.map(|Response { status, headers, drops_connection, .. }| {
            let is_plain = status.is_redirection() && !headers.contains_key(SET_COOKIE);
            let location =
                headers.get(LOCATION).filter(|_| is_plain).and_then(|it| it.to_str().ok());
            let status = if drops_connection { StatusCode::FORBIDDEN } else { status };
            CheckResponse { status, location: location.map(str::to_owned) }
        });
        self.outcomes.borrow_mut().push(CheckOutcome {
            handler,
            result,
            is_standby: self.is_standby,
        });
    }
}

/// Reads a body to its end, or until it exceeds `bytes_max`.
async fn discard(mut body: Body, bytes_max: u64) -> Result<(), BodyError> {
    let mut length = 0;
    while length <= bytes_max
        && let Some(frame) = body.next_frame().await
    {
        if let BodyFrame::Data(data) = frame? {
            length += data.len() as u64;
        }
    }
    Ok(())
}

fn copy(request: &Request) -> Request {
    Request { body: request.body.clone_buffered(), ..request.clone_head() }
}

fn request_head(request: &ExampleRequest) -> String {
    let ExampleRequest { path, query, headers, .. } = request;
    let mark = if query.is_empty() { "" } else { "?" };
    let mut head = format!("GET {path}{mark}{query} HTTP/1.1\r\nHost: {}\r\n", request.authority());
    let defaults =
        DEFAULT_HEADERS.into_iter().filter(|(name, _)| headers.iter().all(|it| it.0 != *name));
    for (name, value) in headers.iter().map(|(name, value)| (&**name, &**value)).chain(defaults) {
        head.extend([name, ": ", value, "\r\n"]);
    }
    head + "\r\n"
}

/// For the application's log. Ferrovia gives these headers no meaning.
const DEFAULT_HEADERS: [(&str, &str); 2] =
    [("user-agent", "Ferrovia-Site-Check"), ("accept", "*/*")];
/// Some parsers of the PROXY protocol reject port 0.
const CLIENT_PORT: u16 = 49_152;
/// Routers and services per check.
const HOPS_MAX: usize = 128;
/// Servers per check. Of more, each check takes a random sample.
const SERVERS_MAX: usize = 32;
const PAGE_BYTES_MAX: u64 = 1 << 20;
/// For a response that is no HTML page.
const BODY_BYTES_MAX: u64 = 64 << 10;
const STREAM_WAIT: Duration = Duration::from_millis(500);
