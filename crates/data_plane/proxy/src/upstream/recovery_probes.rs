//! A server's one prober, which finds out in the background when it works, so that no client has to.
//!
//! A probe is a TCP handshake, and a TLS handshake where the server uses TLS. For a watched server,
//! it is that of `application_probe.rs`. This file does the I/O, and `balance::reachability` decides.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use balance::reachability::{
    PROBE_TIMEOUT, ProbeAction, ProbeOutcome, ProberId, SignOfLife, accepts_early_keep_alive,
};
use balance::{AdminState, CoarseInstant};
use routing::{Endpoint, LoadBalancer, Reachability, ServerPool};
use rustls::ClientConfig;
use telemetry::{ReasonCode, redact_url};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::net::{ConnectMode, DialedStream, KeepAliveGuard, KeepAlivePace, SharedSocket};
use crate::upstream::application_probe::{self, ProbeFailure};
use crate::upstream::balancer_feedback::record_failed_probe;
use crate::upstream::connect::{connect_with_timeout, handshake_tls};
use crate::worker::Worker;
use crate::worker_pool::WorkerPool;

/// The connections that one check inspects, so that it cannot block a worker.
const INSPECTED_MAX: usize = 256;
/// The idle connections that send early keepalives at a time.
const ASKED_MAX: usize = 8;
/// How long a probe's connection waits for the server to close it, and how much it discards.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
const LINGER_BYTES_MAX: u64 = 64 << 10;
/// How long a server stays watched after the last reason for it.
const WATCH_TIME_MAX: Duration = Duration::from_secs(10);

/// Marks a server as suspect, and probes it unless a task already does.
pub(crate) fn start(
    pool: &Arc<ServerPool>,
    index: usize,
    tls: &Arc<ClientConfig>,
    server_name: &Arc<str>,
) {
    let endpoint = pool.endpoint(index);
    let answer_time = endpoint.connect_time.hedge_delay();
    if let Some(id) = endpoint.health.reachability.update(|it| it.suspect(answer_time, now())) {
        Prober::new(id, pool, index, (tls, server_name)).spawn(endpoint);
    }
}

/// Watches an HTTP server that may be restarting, at most until `deadline`.
pub(crate) fn watch(worker: &Worker, balancer: &LoadBalancer, index: usize, deadline: Instant) {
    let LoadBalancer { pool, transport, servers, .. } = balancer;
    let endpoint = pool.endpoint(index);
    if configured_pool(&worker.workers, pool.service_name(), endpoint).is_none() {
        return;
    }
    let until = CoarseInstant::from_instant(deadline.min(Instant::now() + WATCH_TIME_MAX));
    let answer_time = endpoint.connect_time.hedge_delay();
    if let Some(id) = endpoint.health.reachability.update(|it| it.watch(until, answer_time, now()))
    {
        let name = transport.server_name.as_ref().unwrap_or(&servers[index].host);
        let prober = Prober::new(id, pool, index, (&transport.tls, name));
        Prober { workers: Some(Arc::clone(&worker.workers)), ..prober }.spawn(endpoint);
    }
}

/// Returns `true` if a probe can tell when this failure to connect is over.
pub(crate) fn detects(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::ConnectRefused | ReasonCode::ConnectTimeout | ReasonCode::ConnectFailed
    )
}

struct Prober {
    id: ProberId,
    pool: Weak<ServerPool>,
    index: usize,
    name: Box<str>,
    tls: Option<(Arc<ClientConfig>, Arc<str>)>,
    /// Whether its probes have tripped the passive health check.
    has_marked_down: Cell<bool>,
    /// Whether a probe is waiting to see what the port does with its connection.
    has_open_probe: Cell<bool>,
    service: Box<str>,
    /// Set for a watch, which follows the active configuration.
    workers: Option<Arc<WorkerPool>>,
}

impl Prober {
    fn new(
        id: ProberId,
        pool: &Arc<ServerPool>,
        index: usize,
        (tls, server_name): (&Arc<ClientConfig>, &Arc<str>),
    ) -> Self {
        Self {
            id,
            pool: Arc::downgrade(pool),
            index,
            name: redact_url(pool.server_name(index)).into(),
            tls: pool.endpoint(index).is_tls.then(|| (Arc::clone(tls), Arc::clone(server_name))),
            has_marked_down: Cell::new(false),
            has_open_probe: Cell::new(false),
            service: pool.service_name().into(),
            workers: None,
        }
    }

    fn spawn(self, endpoint: &Arc<Endpoint>) {
        tokio::task::spawn_local(Rc::new(self).run(Arc::clone(endpoint)));
    }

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
        let (health, pool) = (&endpoint.health, || self.current_pool(&endpoint));
        let is_watched = health.reachability.machine().is_watched(now());
        let outcome = if !is_watched {
            self.probe_machine(&endpoint).await
        } else if self.has_open_probe.get()
            // Another site may have inherited the address of a server that has left.
            || pool().is_none_or(|pool| pool.awaits_health_check(&endpoint, now()))
        {
            Some(ProbeOutcome::Inconclusive)
        } else {
            self.probe_application(&endpoint).await
        };
        let Some(outcome) = outcome else { return };
        // First, so that no held request finds the server down for good.
        if matches!(outcome, ProbeOutcome::Succeeded)
            && pool().is_some_and(|pool| self.ends_passive_outage(&pool, &endpoint, is_watched))
        {
            health.mark_up(now());
        }
        self.record(&endpoint, outcome);
    }

    /// Returns `None` if the probe has got no answer.
    async fn probe_machine(&self, endpoint: &Endpoint) -> Option<ProbeOutcome> {
        let (started_at, mode) = (Instant::now(), ConnectMode::EitherSendsFirst);
        let stream = match connect_with_timeout(endpoint, None, mode, Some(PROBE_TIMEOUT)).await {
            Ok(stream) => stream,
            Err(failure) => return connect_outcome(endpoint, failure.reason),
        };
        if let Some((config, name)) = &self.tls {
            self.record(endpoint, ProbeOutcome::Inconclusive);
            // A rejected handshake is an answer too. The probe sends no PROXY header, for example.
            if handshake_tls(stream, config, name).await.is_err_and(|it| it.is_upstream_timeout()) {
                return None;
            }
        } else {
            tokio::task::spawn_local(close_after_server(stream));
        }
        endpoint.connect_time.record(started_at.elapsed());
        Some(ProbeOutcome::Succeeded)
    }

    async fn probe_application(&self, endpoint: &Endpoint) -> Option<ProbeOutcome> {
        let result = application_probe::probe(endpoint, || self.has_open_probe.set(true)).await;
        self.has_open_probe.set(false);
        match result {
            Ok(()) => Some(ProbeOutcome::Succeeded),
            Err(ProbeFailure::Closed) if endpoint.has_idle_connection(now()) => {
                Some(ProbeOutcome::Full)
            }
            // The hostname of a stopped container does not resolve.
            Err(ProbeFailure::Closed | ProbeFailure::NoConnection(ReasonCode::DnsFailed)) => {
                connect_outcome(endpoint, ReasonCode::ConnectRefused)
            }
            Err(ProbeFailure::NoConnection(reason)) => connect_outcome(endpoint, reason),
        }
    }

    fn record(&self, endpoint: &Endpoint, outcome: ProbeOutcome) {
        let reachability = &endpoint.health.reachability;
        let actions = reachability.update(|it| it.handle_probe(self.id, outcome, now()));
        self.report(endpoint, &actions.unwrap_or_default());
    }

    /// Returns the newest version of the server's pool that this prober can find.
    fn current_pool(&self, endpoint: &Endpoint) -> Option<Arc<ServerPool>> {
        match &self.workers {
            Some(workers) => configured_pool(workers, &self.service, endpoint),
            None => self.pool.upgrade(),
        }
    }

    /// Returns `true` if a passing probe overrules the passive health check: if only probes have
    /// tripped that, or if a service's last server is back from a restart. It never overrules a
    /// server's `healthCheck`.
    fn ends_passive_outage(
        &self,
        pool: &ServerPool,
        endpoint: &Endpoint,
        is_watched: bool,
    ) -> bool {
        let has_restarted = is_watched
            && endpoint.health.reachability.worst_state().is_unreachable()
            && pool.reachability(now()) == Reachability::Down;
        (self.has_marked_down.get() || has_restarted)
            && pool.health_checks().get(endpoint).is_none()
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
            record_failed_probe(&pool, self.index, now());
            self.has_marked_down.set(!endpoint.health.is_up(now()));
        }
    }
}

/// Returns the pool of an HTTP service in the active configuration, if that still has the server.
fn configured_pool(
    workers: &WorkerPool,
    service: &str,
    endpoint: &Endpoint,
) -> Option<Arc<ServerPool>> {
    let snapshot = workers.snapshot.load();
    let LoadBalancer { pool, servers, .. } = snapshot.load_balancer(service)?;
    servers.iter().any(|it| it.endpoint.id == endpoint.id).then(|| Arc::clone(pool))
}

/// Returns the outcome of a probe that has failed to connect, or `None` if it has got no answer.
fn connect_outcome(endpoint: &Endpoint, reason: ReasonCode) -> Option<ProbeOutcome> {
    match reason {
        ReasonCode::ConnectRefused if endpoint.uses_client_port => Some(ProbeOutcome::Succeeded),
        ReasonCode::ConnectRefused => {
            Some(ProbeOutcome::Refused { demanded_at: endpoint.health.reachability.demanded_at() })
        }
        ReasonCode::DescriptorsExhausted | ReasonCode::PortsExhausted => {
            Some(ProbeOutcome::Inconclusive)
        }
        _ => None,
    }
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
