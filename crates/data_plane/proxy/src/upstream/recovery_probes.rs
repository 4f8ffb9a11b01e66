//! Probes a suspect server in the background, so that no client has to.
//!
//! A probe is a TCP handshake, and a TLS handshake where the server uses TLS. One success ends the
//! suspicion. Several unanswered probes confirm that the server is silent, and only then do its
//! sticky clients move. A full listen backlog also drops probes, so a server that shows life is
//! never confirmed. The states are deadlines that each round extends, so they lapse without this task,
//! as after a binary upgrade.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use balance::{AdminState, CoarseInstant, HealthStatus};
use routing::{Endpoint, Reachability, ServerPool};
use rustls::ClientConfig;
use telemetry::{ReasonCode, redact_url};
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::net::ConnectMode;
use crate::upstream::balancer_feedback::record_outcome;
use crate::upstream::connect::{connect_with_timeout, handshake_tls};
use crate::upstream::liveness::{self, EarlyKeepAlives};

/// The last one starts after at least 3.3 seconds.
const UNANSWERED_PROBES_MAX: u32 = 6;
/// The limit if an established connection is silent too. The last one starts after 1.2 seconds.
const CORROBORATED_PROBES_MAX: u32 = 4;
/// How long an acknowledgment on an established connection proves that the host is alive.
const ACKNOWLEDGMENT_LIFETIME: Duration = Duration::from_secs(3);
/// How often idle connections are asked for one. The kernel's rate limit allows no more.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// The interval grows by half with each round, up to this. It is also the timeout of a probe.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Refused probes count for the passive health check at most this often.
const REFUSAL_COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a state outlasts the next round.
const LEASE_MARGIN: Duration = Duration::from_secs(1);

/// Marks a server as suspect, and probes it unless a task already does.
pub(crate) fn start(
    pool: &Arc<ServerPool>,
    index: usize,
    tls: &Arc<ClientConfig>,
    server_name: &Arc<str>,
) {
    let endpoint = pool.endpoint(index);
    endpoint.health.suspect_until(now().saturating_add(LEASE_MARGIN));
    let Some(token) = endpoint.health.claim_probing() else { return };
    let prober = Prober {
        endpoint: Arc::downgrade(endpoint),
        pool: Arc::downgrade(pool),
        index,
        token,
        name: redact_url(pool.server_name(index)).into(),
        unanswered_count: Cell::new(0),
        tls: endpoint.is_tls.then(|| (Arc::clone(tls), Arc::clone(server_name))),
        started_at: now(),
        counted_at: Cell::new(now()),
        has_marked_down: Cell::new(false),
    };
    tokio::task::spawn_local(Rc::new(prober).run(endpoint.connect_time.hedge_delay()));
}

/// Returns `true` if a probe can tell when this failure to connect is over.
pub(crate) fn detects(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::ConnectRefused | ReasonCode::ConnectTimeout | ReasonCode::ConnectFailed
    )
}

struct Prober {
    /// Dead once no snapshot contains the server.
    endpoint: Weak<Endpoint>,
    pool: Weak<ServerPool>,
    index: usize,
    token: u64,
    name: Box<str>,
    unanswered_count: Cell<u32>,
    tls: Option<(Arc<ClientConfig>, Arc<str>)>,
    started_at: CoarseInstant,
    /// When a refusal last counted for the passive health check.
    counted_at: Cell<CoarseInstant>,
    /// Whether its probes have tripped the passive health check.
    has_marked_down: Cell<bool>,
}

impl Prober {
    /// Returns the endpoint while it needs this task.
    fn endpoint(&self) -> Option<Arc<Endpoint>> {
        self.endpoint.upgrade().filter(|endpoint| endpoint.health.is_probed_by(self.token))
    }

    /// Returns the endpoint while its probes go unanswered, but no outage is confirmed.
    fn undecided_endpoint(&self) -> Option<Arc<Endpoint>> {
        self.endpoint().filter(|endpoint| {
            self.unanswered_count.get() > 0 && !endpoint.health.is_in_sticky_backoff(now())
        })
    }

    /// `answer_time` is how long a probe may take on a healthy path.
    async fn run(self: Rc<Self>, answer_time: Duration) {
        if let Some(endpoint) = self.endpoint() {
            // A lost DNS packet says nothing about the server.
            endpoint.resolve(false).await;
        }
        let mut probes = JoinSet::new();
        let mut interval = answer_time;
        for round in 0_u64.. {
            let Some(endpoint) = self.endpoint() else { return };
            // Each pending probe holds a reference too.
            while probes.try_join_next().is_some() {}
            let is_removed = Arc::strong_count(&endpoint) <= 1 + probes.len();
            if is_removed || endpoint.overrides.admin_state() == AdminState::Maint {
                return endpoint.health.mark_reachable();
            }
            let has_just_failed = round == 0 && endpoint.health.is_in_backoff(now());
            // A server that resumes may serve and close all its connections during this round.
            let was_alive = self.unanswered_count.get() > 0 && self.shows_life(&endpoint);
            let lease = interval + LEASE_MARGIN;
            let is_confirmed = endpoint.health.is_in_sticky_backoff(now());
            if is_confirmed && self.has_used_up_probes(&endpoint) && !was_alive {
                self.confirm_outage(&endpoint, lease);
            } else {
                extend_state(&endpoint, lease);
            }
            if !has_just_failed {
                probes.spawn_local(Rc::clone(&self).probe(endpoint));
            }
            // Only the latest probe tells that a blackout has not ended meanwhile.
            self.wait(answer_time.min(interval)).await;
            if let Some(endpoint) = self.undecided_endpoint()
                && self.has_used_up_probes(&endpoint)
                && !was_alive
                && !self.shows_life(&endpoint)
            {
                self.confirm_outage(&endpoint, lease);
            }
            self.wait(interval.saturating_sub(answer_time)).await;
            interval = (interval * 3 / 2).min(INTERVAL_MAX);
        }
    }

    /// Waits for the next round. Until an outage is confirmed, idle connections gather evidence.
    async fn wait(&self, interval: Duration) {
        let end = Instant::now() + interval;
        while Instant::now() < end
            && let Some(_keep_alives) =
                self.undecided_endpoint().map(|endpoint| EarlyKeepAlives::start(&endpoint))
        {
            sleep_until(end.min(Instant::now() + KEEP_ALIVE_INTERVAL).into()).await;
        }
        sleep_until(end.into()).await;
    }

    fn has_used_up_probes(&self, endpoint: &Endpoint) -> bool {
        let limit = if endpoint.health.has_silent_connection() {
            CORROBORATED_PROBES_MAX
        } else {
            UNANSWERED_PROBES_MAX
        };
        self.unanswered_count.get() >= limit
    }

    /// An acknowledgment from before the suspicion proves nothing.
    fn shows_life(&self, endpoint: &Endpoint) -> bool {
        let recent = now().duration_since(self.started_at).min(ACKNOWLEDGMENT_LIFETIME);
        liveness::shows_life(endpoint, recent)
    }

    fn confirm_outage(&self, endpoint: &Endpoint, lease: Duration) {
        if !endpoint.health.is_in_sticky_backoff(now()) {
            tracing::warn!(server = &*self.name, "server does not answer connection attempts");
        }
        endpoint.health.back_off_sticky_until(now().saturating_add(lease));
        self.record_failure(endpoint);
    }

    async fn probe(self: Rc<Self>, endpoint: Arc<Endpoint>) {
        self.unanswered_count.set(self.unanswered_count.get().saturating_add(1));
        let started_at = Instant::now();
        let result =
            connect_with_timeout(&endpoint, None, ConnectMode::Unknown, Some(INTERVAL_MAX))
                .await
                .map_err(|failure| failure.reason);
        if matches!(
            result,
            Ok(_)
                | Err(ReasonCode::ConnectRefused
                    | ReasonCode::DescriptorsExhausted
                    | ReasonCode::PortsExhausted)
        ) {
            self.unanswered_count.set(0);
        }
        let is_reachable = match (result, &self.tls) {
            // A rejected handshake is an answer too. The probe sends no PROXY header, for example.
            (Ok(stream), Some((config, name))) => {
                !handshake_tls(stream, config, name).await.is_err_and(|it| it.is_upstream_timeout())
            }
            (Ok(stream), None) => {
                tokio::task::spawn_local(liveness::close_after_server(stream));
                true
            }
            (Err(ReasonCode::ConnectRefused), _) if endpoint.uses_client_port => true,
            (Err(ReasonCode::ConnectRefused), _) if endpoint.health.is_probed_by(self.token) => {
                endpoint.back_off(now(), ReasonCode::ConnectRefused);
                // It stands in for a request, so an idle service's passive check stays idle.
                if endpoint.health.demanded_at()
                    >= self.counted_at.get().saturating_add(REFUSAL_COUNT_INTERVAL)
                {
                    self.counted_at.set(now());
                    self.record_failure(&endpoint);
                }
                false
            }
            (Err(_), _) => false,
        };
        if is_reachable && endpoint.health.is_probed_by(self.token) {
            self.record_recovery(&endpoint, started_at.elapsed());
        }
    }

    fn record_recovery(&self, endpoint: &Endpoint, elapsed: Duration) {
        let health = &endpoint.health;
        if health.is_in_sticky_backoff(now()) {
            tracing::info!(server = &*self.name, "server answers connection attempts again");
        }
        // An active check marks a server down without an end.
        if self.has_marked_down.get()
            && matches!(health.snapshot(now()).status, HealthStatus::Down { remaining: Some(_) })
        {
            health.mark_up(now());
        }
        endpoint.record_connected(elapsed);
    }

    /// Informs the passive health check, which no longer sees requests fail.
    fn record_failure(&self, endpoint: &Endpoint) {
        if let Some(pool) = self.pool.upgrade()
            && endpoint.health.is_up(now())
            && pool.reachability(now()) == Reachability::Reachable
        {
            record_outcome(&pool, self.index, false, now());
            self.has_marked_down.set(!endpoint.health.is_up(now()));
        }
    }
}

/// Keeps a server suspect, or in backoff.
fn extend_state(endpoint: &Endpoint, lease: Duration) {
    let deadline = now().saturating_add(lease);
    if endpoint.health.is_in_backoff(now()) {
        endpoint.health.back_off_until(deadline);
    } else {
        endpoint.health.suspect_until(deadline);
    }
}

/// Reads the clock, because an idle worker's is up to a second behind.
fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}
