//! The state machine for a server's reachability.
//!
//! Requests report a late or failed server, and background probes decide whether it is gone. One
//! success makes it reachable. Several unanswered probes make it silent. A full listen backlog also
//! drops probes, so they never make a server silent while it shows life.
//!
//! Each state is a lease that the next round of probes extends. So it lapses if nothing probes the
//! server, as with an only server or after a binary upgrade.
//!
//! An HTTP server that may be restarting is *watched* for a limited time. Its probes are then
//! frequent, and look for the application behind the port. Once one has failed, requests open no
//! connection to it until one passes, because a port without an application would lose them.

use std::time::Duration;

use super::connection::SignOfLife;
use crate::CoarseInstant;

/// How long a probe may take.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between probes grows by half with each round, up to this.
const PROBE_INTERVAL_MAX: Duration = PROBE_TIMEOUT;
/// The last one starts after at least 3.3 seconds.
const UNANSWERED_PROBES_MAX: u32 = 6;
/// The limit if an established connection is silent too. The last one starts after 1.2 seconds.
const CORROBORATED_PROBES_MAX: u32 = 4;
/// How long an acknowledgment on an established connection proves that the host is alive.
const ACKNOWLEDGMENT_LIFETIME: Duration = Duration::from_secs(3);
/// How often idle connections are asked for one. The kernel's rate limit allows no more.
const EARLY_KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a state outlasts its event, or the next round of probes.
const LEASE: Duration = Duration::from_secs(1);
/// How often a refused probe counts as a failure.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between an answered probe of a watched server and the next.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The limit of the interval while a watched server does not answer.
const WATCH_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// A server's reachability, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerState {
    Reachable,
    /// It is late, which may be only a lost packet. Equivalent servers are preferred.
    Suspect,
    /// Connecting fails, or the port closes each connection. New clients go elsewhere, but sticky clients still try it.
    Refusing,
    /// Trying it would cost a long wait, so all clients go elsewhere.
    Silent,
}

/// What a request or connection has seen of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerEvent {
    Responded,
    /// An established connection has stopped acknowledging, which a full backlog cannot cause.
    ConnectionSilent,
    ConnectRefused,
    /// Connecting failed in another way, such as a timeout.
    ConnectFailed,
}

/// What became of a probe. An unanswered one has no outcome.
#[derive(Clone, Copy, Debug)]
pub enum ProbeOutcome {
    Succeeded,
    /// `demanded_at` is when a request last passed over the server.
    Refused {
        demanded_at: CoarseInstant,
    },
    /// The server has closed the probe's connection, but keeps idle ones: it is at its limit.
    Full,
    /// The probe has yet to finish, or this machine lacks a descriptor or a port.
    Inconclusive,
}

/// What the probing task must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeAction {
    SendProbe,
    /// Make idle connections send a keepalive before the next deadline.
    AskIdleConnections,
    /// Inform the passive health check, which sees no requests fail.
    CountFailure,
    ReportOutage,
    ReportRecovery,
}

/// The result of [`ReachabilityMachine::handle_timeout`].
#[derive(Debug)]
pub struct ProbeStep {
    pub actions: Vec<ProbeAction>,
    pub deadline: CoarseInstant,
}

/// Identifies the one task that probes a server. The machine ignores its predecessors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProberId(u64);

/// Decides a server's [`ServerState`].
#[derive(Clone, Debug, Default)]
pub struct ReachabilityMachine {
    leases: Leases,
    prober: ProberId,
    probing: Option<Probing>,
    /// Until when requests open no connection to the server.
    withheld_until: Option<CoarseInstant>,
    probe_passed_at: Option<CoarseInstant>,
}

/// Until when the server is at least suspect, refusing and silent.
#[derive(Clone, Debug)]
struct Leases([CoarseInstant; 3]);

#[derive(Clone, Debug)]
struct Probing {
    started_at: CoarseInstant,
    /// Whether the probes go on until one passes. Otherwise they end with the watch.
    is_suspect: bool,
    watched_until: CoarseInstant,
    /// How long a probe may take on a healthy path.
    answer_time: Duration,
    interval: Duration,
    phase: Phase,
    phase_ends_at: CoarseInstant,
    unanswered_count: u32,
    has_silent_connection: bool,
    refusal_counted_at: CoarseInstant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    /// A server that resumes may serve and close all its connections during this phase. So it
    /// remembers whether the server showed life at its start.
    AwaitingAnswer {
        was_alive: bool,
    },
    AwaitingNextRound,
}

impl ServerState {
    /// Returns `true` if there is more than a suspicion against the server.
    #[inline]
    pub fn is_unreachable(self) -> bool {
        self >= Self::Refusing
    }

    /// A server that is shutting down responds while it refuses connections.
    pub(super) fn ends_with_response(self) -> bool {
        self != Self::Refusing
    }

    #[inline]
    pub(super) fn from_leases(lease: impl Fn(usize) -> CoarseInstant, now: CoarseInstant) -> Self {
        if lease(0) <= now {
            Self::Reachable
        } else if lease(1) <= now {
            Self::Suspect
        } else if lease(2) <= now {
            Self::Refusing
        } else {
            Self::Silent
        }
    }
}

impl ReachabilityMachine {
    /// Records that the server is late. Returns an ID if the caller must become its prober, and
    /// call [`Self::handle_timeout`]. `answer_time` is how long a probe may take on a healthy path.
    pub fn suspect(&mut self, answer_time: Duration, now: CoarseInstant) -> Option<ProberId> {
        self.hold(ServerState::Suspect, LEASE, now);
        if let Some(probing) = &mut self.probing {
            probing.is_suspect = true;
            return None;
        }
        Some(self.start(Probing { is_suspect: true, ..Probing::new(answer_time, now) }))
    }

    /// Watches a server that may be restarting, which does not change its state. Returns an ID as
    /// [`Self::suspect`] does.
    pub fn watch(
        &mut self,
        until: CoarseInstant,
        answer_time: Duration,
        now: CoarseInstant,
    ) -> Option<ProberId> {
        if let Some(probing) = self.probing.as_mut().filter(|it| it.watched_until > now) {
            probing.watched_until = probing.watched_until.max(until);
            return None;
        }
        // An earlier prober may be asleep for seconds, so a new one replaces it.
        let is_suspect = self.probing.as_ref().is_some_and(|it| it.is_suspect);
        let probing = Probing::new(answer_time, now);
        Some(self.start(Probing { is_suspect, watched_until: until, ..probing }))
    }

    pub fn is_watched(&self, now: CoarseInstant) -> bool {
        self.probing.as_ref().is_some_and(|it| it.watched_until > now)
    }

    /// Keeps requests from opening connections, until a probe passes or the watch ends.
    pub fn withhold_connections(&mut self) {
        self.withheld_until = self.probing.as_ref().map(|it| it.watched_until);
    }

    /// Returns how recent a sign of life must be, if the next timeout needs one. An acknowledgment
    /// from before the suspicion proves nothing.
    pub fn sign_of_life_age_max(&self, now: CoarseInstant) -> Option<Duration> {
        let probing = self.probing.as_ref()?;
        (probing.unanswered_count > 0 && now >= probing.phase_ends_at)
            .then(|| now.duration_since(probing.started_at).min(ACKNOWLEDGMENT_LIFETIME))
    }

    /// Advances the probes. Returns `None` if this prober must stop.
    pub fn handle_timeout(
        &mut self,
        prober: ProberId,
        sign: Option<SignOfLife>,
        now: CoarseInstant,
    ) -> Option<ProbeStep> {
        let probing = self.probing.as_mut().filter(|_| prober == self.prober)?;
        let is_watched = probing.watched_until > now;
        if !is_watched && !probing.is_suspect {
            self.probing = None;
            return None;
        }
        let is_unanswered = probing.unanswered_count > 0;
        let mut actions = Vec::new();
        if now >= probing.phase_ends_at {
            probing.end_phase(&mut self.leases, sign, now, &mut actions);
        }
        let mut deadline = probing.phase_ends_at;
        if is_unanswered && deadline > now && self.leases.state(now) != ServerState::Silent {
            actions.push(ProbeAction::AskIdleConnections);
            deadline = deadline.min(now.saturating_add(EARLY_KEEP_ALIVE_INTERVAL));
        }
        if is_watched {
            deadline = deadline.min(now.saturating_add(WATCH_INTERVAL));
        }
        Some(ProbeStep { actions, deadline })
    }

    /// Records the outcome of a probe. Returns `None` if this prober must stop.
    pub fn handle_probe(
        &mut self,
        prober: ProberId,
        outcome: ProbeOutcome,
        now: CoarseInstant,
    ) -> Option<Vec<ProbeAction>> {
        let probing = self.probing.as_mut().filter(|_| prober == self.prober)?;
        probing.unanswered_count = 0;
        if probing.watched_until > now {
            // The next round begins when the prober wakes.
            (probing.phase, probing.phase_ends_at) = (Phase::AwaitingNextRound, now);
            probing.interval = probing.answer_time;
        }
        let mut actions = Vec::new();
        match outcome {
            ProbeOutcome::Inconclusive => {}
            ProbeOutcome::Refused { demanded_at } => {
                // It stands in for a request, so an idle service's passive check stays idle.
                if demanded_at >= probing.refusal_counted_at.saturating_add(REPEAT_INTERVAL) {
                    probing.refusal_counted_at = now;
                    actions.push(ProbeAction::CountFailure);
                }
                self.hold(ServerState::Refusing, LEASE, now);
                self.withhold_connections();
            }
            ProbeOutcome::Full => {
                probing.is_suspect = false;
                self.leases = Leases::default();
                self.withhold_connections();
            }
            ProbeOutcome::Succeeded => {
                if self.leases.state(now) == ServerState::Silent {
                    actions.push(ProbeAction::ReportRecovery);
                }
                self.reset();
                self.probe_passed_at = Some(now);
            }
        }
        Some(actions)
    }

    /// Returns when a probe last showed that new connections work.
    pub fn probe_passed_at(&self) -> Option<CoarseInstant> {
        self.probe_passed_at
    }

    /// Keeps the server in this state or a worse one, until it proves reachable or `time` is over.
    pub fn hold(&mut self, state: ServerState, time: Duration, now: CoarseInstant) {
        self.leases.hold(state, time, now);
    }

    pub(super) fn handle_event(&mut self, event: ServerEvent, now: CoarseInstant) {
        match event {
            ServerEvent::Responded if self.leases.state(now).ends_with_response() => self.reset(),
            ServerEvent::Responded => {}
            ServerEvent::ConnectionSilent => {
                if let Some(probing) = &mut self.probing {
                    probing.has_silent_connection = true;
                }
            }
            ServerEvent::ConnectRefused => self.hold(ServerState::Refusing, LEASE, now),
            ServerEvent::ConnectFailed => self.hold(ServerState::Silent, LEASE, now),
        }
    }

    pub(super) fn reset(&mut self) {
        self.leases = Leases::default();
        self.probing = None;
        self.withheld_until = None;
    }

    /// Returns the ends of the three states, and then that of [`Self::withhold_connections`].
    pub(super) fn leases(&self) -> [CoarseInstant; 4] {
        let [suspect, refusing, silent] = self.leases.0;
        [suspect, refusing, silent, self.withheld_until.unwrap_or(CoarseInstant::MIN)]
    }

    fn start(&mut self, probing: Probing) -> ProberId {
        self.probing = Some(probing);
        self.prober.0 += 1;
        self.prober
    }
}

impl Probing {
    fn new(answer_time: Duration, now: CoarseInstant) -> Self {
        Self {
            started_at: now,
            is_suspect: false,
            watched_until: CoarseInstant::MIN,
            answer_time,
            interval: answer_time,
            phase: Phase::Starting,
            phase_ends_at: now,
            unanswered_count: 0,
            has_silent_connection: false,
            refusal_counted_at: now,
        }
    }

    fn end_phase(
        &mut self,
        leases: &mut Leases,
        sign: Option<SignOfLife>,
        now: CoarseInstant,
        actions: &mut Vec<ProbeAction>,
    ) {
        let state = leases.state(now);
        let is_watched = self.watched_until > now;
        let is_alive = sign.is_some_and(|sign| self.accepts(sign));
        let is_gone = self.has_used_up_probes() && !is_alive;
        if let Phase::AwaitingAnswer { was_alive } = self.phase {
            // Only the latest probe tells that a blackout has not ended meanwhile.
            if is_gone && !was_alive && state != ServerState::Silent {
                leases.hold(ServerState::Silent, self.interval + LEASE, now);
                actions.extend([ProbeAction::ReportOutage, ProbeAction::CountFailure]);
            }
            self.phase = Phase::AwaitingNextRound;
            self.phase_ends_at = now.saturating_add(self.interval.saturating_sub(self.answer_time));
            let limit = if is_watched { WATCH_INTERVAL_MAX } else { PROBE_INTERVAL_MAX };
            self.interval = (self.interval * 3 / 2).min(limit);
            return;
        }
        let extended = if is_gone && state == ServerState::Silent {
            actions.push(ProbeAction::CountFailure);
            ServerState::Silent
        } else if self.is_suspect {
            state.clamp(ServerState::Suspect, ServerState::Refusing)
        } else {
            state.min(ServerState::Refusing)
        };
        leases.hold(extended, self.interval + LEASE, now);
        let has_just_failed = self.phase == Phase::Starting && state.is_unreachable();
        if is_watched || !has_just_failed {
            self.unanswered_count = self.unanswered_count.saturating_add(1);
            actions.push(ProbeAction::SendProbe);
        }
        self.phase = Phase::AwaitingAnswer { was_alive: is_alive };
        self.phase_ends_at = now.saturating_add(self.answer_time);
    }

    /// A closed window is probed rarely, so any silent connection is better evidence.
    fn accepts(&self, sign: SignOfLife) -> bool {
        sign == SignOfLife::Acknowledgment || !self.has_silent_connection
    }

    fn has_used_up_probes(&self) -> bool {
        let limit = if self.has_silent_connection {
            CORROBORATED_PROBES_MAX
        } else {
            UNANSWERED_PROBES_MAX
        };
        self.unanswered_count >= limit
    }
}

impl Default for Leases {
    fn default() -> Self {
        Self([CoarseInstant::MIN; 3])
    }
}

impl Leases {
    fn state(&self, now: CoarseInstant) -> ServerState {
        ServerState::from_leases(|index| self.0[index], now)
    }

    fn hold(&mut self, state: ServerState, time: Duration, now: CoarseInstant) {
        for lease in &mut self.0[..state as usize] {
            *lease = now.saturating_add(time).max(*lease);
        }
    }
}
