//! Sends the second copy of a request whose first server does not respond. `lateness.rs` decides when.

use exchange::{LocalFuture, Request};
use routing::{Pick, SessionRole, UsageGuard, UsageKind};

use crate::http::request_origin::Downstream;
use crate::upstream::attempt::{Attempt, AttemptHistory, AttemptProgress, SecondResponse};
use crate::upstream::balancer_feedback::{RequestTracker, record_result};
use crate::upstream::forward::forward;
use crate::upstream::watched_forward::forward_watched;

/// Sends a request to the server with this index.
pub(crate) fn start<'a>(
    first: &'a Attempt<'a>,
    index: usize,
    request: Request,
) -> LocalFuture<'a, Option<SecondResponse>> {
    Box::pin(send(first, index, request))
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
        progress: AttemptProgress::new(pool, None),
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
