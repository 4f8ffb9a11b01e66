//! hot path
//!
//! One attempt to forward a request, and the rules for leaving a server that has gone silent.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use balance::reachability::ServerState;
use balance::{CoarseInstant, DrainPhase};
use exchange::{CgiScript, ProxyError};
use routing::{Endpoint, LoadBalancer, Reachability, ReportedWait, Server, Service};
use telemetry::ReasonCode;

use crate::http::request_origin::Downstream;
use crate::upstream::close_evidence::CloseEvidence;
use crate::upstream::pool::ConnectionPool;
use crate::upstream::recovery_probes;
use crate::worker::Worker;

/// A request on its way to one server.
pub(crate) struct Attempt<'a> {
    pub(crate) worker: &'a Worker,
    pub(crate) downstream: &'a Downstream<'a>,
    pub(crate) balancer: &'a LoadBalancer,
    pub(crate) server: &'a Arc<Server>,
    /// The server's index in the load balancer.
    pub(crate) index: usize,
    /// The client belongs to this server.
    pub(crate) is_pinned: bool,
    pub(crate) connections: &'a Rc<ConnectionPool>,
    pub(crate) history: &'a AttemptHistory<'a>,
    pub(crate) progress: AttemptProgress,
}

/// What the wait for a response head has found out.
#[derive(Default)]
pub(crate) struct AttemptProgress {
    /// Whether the attempt is recorded in its server's results. A site check does not.
    pub(crate) is_judged: bool,
    pub(crate) wait: Cell<ReportedWait>,
    pub(super) close: Cell<CloseEvidence>,
    /// The request is on its way to this server for the second time.
    pub(super) is_repeated: Cell<bool>,
    /// The server may have read the first copy, so a slow connect is no reason to move.
    pub(super) may_have_been_read: Cell<bool>,
}

impl AttemptProgress {
    #[inline]
    pub(crate) fn judged() -> Self {
        Self { is_judged: true, ..Self::default() }
    }
}

/// What the attempts of one request know of each other.
#[derive(Default)]
pub(crate) struct AttemptHistory<'s> {
    /// The endpoint IDs of the failed attempts.
    pub(crate) failed: Vec<u64>,
    pub(crate) parent: Option<ParentService<'s>>,
    /// The request's script when it reached `parent`.
    pub(crate) parent_script: Option<Arc<CgiScript>>,
    /// The request has a safe method and no body, so a copy that arrives late does no harm.
    pub(crate) is_safe: bool,
    /// The request has left a server whose connection it had lost. It may do so only once.
    pub(crate) has_moved: Cell<bool>,
    /// Set by an attempt that gives way to another.
    pub(crate) reroute: Cell<Option<Reroute>>,
    /// When the last attempt began to wait for a slot, if it had to.
    pub(crate) queued_at: Cell<Option<CoarseInstant>>,
}

impl AttemptHistory<'_> {
    /// Returns `true` if the request may be resent while its first copy may still arrive.
    pub(crate) fn may_duplicate(&self) -> bool {
        self.is_safe && !self.has_moved.get()
    }

    /// Returns a history that has used up its reroutes, so that the request stays with its server.
    pub(crate) fn without_reroutes() -> Self {
        Self { failed: vec![u64::MAX; REROUTES_MAX], ..Self::default() }
    }
}

/// An enclosing service that chooses among its children by their health.
#[derive(Clone, Copy)]
pub(crate) struct ParentService<'s> {
    pub(crate) service: &'s Arc<Service>,
    /// The client belongs to the child that it has chosen.
    pub(crate) is_pinned: bool,
    /// All stages since then are reentrant, so it may choose again.
    pub(crate) may_reenter: bool,
    /// The lengths of the chain's lists before its choice.
    pub(crate) stage_count: usize,
    pub(crate) cookie_count: usize,
    pub(crate) interceptor_count: usize,
}

/// Where a request goes next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reroute {
    /// To the load balancer's next pick.
    NextPick,
    /// To the server with this endpoint ID.
    Server(u64),
    Parent,
}

/// After this many failed attempts, a request stays with its server.
const REROUTES_MAX: usize = 8;

impl Attempt<'_> {
    /// Returns `true` if any other server could take this one's traffic.
    pub(crate) fn has_peers(&self) -> bool {
        self.balancer.servers.len() > 1 || self.history.parent.is_some()
    }

    /// Returns `true` unless this proxy may have lost its own network.
    pub(crate) fn has_reachable_peer(&self) -> bool {
        self.history.parent.is_some()
            || self
                .balancer
                .servers
                .iter()
                .any(|it| it.endpoint.state(self.now()) == ServerState::Reachable)
    }

    /// Returns `true` if the failure is the server's, and the client has not brought it about.
    #[cold]
    pub(crate) fn blames_server(&self, failure: &ProxyError) -> bool {
        let is_port_range = self.downstream.settings.is_some_and(|it| it.last_port.is_some());
        // This timeout includes the upload.
        let is_slow_client =
            failure.reason == ReasonCode::AttemptTimeout && self.downstream.is_awaiting_upload();
        // The request has not tried to connect.
        let is_withheld = failure.is_unreachable()
            && self.server.endpoint.health.reachability.awaits_probe(self.now());
        blames_endpoint(failure, &self.server.endpoint, is_port_range)
            && !is_slow_client
            && !is_withheld
    }

    /// Diverts new clients from the server until a background probe connects.
    pub(crate) fn suspect_server(&self) {
        if self.has_peers() {
            self.probe_server();
        }
    }

    /// The same for a server that may have no peers.
    pub(crate) fn probe_server(&self) {
        let LoadBalancer { pool, transport, .. } = self.balancer;
        let name = transport.server_name.as_ref().unwrap_or(&self.server.host);
        recovery_probes::start(pool, self.index, &transport.tls, name);
    }

    /// Has the prober find out whether the server is restarting, if requests could then wait.
    #[cold]
    pub(crate) fn watch_server(&self) {
        if !self.server.endpoint.uses_client_port
            && let Some(deadline) = self.worker.workers.outages.deadline(&self.balancer.pool)
        {
            recovery_probes::watch(self.worker, self.balancer, self.index, deadline);
        }
    }

    /// Returns the servers that may take the request although this one may only have lost a packet.
    pub(crate) fn equivalents(&self) -> impl Iterator<Item = &Arc<Server>> {
        let may_move = !self.is_pinned && self.history.failed.len() < REROUTES_MAX;
        let indexes = self.balancer.pool.equivalents(self.index, self.now());
        indexes.take_while(move |_| may_move).map(|index| &self.balancer.servers[index])
    }

    /// Returns `true` if there is more than a suspicion against the server.
    pub(crate) fn is_server_gone(&self) -> bool {
        let health = &self.server.endpoint.health;
        health.reachability.state(self.now()).is_unreachable() || !health.is_up(self.now())
    }

    /// Returns where the request may go instead of waiting, apart from [`Self::equivalents`].
    pub(crate) fn find_reroute(&self) -> Option<Reroute> {
        let now = self.now();
        if self.history.failed.len() >= REROUTES_MAX {
            return None;
        }
        let is_gone = self.is_server_gone();
        let own = self.balancer.pool.reachability(now);
        if is_gone && own == Reachability::Reachable {
            return Some(Reroute::NextPick);
        }
        let parent = self.history.parent.filter(|parent| parent.may_reenter)?;
        let may_leave = match own {
            Reachability::Reachable => false,
            Reachability::Suspect => !self.is_pinned && !parent.is_pinned,
            Reachability::Unreachable | Reachability::Down => is_gone,
        };
        (may_leave && parent.service.reachability(now) == Reachability::Reachable)
            .then_some(Reroute::Parent)
    }

    /// Decides whether a failed request goes to another server, unless that is settled.
    #[cold]
    pub(crate) fn plan_retry(&self, failure: &ProxyError) {
        let (history, pool) = (self.history, &self.balancer.pool);
        // Unreachable servers are skipped for a while. Others, such as those with an untrusted
        // certificate, would each cost every request a handshake.
        let is_unsent = failure.is_unprocessed()
            && (failure.is_unreachable() || history.failed.len() < REROUTES_MAX);
        // The request has not harmed a server that this side has left: for its silence, or at the
        // deadline of a drain.
        let is_left =
            failure.is_abandoned || self.server.endpoint.overrides.has_reached(DrainPhase::Closing);
        let is_resend =
            !is_unsent && is_left && failure.is_connection_lost() && history.may_duplicate();
        if history.reroute.get().is_some() || !(is_unsent || is_resend) {
            return;
        }
        let failed = [&history.failed[..], &[self.server.endpoint.id]].concat();
        let has_untried = failed.len() < self.balancer.servers.len() + REROUTES_MAX
            && pool.has_untried_server(&failed, failure.is_upstream_timeout(), self.now());
        let parent = || self.find_reroute().filter(|reroute| *reroute == Reroute::Parent);
        history.reroute.set(has_untried.then_some(Reroute::NextPick).or_else(parent));
        history.has_moved.update(|earlier| earlier || is_resend);
    }

    fn now(&self) -> CoarseInstant {
        self.worker.clock.coarse_now()
    }
}

/// Returns `true` if a failed request or connection counts against its server. `is_port_range` is
/// set if the client's entry point has several ports.
pub(crate) fn blames_endpoint(
    failure: &ProxyError,
    endpoint: &Endpoint,
    is_port_range: bool,
) -> bool {
    // Most ports of a range are closed most of the time, as with passive FTP.
    let is_closed_client_port =
        is_port_range && endpoint.uses_client_port && failure.reason == ReasonCode::ConnectRefused;
    failure.counts_against_server() && !is_closed_client_port
}
