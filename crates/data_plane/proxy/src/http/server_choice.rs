//! hot path
//!
//! Chooses the server of an attempt, and decides afterward whether a sticky client stays with it.

use std::sync::Arc;
use std::time::Instant;

use ::exchange::{Exchange, ProxyError, Request, Response};
use balance::CoarseInstant;
use routing::{InFlightGuard, LoadBalancer, Pick, PickContext, QueueError, Service, SessionRole};

use crate::http::exchange_loop::ExchangeDriver;
use crate::upstream::attempt::Reroute;
use crate::upstream::balancer_feedback::effective_status_of;
use crate::upstream::concurrency_queue::queue_failure;
use crate::upstream::ntlm_pinning;

impl<'s> ExchangeDriver<'s> {
    /// Returns the servers that have failed this request: since the last retry by a middleware, or
    /// else before it.
    #[inline]
    fn failed_servers(&self) -> &[u64] {
        if self.attempts.failed.is_empty() { &self.retried_servers } else { &self.attempts.failed }
    }

    pub(super) fn pick_context<'a>(&self, request: &'a Request) -> PickContext<'a>
    where
        's: 'a,
    {
        let client_ip = self.downstream.balancing_key(request);
        PickContext {
            headers: &request.headers,
            client_ip,
            hash_key: None,
            now: self.worker.clock.coarse_now(),
        }
    }

    #[inline]
    pub(super) fn pick_server(
        &self,
        balancer: &LoadBalancer,
        request: &Request,
        reroute: Option<Reroute>,
    ) -> Option<Pick> {
        let hash_key = balancer.hash_key.as_ref().map(|key| key.extract(request));
        let context = PickContext { hash_key, ..self.pick_context(request) };
        if let Some(Reroute::Server(id)) = reroute
            && let Some(index) = balancer.servers.iter().position(|it| it.endpoint.id == id)
            && balancer.servers[index].endpoint.is_available(context.now)
        {
            return Some(balancer.pool.assign(index, context));
        }
        let failed = self.failed_servers();
        if !failed.is_empty()
            && let Some(id) = self.session_server_id
            && let Some(own) = balancer.pool.pick_by_id(id, context.now)
        {
            // As in Traefik, a middleware's retry returns to the server that a cookie names.
            let returns =
                !self.attempts.failed.contains(&id) && balancer.find_by_cookie(context).is_some();
            return if returns {
                Some(own)
            } else {
                balancer.pool.pick_substitute(context, failed)
            };
        }
        ntlm_pinning::pinned_server(self.downstream.connection, &balancer.pool, context.now)
            .or_else(|| balancer.pool.pick_with_trial(context, failed, failed.is_empty()))
    }

    /// Acquires a slot on a server with `maxConnections`, and queues if there is none. Also returns
    /// the version of the load balancer that the pick refers to.
    pub(super) async fn admit(
        &self,
        service: &'s Arc<Service>,
        mut balancer: &'s LoadBalancer,
        exchange: &mut Exchange,
        reroute: Option<Reroute>,
    ) -> Result<(&'s LoadBalancer, Pick, InFlightGuard), ProxyError> {
        let (failed, pool) = (self.failed_servers(), &balancer.pool);
        // The queue also picks at once, so a request that has failed before needs no pick here.
        let first =
            failed.is_empty().then(|| self.pick_server(balancer, &exchange.request, reroute));
        let immediate =
            first.flatten().and_then(|it| Some((pool.try_acquire_slot(&it, failed)?, it)));
        let (mut pick, (index, in_flight)) = match immediate {
            Some((slot, pick)) => (pick, slot),
            None => {
                self.expect_more_waits();
                let (queued_at, mut body) = (Instant::now(), exchange.request.body.take());
                let waiting = pool.wait_for_slot(failed, || {
                    let current = self.current_version(service, exchange);
                    balancer = current
                        .and_then(|it| it.load_balancer())
                        .ok_or(QueueError::NoHealthyServer)?;
                    let pick = self.pick_server(balancer, &exchange.request, reroute);
                    Ok((Arc::clone(&balancer.pool), pick.ok_or(QueueError::NoHealthyServer)?))
                });
                let result = self.downstream.wait_unsent(&mut body, waiting).await;
                exchange.request.body = body;
                *exchange.record.queue_duration.get_or_insert_default() += queued_at.elapsed();
                self.attempts.queued_at.set(Some(CoarseInstant::from_instant(queued_at)));
                result?.map_err(|error| queue_failure(error, &service.name))?
            }
        };
        if index != pick.index {
            pick = balancer.pool.assign(index, self.pick_context(&exchange.request));
        }
        Ok((balancer, pick, in_flight))
    }

    /// Acts on the result of a server that was a substitute or on trial.
    #[cold]
    pub(super) fn review_choice(
        &mut self,
        balancer: &LoadBalancer,
        (index, role): (usize, SessionRole),
        request: &Request,
        result: &Result<Response, ProxyError>,
    ) {
        let is_served = result.as_ref().is_ok_and(|response| effective_status_of(response) < 500);
        let holder =
            balancer.servers.iter().find(|it| Some(it.endpoint.id) == self.session_server_id);
        let holder = holder.map(|server| &server.endpoint);
        // The client's own server fails one request after another, and this one does not.
        let replaces_holder = holder.is_some_and(|it| it.results.is_failing_repeatedly());
        if is_served && (role == SessionRole::Trial || replaces_holder) {
            self.bind_client(balancer, index, request);
        }
    }

    /// Makes a server the client's own, if the service is sticky.
    fn bind_client(&mut self, balancer: &LoadBalancer, index: usize, request: &Request) {
        let moved = balancer.pool.assign(index, self.pick_context(request));
        self.chain.sticky_cookies.extend(moved.set_cookie);
        self.session_server_id = None;
    }
}
