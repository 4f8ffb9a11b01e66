//! The results of waiting in the queue of `maxConnections`.

use std::time::Instant;

use balance::CoarseInstant;
use exchange::{ProxyError, Response};
use routing::{QueueError, ServerPool};
use telemetry::ReasonCode;

use crate::observe::SERVICE_PREFIX;

/// Records whether the client of a request that had to queue has waited for its response.
#[cold]
pub(crate) fn record_queue_outcome(
    pool: &ServerPool,
    client: &[u8],
    queued_at: CoarseInstant,
    result: &Result<Response, ProxyError>,
) {
    match result {
        Ok(_) => pool.abandonment().record_served(),
        Err(failure) if failure.reason == ReasonCode::ClientGone => {
            let now = CoarseInstant::from_instant(Instant::now());
            pool.abandonment().record_abandoned(client, now.duration_since(queued_at), now);
        }
        Err(_) => {}
    }
}

/// Returns the failure of a request or connection that got no server.
#[cold]
pub(crate) fn queue_failure(error: QueueError, service: &str) -> ProxyError {
    let failure = ProxyError::before_sending;
    match error {
        QueueError::Full => {
            failure(ReasonCode::ServersBusy).with_detail("the queue is at maxQueueLength")
        }
        QueueError::TimedOut => failure(ReasonCode::ServersBusy),
        QueueError::Overtaken => failure(ReasonCode::ServersBusy)
            .with_detail("most clients leave the queue, so newer requests go first"),
        QueueError::ClientGone => failure(ReasonCode::ClientGone),
        QueueError::NoHealthyServer => failure(ReasonCode::NoHealthyServer)
            .with_detail(format_args!("{SERVICE_PREFIX}{service}")),
    }
}
