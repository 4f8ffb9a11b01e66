//! The rule for avoiding a server: its run of misses would be a one-in-a-thousand accident at its
//! peers' miss rate.
//!
//! A *miss* is a 5xx, a dropped request, or a response head that is late. Comparing with the peers
//! spares the servers of a site with long polls or a broken URL, which miss on all of them alike.
//! Runs are stored as counts, and weighed at the peers' current rate. So a server that was only the
//! first to notice a shared outage is no longer avoided once its peers fail too.

use std::time::Duration;

use foldhash::HashSet;

use crate::CoarseInstant;

/// What a request has seen of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseEvent {
    /// It has no response head yet. Fast requests never report this.
    Waiting { sent_at: CoarseInstant },
    /// It has waited for [`PeerSummary::time_limit`].
    Late,
    /// It got a status below 500. `is_late` is set after a `Late` event, here and below.
    Served { sent_at: CoarseInstant, is_late: bool },
    /// It got a 5xx or an unusable response, or it timed out.
    Failed { is_late: bool, has_response: bool },
    /// The server closed or reset the connection without a response.
    Dropped { is_late: bool, session: SessionId },
}

/// How the other servers of a pool fare.
#[derive(Clone, Copy, Debug)]
pub struct PeerSummary {
    miss_rate: f32,
    usual_response_time: Duration,
}

/// Why a server is avoided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Avoidance {
    pub cause: AvoidanceCause,
    /// Whether it has failed its trials for so long that an operator should know.
    pub is_lasting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AvoidanceCause {
    Errors,
    LateResponses,
    NoResponses,
}

/// What the log must say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpisodeNotice {
    Lasting(AvoidanceCause),
    Recovered,
}

/// A hash of a client's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ClientId(pub(super) u64);

/// Tells sticky clients apart, also those that share an address, as in an office.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionId(pub(super) u64);

/// What is known about one server.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// One bit for each of the last 32 requests, set if it missed.
    misses: u32,
    /// A moving average over a few hundred requests. The last 32 alone often look better than a site
    /// with a broken URL is, which would make a peer's ordinary errors seem improbable.
    long_miss_rate: f32,
    outcome_count: u8,
    /// An estimate of the median response time, if that is above [`USUAL_TIME_MIN`].
    usual_response_time: Option<Duration>,
    /// Errors that successes have not made up for.
    error_run: f32,
    is_failing: bool,
    /// The waiting requests that were sent since the last timely response.
    quiet_run: Option<RequestRun>,
    /// The waiting and dropped requests since the last response of any kind.
    unanswered_run: Option<RequestRun>,
    drops: Option<DropRun>,
    timely_response_at: Option<CoarseInstant>,
    /// The last two different clients that got a timely response, newest first.
    served_clients: [Option<(ClientId, CoarseInstant)>; 2],
    /// The client of the last miss that counted.
    last_blaming_client: Option<ClientId>,
    episode: Option<Episode>,
}

/// A period in which the server is avoided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) starts_at: CoarseInstant,
    /// When the last trial was sent, or else the start.
    tried_at: CoarseInstant,
    /// How often the interval between trials has doubled. `None` after a timely response.
    backoff_count: Option<u32>,
    /// The weight of the requests since the start. A report needs this second, independent proof.
    trial_score: f32,
    /// The latest comparison.
    peers: PeerSummary,
    confirmed_at: CoarseInstant,
    is_lasting: bool,
}

#[derive(Clone, Copy, Debug)]
struct RequestRun {
    count: u32,
    first_at: CoarseInstant,
    last_at: CoarseInstant,
}

/// Requests that the server has dropped in a row.
#[derive(Debug)]
struct DropRun {
    count: u32,
    /// The first [`DROPPED_CLIENTS_MAX`] clients that sent them.
    clients: HashSet<SessionId>,
    last_at: CoarseInstant,
}

impl PeerSummary {
    pub(super) fn from_averages(miss_rate: f32, usual_response_time: Duration) -> Self {
        Self { miss_rate, usual_response_time }
    }

    /// Without a peer, no miss weighs anything.
    pub(super) fn without_peers(usual_response_time: Duration) -> Self {
        Self { miss_rate: 1.0, usual_response_time }
    }

    /// Returns the time after which a response head is late.
    pub fn time_limit(self) -> Duration {
        4 * self.quiet_time()
    }

    /// Returns how long a server may be without a timely response before it is avoided.
    fn quiet_time(self) -> Duration {
        self.usual_response_time.max(USUAL_TIME_MIN)
    }

    /// Returns `true` if the peers miss so rarely that a request's miss is hardly its own fault.
    fn are_reliable(self) -> bool {
        self.miss_rate < 0.1
    }

    /// Where misses are common, a healthy server is suspected more often, and fails some of its
    /// trials. Then they start at a faster pace.
    fn first_trial_interval(self) -> Duration {
        if self.are_reliable() { TRIAL_INTERVAL } else { TRIAL_INTERVAL / 16 }
    }

    /// Returns the log-likelihood ratio of one miss, for a broken server that misses halfway between
    /// its peers and always. The threshold takes 3 misses on a clean site, and 12 at a rate of 30%.
    fn miss_weight(self) -> f32 {
        // The rate is an estimate from a few dozen requests, so it gets one standard error more.
        let variance = self.miss_rate * (1.0 - self.miss_rate) / u32::BITS as f32;
        let rate = (self.miss_rate + variance.max(0.0).sqrt()).clamp(MISS_RATE_MIN, 1.0);
        ((1.0 + rate) / (2.0 * rate)).ln()
    }
}

impl AvoidanceCause {
    /// Returns a clause about the server, for the log and the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Errors => "it fails requests that other servers handle",
            Self::LateResponses => "it responds much later than other servers",
            Self::NoResponses => "it does not respond, while other servers do",
        }
    }
}

impl Episode {
    fn new(starts_at: CoarseInstant, peers: PeerSummary, now: CoarseInstant) -> Self {
        Self {
            starts_at,
            tried_at: starts_at,
            backoff_count: Some(0),
            trial_score: 0.0,
            peers,
            confirmed_at: now,
            is_lasting: false,
        }
    }

    /// Without requests nothing confirms the suspicion, so it ends.
    pub(super) fn lapses_at(&self) -> CoarseInstant {
        self.confirmed_at.saturating_add(EVIDENCE_LIFETIME)
    }

    /// Returns when a safe request, and when a write, may be the next trial.
    pub(super) fn next_trials(&self) -> [CoarseInstant; 2] {
        let interval = self.backoff_count.map_or(Duration::ZERO, |count| {
            let doubled =
                self.peers.first_trial_interval().saturating_mul(2u32.saturating_pow(count));
            doubled.min(TRIAL_INTERVAL_MAX)
        });
        [interval, 2 * interval].map(|interval| self.tried_at.saturating_add(interval))
    }
}

impl Evidence {
    pub(super) fn handle_event(
        &mut self,
        event: ResponseEvent,
        client: ClientId,
        peers: PeerSummary,
        now: CoarseInstant,
    ) {
        match event {
            ResponseEvent::Waiting { sent_at } => {
                let follows_last_timely_response = self.timely_response_at <= Some(sent_at);
                if follows_last_timely_response && self.accepts_blame_from(client, now) {
                    RequestRun::extend(&mut self.quiet_run, sent_at);
                    RequestRun::extend(&mut self.unanswered_run, sent_at);
                }
            }
            ResponseEvent::Late => self.record_outcome(true, peers),
            ResponseEvent::Served { sent_at, is_late } => {
                self.record_response();
                self.record_response_time(now.duration_since(sent_at));
                if self.error_run > 0.0 {
                    // With a weight of zero, this ends the run.
                    let credit = SUCCESS_CREDIT / peers.miss_weight();
                    self.error_run = (self.error_run - credit).max(0.0);
                }
                if !is_late {
                    self.record_timely_response(client, peers, now);
                }
            }
            ResponseEvent::Failed { is_late, has_response } => {
                if has_response {
                    self.record_response();
                }
                self.record_error(client, is_late, peers, now);
            }
            ResponseEvent::Dropped { is_late, session } => {
                RequestRun::extend(&mut self.unanswered_run, now);
                self.record_drop(session, now);
                self.record_error(client, is_late, peers, now);
            }
        }
    }

    /// Begins, continues or ends an episode after an event.
    pub(super) fn judge(
        &mut self,
        peers: PeerSummary,
        may_spare: impl FnOnce() -> bool,
        now: CoarseInstant,
    ) -> Option<EpisodeNotice> {
        self.episode.take_if(|episode| episode.lapses_at() <= now);
        let Some(starts_at) = self.find_suspicion(peers, now) else {
            // Peers that are gone, or fail too, are no recovery.
            let has_recovered = self.episode.take()?.is_lasting && self.misses & 1 == 0;
            return has_recovered.then_some(EpisodeNotice::Recovered);
        };
        let cause = self.cause();
        let Some(episode) = &mut self.episode else {
            self.episode = may_spare().then(|| Episode::new(starts_at, peers, now));
            return None;
        };
        episode.starts_at = episode.starts_at.min(starts_at);
        episode.confirmed_at = now;
        episode.peers = peers;
        let becomes_lasting = !episode.is_lasting
            && episode.trial_score >= THRESHOLD
            && now.duration_since(episode.starts_at) >= LASTING_EPISODE_MIN;
        episode.is_lasting |= becomes_lasting;
        becomes_lasting.then_some(EpisodeNotice::Lasting(cause))
    }

    /// Ends an episode if the peers have become as bad.
    pub(super) fn reconsider(&mut self, peers: PeerSummary, now: CoarseInstant) {
        if self.find_suspicion(peers, now).is_none() {
            self.episode = None;
        } else if let Some(episode) = &mut self.episode {
            episode.peers = peers;
        }
    }

    /// Returns from when the server must be avoided, if at all.
    fn find_suspicion(&mut self, peers: PeerSummary, now: CoarseInstant) -> Option<CoarseInstant> {
        let weight = peers.miss_weight();
        // It fails from the threshold until successes have made up for all its errors.
        let score_min = if self.is_failing { SUCCESS_CREDIT } else { THRESHOLD };
        self.is_failing = self.error_run * weight >= score_min;
        if self.is_failing {
            return Some(now);
        }
        let run = self.quiet_run.filter(|run| run.count as f32 * weight >= THRESHOLD)?;
        Some(run.first_at.saturating_add(peers.quiet_time()).max(now))
    }

    pub(super) fn begin_trial(&mut self, now: CoarseInstant) {
        if let Some(episode) = &mut self.episode {
            episode.tried_at = now;
            episode.backoff_count =
                Some(episode.backoff_count.map_or(0, |it| it.saturating_add(1)));
        }
    }

    pub(super) fn excuse_drops(&mut self) {
        self.drops = None;
    }

    /// Returns `true` if a fast response would change nothing but the time of the last one.
    pub(super) fn is_spotless(&self) -> bool {
        self.misses == 0
            && self.long_miss_rate < MISS_RATE_MIN
            && self.error_run == 0.0
            && self.usual_response_time.is_none()
            && self.quiet_run.is_none()
            && self.episode.is_none()
    }

    pub(super) fn episode(&self) -> Option<&Episode> {
        self.episode.as_ref()
    }

    pub(super) fn avoidance(&self) -> Option<Avoidance> {
        Some(Avoidance { cause: self.cause(), is_lasting: self.episode?.is_lasting })
    }

    pub(super) fn miss_rate(&self) -> f32 {
        (self.misses.count_ones() as f32 / u32::BITS as f32).max(self.long_miss_rate)
    }

    pub(super) fn usual_response_time(&self) -> Duration {
        self.usual_response_time.unwrap_or_default()
    }

    /// Returns from when the server counts as answering nothing: after twice the time limit. One
    /// burst of slow requests is not enough, so one that came well after it must be unanswered too.
    pub(super) fn unresponsive_from(&self) -> Option<CoarseInstant> {
        let (run, time_limit) = (self.unanswered_run?, self.episode?.peers.time_limit());
        let is_conclusive = run.count >= UNANSWERED_COUNT_MIN
            && run.last_at.duration_since(run.first_at) >= time_limit;
        is_conclusive.then(|| run.first_at.saturating_add(2 * time_limit))
    }

    /// Returns until when [`Self::drops_requests_of`] can hold for any client.
    pub(super) fn drops_until(&self) -> CoarseInstant {
        let run = self.drops.as_ref().filter(|run| run.count >= STICKY_DROPS_MAX);
        run.map_or(CoarseInstant::MIN, |run| run.last_at.saturating_add(EVIDENCE_LIFETIME))
    }

    /// A worker's crash drops several requests too. So the other clients keep their sessions, and
    /// their next request shows whether the server works.
    pub(super) fn drops_requests_of(&self, client: SessionId) -> bool {
        let clients = self.drops.as_ref().map(|run| &run.clients);
        clients.is_some_and(|it| it.contains(&client) || it.len() == DROPPED_CLIENTS_MAX)
    }

    fn cause(&self) -> AvoidanceCause {
        if self.is_failing {
            AvoidanceCause::Errors
        } else if self.unresponsive_from().is_none() {
            AvoidanceCause::LateResponses
        } else {
            AvoidanceCause::NoResponses
        }
    }

    fn record_outcome(&mut self, is_miss: bool, peers: PeerSummary) {
        self.misses = self.misses << 1 | u32::from(is_miss);
        // A new server's average must not need hundreds of requests to leave zero.
        self.outcome_count = self.outcome_count.saturating_add(1);
        let window = f32::from(self.outcome_count.max(u32::BITS as u8));
        self.long_miss_rate += (f32::from(is_miss) - self.long_miss_rate) / window;
        if let Some(episode) = &mut self.episode {
            episode.trial_score += if is_miss { peers.miss_weight() } else { -SUCCESS_CREDIT };
        }
    }

    fn record_response(&mut self) {
        self.unanswered_run = None;
        self.drops = None;
    }

    fn record_timely_response(&mut self, client: ClientId, peers: PeerSummary, now: CoarseInstant) {
        self.record_outcome(false, peers);
        self.quiet_run = None;
        self.timely_response_at = Some(now);
        if self.served_clients[0].is_some_and(|(newest, _)| newest != client) {
            self.served_clients[1] = self.served_clients[0];
        }
        self.served_clients[0] = Some((client, now));
        // After a good trial the next follows at once, whatever its method.
        if let Some(episode) = &mut self.episode {
            episode.backoff_count = None;
        }
    }

    /// Moves the estimate a step toward the sample. It settles at the median, which long polls do
    /// not raise unless most requests are such.
    fn record_response_time(&mut self, elapsed: Duration) {
        let usual = self.usual_response_time.unwrap_or(USUAL_TIME_MIN);
        let moved = if elapsed > usual { usual * 9 / 8 } else { usual * 8 / 9 };
        self.usual_response_time =
            Some(moved.min(USUAL_TIME_MAX)).filter(|it| *it > USUAL_TIME_MIN);
    }

    fn record_error(
        &mut self,
        client: ClientId,
        is_late: bool,
        peers: PeerSummary,
        now: CoarseInstant,
    ) {
        // A late request has had its bit.
        if !is_late {
            self.record_outcome(true, peers);
        }
        if self.accepts_blame_from(client, now) {
            // The cap bounds the successes that a recovered server needs.
            let cap = (SCORE_MAX / peers.miss_weight()).min(ERROR_RUN_MAX);
            self.error_run = (self.error_run + 1.0).min(cap);
        }
    }

    fn record_drop(&mut self, client: SessionId, now: CoarseInstant) {
        self.drops.take_if(|run| now.duration_since(run.last_at) >= EVIDENCE_LIFETIME);
        let new_run = || DropRun { count: 0, clients: HashSet::default(), last_at: now };
        let run = self.drops.get_or_insert_with(new_run);
        run.count = run.count.saturating_add(1);
        run.last_at = now;
        if run.clients.len() < DROPPED_CLIENTS_MAX {
            run.clients.insert(client);
        }
    }

    /// Returns `false` for a client that misses again and again while others are served in time.
    fn accepts_blame_from(&mut self, client: ClientId, now: CoarseInstant) -> bool {
        let is_repeated = self.last_blaming_client.replace(client) == Some(client);
        let serves_others = self.served_clients.iter().flatten().any(|(served, time)| {
            *served != client && now.duration_since(*time) < OTHER_CLIENT_WINDOW
        });
        !(is_repeated && serves_others)
    }
}

impl RequestRun {
    fn extend(run: &mut Option<Self>, time: CoarseInstant) {
        let run = run.get_or_insert(Self { count: 0, first_at: time, last_at: time });
        run.count = run.count.saturating_add(1);
        run.first_at = run.first_at.min(time);
        run.last_at = run.last_at.max(time);
    }
}

/// About ln(1000).
const THRESHOLD: f32 = 7.0;
const SCORE_MAX: f32 = 8.0;
/// About ln(2): a broken server succeeds half as often as its peers.
const SUCCESS_CREDIT: f32 = 0.7;
/// Bounds the run while errors weigh nothing.
const ERROR_RUN_MAX: f32 = 200.0;
/// Thirty-two requests cannot show a lower rate.
const MISS_RATE_MIN: f32 = 0.05;
/// No response within four times this is late.
const USUAL_TIME_MIN: Duration = Duration::from_millis(250);
const USUAL_TIME_MAX: Duration = Duration::from_secs(600);
const TRIAL_INTERVAL: Duration = Duration::from_secs(1);
const TRIAL_INTERVAL_MAX: Duration = Duration::from_secs(4);
const UNANSWERED_COUNT_MIN: u32 = 5;
const STICKY_DROPS_MAX: u32 = 2;
/// After dropping the requests of this many clients in a row, a server loses all sticky clients.
const DROPPED_CLIENTS_MAX: usize = 1000;
/// How long a timely response to one client excuses another's misses.
const OTHER_CLIENT_WINDOW: Duration = Duration::from_secs(2);
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(30);
/// Healthy servers are avoided now and then, but never this long.
const LASTING_EPISODE_MIN: Duration = Duration::from_secs(10);
