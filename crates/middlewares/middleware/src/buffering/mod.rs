//! `buffering`: buffers complete requests and responses before forwarding them, and retries
//! according to `retryExpression`.

mod retry_expression;

use exchange::{
    AsyncMiddleware, Body, BodyError, Exchange, LocalFuture, MiddlewareFlow, Preview, ProxyError,
    Recovery, Request, Response, StageState,
};
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue, RETRY_AFTER};
use http::{Method, StatusCode};
use spool::{SpoolError, SpoolLimits, SpooledBody, spool};
use telemetry::saturation::ShedCause;
use util::memory_pressure::MemoryPressure;

use self::retry_expression::{RetryFunction, evaluate_function};
use crate::shared::threshold_expression::Predicate;

pub(crate) struct Buffering {
    request_limits: SpoolLimits,
    response_limits: SpoolLimits,
    retry_condition: Option<Predicate<RetryFunction>>,
}

/// Per-request state for retries.
struct RetryState {
    /// The request head, before later stages modified it.
    head: Request,
    body: Option<SpooledBody>,
    attempt_count: i64,
}

/// Maximum number of retries, regardless of the expression.
const RETRIES_MAX: i64 = 10;
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

impl Buffering {
    pub(crate) fn new(settings: &config::dynamic::Buffering) -> Result<Self, String> {
        let config::dynamic::Buffering {
            max_request_body_bytes,
            mem_request_body_bytes,
            max_response_body_bytes,
            mem_response_body_bytes,
            retry_expression,
        } = settings;
        let retry = match retry_expression.as_str() {
            "" => None,
            expression => Some(expression),
        };
        Ok(Self {
            request_limits: SpoolLimits::new(*mem_request_body_bytes, *max_request_body_bytes)?,
            response_limits: SpoolLimits::new(*mem_response_body_bytes, *max_response_body_bytes)?,
            retry_condition: retry.map(Predicate::parse).transpose()?,
        })
    }

    async fn buffer_request(
        &self,
        exchange: &mut Exchange,
        state: &mut StageState,
    ) -> MiddlewareFlow {
        let request = &mut exchange.request;
        let body = match request.body.take() {
            Body::Empty => None,
            body => match spool(body, self.request_limits).await {
                Ok(spooled) => Some(spooled),
                Err(fault) => return MiddlewareFlow::respond(spool_error_response(&fault)),
            },
        };
        request.body = body.as_ref().map_or(Body::Empty, SpooledBody::replay);
        // Traefik: requests without a body are not retried.
        let body = body.filter(|body| self.retry_condition.is_some() && body.length() > 0);
        *state = Some(Box::new(RetryState { head: request.clone_head(), body, attempt_count: 1 }));
        MiddlewareFlow::Continue
    }

    async fn buffer_response(
        &self,
        exchange: &mut Exchange,
        state: &mut StageState,
    ) -> MiddlewareFlow {
        let response = &mut exchange.response;
        let spooled = match spool(response.body.take(), self.response_limits).await {
            Ok(spooled) => spooled,
            Err(fault) => {
                tracing::debug!(%fault, "failed to buffer response");
                let status = match fault {
                    SpoolError::Body(BodyError::UpstreamTimedOut(reason)) => {
                        exchange.record.reason = Some(reason);
                        exchange.failure = Some(ProxyError::after_sending(reason));
                        StatusCode::GATEWAY_TIMEOUT
                    }
                    SpoolError::Body(_) => StatusCode::BAD_GATEWAY,
                    SpoolError::NoRoom if MemoryPressure::RefuseRequests.is_reached() => {
                        return MiddlewareFlow::respond(spool_error_response(&fault));
                    }
                    SpoolError::TooLarge | SpoolError::NoRoom | SpoolError::Disk(_) => {
                        StatusCode::INTERNAL_SERVER_ERROR
                    }
                };
                return MiddlewareFlow::respond(Response::with_status_text(status));
            }
        };
        let tries = state.as_mut().and_then(|state| state.downcast_mut::<RetryState>());
        if let Some(tries) = tries
            && self.should_retry(tries, response.status)
            && exchange.retry_budget.as_ref().is_none_or(|budget| budget.try_acquire())
        {
            tries.attempt_count += 1;
            exchange.request = tries.head.clone_head();
            exchange.request.body = tries.body.as_ref().map_or(Body::Empty, SpooledBody::replay);
            exchange.failure = None;
            exchange.record.retry_count += 1;
            tracing::debug!(attempt = tries.attempt_count, "retrying request");
            return MiddlewareFlow::Retry { delay: std::time::Duration::ZERO };
        }
        response.body = spooled.replay();
        MiddlewareFlow::Continue
    }

    fn should_retry(&self, tries: &RetryState, status: StatusCode) -> bool {
        let Some(condition) = &self.retry_condition else { return false };
        tries.body.is_some()
            && tries.attempt_count <= RETRIES_MAX
            && condition.evaluate(&|what| {
                evaluate_function(what, tries.attempt_count, status, &tries.head.method)
            })
    }
}

impl AsyncMiddleware for Buffering {
    fn recovery(&self, exchange: &Exchange, state: &StageState) -> Option<Recovery> {
        let tries = state.as_ref()?.downcast_ref()?;
        self.should_retry(tries, exchange.response.status).then_some(Recovery::Retry)
    }

    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        Box::pin(self.buffer_request(exchange, state))
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let response = &mut exchange.response;
        if response.upgrade.is_some() {
            return exchange::ready(MiddlewareFlow::Continue);
        }
        if !should_forward_body(&exchange.request.method, response) {
            response.body = Body::Empty;
            if response.status == StatusCode::NOT_MODIFIED {
                response.headers.remove(CONTENT_LENGTH);
            }
        }
        Box::pin(async move {
            let flow = self.buffer_response(exchange, state).await;
            // Traefik forwards a copy, so earlier middlewares do not see later changes to the
            // request.
            if !matches!(flow, MiddlewareFlow::Retry { .. })
                && let Some(Ok(tries)) = state.take().map(|state| state.downcast::<RetryState>())
            {
                exchange.request.replace_head(tries.head);
            }
            flow
        })
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        if let Some(length) = scratch.request.body.length()
            && self.request_limits.is_exceeded_by(length)
        {
            let words = format!("the body has {length} bytes, more than maxRequestBodyBytes");
            return Preview::respond(spool_error_response(&SpoolError::TooLarge), words);
        }
        if scratch.request.upgrade().is_some() {
            return Preview::pass("does not buffer upgraded connections");
        }
        Preview::pass("buffers the complete request and response bodies")
    }
}

/// Returns `true` if the response body is forwarded. A gRPC error response has none.
fn should_forward_body(method: &Method, response: &Response) -> bool {
    let is_set = |name: &HeaderName, to: &[u8]| {
        response.headers.get(name).is_some_and(|value| value.as_bytes() == to)
    };
    let grpc_failed = response
        .headers
        .get(GRPC_STATUS)
        .is_some_and(|value| !value.is_empty() && value.as_bytes() != b"0");
    *method != Method::HEAD
        && !matches!(response.status.as_u16(), 100..=199 | 204 | 304)
        && !is_set(&CONTENT_LENGTH, b"0")
        && !grpc_failed
}

pub(crate) fn spool_error_response(fault: &SpoolError) -> Response {
    tracing::debug!(%fault, "failed to buffer request body");
    let mut response = Response::with_status_text(match fault {
        SpoolError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        // Buffer space is exhausted; this body itself is not too large.
        SpoolError::NoRoom => StatusCode::SERVICE_UNAVAILABLE,
        SpoolError::Body(error) => body_error_status(*error),
        SpoolError::Disk(_) => StatusCode::INTERNAL_SERVER_ERROR,
    });
    if matches!(fault, SpoolError::NoRoom) {
        response.headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        if MemoryPressure::RefuseRequests.is_reached() {
            ShedCause::RefusedForMemory.record();
        }
    }
    response
}

/// Returns the status for an incomplete request body. This is a client error, which circuit
/// breakers must not count against the upstream.
pub(crate) fn body_error_status(error: BodyError) -> StatusCode {
    ProxyError::before_sending(error.request_failure_reason()).status()
}

#[cfg(test)]
mod tests;
