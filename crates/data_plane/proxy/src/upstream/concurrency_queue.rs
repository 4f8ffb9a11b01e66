//! Queues requests while all servers are at their concurrency limit.

use std::sync::Arc;
use std::time::Instant;

use balance::CoarseInstant;
use exchange::{ProxyError, Response};
use routing::{InFlightGuard, LoadBalancer, Pick, QueueError, ServerPool, Service};
use telemetry::ReasonCode;

use crate::http::exchange_client::ClientSide;
use crate::http::request_origin::Downstream;
use crate::observe::SERVICE_PREFIX;
use crate::worker::Worker;

/// A slot that a queued request has got.
pub(crate) struct Dequeued {
    /// The current version of the service, unless a reload has removed it.
    pub(crate) service: Option<Arc<Service>>,
    /// The last pick, which the slot's server may differ from.
    pub(crate) pick: Pick,
    pub(crate) slot: (usize, InFlightGuard),
}

/// Waits for a slot on one of the service's current servers, if `may_move` allows those.
pub(crate) async fn wait_for_server(
    (worker, downstream): (&Worker, &Downstream<'_>),
    (name, balancer): (&str, &LoadBalancer),
    failed: &[u64],
    pick: impl Fn(&LoadBalancer) -> Option<Pick>,
    may_move: impl Fn(&Service) -> bool,
) -> Result<Dequeued, ProxyError> {
    let mut service: Option<Arc<Service>> = None;
    let waiting = balancer.pool.wait_for_slot(failed, || {
        if downstream.client.is_some_and(ClientSide::has_closed) {
            return Err(QueueError::ClientGone);
        }
        let snapshot = worker.snapshot();
        let current = snapshot.services.get(name).and_then(|info| info.compiled.as_ref());
        if let Some(current) = current.filter(|current| current.0.load_balancer().is_some())
            && may_move(&current.0)
        {
            service = Some(Arc::clone(&current.0));
        }
        let balancer = service.as_deref().and_then(Service::load_balancer).unwrap_or(balancer);
        Ok((Arc::clone(&balancer.pool), pick(balancer).ok_or(QueueError::NoHealthyServer)?))
    });
    let result = downstream.cancel_on_disconnect(waiting).await?;
    let (pick, slot) = result.map_err(|error| queue_failure(error, name))?;
    Ok(Dequeued { service, pick, slot })
}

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
