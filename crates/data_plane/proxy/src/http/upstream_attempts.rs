//! hot path
//!
//! Upstream attempts: sends a request to the server that the load balancer picks, and retries on
//! another if it is unreachable.

use std::sync::Arc;

use ::exchange::{BodyError, Exchange, ProxyError, Response, RetryLimit};
use http::StatusCode;
use http::header::PROXY_AUTHENTICATE;
use routing::{LoadBalancer, QueueError, Service, SessionRole, UsageGuard, UsageKind};
use telemetry::ReasonCode;

use crate::current_work;
use crate::http::exchange_loop::ExchangeDriver;
use crate::http::hold::AfterHold;
use crate::http::local_responses::failure_response;
use crate::observe::{ServiceCall, UpstreamTimer, spans};
use crate::upstream::attempt::{Attempt, AttemptProgress, Reroute};
use crate::upstream::balancer_feedback::{self, RequestTracker};
use crate::upstream::concurrency_queue::{queue_failure, record_queue_outcome};
use crate::upstream::forward::forward;
use crate::upstream::watched_forward::forward_watched;

impl<'s> ExchangeDriver<'s> {
    /// Sends the request to a server. If the server has not processed it, another is tried.
    /// A safe request is also resent if the server goes silent.
    ///
    /// Returns `false` if the parent service must choose another child.
    pub(super) async fn try_servers(
        &mut self,
        mut service: &'s Arc<Service>,
        mut balancer: &'s LoadBalancer,
        exchange: &mut Exchange,
    ) -> bool {
        let cookie_count = self.chain.sticky_cookies.len();
        self.attempts.is_safe =
            exchange.request.body.is_empty() && exchange.request.method.is_safe();
        if let Some(budget) = balancer.pool.retry_budget() {
            if exchange.record.retry_count == 0 {
                budget.record_request(self.worker.clock.coarse_now());
            }
            exchange.retry_budget = Some(Arc::clone(budget) as Arc<dyn RetryLimit>);
        }
        // Once all servers have been tried, only the last is avoided.
        if let [earlier @ .., _] = &self.retried_servers[..]
            && !balancer.pool.has_untried_server(
                &self.retried_servers,
                true,
                self.worker.clock.coarse_now(),
            )
        {
            let count = earlier.len();
            self.retried_servers.drain(..count);
        }
        if balancer.pool.has_prefix_cookie() {
            self.keep_original(exchange);
        }
        if !balancer.pool.track_record().is_answering()
            && let Some(outage) = self.enter_outage(service, balancer)
            && Box::pin(self.await_first_attempt(&outage, (service, balancer), exchange)).await
                == AfterHold::Stop
        {
            return true;
        }
        loop {
            if self.has_waited {
                let Some(current) = self.resume(service, exchange) else { return true };
                (service, balancer) = (current, current.load_balancer().unwrap_or(balancer));
            }
            let timer = UpstreamTimer::start(&exchange.record, self.downstream.upload_wait());
            let result = self.try_server(service, balancer, exchange).await;
            if let Some(queued_at) = self.attempts.queued_at.take() {
                let client = self.downstream.balancing_key(&exchange.request);
                record_queue_outcome(&balancer.pool, client, queued_at, &result);
                // A change of its route has ended the wait.
                if result.as_ref().is_err_and(|it| it.reason == ReasonCode::NoHealthyServer)
                    && self.current_version(service, exchange).is_none()
                {
                    self.has_waited = true;
                    continue;
                }
            }
            self.store_result(result, timer, exchange);
            if balancer.denies_accel_redirect {
                self.deny_accel_redirect(exchange);
            }
            let reroute = self.attempts.reroute.get();
            if reroute.is_some() {
                self.discard_failure(exchange);
            } else if exchange.failure.is_none()
                // Allocates: only after a failure.
                || !Box::pin(self.await_another_round(service, balancer, exchange)).await
            {
                if let Some(hold) = &mut self.hold {
                    hold.release = None;
                }
                return true;
            }
            self.chain.sticky_cookies.truncate(cookie_count);
            if reroute == Some(Reroute::Parent) {
                return false;
            }
        }
    }

    /// Waits after all servers have failed. Returns `false` if they are not tried again.
    async fn await_another_round(
        &mut self,
        service: &'s Arc<Service>,
        balancer: &LoadBalancer,
        exchange: &mut Exchange,
    ) -> bool {
        match self.hold_after_failure(service, balancer, exchange).await {
            AfterHold::NotHeld => self.await_connect_retry(balancer, exchange).await,
            AfterHold::TryServers => {
                self.discard_failure(exchange);
                self.attempts.failed.clear();
                true
            }
            AfterHold::Stop => false,
        }
    }

    /// Waits for the next round of `connectRetries`. Returns `false` if there is none.
    async fn await_connect_retry(
        &mut self,
        balancer: &LoadBalancer,
        exchange: &mut Exchange,
    ) -> bool {
        let Some(failure) = &exchange.failure else { return false };
        let Some(delay) = balancer.pool.connect_retry_delay(failure, self.connect_retry_count)
        else {
            return false;
        };
        self.connect_retry_count += 1;
        self.discard_failure(exchange);
        self.attempts.failed.clear();
        if let Err(failure) = self.wait_before_retry(delay, exchange).await {
            self.store_result(Err(failure), None, exchange);
            return false;
        }
        true
    }

    /// Fails a response that leaves its content to the web server. The client would get an empty
    /// file and the internal path. A trusted proxy may follow the redirect itself.
    #[inline(never)]
    fn deny_accel_redirect(&self, exchange: &mut Exchange) {
        let peer = self.downstream.connection.peer.ip();
        if !exchange.response.headers.contains_key("x-accel-redirect")
            || exchange.request.has_cgi_params()
            || self.downstream.forwarded_settings().is_some_and(|forwarded| forwarded.trusts(peer))
        {
            return;
        }
        let failure = ProxyError::after_sending(ReasonCode::AccelRedirectFailed).with_detail(
            "the response has X-Accel-Redirect, but loadBalancer.accelRedirect is not set",
        );
        self.store_result(Err(failure), None, exchange);
    }

    /// Logs a failed attempt, and resets the exchange for the next.
    #[cold]
    pub(super) fn discard_failure(&mut self, exchange: &mut Exchange) {
        self.attempts.failed.extend(self.last_server_id);
        self.has_waited = true;
        if let Some(failure) = exchange.failure.take() {
            let now = self.worker.clock.now();
            self.worker.failure_log().record_unreachable(&exchange.record, &failure, now);
        }
        if let Some(call) = ServiceCall::take_from_exchange(&self.worker.observers, exchange) {
            call.finish();
        }
        exchange.record.reason = None;
        exchange.response = Response::default();
    }

    /// Picks a server and sends it the request. After a failure, the history says where to go next.
    async fn try_server(
        &mut self,
        service: &'s Arc<Service>,
        balancer: &'s LoadBalancer,
        exchange: &mut Exchange,
    ) -> Result<Response, ProxyError> {
        let reroute = self.attempts.reroute.take();
        if exchange.request.body.is_spent() {
            return Err(
                ProxyError::before_sending(ReasonCode::Internal).with_detail(BodyError::Spent)
            );
        }
        let (balancer, pick, in_flight) = if balancer.pool.has_limits() {
            let (balancer, pick, in_flight) =
                Box::pin(self.admit(service, balancer, exchange, reroute)).await?;
            (balancer, pick, Some(in_flight))
        } else {
            let no_server = || queue_failure(QueueError::NoHealthyServer, &service.name);
            let pick = self.pick_server(balancer, &exchange.request, reroute);
            (balancer, pick.ok_or_else(no_server)?, None)
        };
        let Exchange { request, record, .. } = exchange;
        let (worker, server) = (self.worker, &balancer.servers[pick.index]);
        self.last_server_id = Some(server.endpoint.id);
        current_work::with(|work| work.server_id.set(self.last_server_id));
        match pick.session {
            SessionRole::Holder => self.session_server_id = self.last_server_id,
            SessionRole::Trial => server.endpoint.results.record_trial(worker.clock.coarse_now()),
            SessionRole::None | SessionRole::Substitute => {}
        }
        // A response that is still streaming afterwards has its own guard.
        let _usage = UsageGuard::new(&*server.endpoint, UsageKind::Request);
        if let Some(visit) = &record.visit {
            visit.publish_server(server.endpoint.id);
        }
        if let Some(cookie) = pick.set_cookie {
            self.chain.sticky_cookies.push(cookie);
        }
        let client_pool = worker.connection_pool.for_client(
            self.downstream.connection,
            server,
            &balancer.transport,
        );
        let attempt = Attempt {
            worker,
            downstream: &self.downstream,
            balancer,
            server,
            index: pick.index,
            is_pinned: pick.is_pinned,
            connections: client_pool.as_ref().unwrap_or(&worker.connection_pool),
            history: &self.attempts,
            progress: AttemptProgress::judged(),
        };
        let tracker =
            balancer.pool.needs_load().then(|| RequestTracker::begin(&attempt, in_flight));
        let has_prefix = balancer.pool.has_prefix_cookie();
        if has_prefix {
            balancer.strip_cookie_prefix(&mut request.headers);
        }
        let propagated = spans::start_upstream_span(record, service, server, request);
        let mut result = if server.endpoint.needs_watch() {
            Box::pin(forward_watched(&attempt, request)).await
        } else {
            forward(&attempt, request).await
        };
        if balancer_feedback::record_result(&attempt, request, &mut result)
            && !balancer.pool.track_record().is_answering()
        {
            worker.workers.outages.record_answer(&service.name, &balancer.pool, &server.endpoint);
        }
        // The braces move the tracker, which ends its borrow here.
        if let Some(tracker) = { tracker } {
            result = tracker.finish(result);
        }
        if let Err(failure) = &result {
            attempt.plan_retry(failure);
            self.session_server_id
                .take_if(|id| *id == server.endpoint.id && failure.moves_sticky_client());
        }
        let (index, role) = (pick.index, pick.session);
        if has_prefix && let Ok(response) = &mut result {
            balancer.add_cookie_prefix(&mut response.headers, index);
        }
        spans::end_upstream_span(propagated, record, request, &result);
        if record.interest.is_some() || result.is_err() {
            record.route.service = Some(Arc::clone(&service.name));
            record.route.server = Some(Arc::clone(&balancer.servers[index].url));
        }
        if matches!(role, SessionRole::Substitute | SessionRole::Trial) {
            self.review_choice(balancer, (index, role), request, &result);
        }
        result
    }

    /// Stores the upstream response, or an error response for a failure.
    pub(super) fn store_result(
        &self,
        result: Result<Response, ProxyError>,
        timer: Option<UpstreamTimer>,
        exchange: &mut Exchange,
    ) {
        let (record, upload_wait) = (&mut exchange.record, self.downstream.upload_wait());
        match result {
            Ok(mut response) => {
                exchange.delivery.record();
                if response.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED
                    && self.downstream.client.is_some()
                {
                    // An upstream's challenge is meant for this proxy (RFC 9110, 11.7.1).
                    response.headers.remove(PROXY_AUTHENTICATE);
                }
                if let Some(timer) = timer {
                    let may_be_transformed = self.chain.needs_response();
                    timer.record_response(record, &mut response, may_be_transformed, upload_wait);
                }
                exchange.response = response;
            }
            Err(failure) => {
                if failure.request_was_sent {
                    exchange.delivery.record();
                }
                let response = failure_response(&failure);
                record.reason = Some(failure.reason);
                if let Some(timer) = timer {
                    timer.record_failure(record, &failure, &response, upload_wait);
                }
                exchange.failure = Some(failure);
                exchange.response = response;
            }
        }
    }
}
