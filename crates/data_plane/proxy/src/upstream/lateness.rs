//! Follows a request that is slow to get its response head, in a pool that avoids failing servers.
//!
//! It reports the wait as evidence against the server. If that server answers nothing at all, a safe
//! request is also sent to another. The first copy stays open, and the first response wins.

use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use exchange::{LocalFuture, Request, Response, RetryLimit};
use routing::{Pick, SessionRole, UsageGuard, UsageKind};

use crate::http::request_origin::Downstream;
use crate::upstream::attempt::{Attempt, AttemptHistory, AttemptProgress};
use crate::upstream::balancer_feedback::{RequestTracker, log_episode, record_result};
use crate::upstream::forward::forward;
use crate::upstream::watched_forward::forward_watched;

/// The response to a second copy.
pub(crate) struct SecondResponse {
    /// The index of its server.
    pub(crate) index: usize,
    pub(crate) response: Response,
}

pub(super) struct LatenessWatch<'a> {
    attempt: &'a Attempt<'a>,
    request: &'a Request,
    second_copy: Option<LocalFuture<'a, Option<SecondResponse>>>,
}

impl<'a> LatenessWatch<'a> {
    pub(super) fn new(attempt: &'a Attempt<'a>, request: &'a Request) -> Self {
        Self { attempt, request, second_copy: None }
    }

    /// Returns the time until the next check, if one is needed.
    pub(super) fn check(&mut self, sent_at: Instant, now: Instant) -> Option<Duration> {
        let Attempt { balancer, index, progress, downstream, history, is_pinned, .. } =
            self.attempt;
        let times = (CoarseInstant::from_instant(sent_at), CoarseInstant::from_instant(now));
        let may_copy = !is_pinned && history.allows_second_copy(self.request);
        let (mut wait, client) = (progress.wait.get(), downstream.balancing_key(self.request));
        let check = balancer.pool.check_wait(*index, &mut wait, times, client, may_copy);
        progress.wait.set(wait);
        if let Some(notice) = check.notice {
            log_episode(self.attempt, notice);
        }
        if let Some(peer) = check.second_server {
            self.send_second_copy(peer);
        }
        check.interval
    }

    /// Resolves when the second copy has won. Its response is then in the request's history.
    pub(super) fn poll_second_copy(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(copy) = &mut self.second_copy else { return Poll::Pending };
        let served = std::task::ready!(copy.as_mut().poll(context));
        self.second_copy = None;
        match served {
            Some(served) => {
                self.attempt.history.second_response.set(Some(Box::new(served)));
                Poll::Ready(())
            }
            None => Poll::Pending,
        }
    }

    fn send_second_copy(&mut self, peer: usize) {
        let Attempt { balancer, history, worker, .. } = self.attempt;
        let pool = &balancer.pool;
        // Another site may have inherited the address of a server that has left meanwhile.
        if worker.snapshot().has_http_server(pool.service_name(), pool.server_name(peer))
            && pool.retry_budget().is_none_or(|budget| budget.try_acquire())
        {
            history.has_second_copy.set(true);
            self.second_copy = Some(Box::pin(send(self.attempt, peer, self.request.clone_head())));
        }
    }
}

/// Returns the response if it is better than waiting for the first server.
async fn send(first: &Attempt<'_>, index: usize, mut request: Request) -> Option<SecondResponse> {
    let Attempt { worker, balancer, .. } = *first;
    let (pool, server) = (&balancer.pool, &balancer.servers[index]);
    let pick = Pick { index, is_pinned: true, session: SessionRole::None, set_cookie: None };
    let slot = match pool.has_limits() {
        true => Some(pool.try_acquire_slot(&pick, &[])?.1),
        false => None,
    };
    let _usage = UsageGuard::new(&*server.endpoint, UsageKind::Request);
    let client_pool =
        worker.connection_pool.for_client(first.downstream.connection, server, &balancer.transport);
    let attempt = Attempt {
        worker,
        // The first copy watches the client, and uses its timer.
        downstream: &Downstream { client: None, ..*first.downstream },
        balancer,
        server,
        index,
        is_pinned: true,
        connections: client_pool.as_ref().unwrap_or(&worker.connection_pool),
        history: &AttemptHistory::without_reroutes(),
        progress: AttemptProgress::new(pool),
    };
    let tracker = RequestTracker::begin(&attempt, slot);
    let result = match server.endpoint.needs_watch() {
        true => forward_watched(&attempt, &mut request).await,
        false => forward(&attempt, &mut request).await,
    };
    let is_served = record_result(&attempt, &request, &result);
    let response = tracker.finish(result).ok().filter(|_| is_served)?;
    Some(SecondResponse { index, response })
}
