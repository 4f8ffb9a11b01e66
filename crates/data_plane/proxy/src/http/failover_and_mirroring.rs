//! Services that inspect another service's response: failover and mirroring.
//!
//! They add an [`Interceptor`] to the request's chain, which sees the response after the stages of
//! the inner service.

use std::rc::Rc;
use std::sync::Arc;

use ::exchange::{Body, Exchange, FailureSide, ProxyError, Request, Response, status_text};
use http::{HeaderValue, StatusCode};
use routing::{Failover, Mirroring, PickContext, Service, ServiceKind};
use spool::{ReplayOutcome, buffer_for_replay};
use telemetry::ReasonCode;

use crate::http::background_requests;
use crate::http::request_origin::Downstream;
use crate::worker::Worker;

/// A service's hook on the response path.
pub(crate) struct Interceptor<'s> {
    /// Number of stages before it in the chain.
    pub(crate) chain_depth: usize,
    kind: Kind<'s>,
    /// A copy of the original request, with its body if that was buffered.
    request: Request,
}

enum Kind<'s> {
    Failover {
        failover: &'s Failover,
        /// Sticky cookies of the outer services.
        sticky_cookies: Vec<HeaderValue>,
    },
    Mirrors(Vec<Arc<Service>>),
}

/// The next service and its optional interceptor, or a local response.
type EnterResult<'s> =
    Result<(&'s Arc<Service>, Option<Interceptor<'s>>), (Box<Response>, ReasonCode)>;

/// Selects the first service of a failover that accepts the client. Intercepts the response if its
/// status can trigger failover.
pub(crate) async fn enter_failover<'s>(
    worker: &Worker,
    failover: &'s Failover,
    exchange: &mut Exchange,
    chain_depth: usize,
    cookies: &[HeaderValue],
) -> EnterResult<'s> {
    let Exchange { request, connection, .. } = &*exchange;
    let client_ip = request.balancing_key().unwrap_or_else(|| connection.peer_ip.as_bytes());
    let context = PickContext {
        headers: &request.headers,
        client_ip,
        hash_key: None,
        now: worker.clock.coarse_now(),
    };
    if !failover.uses_primary(context) {
        return healthy_fallback(worker, failover)
            .map(|service| (service, None))
            .ok_or_else(unavailable_response);
    }
    if failover.fallback_statuses.is_empty() {
        return Ok((&failover.service, None));
    }
    let request = &mut exchange.request;
    let outcome = match primary_ignores_body(failover) {
        true => ReplayOutcome::Buffered,
        false => buffer_body(request, failover.body_bytes_max).await?,
    };
    match outcome {
        ReplayOutcome::Buffered => {
            let request = clone_request(request);
            let kind = Kind::Failover { failover, sticky_cookies: cookies.to_vec() };
            Ok((&failover.service, Some(Interceptor { chain_depth, kind, request })))
        }
        _ if !failover.rejects_oversized_body => Ok((&failover.service, None)),
        // A body of unknown length may still exceed the limit.
        ReplayOutcome::NoRoom if request.body.length().is_none() => {
            Err(failure_response(ReasonCode::MemoryShort))
        }
        ReplayOutcome::NoRoom => Ok((&failover.service, None)),
        ReplayOutcome::TooLarge => {
            let status = StatusCode::PAYLOAD_TOO_LARGE;
            let response = Response::error(status, "Request body too large");
            Err((Box::new(response), ReasonCode::RequestBodyTooLarge))
        }
    }
}

/// Returns `true` if the primary service never reads the body, so the fallback can stream it at any
/// length.
fn primary_ignores_body(failover: &Failover) -> bool {
    let Service { stages, kind, .. } = &*failover.service;
    let is_files = matches!(kind, ServiceKind::Internal(service) if service.kind() == "files");
    is_files && stages.is_empty() && !failover.rejects_oversized_body
}

/// Selects the main service of a mirroring service. Copies go to the sampled mirrors after it
/// responds.
pub(crate) async fn enter_mirroring<'s>(
    mirroring: &'s Mirroring,
    exchange: &mut Exchange,
    chain_depth: usize,
) -> EnterResult<'s> {
    let mirrors = mirroring.sample_mirrors();
    if mirrors.is_empty() {
        return Ok((&mirroring.service, None));
    }
    let request = if mirroring.mirrors_body {
        let outcome = buffer_body(&mut exchange.request, mirroring.body_bytes_max).await?;
        (outcome == ReplayOutcome::Buffered).then(|| clone_request(&exchange.request))
    } else {
        // Traefik still announces the body and then aborts.
        let mut copy = exchange.request.clone_head();
        if !matches!(exchange.request.body, Body::Empty) {
            copy.body = Body::Full(bytes::Bytes::new());
        }

        Some(copy)
    };
    // A request whose body is too large to buffer is not mirrored.
    let kind = Kind::Mirrors(mirrors);
    Ok((&mirroring.service, request.map(|request| Interceptor { chain_depth, kind, request })))
}

async fn buffer_body(
    request: &mut Request,
    limit: u64,
) -> Result<ReplayOutcome, (Box<Response>, ReasonCode)> {
    if request.body.is_empty() {
        return Ok(ReplayOutcome::Buffered);
    }

    // Boxed, so that it does not enlarge every exchange future.
    Box::pin(buffer_for_replay(&mut request.body, limit)).await.map_err(|error| {
        tracing::debug!(%error, "failed to buffer the request body for replay");
        failure_response(error.request_failure_reason())
    })
}

fn clone_request(request: &Request) -> Request {
    Request { body: request.body.clone_buffered(), ..request.clone_head() }
}

fn failure_response(reason: ReasonCode) -> (Box<Response>, ReasonCode) {
    let status = ProxyError::before_sending(reason).status();
    (Box::new(Response::error(status, status_text(status))), reason)
}

fn healthy_fallback<'s>(worker: &Worker, failover: &'s Failover) -> Option<&'s Arc<Service>> {
    failover.is_fallback_up(worker.clock.coarse_now()).then_some(&failover.fallback)
}

fn unavailable_response() -> (Box<Response>, ReasonCode) {
    failure_response(ReasonCode::NoHealthyServer)
}

impl<'s> Interceptor<'s> {
    /// Returns the service that a response with this status would send the request to.
    pub(crate) fn fallback(&self, status: StatusCode) -> Option<&'s Service> {
        let Kind::Failover { failover, .. } = &self.kind else { return None };
        failover.fallback_statuses.contains(status).then_some(&*failover.fallback)
    }

    /// Inspects the response. Returns the service to fail over to, if any.
    pub(crate) fn on_response(
        self,
        worker: &Rc<Worker>,
        downstream: &Downstream<'_>,
        exchange: &mut Exchange,
        cookies: &mut Vec<HeaderValue>,
    ) -> Option<&'s Arc<Service>> {
        let failed_side = exchange.failure.as_ref().map(|failure| failure.side());
        match self.kind {
            Kind::Failover { failover, sticky_cookies: outer_cookies } => {
                let is_final = failed_side == Some(FailureSide::Client)
                    || exchange.failure.as_ref().is_some_and(|failure| failure.is_loop())
                    || exchange.response.upgrade.is_some()
                    || exchange.response.is_challenge
                    || !failover.fallback_statuses.contains(exchange.response.status);
                if is_final {
                    return None;
                }
                let Some(service) = healthy_fallback(worker, failover) else {
                    let (response, reason) = unavailable_response();
                    exchange.response = *response;
                    exchange.record.reason = Some(reason);
                    return None;
                };
                let body = exchange.request.body.take();
                exchange.request = self.request;
                if primary_ignores_body(failover) {
                    exchange.request.body = body;
                }
                exchange.failure = None;
                exchange.record.reason = None;
                exchange.response = Response::default();
                *cookies = outer_cookies;
                Some(service)
            }
            Kind::Mirrors(mirrors) => {
                // Traefik: a client disconnect also cancels the mirrored requests.
                if failed_side != Some(FailureSide::Client) {
                    for service in mirrors {
                        let request = clone_request(&self.request);
                        background_requests::spawn_mirror_request(
                            worker,
                            downstream.settings,
                            exchange,
                            service,
                            request,
                        );
                    }
                }
                None
            }
        }
    }
}
