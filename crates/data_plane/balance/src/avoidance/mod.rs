//! Whether an HTTP server works so much worse than its peers that new clients should avoid it.
//! hot path
//!
//! `evidence.rs` has the rule: it takes events and the time, and decides. This file shares that
//! evidence between workers, and publishes what a pick needs to know.

mod evidence;
#[cfg(test)]
mod tests;

use std::hash::BuildHasher;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use foldhash::quality::FixedState;

pub use self::evidence::{
    Avoidance, AvoidanceCause, EpisodeNotice, PeerSummary, ResponseEvent, SessionId,
};
use self::evidence::{ClientId, Evidence};
use crate::CoarseInstant;

/// How a server has responded lately.
///
/// A worker never waits for the lock: an event that meets another is dropped, which favors neither
/// successes nor failures.
#[derive(Debug, Default)]
pub struct ResponseHistory {
    evidence: Mutex<Evidence>,
    /// Whether a fast response can change the evidence. If not, one per clock tick is recorded.
    needs_every_response: AtomicBool,
    sampled_at: SharedInstant,
    avoided_from: SharedInstant,
    avoided_until: SharedInstant,
    safe_trial_at: SharedInstant,
    write_trial_at: SharedInstant,
    /// From when the server counts as answering nothing, while it is avoided.
    unresponsive_from: SharedInstant,
    drops_until: SharedInstant,
    /// The bits of an `f32`.
    miss_rate: AtomicU32,
    usual_response_ms: AtomicU32,
}

impl ResponseHistory {
    /// Returns `true` if a fast, successful response must be passed to [`Self::record`].
    #[inline]
    pub fn wants_fast_response(&self, now: CoarseInstant) -> bool {
        self.needs_every_response.load(Relaxed) || self.sampled_at.get() < now
    }

    /// Records what became of a client's request. `may_spare` tells whether the pool can do without
    /// one more server.
    pub fn record(
        &self,
        event: ResponseEvent,
        client_ip: &[u8],
        peers: PeerSummary,
        may_spare: impl FnOnce() -> bool,
        now: CoarseInstant,
    ) -> Option<EpisodeNotice> {
        self.update(|evidence| {
            if matches!(event, ResponseEvent::Served { .. }) {
                self.sampled_at.set(now);
            }
            evidence.handle_event(event, client_id(client_ip), peers, now);
            evidence.judge(peers, may_spare, now)
        })?
    }

    /// Compares an avoided server with its peers again, after one of them has missed.
    pub fn reconsider(&self, peers: PeerSummary, now: CoarseInstant) {
        self.update(|evidence| evidence.reconsider(peers, now));
    }

    /// Records that a trial request is sent, which postpones the next.
    pub fn record_trial(&self, now: CoarseInstant) {
        self.update(|evidence| evidence.begin_trial(now));
    }

    /// Records that another server has dropped the same request, so the request is to blame.
    pub fn excuse_drops(&self) {
        self.update(Evidence::excuse_drops);
    }

    /// Forgets everything, because its pool no longer avoids servers.
    pub fn reset(&self) {
        let mut evidence = self.evidence.lock().unwrap_or_else(PoisonError::into_inner);
        *evidence = Evidence::default();
        self.publish(&evidence);
    }

    /// Returns `true` if new clients should prefer other servers.
    #[inline]
    pub fn is_avoided(&self, now: CoarseInstant) -> bool {
        self.avoided_until.get() > now && self.avoided_from.get() <= now
    }

    /// Returns `true` if a request may try the avoided server. A write cannot be sent again after a
    /// failed trial, so it waits longer for a safe request to come first.
    pub fn is_trial_due(&self, is_safe: bool, now: CoarseInstant) -> bool {
        let due_at = if is_safe { &self.safe_trial_at } else { &self.write_trial_at };
        due_at.get() <= now
    }

    /// Returns `true` if the server is avoided, and answers nothing at all.
    pub fn is_unresponsive(&self, now: CoarseInstant) -> bool {
        self.is_avoided(now) && self.unresponsive_from.get() <= now
    }

    /// Returns `true` if a sticky client must leave, because the server keeps dropping requests.
    /// `session` is called only for such a server.
    #[inline]
    pub fn drops_requests_of(
        &self,
        session: impl FnOnce() -> SessionId,
        now: CoarseInstant,
    ) -> bool {
        self.drops_until.get() > now
            && self.evidence.try_lock().is_ok_and(|it| it.drops_requests_of(session()))
    }

    /// Describes why the server is avoided. It may wait for a worker, so it is for display only.
    pub fn avoidance(&self, now: CoarseInstant) -> Option<Avoidance> {
        let evidence = || self.evidence.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_avoided(now).then(|| evidence().avoidance())?
    }

    fn update<T>(&self, change: impl FnOnce(&mut Evidence) -> T) -> Option<T> {
        let mut evidence = self.evidence.try_lock().ok()?;
        let result = change(&mut evidence);
        self.publish(&evidence);
        Some(result)
    }

    fn publish(&self, evidence: &Evidence) {
        self.needs_every_response.store(!evidence.is_spotless(), Relaxed);
        match evidence.episode() {
            Some(episode) => {
                let [safe_trial_at, write_trial_at] = episode.next_trials();
                self.safe_trial_at.set(safe_trial_at);
                self.write_trial_at.set(write_trial_at);
                self.unresponsive_from
                    .set(evidence.unresponsive_from().unwrap_or(CoarseInstant::MAX));
                self.avoided_from.set(episode.starts_at);
                self.avoided_until.set(episode.lapses_at());
            }
            None => self.avoided_until.set(CoarseInstant::MIN),
        }
        self.drops_until.set(evidence.drops_until());
        self.miss_rate.store(evidence.miss_rate().to_bits(), Relaxed);
        self.usual_response_ms.store(evidence.usual_response_time().as_millis() as u32, Relaxed);
    }
}

impl PeerSummary {
    /// Summarizes the servers with which `own` is compared.
    pub fn new<'a>(
        own: &ResponseHistory,
        peers: impl Iterator<Item = &'a ResponseHistory>,
    ) -> Self {
        let (mut count, mut miss_rates, mut usual_ms) = (0, 0.0, 0);
        for peer in peers {
            count += 1;
            miss_rates += f32::from_bits(peer.miss_rate.load(Relaxed));
            usual_ms += peer.usual_response_ms.load(Relaxed);
        }
        let usual_time = |millis: u32| Duration::from_millis(millis.into());
        match count {
            0 => Self::without_peers(usual_time(own.usual_response_ms.load(Relaxed))),
            _ => Self::from_averages(miss_rates / count as f32, usual_time(usual_ms / count)),
        }
    }
}

impl SessionId {
    /// Identifies a client by its address and its `Cookie` header.
    pub fn new(client_ip: &[u8], cookies: Option<&[u8]>) -> Self {
        Self(FixedState::default().hash_one((client_ip, cookies)))
    }
}

fn client_id(client_ip: &[u8]) -> ClientId {
    ClientId(FixedState::default().hash_one(client_ip))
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
