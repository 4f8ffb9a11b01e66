//! Follows an outage, and releases its requests when a server can take them.
//!
//! It opens no connection itself. Each server's prober or health check finds out, and this task
//! hurries them.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use routing::{Endpoint, LoadBalancer, ServerPool};

use super::Outage;
use crate::upstream::recovery_probes;
use crate::worker::Worker;

const INTERVAL: Duration = Duration::from_millis(50);
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Follows an outage until it ends, unless a task already does.
pub(crate) fn start(worker: &Rc<Worker>, outage: &Arc<Outage>) {
    if outage.claim_watch() {
        tokio::task::spawn_local(run(Rc::clone(worker), Arc::clone(outage)));
    }
}

/// Has the servers probed that are not known to work since the outage began.
pub(crate) fn probe_servers(worker: &Worker, outage: &Outage, balancer: &LoadBalancer) {
    let now = now();
    for index in balancer.pool.expected_servers(now) {
        let Endpoint { id, health, .. } = &**balancer.pool.endpoint(index);
        let is_unproven = outage.is_new_server(*id) || health.reachability.awaits_probe(now);
        if health.reachability.worst_state().is_unreachable() || is_unproven && health.is_up(now) {
            recovery_probes::watch(worker, balancer, index, outage.deadline);
            health.reachability.update(|it| it.withhold_connections());
        }
    }
}

async fn run(worker: Rc<Worker>, outage: Arc<Outage>) {
    let started_at = Instant::now();
    let mut next_check_at = started_at;
    while !outage.is_over() && Instant::now() < outage.deadline {
        // A removed server is never probed: another site may have inherited its address.
        if let Some(balancer) = worker.snapshot().load_balancer(&outage.service) {
            probe_servers(&worker, &outage, balancer);
            if Instant::now() >= next_check_at {
                next_check_at = Instant::now() + HEALTH_CHECK_INTERVAL;
                request_health_checks(&balancer.pool);
            }
            outage.set_has_server(balancer.pool.has_working_server(now()), Instant::now());
        }
        tokio::time::sleep(INTERVAL).await;
    }
    let has_server = outage.has_server();
    if !has_server {
        worker.workers.outages.record_timeout(&outage.service);
    }
    if outage.has_held() {
        let (service, held_ms) = (&*outage.service, started_at.elapsed().as_millis() as u64);
        match has_server {
            true => tracing::info!(service, held_ms, "held requests until a server returned"),
            false => tracing::warn!(service, held_ms, "no server returned within holdTimeout"),
        }
    }
}

/// Hurries the checks of the servers that have yet to pass. Those of a server that is up would only
/// make `fall` shorter than the operator has chosen.
fn request_health_checks(pool: &ServerPool) {
    let now = now();
    let servers = pool.expected_servers(now).map(|index| pool.endpoint(index));
    for endpoint in servers.filter(|it| pool.awaits_health_check(it, now)) {
        endpoint.check_request.notify_one();
    }
}

fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}
