//! Follows a request through routers, middlewares and services to its servers.
//!
//! Mirrors `proxy/src/http/exchange_loop.rs` without side effects: nothing is counted, sent or
//! stored.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use balance::CoarseInstant;
use exchange::{
    ClientConnectionInfo, Exchange, InternalService, Preview, PreviewOutcome, Request, Response,
    Stage,
};
use http::StatusCode;
use proxy::dry_run::{self, LocalResponse};
use routing::{
    Failover, LoadBalancer, NginxService, PickContext, Route, RouteTarget, Service, ServiceKind,
    ServicePickPreview,
};
use telemetry::ReasonCode;
use util::url::UrlParts;

use crate::cache_steps::PassedCaches;
use crate::router_matching::{self, RouterListing};
use crate::{
    ExplainableConfig, Explanation, ForwardedRequest, GeneratedResponse, MiddlewareStep,
    entry_point_checks,
};
use crate::{explanation, middleware_effects, nginx_walk, preview_exchange, server_summary};

/// The state of a trace in progress.
pub(crate) struct RouteWalker<'s, 'e> {
    config: &'s ExplainableConfig,
    router_listing: RouterListing,
    exchange: Exchange,
    now: CoarseInstant,
    trusts_peer: bool,
    caches: PassedCaches<'s>,
    explanation: &'e mut Explanation,
}

impl<'s, 'e> RouteWalker<'s, 'e> {
    pub(crate) fn new(
        (config, router_listing): (&'s ExplainableConfig, RouterListing),
        connection: &Rc<ClientConnectionInfo>,
        request: Request,
        trusts_peer: bool,
        explanation: &'e mut Explanation,
    ) -> Self {
        let exchange = preview_exchange::new_exchange(connection, request);
        Self {
            config,
            router_listing,
            exchange,
            trusts_peer,
            caches: PassedCaches::default(),
            now: CoarseInstant::from_instant(Instant::now()),
            explanation,
        }
    }

    /// Runs the trace and returns the top-level router that matched.
    pub(crate) fn run(mut self) -> Option<&'s Arc<Route>> {
        let routers = self.config.snapshot.routers(&self.exchange.connection);
        let found = routers.and_then(|routers| {
            let asking = (&self.exchange.request, &*self.exchange.connection);
            router_matching::match_and_record(
                (self.config, self.router_listing),
                routers,
                asking,
                None,
                self.explanation,
            )
        });
        let Some(first) = found else {
            self.record_response(dry_run::unrouted_response(&self.config.snapshot, &self.exchange));
            return None;
        };
        match dry_run::rejection_response(&self.config.snapshot, first, &self.exchange) {
            Some(refusal) => self.record_response(refusal),
            None => self.walk_routers(first),
        }
        self.caches.describe(&self.exchange, &mut self.explanation.middlewares);
        Some(first)
    }

    fn walk_routers(&mut self, first: &'s Route) {
        if first.has_later_cache {
            self.exchange.cache_notes.record_arrival(&self.exchange.request);
        }
        let mut route = first;
        loop {
            if let Some(filter) = &route.identity_filter {
                filter.apply(&mut self.exchange.request, &self.exchange.connection);
            }
            if !self.preview_middlewares(&route.stages) {
                return;
            }
            let index = match &route.target {
                RouteTarget::Service(service) | RouteTarget::Closed { service, .. } => {
                    let why = format!("referenced by router {}", route.name);
                    return self.walk_services(service, why);
                }
                RouteTarget::Children(index) => index,
            };
            let asking = (&self.exchange.request, &*self.exchange.connection);
            let parent = Some(&*route.name);
            match router_matching::match_and_record(
                (self.config, self.router_listing),
                index,
                asking,
                parent,
                self.explanation,
            ) {
                Some(child) => route = child,
                None => {
                    return self
                        .record_response(dry_run::unmatched_child_response(index, &self.exchange));
                }
            }
        }
    }

    fn walk_services(&mut self, first: &'s Service, why: String) {
        let mut failovers = Vec::new();
        let mut next = Some((first, why));
        while let Some((service, why)) = next {
            next = self
                .enter_service(service, why, &mut failovers)
                .or_else(|| self.unwind_failovers(&mut failovers));
        }
    }

    /// Enters a service and returns the next one, if any.
    fn enter_service(
        &mut self,
        service: &'s Service,
        why: String,
        failovers: &mut Vec<PendingFailover<'s>>,
    ) -> Option<(&'s Service, String)> {
        let (name, kind) = (service.name.to_string(), service_type(&service.kind).to_owned());
        self.explanation.services.push(explanation::ServiceStep::new(name, kind, why));
        if !self.preview_middlewares(&service.stages) {
            return None;
        }
        match &service.kind {
            ServiceKind::LoadBalancer(balancer) => {
                self.record_servers(balancer);
                return None;
            }
            ServiceKind::Internal(internal) => {
                let preview = internal.preview(&self.exchange);
                self.explanation.answer =
                    preview.and_then(|it| describe_internal_response(internal, it));
                return None;
            }
            ServiceKind::Nginx(nginx) => {
                if nginx.is_guard {
                    self.caches.enter_guard(&service.name);
                }
                return self.walk_nginx(nginx);
            }
            ServiceKind::Scripted(scripted) => {
                match scripted.file_service.resolve_script(&self.exchange) {
                    Some(script) => {
                        let denial = scripted.file_service.denial_reason(&self.exchange);
                        let denial = denial.map(|it| format!("; {it}")).unwrap_or_default();
                        let why = format!("{} is a script{denial}", script.name);
                        self.exchange.request.extensions.get_or_insert_default().script =
                            Some(script);
                        return Some((&scripted.script_service, why));
                    }
                    None => {
                        let files = &scripted.file_service;
                        let preview = files.preview(&self.exchange);
                        self.explanation.answer =
                            preview.and_then(|it| describe_internal_response(files, it));
                        return None;
                    }
                }
            }
            ServiceKind::Failover(failover) if failover.uses_primary(self.pick_context()) => {
                failovers.push(PendingFailover {
                    failover,
                    request: self.exchange.request.clone_head(),
                });
            }
            _ => {}
        }
        let child = self.select_child(&service.name, &service.kind);
        if child.is_none() {
            self.record_response(dry_run::no_server_response());
        }
        child
    }

    fn walk_nginx(&mut self, service: &'s NginxService) -> Option<(&'s Service, String)> {
        if self.exchange.connection.is_client_unknown && service.checks_address {
            let response = exchange::Response::missing_address_list();
            self.explanation.answer = Some(describe_middleware_response(&response));
            return None;
        }
        let (steps, next) = nginx_walk::walk(service, &mut self.exchange, self.trusts_peer);
        self.explanation.services.last_mut()?.steps = steps;
        if next.is_none() {
            let reason = self.exchange.record.reason.map(|reason| reason.as_str().to_owned());
            self.explanation.answer = Some(GeneratedResponse {
                reason,
                ..describe_middleware_response(&self.exchange.response)
            });
        }
        Some((next?, "listed in nginx.upstreams".to_owned()))
    }

    /// Unwinds through the failover services, which may switch to their fallback based on the
    /// status.
    fn unwind_failovers(
        &mut self,
        failovers: &mut Vec<PendingFailover<'s>>,
    ) -> Option<(&'s Service, String)> {
        while let Some(status) = self.explanation.answer.as_ref().and_then(|answer| answer.status) {
            let PendingFailover { failover, request } = failovers.pop()?;
            if !StatusCode::from_u16(status)
                .is_ok_and(|code| failover.fallback_statuses.contains(code))
            {
                continue;
            }
            if !failover.is_fallback_up(self.now) {
                self.record_response(dry_run::no_server_response());
                continue;
            }
            self.explanation.answer = None;
            self.explanation.servers.clear();
            self.exchange.request = request;
            let why = format!("{} would return {status}", failover.service.name);
            return Some((&failover.fallback, why));
        }
        None
    }

    /// Returns the child that a composite service selects, and why.
    fn select_child(&self, name: &str, kind: &'s ServiceKind) -> Option<(&'s Service, String)> {
        match kind {
            ServiceKind::LoadBalancer(_)
            | ServiceKind::Internal(_)
            | ServiceKind::Scripted(_)
            | ServiceKind::Nginx(_) => None,
            ServiceKind::Weighted(weighted) => {
                // A failover may visit a service twice.
                let visits = self.explanation.services.iter().filter(|on_way| on_way.name == name);
                let before = visits.count().saturating_sub(1);
                let (index, why) = match weighted.peek(self.pick_context(), before)? {
                    ServicePickPreview::Cookie(index) => {
                        (index, "selected by the client's sticky cookie".to_owned())
                    }
                    ServicePickPreview::Turn(index) => {
                        let (picks, of) = weighted.strategy.share(index);
                        (index, format!("next in the rotation; receives {picks} of {of} requests"))
                    }
                };
                Some((&weighted.services[index], why))
            }
            ServiceKind::HighestRandomWeight(hashed) => {
                let child = hashed.pick(self.pick_context())?;
                Some((child, "selected by the hash of the client's address".to_owned()))
            }
            ServiceKind::Mirroring(mirroring) => {
                let mirrors = mirroring.mirrors.iter();
                let copies =
                    mirrors.map(|mirror| format!("{} ({})", mirror.service.name, mirror.share));
                let why = match copies.collect::<Vec<_>>().join(", ") {
                    copies if copies.is_empty() => "main service".to_owned(),
                    copies => format!("main service; requests are mirrored to {copies}"),
                };
                Some((&mirroring.service, why))
            }
            ServiceKind::Failover(failover) if failover.uses_primary(self.pick_context()) => {
                let why = match failover.fallback_statuses.is_empty() {
                    true => "it is up".to_owned(),
                    false => format!(
                        "it is up; if it returns {}, the request fails over to {}",
                        failover.fallback_statuses, failover.fallback.name
                    ),
                };
                Some((&failover.service, why))
            }
            ServiceKind::Failover(failover) => {
                let why = format!("{} has no healthy server", failover.service.name);
                failover.is_fallback_up(self.now).then_some((&*failover.fallback, why))
            }
        }
    }

    fn record_servers(&mut self, balancer: &LoadBalancer) {
        let (pool, request) = (&balancer.pool, &self.exchange.request);
        let hash_key = balancer.hash_key.as_ref().map(|key| key.extract(request));
        let preview = pool.preview(PickContext { hash_key, ..self.pick_context() });
        server_summary::record_pool(
            self.explanation,
            pool,
            balancer.servers.len(),
            &preview,
            self.now,
        );
        let Some(server) = preview.candidates.first().map(|index| &balancer.servers[*index]) else {
            return self.record_response(dry_run::no_server_response());
        };
        let host =
            if balancer.pass_host_header { request.authority.raw() } else { &server.host_header };
        self.explanation.sent = Some(ForwardedRequest {
            method: request.method.to_string(),
            target: format!("{}{}", base_path(server), request.target),
            host: String::from_utf8_lossy(host.as_bytes()).into_owned(),
        });
    }

    fn pick_context(&self) -> PickContext<'_> {
        let Exchange { request, connection, .. } = &self.exchange;
        let client_ip = connection.peer_ip.as_bytes();
        PickContext { headers: &request.headers, client_ip, hash_key: None, now: self.now }
    }

    /// Previews the middlewares and returns `true` if the request passes all of them.
    fn preview_middlewares(&mut self, stages: &'s [Stage]) -> bool {
        self.exchange.cache_notes.record_hop(stages);
        stages.iter().all(|stage| {
            self.caches.enter_stage(stage, &mut self.exchange);
            let before = self.exchange.request.clone_head();
            let preview = stage.preview(&mut self.exchange);
            let mut clauses = middleware_effects::describe_changes(&before, &self.exchange.request);
            clauses.extend(Some(preview.description).filter(|words| !words.is_empty()));
            let words = config::redacted_url(&clauses.join(", ")).into_owned();
            let name = stage.name().to_string();
            let info = self.config.runtime.middlewares.get(&name);
            let kind = info.map(|info| info.middleware.kind()).unwrap_or_default().to_owned();
            let (effect, answer) = match preview.outcome {
                PreviewOutcome::Passes if words.is_empty() => ("changes nothing".to_owned(), None),
                PreviewOutcome::Passes => (words, None),
                PreviewOutcome::MayPass => {
                    (format!("{words}; if allowed, the request continues"), None)
                }
                PreviewOutcome::Answers(response) => {
                    let answer = describe_middleware_response(&response);
                    let because = if words.is_empty() { "" } else { ": " };
                    (format!("returns {}{because}{words}", answer.text), Some(answer))
                }
            };
            if answer.is_none() {
                let index = self.explanation.middlewares.len();
                self.caches.pass_stage(stage, index, &mut self.exchange);
            }
            self.explanation.middlewares.push(MiddlewareStep { name, kind, effect });
            self.explanation.answer = answer;
            self.explanation.answer.is_none()
        })
    }

    fn record_response(&mut self, response: LocalResponse) {
        self.explanation.answer = Some(entry_point_checks::describe_response(response));
    }
}

/// A failover that checks the response status, with the request as it arrived there.
struct PendingFailover<'s> {
    failover: &'s Failover,
    request: Request,
}

/// Returns the prefix of upstream request paths: the path of the server URL, with `preservePath`.
fn base_path(server: &routing::Server) -> &str {
    let base = server.base_path.as_deref().unwrap_or_default();
    // A forward proxy receives the absolute URL.
    let path = UrlParts::split(base).path_query_fragment;
    path.strip_suffix('/').unwrap_or(path)
}

/// Describes a middleware's response.
fn describe_middleware_response(response: &Response) -> GeneratedResponse {
    let status = response.status;
    // Only the bot challenge generates such responses, and it has its own reason code.
    let reason =
        if response.is_interstitial { ReasonCode::BrowserCheck } else { ReasonCode::Middleware };
    let reason = Some(reason.as_str().to_owned());
    if response.drops_connection {
        return GeneratedResponse {
            status: None,
            reason,
            text: "no response".to_owned(),
            redirect_url: None,
        };
    }
    let mut text = format!("{} {}", status.as_u16(), exchange::status_text(status));
    let location = response.headers.get(http::header::LOCATION);
    let location = location.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    if let Some(location) = &location {
        text.push_str(&format!(" to {location}"));
    }
    let redirect_url = location.filter(|it| it.starts_with("http"));
    GeneratedResponse { status: Some(status.as_u16()), reason, text, redirect_url }
}

/// Describes the response of an internal service.
fn describe_internal_response(
    service: &Arc<dyn InternalService>,
    preview: Preview,
) -> Option<GeneratedResponse> {
    let PreviewOutcome::Answers(response) = preview.outcome else { return None };
    let GeneratedResponse { status, text, redirect_url, .. } =
        describe_middleware_response(&response);
    let is_error = response.status.is_client_error() || response.status.is_server_error();
    let reason = is_error.then(|| service.error_reason().as_str().to_owned());
    Some(GeneratedResponse {
        status,
        reason,
        text: format!("{text}: {}", preview.description),
        redirect_url,
    })
}

/// Returns the service type as written in the configuration.
fn service_type(kind: &ServiceKind) -> &'static str {
    match kind {
        ServiceKind::LoadBalancer(_) => "loadBalancer",
        ServiceKind::Weighted(_) => "weighted",
        ServiceKind::HighestRandomWeight(_) => "highestRandomWeight",
        ServiceKind::Mirroring(_) => "mirroring",
        ServiceKind::Failover(_) => "failover",
        ServiceKind::Internal(internal) => internal.kind(),
        ServiceKind::Scripted(_) => "files",
        ServiceKind::Nginx(_) => "nginx",
    }
}
