//! Finds out when a service in an outage has a server again, so that no request has to.
//!
//! A probe connects to one of the service's current servers, and sends nothing. A handshake proves
//! little: Docker's published port accepts connections before the application listens, and then
//! closes them, or hangs while the container has no network. An application keeps a new connection
//! open, and closes it once the probe has closed its side.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use routing::{Endpoint, ServerPool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::{Outage, OutageSign};
use crate::net::{ConnectMode, DialedStream, first_completed};
use crate::upstream::connect::connect_with_timeout;
use crate::worker::Worker;
use crate::worker_pool::WorkerPool;

const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a probe's connection must stay open, beyond two round trips.
const OPEN_TIME_MIN: Duration = Duration::from_millis(100);
const PROMPT_CLOSE_MAX: Duration = Duration::from_millis(300);
/// A little more than the 3 s after which Linux gives up on an absent neighbor.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(3500);
/// If no released request has got a response after this, each round releases one more.
const FIRST_RESPONSE_TIME: Duration = Duration::from_secs(1);
/// The servers that one round probes.
const PROBED_MAX: usize = 16;

/// Probes a service until its outage ends, unless a task already does.
pub(crate) fn start(worker: &Worker, outage: &Arc<Outage>) {
    if !outage.claim_probes() {
        return;
    }
    let (workers, outage) = (Arc::clone(&worker.workers), Arc::clone(outage));
    tokio::task::spawn_local(async move {
        let started_at = Instant::now();
        tokio::select! {
            () = probe_until_over(&workers, &outage) => {}
            () = request_health_checks(&workers, &outage) => {}
            () = tokio::time::sleep_until(outage.deadline.into()) => {}
        }
        if outage.has_held() {
            let (service, held_ms) = (&*outage.service, started_at.elapsed().as_millis() as u64);
            match outage.is_closed() {
                true => tracing::warn!(service, held_ms, "no server returned within holdTimeout"),
                false => tracing::info!(service, held_ms, "held requests until a server returned"),
            }
        }
    });
}

async fn probe_until_over(workers: &WorkerPool, outage: &Outage) {
    let mut probed_at = Instant::now();
    while !outage.is_over() {
        if !outage.is_closed() {
            if probed_at.elapsed() >= FIRST_RESPONSE_TIME {
                outage.release_extra();
            }
        } else if let Some(pool) = current_pool(workers, outage) {
            match probe_servers(&pool).await {
                Ok(()) if outage.is_confirmed() => outage.open(),
                // The dropped request was to blame.
                Ok(()) => return workers.outages.record_answer(&outage.service, &pool, false),
                Err(sign) => outage.record(sign),
            }
            probed_at = Instant::now();
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Hurries the checks of the servers that have yet to pass. Those of a server that is up would only
/// make `fall` shorter than the operator has chosen. Never returns.
async fn request_health_checks(workers: &WorkerPool, outage: &Outage) {
    loop {
        if let Some(pool) = current_pool(workers, outage) {
            let awaiting = pool.expected_endpoints(now()).filter(|it| awaits_health_check(it));
            awaiting.for_each(|endpoint| endpoint.check_request.notify_one());
        }
        sleep(HEALTH_CHECK_INTERVAL).await;
    }
}

/// A removed server is never probed: another site may have inherited its address.
fn current_pool(workers: &WorkerPool, outage: &Outage) -> Option<Arc<ServerPool>> {
    Some(Arc::clone(&workers.snapshot.load().load_balancer(&outage.service)?.pool))
}

fn awaits_health_check(endpoint: &Endpoint) -> bool {
    !endpoint.health.is_up(now()) || endpoint.health.is_unverified()
}

/// Succeeds as soon as one server passes.
async fn probe_servers(pool: &ServerPool) -> Result<(), OutageSign> {
    let mut endpoints =
        Vec::from_iter(pool.expected_endpoints(now()).filter(|it| !awaits_health_check(it)));
    fastrand::shuffle(&mut endpoints);
    let mut probes =
        Vec::from_iter(endpoints.into_iter().take(PROBED_MAX).map(|it| Box::pin(probe(it))));
    let mut worst_sign = OutageSign::NoServer;
    while !probes.is_empty() {
        match first_completed(&mut probes).await {
            Ok(()) => return Ok(()),
            Err(OutageSign::NoServer) => {}
            Err(sign) => worst_sign = sign,
        }
    }
    Err(worst_sign)
}

pub(crate) async fn probe(endpoint: &Endpoint) -> Result<(), OutageSign> {
    // A port that hangs closes the connection too, when it gives up. So only a prompt close counts,
    // and a late one is checked with another connection.
    loop {
        let mut stream = open_connection(endpoint).await?;
        let (_, half_closed_at) = (stream.shutdown().await, Instant::now());
        let is_ignored = timeout(CLOSE_TIMEOUT, stream.read(&mut [0])).await.is_err();
        // The few servers that ignore a half-close pass after the timeout.
        if is_ignored || half_closed_at.elapsed() <= PROMPT_CLOSE_MAX {
            break;
        }
    }
    // The port may have given up at that very moment.
    open_connection(endpoint).await?;
    endpoint.health.reachability.reset();
    Ok(())
}

/// Returns a connection that has stayed open for a moment.
async fn open_connection(endpoint: &Endpoint) -> Result<DialedStream, OutageSign> {
    let started_at = Instant::now();
    let mode = ConnectMode::EitherSendsFirst;
    let connected = connect_with_timeout(endpoint, None, mode, Some(CONNECT_TIMEOUT)).await;
    let mut stream = connected.map_err(|_| OutageSign::NoServer)?;
    // An HTTP/2 server sends its settings first.
    match timeout(OPEN_TIME_MIN + 2 * started_at.elapsed(), stream.read(&mut [0])).await {
        Ok(Ok(0) | Err(_)) => Err(OutageSign::DroppedProbe),
        Ok(Ok(1..)) | Err(_) => Ok(stream),
    }
}

fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}
