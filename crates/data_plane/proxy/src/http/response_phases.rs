//! hot path
//!
//! Runs the response phase of each middleware in reverse order, and triggers retries and failover.

use std::sync::Arc;
use std::time::Duration;

use ::exchange::{
    Exchange, MiddlewareFlow, MiddlewarePhases, ProxyError, Response, ResponsePhase, Stage,
};
use http::header::ALT_SVC;
use routing::Service;
use telemetry::ReasonCode;

use crate::http::chain::ChainStage;
use crate::http::challenge_guard::ChallengeGuard;
use crate::http::exchange_loop::ExchangeDriver;
use crate::http::local_responses::{failure_response, record_middleware_response};
use crate::observe::spans;

/// Hard limit on attempts per exchange, regardless of middlewares.
const ATTEMPTS_MAX: u32 = 1000;

/// The part of an exchange that is repeated after a response.
pub(super) enum RetryAction<'s> {
    /// A middleware retries the request through the stages after its own.
    Stage { index: usize, delay: Duration },
    /// The current middleware sends another request through the stages after its own.
    Repeat,
    /// A service fails over to another.
    Service(&'s Arc<Service>),
}

impl<'s> ExchangeDriver<'s> {
    /// Passes the response through the stages and interceptors in reverse order. Returns what to
    /// repeat, if anything.
    pub(super) async fn run_response_phases(
        &mut self,
        exchange: &mut Exchange,
    ) -> Option<RetryAction<'s>> {
        loop {
            let passed = self.passed_stage_count;
            let interceptor = self.chain.interceptors.pop_if(|it| it.chain_depth == passed);
            if let Some(interceptor) = interceptor {
                spans::return_to_service(&mut exchange.record, passed);
                let cookies = &mut self.chain.sticky_cookies;
                let (worker, downstream) = (self.worker, &self.downstream);
                match interceptor.on_response(worker, downstream, exchange, cookies) {
                    Some(service) => return Some(RetryAction::Service(service)),
                    None => continue,
                }
            }
            self.passed_stage_count = passed.checked_sub(1)?;
            if let Stage::Async { middleware, .. } = self.chain.stages[passed - 1].stage
                && let Some(pages) = middleware.page_service(exchange)
            {
                self.chain.stages[passed - 1].state = self.page_service_state(pages);
            }
            let ChainStage { stage, state, .. } = &mut self.chain.stages[self.passed_stage_count];
            spans::return_to_middleware(&mut exchange.record, self.passed_stage_count);
            let challenge = ChallengeGuard::new(&exchange.response);
            let flow = match &**stage {
                stage if stage.phases() == MiddlewarePhases::Request => MiddlewareFlow::Continue,
                Stage::Sync { middleware, .. } => {
                    middleware.on_response(ResponsePhase::new(exchange), state)
                }
                Stage::Async { middleware, .. } => {
                    let phase = middleware.on_response(exchange, state);
                    match self.downstream.cancel_on_disconnect(phase).await {
                        Ok(flow) => flow,
                        Err(failure) => {
                            let response = failure_response(&failure);
                            exchange.record.reason = Some(failure.reason);
                            exchange.failure =
                                Some(ProxyError { request_was_sent: true, ..failure });
                            MiddlewareFlow::respond(response)
                        }
                    }
                }
            };
            match challenge.overrule(flow, &mut exchange.response) {
                MiddlewareFlow::Continue => {}
                MiddlewareFlow::Respond(response) => {
                    let previous = std::mem::replace(&mut exchange.response, *response);
                    if previous.headers.contains_key(ALT_SVC) {
                        self.downstream.advertise_http3(&mut exchange.response);
                    }
                    if exchange.record.reason.is_none() {
                        record_middleware_response(&mut exchange.record, stage);
                    }
                }
                MiddlewareFlow::Retry { delay } if self.attempt_count < ATTEMPTS_MAX => {
                    return Some(RetryAction::Stage { index: self.passed_stage_count, delay });
                }
                MiddlewareFlow::Repeat => return Some(RetryAction::Repeat),
                MiddlewareFlow::Retry { .. }
                | MiddlewareFlow::RespondAhead(_)
                | MiddlewareFlow::LimitBandwidth(_) => {}
            }
        }
    }

    /// Rewinds to just after the current stage, within the same attempt.
    pub(super) fn prepare_repeat(&mut self, exchange: &mut Exchange) {
        self.hop = self.chain.rewind_to(self.passed_stage_count).unwrap_or(self.hop);
        self.passed_stage_count += 1;
        self.attempt_count -= 1;
        exchange.record.reason = None;
        exchange.response = Response::default();
    }

    /// Rewinds to just after a stage for a retry. Returns `false` if the client is gone.
    pub(super) async fn prepare_retry(
        &mut self,
        stage: usize,
        delay: Duration,
        exchange: &mut Exchange,
    ) -> bool {
        let Some(hop) = self.chain.rewind_to(stage) else { return false };
        self.hop = hop;
        self.passed_stage_count = stage + 1;
        exchange.failure = None;
        exchange.record.retry_count = self.attempt_count;
        exchange.record.reason = None;
        // Release the upstream connection before the next attempt.
        exchange.response = Response::default();
        // After the router's timeout, the next attempt fails without being sent.
        if let Err(failure) = Box::pin(self.wait_before_retry(delay, exchange)).await
            && failure.reason == ReasonCode::ClientGone
        {
            exchange.record.reason = Some(failure.reason);
            exchange.failure = Some(failure);
            return false;
        }
        spans::record_retry(&mut exchange.record, stage);
        true
    }
}
