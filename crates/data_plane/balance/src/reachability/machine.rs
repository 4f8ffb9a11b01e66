//! The state machine for a server's reachability.
//!
//! Requests report a late or failed server, and background probes decide whether it is gone. One
//! success makes it reachable. Several unanswered probes make it silent. A full listen backlog also
//! drops probes, so they never make a server silent while it shows life.
//!
//! Each state is a lease that the next round of probes extends. So it lapses if nothing probes the
//! server, as with an only server or after a binary upgrade.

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
/// How often a refused probe counts as a failure, and how often a test connection is opened.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A server's reachability, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerState {
    Reachable,
    /// It is late, which may be only a lost packet. Equivalent servers are preferred.
    Suspect,
    /// Connecting fails. New clients go elsewhere, but sticky clients still try it.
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
    /// The connection that [`ReachabilityMachine::claim_test_connection`] allowed has succeeded.
    TestConnected,
}

/// What became of a probe. An unanswered one has no outcome.
#[derive(Clone, Copy, Debug)]
pub enum ProbeOutcome {
    Succeeded,
    /// `demanded_at` is when a request last passed over the server.
    Refused {
        demanded_at: CoarseInstant,
    },
    /// Its TLS handshake is pending, or this machine lacks a descriptor or a port.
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
    test_started_at: Option<CoarseInstant>,
    test_connected_at: Option<CoarseInstant>,
}

/// Until when the server is at least suspect, refusing and silent.
#[derive(Clone, Debug)]
struct Leases([CoarseInstant; 3]);

#[derive(Clone, Debug)]
struct Probing {
    started_at: CoarseInstant,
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
        if self.probing.is_some() {
            return None;
        }
        self.probing = Some(Probing {
            started_at: now,
            answer_time,
            interval: answer_time,
            phase: Phase::Starting,
            phase_ends_at: now,
            unanswered_count: 0,
            has_silent_connection: false,
            refusal_counted_at: now,
        });
        self.prober.0 += 1;
        Some(self.prober)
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
            }
            ProbeOutcome::Succeeded => {
                if self.leases.state(now) == ServerState::Silent {
                    actions.push(ProbeAction::ReportRecovery);
                }
                self.reset();
            }
        }
        Some(actions)
    }

    /// Returns `true` if the caller may test whether new connections work. All silent connections
    /// share the result, which does not change the state.
    pub fn claim_test_connection(&mut self, now: CoarseInstant) -> bool {
        let is_due =
            self.test_started_at.is_none_or(|at| now.duration_since(at) >= REPEAT_INTERVAL);
        if is_due {
            self.test_started_at = Some(now);
        }
        is_due
    }

    /// Returns when a test connection last succeeded.
    pub fn test_connected_at(&self) -> Option<CoarseInstant> {
        self.test_connected_at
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
            ServerEvent::TestConnected => self.test_connected_at = Some(now),
        }
    }

    pub(super) fn reset(&mut self) {
        self.leases = Leases::default();
        self.probing = None;
    }

    pub(super) fn leases(&self) -> [CoarseInstant; 3] {
        self.leases.0
    }
}

impl Probing {
    fn end_phase(
        &mut self,
        leases: &mut Leases,
        sign: Option<SignOfLife>,
        now: CoarseInstant,
        actions: &mut Vec<ProbeAction>,
    ) {
        let state = leases.state(now);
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
            self.interval = (self.interval * 3 / 2).min(PROBE_INTERVAL_MAX);
            return;
        }
        let extended = if is_gone && state == ServerState::Silent {
            actions.push(ProbeAction::CountFailure);
            ServerState::Silent
        } else {
            state.clamp(ServerState::Suspect, ServerState::Refusing)
        };
        leases.hold(extended, self.interval + LEASE, now);
        let has_just_failed = self.phase == Phase::Starting && state.is_unreachable();
        if !has_just_failed {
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
