//! `retry`: retries a request if the upstream is unreachable or returns a retryable status.

use std::time::{Duration, Instant};

use exchange::{
    AsyncMiddleware, Body, Exchange, FailureSide, LocalFuture, MiddlewareFlow, Preview, ProxyError,
    Recovery, Request, Response, StageState, StatusRanges, ready,
};
use http::Method;
use spool::{ReplayOutcome, buffer_for_replay};
use telemetry::ReasonCode;

use crate::buffering::body_error_status;

pub(crate) struct Retry {
    /// Total number of attempts.
    max_attempts: u32,
    statuses: StatusRanges,
    retries_on_network_error: bool,
    /// Also retries if the upstream got the request, and then timed out or disconnected.
    retries_on_no_response: bool,
    retries_non_idempotent: bool,
    body_bytes_max: u64,
    timeout: Option<Duration>,
    initial_interval: Duration,
    interval_is_minimum: bool,
}

/// Per-request state for retries.
struct Attempts {
    /// The request head, before later stages modified it.
    head: Request,
    body: RetryBody,
    /// Attempts so far.
    count: u32,
    /// Start of the first attempt; set only if there is a timeout.
    started_at: Option<Instant>,
    /// The next backoff interval, before jitter.
    backoff_interval: Duration,
}

enum RetryBody {
    /// The body is fully buffered, so the request can be retried on a status.
    Whole(Body),
    /// The body is still in the exchange, so only attempts that sent nothing can be retried.
    InExchange,
}

/// Maximum backoff interval, as in Traefik.
const INTERVAL_MAX: Duration = Duration::from_secs(60);

impl Retry {
    pub(crate) fn new(settings: &config::dynamic::Retry) -> Result<Self, String> {
        if settings.status.is_empty() && settings.disable_retry_on_network_error {
            return Err(
                "retry middleware requires at least HTTP status codes or retry on TCP".to_owned()
            );
        }
        let attempts = settings.attempts;
        if attempts <= 0 {
            return Err(format!("incorrect (or empty) value for attempt ({attempts})"));
        }
        let statuses = StatusRanges::parse(&settings.status)
            .map_err(|error| format!("creating HTTP code ranges: {error}"))?;
        let is_set = |duration: config::Duration| !duration.is_zero() && !duration.is_negative();
        Ok(Self {
            max_attempts: u32::try_from(attempts).unwrap_or(u32::MAX),
            statuses,
            retries_on_network_error: !settings.disable_retry_on_network_error,
            retries_on_no_response: settings.retry_unanswered,
            interval_is_minimum: settings.interval_is_minimum,
            retries_non_idempotent: settings.retry_non_idempotent_method,
            // A negative size means no limit.
            body_bytes_max: settings
                .max_request_body_bytes
                .map_or(2_097_152, |bytes| u64::try_from(bytes).unwrap_or(u64::MAX)),
            timeout: is_set(settings.timeout).then(|| settings.timeout.as_std()),
            initial_interval: if is_set(settings.initial_interval) {
                settings.initial_interval.as_std()
            } else {
                Duration::ZERO
            },
        })
    }

    /// Returns `true` if this method may be retried after the upstream got the request. Traefik
    /// treats fewer methods as non-idempotent than RFC 9110 does.
    fn can_replay(&self, method: &Method) -> bool {
        let is_idempotent =
            *method != Method::POST && *method != Method::PATCH && method.as_str() != "LOCK";
        (self.retries_on_no_response || !self.statuses.is_empty())
            && (self.retries_non_idempotent || is_idempotent)
    }

    fn start_attempts(&self, exchange: &Exchange, body: RetryBody) -> Attempts {
        Attempts {
            head: exchange.request.clone_head(),
            body,
            count: 1,
            started_at: self.timeout.map(|_| Instant::now()),
            backoff_interval: self.initial_interval,
        }
    }

    async fn buffer_body(&self, exchange: &mut Exchange) -> Result<RetryBody, Response> {
        let body = &mut exchange.request.body;
        if matches!(body, Body::Empty) {
            return Ok(RetryBody::Whole(Body::Empty));
        }
        match Box::pin(buffer_for_replay(body, self.body_bytes_max)).await {
            Ok(ReplayOutcome::Buffered) => Ok(RetryBody::Whole(body.clone_buffered())),
            Ok(ReplayOutcome::TooLarge | ReplayOutcome::NoRoom) => Ok(RetryBody::InExchange),
            Err(error) => {
                tracing::debug!(%error, "failed to buffer request body for retries");
                let status = body_error_status(error);
                Err(Response::error(status, exchange::status_text(status)))
            }
        }
    }

    fn should_retry(&self, exchange: &Exchange, attempts: &Attempts) -> bool {
        if attempts.count >= self.max_attempts || exchange.response.upgrade.is_some() {
            return false;
        }
        if let (Some(timeout), Some(started)) = (self.timeout, attempts.started_at)
            && started.elapsed() >= timeout
        {
            return false;
        }
        let is_hopeless = |failure: &ProxyError| {
            failure.is_loop()
                || failure.side() == FailureSide::Client
                || failure.reason == ReasonCode::RouterTimeout
        };
        if exchange.failure.as_ref().is_some_and(is_hopeless) {
            return false;
        }
        let reached_no_server = exchange.failure.as_ref().is_some_and(|failure| {
            // A retry cannot help if there is no server to connect to.
            let has_server =
                !matches!(failure.reason, ReasonCode::NoHealthyServer | ReasonCode::Internal);
            has_server && !failure.request_was_sent
        });
        // An earlier attempt, such as that of a failover's primary, may have got further than the last.
        let method = &attempts.head.method;
        let is_harmless =
            !exchange.delivery.may_be_processed() || method.is_safe() || self.can_replay(method);
        let has_body =
            matches!(attempts.body, RetryBody::Whole(_)) || !exchange.request.body.is_spent();
        if self.retries_on_network_error && reached_no_server && is_harmless && has_body {
            return true;
        }
        let is_unanswered =
            |failure: &ProxyError| failure.is_upstream_timeout() || failure.is_connection_lost();
        matches!(attempts.body, RetryBody::Whole(_))
            && self.can_replay(&attempts.head.method)
            && (self.statuses.contains(exchange.response.status)
                || self.retries_on_no_response
                    && exchange.failure.as_ref().is_some_and(is_unanswered))
    }

    /// Returns the next exponential backoff. The interval at most doubles over all attempts, with
    /// ±50% jitter, or up to +50% if it is a minimum.
    fn next_backoff(&self, attempts: &mut Attempts) -> Duration {
        if self.initial_interval.is_zero() {
            return Duration::ZERO;
        }
        let interval = attempts.backoff_interval;
        let growth = 2_f64.powf(1.0 / f64::from(self.max_attempts.saturating_sub(1).max(1)));
        attempts.backoff_interval = if interval.as_secs_f64() * growth >= INTERVAL_MAX.as_secs_f64()
        {
            INTERVAL_MAX
        } else {
            interval.mul_f64(growth)
        };
        match self.interval_is_minimum {
            true => interval.max(self.initial_interval).mul_f64(1.0 + fastrand::f64() / 2.0),
            false => interval.mul_f64(0.5 + fastrand::f64()),
        }
    }
}

impl AsyncMiddleware for Retry {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        if self.max_attempts == 1 {
            return ready(MiddlewareFlow::Continue);
        }
        if !self.can_replay(&exchange.request.method) {
            *state = Some(Box::new(self.start_attempts(exchange, RetryBody::InExchange)));
            return ready(MiddlewareFlow::Continue);
        }
        Box::pin(async move {
            match self.buffer_body(exchange).await {
                Ok(body) => {
                    *state = Some(Box::new(self.start_attempts(exchange, body)));
                    MiddlewareFlow::Continue
                }
                Err(response) => MiddlewareFlow::respond(response),
            }
        })
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let attempts = state.as_mut().and_then(|state| state.downcast_mut::<Attempts>());
        let Some(attempts) = attempts else { return ready(MiddlewareFlow::Continue) };
        if !self.should_retry(exchange, attempts) || !exchange.try_acquire_retry() {
            // Traefik forwards a copy, so earlier middlewares do not see later changes to the
            // request.
            if let Some(Ok(attempts)) = state.take().map(|state| state.downcast::<Attempts>()) {
                exchange.request.replace_head(attempts.head);
            }
            return ready(MiddlewareFlow::Continue);
        }
        let body = match &attempts.body {
            RetryBody::Whole(body) => body.clone_buffered(),
            RetryBody::InExchange => exchange.request.body.take(),
        };
        exchange.request = attempts.head.clone_head();
        exchange.request.body = body;
        exchange.failure = None;
        exchange.record.retry_count += 1;
        attempts.count += 1;
        let delay = self.next_backoff(attempts);
        tracing::debug!(attempt = attempts.count, after = ?delay, "retrying request");
        ready(MiddlewareFlow::Retry { delay })
    }

    fn recovery(&self, exchange: &Exchange, state: &StageState) -> Option<Recovery> {
        self.should_retry(exchange, state.as_ref()?.downcast_ref()?).then_some(Recovery::Retry)
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        let mut causes = Vec::new();
        if self.retries_on_network_error {
            causes.push("on connection errors".to_owned());
        }
        let replays = self.can_replay(&scratch.request.method);
        if replays && self.retries_on_no_response {
            causes.push("on timeouts".to_owned());
        }
        if replays && !self.statuses.is_empty() {
            causes.push(format!("on {}", self.statuses));
        }
        if self.max_attempts == 1 || causes.is_empty() {
            return Preview::pass("");
        }
        let causes = causes.join(" and ");
        Preview::pass(format!("tries up to {} times {causes}", self.max_attempts))
    }
}

#[cfg(test)]
mod tests;
