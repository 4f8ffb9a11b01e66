//! The one record of a server's results. Avoidance, sticky sessions, `leasttime`, the operator's
//! thresholds, alerts and status pages all read it. hot path
//!
//! - What a request reports: `outcome.rs`; the latest reports: `window.rs`
//! - Whether the server does worse than its peers: `comparison.rs`
//! - What follows for new clients: `avoidance.rs`; for alerts: `standing.rs`
//! - `account.rs` joins these. This file shares it between workers, and publishes what picks need.

mod account;
mod avoidance;
mod comparison;
mod outcome;
mod standing;
#[cfg(test)]
mod tests;
mod window;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use foldhash::HashSet;

use self::account::Account;
pub use self::avoidance::FailureCause;
use self::comparison::PEER_SUCCESSES_MIN;
pub use self::comparison::PeerSummary;
pub use self::outcome::{ClientId, Outcome, Page, RequestResult, RequestTrend, SessionId};
pub use self::standing::{Recovery, Review, Standing};
use self::window::Entry;
use crate::{CoarseInstant, RateWindow, load};

/// How a server has fared lately.
///
/// Only a failure, and the result after it, wait for the lock. Any other event that meets another
/// is dropped.
#[derive(Debug, Default)]
pub struct ServerResults {
    account: Mutex<Account>,
    /// From when a fast response is wanted. A spotless server records only a sample of them.
    next_sample_at: SharedInstant,
    has_failed_last: AtomicBool,
    avoided_from: SharedInstant,
    avoided_until: SharedInstant,
    next_trial_at: SharedInstant,
    drops_until: SharedInstant,
    penalty_ms: AtomicU32,
    penalized_at: SharedInstant,
    summary: Summary,
    /// Tags of the pages that have succeeded. A later page may take the slot of an earlier one.
    pages: [[AtomicU16; 8]; 8],
    /// The numbers of all requests and failures, which the sample cannot give. Only a pool with
    /// `outlierDetection` counts them.
    pub totals: RateWindow,
}

/// What the server's peers compare themselves with.
#[derive(Debug, Default)]
struct Summary {
    /// The time of the last success or miss.
    active_at: SharedInstant,
    succeeded_at: SharedInstant,
    proven_since: SharedInstant,
    /// The bits of an `f32`.
    miss_rate: AtomicU32,
    usual_response_ms: AtomicU32,
    ended_count: AtomicU32,
    unsuccessful_count: AtomicU32,
}

/// What a client's request has seen of its server.
#[derive(Clone, Copy, Debug)]
pub enum RequestEvent {
    /// It has no response head yet. Fast requests never report this.
    Waiting { sent_at: CoarseInstant },
    /// It has an outcome, after this wait.
    Result(RequestResult, Duration),
    /// Its head was recorded as a success, but its body has this outcome.
    Correction(RequestResult),
}

/// What the log must say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpisodeNotice {
    Lasting(FailureCause),
    Recovered,
}

impl ServerResults {
    /// Returns `true` if a fast response below 500 must be passed to [`Self::record`].
    #[inline]
    pub fn wants_fast_response(&self, now: CoarseInstant) -> bool {
        self.next_sample_at.get() <= now
    }

    /// Records an event. If the server may be avoided, `peers` are those that would take its
    /// requests, and `may_spare` returns `true` if the pool can do without one more server.
    pub fn record<'a>(
        &self,
        (event, client): (RequestEvent, ClientId),
        peers: Option<impl Iterator<Item = &'a Self> + Clone>,
        may_spare: impl FnOnce() -> bool,
        now: CoarseInstant,
    ) -> Option<EpisodeNotice> {
        let result = event.result();
        let is_failure =
            result.is_some_and(|it| it.outcome.is_failure() || it.is_threshold_failure);
        let mut account = match is_failure || self.has_failed_last() {
            true => self.lock(),
            false => self.account.try_lock().ok()?,
        };
        account.episode.take_if(|episode| episode.lapses_at <= now);
        match event {
            RequestEvent::Waiting { sent_at } => account.record_wait(client, sent_at, now),
            RequestEvent::Result(result, waited) if result.outcome == Outcome::Success => {
                account.window.record_response_time(waited);
                let (slot, tag) = self.page_slot(result.page.id);
                slot.store(tag, Relaxed);
            }
            RequestEvent::Result(..) => {}
            RequestEvent::Correction(result) => account.window.retract_success(result.page.id),
        }
        if let Some(result) = result {
            account.record(result, client, now);
        }
        let is_success = result.is_some_and(|it| it.outcome == Outcome::Success);
        let notice = peers.filter(|_| !is_success || account.episode.is_some()).and_then(|peers| {
            let has_worked = |page| self.has_page_worked(page, peers.clone());
            account.judge(PeerSummary::new(self, peers.clone(), now), may_spare, has_worked, now)
        });
        self.publish(&account);
        notice
    }

    /// Records the outcome of a probe or a TCP connection. It is no evidence for or against peers.
    #[inline]
    pub fn record_probe(&self, outcome: Outcome) {
        if outcome.is_failure() || self.next_sample_at.get() == EVERY_RESPONSE {
            self.update(|account| {
                let at = account.window.latest().next().map_or(CoarseInstant::MIN, |it| it.at);
                account.window.push(Entry { at, result: outcome.into(), is_weightless: true });
            });
        }
    }

    /// Records that a trial request is sent, which postpones the next.
    pub fn record_trial(&self, now: CoarseInstant) {
        self.update(|account| account.episode.iter_mut().for_each(|it| it.begin_trial(now)));
    }

    /// Compares an avoided server with its peers again, after one of them has not succeeded.
    pub fn reconsider(&self, peers: PeerSummary, now: CoarseInstant) {
        if let Ok(mut account) = self.account.try_lock() {
            account.reconsider(peers, now);
            self.publish(&account);
        }
    }

    /// Compares the server with its siblings, which may be in other pools, and updates its standing.
    pub fn review(&self, siblings: &[&Self], review: Review) -> Standing {
        let peers = PeerSummary::new(self, siblings.iter().copied(), review.now);
        let has_worked = |page| self.has_page_worked(page, siblings.iter().copied());
        let mut account = self.lock();
        let own = (&account.window, self.is_avoided(review.now));
        account.standing = account.standing.review(own, peers, has_worked, review);
        account.standing
    }

    /// Stops avoiding the server, because avoidance is off for its pool.
    pub fn end_avoidance(&self) {
        self.update(|account| account.episode = None);
    }

    /// Returns `true` if new clients should prefer other servers.
    #[inline]
    pub fn is_avoided(&self, now: CoarseInstant) -> bool {
        self.avoided_until.get() > now && self.avoided_from.get() <= now
    }

    /// Returns `true` if a request may try the avoided server.
    pub fn is_trial_due(&self, now: CoarseInstant) -> bool {
        self.next_trial_at.get() <= now
    }

    /// Returns why the server is avoided, if it is.
    pub fn avoidance_cause(&self, now: CoarseInstant) -> Option<FailureCause> {
        let account = self.is_avoided(now).then(|| self.lock())?;
        Some(account.episode?.cause(&account.window))
    }

    /// Returns `true` if the server is avoided, and answers nothing at all.
    pub fn is_unresponsive(&self, now: CoarseInstant) -> bool {
        self.is_avoided(now) && self.lock().window.is_unresponsive()
    }

    pub fn standing(&self) -> Standing {
        self.lock().standing
    }

    /// Returns `true` if the page has succeeded on this server or a peer.
    pub fn has_page_worked<'a>(
        &self,
        page: u32,
        mut peers: impl Iterator<Item = &'a Self>,
    ) -> bool {
        let knows = |server: &Self| {
            let (slot, tag) = server.page_slot(page);
            slot.load(Relaxed) == tag
        };
        knows(self) || peers.any(knows)
    }

    /// Returns `true` if a sticky client must leave, because the server keeps dropping requests.
    /// `session` is called only for such a server.
    ///
    /// A worker's crash drops several requests too. So the other clients keep their sessions, and
    /// their next request shows whether the server works.
    #[inline]
    pub fn drops_requests_of(
        &self,
        session: impl FnOnce() -> SessionId,
        now: CoarseInstant,
    ) -> bool {
        self.drops_until.get() > now && {
            let sessions = HashSet::from_iter(self.lock().window.drops().map(|(_, it)| it));
            sessions.len() >= DROPPED_CLIENTS_MAX || sessions.contains(&session())
        }
    }

    /// Returns what `leasttime` adds to the server's response time, so that quick errors do not make
    /// it the fastest. That is a second if all of its last requests have failed, and fades.
    #[inline]
    pub fn penalty_ms(&self, now: CoarseInstant) -> f64 {
        match self.penalty_ms.load(Relaxed) {
            0 => 0.0,
            full => f64::from(full) * load::decay(now.duration_since(self.penalized_at.get())),
        }
    }

    /// Returns `true` if the last request or probe has failed.
    pub fn has_failed_last(&self) -> bool {
        self.has_failed_last.load(Relaxed)
    }

    /// Returns `true` if the last two have both failed.
    pub fn is_failing_repeatedly(&self) -> bool {
        self.failure_bits().trailing_ones() >= 2
    }

    /// Returns the outcome of the last request or probe.
    pub fn last_outcome(&self) -> Option<Outcome> {
        self.lock().window.outcomes().next()
    }

    pub fn trend(&self) -> RequestTrend {
        self.lock().window.trend()
    }

    /// Returns one bit for each of the last 32 requests and probes, set if it has failed. The latest
    /// is the lowest.
    pub fn failure_bits(&self) -> u32 {
        self.lock().window.failure_bits()
    }

    /// Returns the ages of up to `count` failures in a row that count toward thresholds, newest first.
    pub fn threshold_failure_ages(&self, count: usize, now: CoarseInstant) -> Vec<Duration> {
        self.lock()
            .window
            .threshold_failures()
            .take(count)
            .map(|at| now.duration_since(at))
            .collect()
    }

    /// Adds the [`Self::failure_bits`] and [`Self::threshold_failure_ages`] of another process.
    pub fn restore(&self, bits: u32, ages: &[Duration], is_unreachable: bool, now: CoarseInstant) {
        self.update(|account| {
            for position in (0..ages.len().max(bits.bit_width() as usize)).rev() {
                let age = ages.get(position);
                let outcome = match bits.unbounded_shr(position as u32) & 1 {
                    1 if is_unreachable => Outcome::Unreachable,
                    1 => Outcome::Unsent,
                    _ => Outcome::Passed,
                };
                account.window.push(Entry {
                    at: now.saturating_sub(age.copied().unwrap_or_default()),
                    result: RequestResult { is_threshold_failure: age.is_some(), ..outcome.into() },
                    is_weightless: true,
                });
            }
        });
    }

    fn page_slot(&self, page: u32) -> (&AtomicU16, u16) {
        let slots = self.pages.as_flattened();
        (&slots[page as usize % slots.len()], (page >> 16) as u16 | 1)
    }

    fn lock(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut Account)) {
        let mut account = self.lock();
        change(&mut account);
        self.publish(&account);
    }

    fn publish(&self, account: &Account) {
        let Account { window, episode, .. } = account;
        let latest_at = window.latest().next().map_or(CoarseInstant::MIN, |it| it.at);
        self.next_sample_at.set(match account.is_spotless() {
            true if window.is_filled() => latest_at.saturating_add(SAMPLE_INTERVAL),
            true => latest_at,
            false => EVERY_RESPONSE,
        });
        self.has_failed_last
            .store(window.outcomes().next().is_some_and(Outcome::is_failure), Relaxed);
        if let Some(episode) = episode {
            self.next_trial_at.set(episode.next_trial_at());
            self.avoided_from.set(episode.starts_at);
        }
        self.avoided_until.set(episode.map_or(CoarseInstant::MIN, |it| it.lapses_at));
        let mut drops = window.drops().map(|(at, _)| at.saturating_add(EVIDENCE_LIFETIME));
        self.drops_until.set(drops.nth(STICKY_DROPS_MAX - 1).unwrap_or(CoarseInstant::MIN));
        let (error_share, failed_at) = window.latest_errors().unwrap_or((0.0, CoarseInstant::MIN));
        self.penalty_ms.store((error_share * PENALTY_MS_MAX) as u32, Relaxed);
        self.penalized_at.set(failed_at);
        self.summary.publish(account);
    }
}

impl Summary {
    fn publish(&self, Account { window, .. }: &Account) {
        let is_rated = |it: &&Entry| {
            it.is_success() || it.result.outcome.is_error() || it.result.outcome == Outcome::Late
        };
        let time = |entry: Option<&Entry>| entry.map_or(CoarseInstant::MIN, |it| it.at);
        let mut successes = window.latest().filter(|it| it.is_success());
        self.active_at.set(time(window.latest().find(is_rated)));
        self.succeeded_at.set(time(successes.clone().next()));
        self.proven_since.set(time(successes.nth(PEER_SUCCESSES_MIN - 1)));
        self.miss_rate.store(window.miss_rate().to_bits(), Relaxed);
        self.usual_response_ms.store(window.usual_response_time().as_millis() as u32, Relaxed);
        self.ended_count.store(window.ended_count, Relaxed);
        self.unsuccessful_count.store(window.unsuccessful_count, Relaxed);
    }
}

impl RequestEvent {
    pub fn result(self) -> Option<RequestResult> {
        match self {
            Self::Waiting { .. } => None,
            Self::Result(result, _) | Self::Correction(result) => Some(result),
        }
    }
}

#[derive(Debug, Default)]
struct SharedInstant(AtomicU64);

impl SharedInstant {
    #[inline]
    fn get(&self) -> CoarseInstant {
        CoarseInstant::from_bits(self.0.load(Relaxed))
    }

    fn set(&self, time: CoarseInstant) {
        self.0.store(time.to_bits(), Relaxed);
    }
}

/// The `next_sample_at` of a server that is not spotless. It is earlier than any real time.
const EVERY_RESPONSE: CoarseInstant = CoarseInstant::from_bits(1);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(30);
const STICKY_DROPS_MAX: usize = 2;
/// After dropping the requests of this many clients in a row, a server loses all sticky clients.
const DROPPED_CLIENTS_MAX: usize = 1000;
const PENALTY_MS_MAX: f32 = 1000.0;
