//! hot path
//!
//! Does the I/O of an `nginx` service: files, upstream services and middlewares.

use std::rc::Rc;
use std::sync::Arc;
use std::time::SystemTime;

use ::exchange::{
    Body, BodyError, BufferOutcome, ClientInput, Exchange, FileKind, InputEffect, LocalFuture,
    MiddlewareFlow, MiddlewarePhases, ProxyError, Request, Response, ResponsePhase, ServiceHandle,
    Stage, StageState,
};
use http::StatusCode;
use nginx::{Host, PageBuffer, PassPurpose, PendingResponse};
use routing::NginxService;
use smallvec::SmallVec;
use spool::{MemoryPool, PageSpool, buffer_pooled};
use static_files::FileAccess;
use tokio::sync::Semaphore;

use crate::http::chain::RouteHop;
use crate::http::exchange_loop::ExchangeDriver;
use crate::http::local_responses::{
    failure_response, prepend_sticky_cookies, record_middleware_response,
};
use crate::http::request_origin::Downstream;
use crate::http::resume::{RouteOrigin, ServiceVersions};
use crate::http::site_check::CheckWalk;
use crate::observe::ServiceCall;
use crate::worker::Worker;

impl<'s> ExchangeDriver<'s> {
    /// Forwards directly if neither the location nor its upstream has anything to run.
    pub(super) async fn serve_nginx(&mut self, service: &'s NginxService, exchange: &mut Exchange) {
        let mut pending = None;
        // Only the interpreter tells a cache what the block reads from the client.
        if exchange.cache_notes.fetch_log.is_none()
            && let Some(location) = service.server.direct_location(&exchange.request)
            && let upstream = &service.upstreams[location.upstream_index()]
            && let Some(balancer) = upstream.load_balancer()
            && upstream.stages.is_empty()
            && self.chain.sticky_cookies.is_empty()
        {
            // As part of the condition, `pass` would be stored twice in every exchange future.
            let headers = self.worker.header_pool.take();
            let Some(pass) = location.begin_pass(exchange, trusts_peer(&self.downstream), headers)
            else {
                return self.run_interpreter(service, None, exchange).await;
            };
            // As in `NginxHost::forward`.
            let saved = (self.downstream.settings.take(), self.chain.has_response_phase);
            self.chain.has_response_phase |= exchange.record.interest.is_some();
            self.try_servers(upstream, balancer, exchange).await;
            (self.downstream.settings, self.chain.has_response_phase) = saved;
            let (headers, rest) = location.finish_pass(pass, exchange);
            self.worker.header_pool.put(headers);
            if rest.is_none() {
                return;
            }
            // The block's cookie directives also apply to a sticky cookie.
            let cookies = std::mem::take(&mut self.chain.sticky_cookies);
            prepend_sticky_cookies(&mut exchange.response, &cookies);
            pending = rest;
        }
        self.run_interpreter(service, pending, exchange).await;
    }

    /// Allocates, so that the interpreter's state does not enlarge every exchange future.
    #[inline(never)]
    fn run_interpreter<'a>(
        &'a self,
        service: &'a NginxService,
        pending: Option<PendingResponse>,
        exchange: &'a mut Exchange,
    ) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            let (worker, downstream) = (self.worker, self.downstream);
            let mut host = NginxHost {
                worker,
                downstream,
                service,
                origin: self.origin,
                entered_stages: SmallVec::new(),
                passed_stages: Vec::new(),
                check: None,
            };
            let (server, clock) = (&service.server, SystemTime::now);
            server.offer_conditions(exchange);
            let earlier_count =
                exchange.cache_notes.fetch_log.as_ref().map(|it| it.responses.len());
            match pending {
                Some(pending) => server.resume(pending, exchange, &mut host, clock).await,
                None => server.serve(exchange, &mut host, clock).await,
            }
            // The block has responded without an upstream.
            if let Some(log) = &mut exchange.cache_notes.fetch_log
                && earlier_count == Some(log.responses.len())
            {
                log.record_response(&exchange.request, &mut exchange.response);
            }
            host.run_response_phases(exchange).await;
        })
    }
}

/// Runs a block for a site check.
pub(super) async fn check_block(
    walk: CheckWalk<'_>,
    service: &NginxService,
    exchange: &mut Exchange,
) {
    let CheckWalk { worker, downstream, .. } = walk;
    let inner = CheckWalk { downstream: Downstream { settings: None, ..downstream }, ..walk };
    let check = Some(&inner);
    let mut host = NginxHost {
        worker,
        downstream,
        service,
        origin: None,
        entered_stages: SmallVec::new(),
        passed_stages: Vec::new(),
        check,
    };
    service.server.serve(exchange, &mut host, SystemTime::now).await;
}

/// `sub_filter` may request the whole body of a range, and then the range again.
const REPEATS_MAX: u32 = 2;

struct NginxHost<'s> {
    worker: &'s Rc<Worker>,
    downstream: Downstream<'s>,
    service: &'s NginxService,
    origin: Option<&'s RouteOrigin<'s>>,
    /// The stages that have passed the request.
    entered_stages: SmallVec<(&'s Stage, StageState), 2>,
    /// The stages that had passed the request before a filter repeated it. They keep their state.
    passed_stages: Vec<(&'s Stage, StageState)>,
    /// Set for a site check, which takes over at middlewares and upstreams.
    check: Option<&'s CheckWalk<'s>>,
}

impl<'s> NginxHost<'s> {
    fn file_access(&self) -> FileAccess<'s> {
        self.service.files.cached_access(self.worker.clock.now())
    }

    async fn run_response_phases(&mut self, exchange: &mut Exchange) {
        let mut repeat_count = 0;
        while let Some((stage, mut state)) = self.entered_stages.pop() {
            let flow = match stage {
                stage if stage.phases() == MiddlewarePhases::Request => continue,
                Stage::Sync { middleware, .. } => {
                    Ok(middleware.on_response(ResponsePhase::new(exchange), &mut state))
                }
                Stage::Async { middleware, .. } => {
                    self.downstream
                        .cancel_on_disconnect(middleware.on_response(exchange, &mut state))
                        .await
                }
            };
            if matches!(flow, Ok(MiddlewareFlow::Repeat)) && repeat_count < REPEATS_MAX {
                repeat_count += 1;
                self.passed_stages =
                    self.entered_stages.drain(..).chain([(stage, state)]).collect();
                (exchange.response, exchange.record.reason) = (Response::default(), None);
                let service = self.service;
                Box::pin(service.server.serve(exchange, self, SystemTime::now)).await;
            } else if let Some(response) = flow_to_response(flow, stage, exchange) {
                exchange.response = response;
            }
        }
    }

    /// Not inlined into the caller's future, which also serves files.
    #[inline(never)]
    fn forward<'a>(&'a self, hop: RouteHop<'a>, exchange: &'a mut Exchange) -> LocalFuture<'a, ()> {
        if let Some(check) = self.check {
            return Box::pin(check.pass_from_block(hop, exchange));
        }
        Box::pin(async move {
            // The client does not get the response of an earlier upstream.
            if let Some(call) = ServiceCall::take_from_exchange(&self.worker.observers, exchange) {
                call.finish();
            }
            // The block alone decides on `X-Forwarded-For`.
            let downstream = Downstream { settings: None, ..self.downstream };
            let versions = ServiceVersions::default();
            let mut driver = ExchangeDriver::new(self.worker, downstream, hop, &versions);
            driver.origin = self.origin;
            // The block may have buffered a body. A pass that follows a response must not start over.
            driver.has_waited = !exchange.delivery.may_be_processed();
            // The access log needs the upstream's headers before the block changes them.
            driver.chain.has_response_phase = exchange.record.interest.is_some();
            driver.enter_hop(hop, exchange);
            driver.run_to_completion(exchange).await;
        })
    }
}

impl Host for NginxHost<'_> {
    fn trusts_peer(&self) -> bool {
        trusts_peer(&self.downstream)
    }

    fn may_cache(&self, upstream: usize) -> bool {
        self.service.upstream_may_cache[upstream]
    }

    /// Allocates: only for SSI.
    fn new_page_buffer(&self) -> Box<dyn PageBuffer> {
        Box::new(SpooledPage(PageSpool::default()))
    }

    async fn buffer_request(&self, body: Body, limit: u64) -> Result<BufferOutcome, BodyError> {
        static REQUEST_BODY_MEMORY: MemoryPool = MemoryPool::last_resort(64 << 20);
        buffer_pooled(body, limit, &REQUEST_BODY_MEMORY).await
    }

    async fn file_kind(&mut self, path: &str) -> FileKind {
        self.file_access().kind(path).await
    }

    async fn real_path(&mut self, path: &str) -> Option<String> {
        self.file_access().real_path(path).await
    }

    async fn send_file(&mut self, path: &str, request: &Request) -> Result<Response, FileKind> {
        self.file_access().send_file(path, request).await
    }

    async fn list_directory(&mut self, path: &str, uri: &str) -> Option<Response> {
        // A listing is rendered in memory that no pool covers.
        static RENDER_PERMITS: Semaphore = Semaphore::const_new(4);
        let _permit = RENDER_PERMITS.acquire().await;
        let response = self.file_access().list_directory(path, uri).await?;
        Some(Box::pin(spool_response(response)).await)
    }

    async fn pass_to_upstream(
        &mut self,
        upstream: usize,
        exchange: &mut Exchange,
        purpose: PassPurpose,
    ) {
        let service = &self.service.upstreams[upstream];
        if purpose == PassPurpose::Client {
            return self.forward(RouteHop::Service(service), exchange).await;
        }
        let handle = ServiceHandle(Arc::<routing::Service>::clone(service));
        let request =
            Request { body: exchange.request.body.take(), ..exchange.request.clone_head() };
        let call = exchange.subrequest_client.call(&handle, &exchange.connection, request);
        let result = self.downstream.cancel_on_disconnect(call).await.flatten();
        exchange.response = result.unwrap_or_else(|failure| record_failure(exchange, failure));
        // A page is no less private than the parts that it includes.
        if let Some(log) = &mut exchange.cache_notes.fetch_log {
            log.record_response(&exchange.request, &mut exchange.response);
        }
    }

    async fn run_middleware(
        &mut self,
        middleware: usize,
        exchange: &mut Exchange,
    ) -> Option<Response> {
        if let Some(check) = self.check {
            let stages = &self.service.middlewares[middleware];
            return Box::pin(check.run_stages(stages, exchange)).await.err().map(Response::new);
        }
        for stage in &self.service.middlewares[middleware] {
            if let Some(index) = self.passed_stages.iter().position(|it| std::ptr::eq(it.0, stage))
            {
                self.entered_stages.push(self.passed_stages.remove(index));
                continue;
            }
            stage.redact_log(&mut exchange.record);
            let mut state = None;
            let flow = match stage {
                stage if stage.phases() == MiddlewarePhases::Response => {
                    Ok(MiddlewareFlow::Continue)
                }
                Stage::Sync { middleware, .. } => Ok(middleware.on_request(exchange, &mut state)),
                Stage::Async { middleware, .. } => {
                    self.downstream
                        .cancel_on_disconnect(middleware.on_request(exchange, &mut state))
                        .await
                }
            };
            if let Ok(MiddlewareFlow::LimitBandwidth(buckets)) = &flow {
                self.downstream.limit_bandwidth(buckets, &mut exchange.request.body);
            }
            if let Some(response) = flow_to_response(flow, stage, exchange) {
                // A limit denies one client only.
                exchange.record_dependency(ClientInput::Unknown, InputEffect::Response);
                return Some(response);
            }
            self.entered_stages.push((stage, state));
        }
        None
    }
}

async fn spool_response(response: Response) -> Response {
    let Body::Full(text) = &response.body else { return response };
    let mut page = PageSpool::default();
    match page.write(text).await {
        Ok(()) => Response { body: page.finish(static_files::FileBody::stream).await, ..response },
        Err(_) => Response::with_status_text(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

struct SpooledPage(PageSpool);

impl PageBuffer for SpooledPage {
    fn write<'a>(&'a mut self, data: &'a [u8]) -> LocalFuture<'a, bool> {
        Box::pin(async move { self.0.write(data).await.is_ok() })
    }

    fn finish(self: Box<Self>) -> LocalFuture<'static, Body> {
        Box::pin(self.0.finish(static_files::FileBody::stream))
    }
}

fn trusts_peer(downstream: &Downstream<'_>) -> bool {
    let connection = downstream.connection;
    connection.proxy_ip.is_some()
        || downstream.forwarded_settings().is_none_or(|it| it.trusts(connection.direct_peer_ip()))
}

fn flow_to_response(
    flow: Result<MiddlewareFlow, ProxyError>,
    stage: &Stage,
    exchange: &mut Exchange,
) -> Option<Response> {
    let response = match flow {
        Ok(
            MiddlewareFlow::Continue
            | MiddlewareFlow::Retry { .. }
            | MiddlewareFlow::Repeat
            | MiddlewareFlow::LimitBandwidth(_),
        ) => return None,
        Ok(MiddlewareFlow::Respond(response)) => *response,
        Ok(MiddlewareFlow::RespondAhead(background)) => background.response,
        Err(failure) => return Some(record_failure(exchange, failure)),
    };
    record_middleware_response(&mut exchange.record, stage);
    Some(response)
}

fn record_failure(exchange: &mut Exchange, failure: ProxyError) -> Response {
    exchange.record.reason = Some(failure.reason);
    failure_response(exchange.failure.insert(failure))
}
