//! Probes a suspect server in the background, so that no client has to.
//!
//! A probe is a TCP handshake, and a TLS handshake where the server uses TLS. This file does the
//! I/O, and `balance::reachability` decides.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use balance::reachability::{
    PROBE_TIMEOUT, ProbeAction, ProbeOutcome, ProberId, ServerEvent, SignOfLife,
    accepts_early_keep_alive,
};
use balance::{AdminState, CoarseInstant, HealthStatus};
use routing::{Endpoint, Reachability, ServerPool};
use rustls::ClientConfig;
use telemetry::{ReasonCode, redact_url};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::net::{ConnectMode, DialedStream, KeepAliveGuard, KeepAlivePace, SharedSocket};
use crate::upstream::balancer_feedback::record_outcome;
use crate::upstream::connect::{ClientAddresses, connect_with_timeout, handshake_tls};

/// The connections that one check inspects, so that it cannot block a worker.
const INSPECTED_MAX: usize = 256;
/// The idle connections that send early keepalives at a time.
const ASKED_MAX: usize = 8;
/// How long a probe's connection waits for the server to close it, and how much it discards.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
const LINGER_BYTES_MAX: u64 = 64 << 10;

/// Marks a server as suspect, and probes it unless a task already does.
pub(crate) fn start(
    pool: &Arc<ServerPool>,
    index: usize,
    tls: &Arc<ClientConfig>,
    server_name: &Arc<str>,
) {
    let endpoint = pool.endpoint(index);
    let answer_time = endpoint.connect_time.hedge_delay();
    let Some(id) = endpoint.health.reachability.update(|it| it.suspect(answer_time, now())) else {
        return;
    };
    let prober = Prober {
        id,
        pool: Arc::downgrade(pool),
        index,
        name: redact_url(pool.server_name(index)).into(),
        tls: endpoint.is_tls.then(|| (Arc::clone(tls), Arc::clone(server_name))),
        has_marked_down: Cell::new(false),
    };
    tokio::task::spawn_local(Rc::new(prober).run(Arc::clone(endpoint)));
}

/// Returns `true` if a probe can tell when this failure to connect is over.
pub(crate) fn detects(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::ConnectRefused | ReasonCode::ConnectTimeout | ReasonCode::ConnectFailed
    )
}

/// Finds out whether a server accepts new connections, unless another request has just asked.
pub(super) fn open_test_connection(endpoint: &Arc<Endpoint>, client: Option<ClientAddresses>) {
    if !endpoint.health.reachability.update(|it| it.claim_test_connection(now())) {
        return;
    }
    let endpoint = Arc::clone(endpoint);
    tokio::task::spawn_local(async move {
        if let Ok(stream) = connect(&endpoint, client).await {
            endpoint.health.reachability.record(ServerEvent::TestConnected, now());
            tokio::task::spawn_local(close_after_server(stream));
        }
    });
}

struct Prober {
    id: ProberId,
    pool: Weak<ServerPool>,
    index: usize,
    name: Box<str>,
    tls: Option<(Arc<ClientConfig>, Arc<str>)>,
    /// Whether its probes have tripped the passive health check.
    has_marked_down: Cell<bool>,
}

impl Prober {
    async fn run(self: Rc<Self>, endpoint: Arc<Endpoint>) {
        // A lost DNS packet says nothing about the server.
        endpoint.resolve(false).await;
        let reachability = &endpoint.health.reachability;
        let mut probes = JoinSet::new();
        loop {
            // Each pending probe holds a reference too.
            while probes.try_join_next().is_some() {}
            let is_removed = Arc::strong_count(&endpoint) <= 1 + probes.len();
            if is_removed || endpoint.overrides.admin_state() == AdminState::Maint {
                return reachability.reset();
            }
            let now = now();
            let age_max = reachability.machine().sign_of_life_age_max(now);
            let sign = age_max.and_then(|age_max| find_sign_of_life(&endpoint, age_max));
            let Some(step) = reachability.update(|it| it.handle_timeout(self.id, sign, now)) else {
                return;
            };
            self.report(&endpoint, &step.actions);
            if step.actions.contains(&ProbeAction::SendProbe) {
                probes.spawn_local(Rc::clone(&self).probe(Arc::clone(&endpoint)));
            }
            let must_ask = step.actions.contains(&ProbeAction::AskIdleConnections);
            let _keep_alives = must_ask.then(|| ask_idle_connections(&endpoint));
            tokio::time::sleep(step.deadline.duration_since(now)).await;
        }
    }

    async fn probe(self: Rc<Self>, endpoint: Arc<Endpoint>) {
        let started_at = Instant::now();
        let health = &endpoint.health;
        let record =
            |outcome| health.reachability.update(|it| it.handle_probe(self.id, outcome, now()));
        let outcome = match (connect(&endpoint, None).await, &self.tls) {
            (Ok(stream), Some((config, name))) => {
                record(ProbeOutcome::Inconclusive);
                // A rejected handshake is an answer too. The probe sends no PROXY header, for example.
                match handshake_tls(stream, config, name).await {
                    Err(failure) if failure.is_upstream_timeout() => return,
                    _ => ProbeOutcome::Succeeded,
                }
            }
            (Ok(stream), None) => {
                tokio::task::spawn_local(close_after_server(stream));
                ProbeOutcome::Succeeded
            }
            (Err(ReasonCode::ConnectRefused), _) if endpoint.uses_client_port => {
                ProbeOutcome::Succeeded
            }
            (Err(ReasonCode::ConnectRefused), _) => {
                ProbeOutcome::Refused { demanded_at: health.reachability.demanded_at() }
            }
            (Err(ReasonCode::DescriptorsExhausted | ReasonCode::PortsExhausted), _) => {
                ProbeOutcome::Inconclusive
            }
            (Err(_), _) => return,
        };
        let Some(actions) = record(outcome) else { return };
        self.report(&endpoint, &actions);
        if matches!(outcome, ProbeOutcome::Succeeded) {
            endpoint.connect_time.record(started_at.elapsed());
            // An active check marks a server down without an end.
            if self.has_marked_down.get()
                && matches!(
                    health.snapshot(now()).status,
                    HealthStatus::Down { remaining: Some(_) }
                )
            {
                health.mark_up(now());
            }
        }
    }

    /// Informs the log and the passive health check.
    fn report(&self, endpoint: &Endpoint, actions: &[ProbeAction]) {
        if actions.contains(&ProbeAction::ReportOutage) {
            tracing::warn!(server = &*self.name, "server does not answer connection attempts");
        }
        if actions.contains(&ProbeAction::ReportRecovery) {
            tracing::info!(server = &*self.name, "server answers connection attempts again");
        }
        if actions.contains(&ProbeAction::CountFailure)
            && let Some(pool) = self.pool.upgrade()
            && endpoint.health.is_up(now())
            && pool.reachability(now()) == Reachability::Reachable
        {
            record_outcome(&pool, self.index, false, now());
            self.has_marked_down.set(!endpoint.health.is_up(now()));
        }
    }
}

async fn connect(
    endpoint: &Endpoint,
    client: Option<ClientAddresses>,
) -> Result<DialedStream, ReasonCode> {
    let connecting =
        connect_with_timeout(endpoint, client, ConnectMode::EitherSendsFirst, Some(PROBE_TIMEOUT));
    connecting.await.map_err(|failure| failure.reason)
}

/// Ends a probe's connection, but keeps its socket until the server has accepted and closed it.
/// Otherwise probes could fill a paused server's backlog with connections that prove nothing.
async fn close_after_server(mut stream: DialedStream) {
    if stream.shutdown().await.is_ok() {
        let mut greeting = stream.take(LINGER_BYTES_MAX);
        let mut sink = tokio::io::sink();
        let discarding = tokio::io::copy(&mut greeting, &mut sink);
        let _ = tokio::time::timeout(LINGER_TIMEOUT, discarding).await;
    }
}

fn find_sign_of_life(endpoint: &Endpoint, age_max: Duration) -> Option<SignOfLife> {
    // A Unix socket without a listener refuses connections.
    if endpoint.socket_path.is_some() {
        return Some(SignOfLife::Acknowledgment);
    }
    SignOfLife::find(sockets(endpoint).filter_map(|socket| socket.delivery()), age_max)
}

fn ask_idle_connections(endpoint: &Endpoint) -> Vec<KeepAliveGuard> {
    sockets(endpoint)
        .filter(|socket| socket.delivery().as_ref().is_some_and(accepts_early_keep_alive))
        .filter_map(|socket| socket.speed_up_keep_alive(KeepAlivePace::Early))
        .take(ASKED_MAX)
        .collect()
}

fn sockets(endpoint: &Endpoint) -> impl Iterator<Item = Arc<SharedSocket>> {
    let addresses = endpoint.rotate_addresses().unwrap_or_default();
    addresses.into_iter().flat_map(SharedSocket::connected_to).take(INSPECTED_MAX)
}

/// Reads the clock, because an idle worker's is up to a second behind.
fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}
