//! Follows a request that is slow to get its response head, in a pool that avoids failing servers.
//!
//! It reports the wait as evidence against the server. If that server answers nothing at all, a safe
//! request is also sent to another. The first copy stays open, and the first response wins.

use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use exchange::{LocalFuture, Request, RetryLimit};

use crate::upstream::attempt::{Attempt, SecondResponse};
use crate::upstream::balancer_feedback::log_episode;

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
        let Attempt { balancer, history, worker, progress, .. } = self.attempt;
        let Some(send) = progress.send_copy else { return };
        let pool = &balancer.pool;
        // Another site may have inherited the address of a server that has left meanwhile.
        if worker.snapshot().has_http_server(pool.service_name(), pool.server_name(peer))
            && pool.retry_budget().is_none_or(|budget| budget.try_acquire())
        {
            history.has_second_copy.set(true);
            self.second_copy = Some(send(self.attempt, peer, self.request.clone_head()));
        }
    }
}
