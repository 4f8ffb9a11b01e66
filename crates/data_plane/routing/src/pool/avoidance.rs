//! Compares a server with its peers, the other working servers of its tier. `balance::avoidance`
//! decides whether it is avoided.

#[cfg(test)]
mod simulation;

use std::time::Duration;

use balance::CoarseInstant;
use balance::avoidance::{EpisodeNotice, PeerSummary, ResponseEvent, SessionId};
use header_list::HeaderList;
use http::header::{COOKIE, HeaderValue};

use super::ServerPool;
use super::selection::Candidates;
use crate::Endpoint;

/// The peers that one comparison reads, so that its cost does not grow with the pool.
const COMPARED_PEERS_MAX: usize = 8;

/// What a request has reported about its wait for a response head.
#[derive(Clone, Copy, Default)]
pub struct ReportedWait {
    /// Set only once the request has proved slow.
    pub sent_at: Option<CoarseInstant>,
    pub is_late: bool,
}

/// The result of [`ServerPool::check_wait`].
pub struct WaitCheck {
    pub notice: Option<EpisodeNotice>,
    /// The time until the next check, if one is needed.
    pub interval: Option<Duration>,
}

impl ReportedWait {
    /// When a request that has no response yet must first call [`ServerPool::check_wait`].
    pub const FIRST_CHECK: Duration = Duration::from_millis(100);

    /// Returns the event for a successful response.
    #[inline]
    pub fn served(self, now: CoarseInstant) -> ResponseEvent {
        let sent_at = self.sent_at.unwrap_or_else(|| now.saturating_sub(Self::FIRST_CHECK));
        ResponseEvent::Served { sent_at, is_late: self.is_late }
    }
}

impl ServerPool {
    /// Returns `true` if the pool avoids failing servers, or moves sticky clients off those that drop
    /// requests.
    #[inline]
    pub fn needs_response_events(&self) -> bool {
        self.policy.needs_response_events
    }

    /// Reports a request that still waits for its response head.
    pub fn check_wait(
        &self,
        index: usize,
        wait: &mut ReportedWait,
        (sent_at, now): (CoarseInstant, CoarseInstant),
        client_ip: &[u8],
    ) -> WaitCheck {
        let (peers, waited) = (self.peer_summary(index, now), now.duration_since(sent_at));
        let mut notice = None;
        if wait.sent_at.replace(sent_at).is_none() {
            notice = self.record_event(index, ResponseEvent::Waiting { sent_at }, client_ip, now);
        }
        if waited >= peers.time_limit() && !wait.is_late {
            wait.is_late = true;
            notice = self.record_event(index, ResponseEvent::Late, client_ip, now).or(notice);
        }
        let interval = peers.time_limit().checked_sub(waited).filter(|_| !wait.is_late);
        WaitCheck { notice, interval }
    }

    /// Identifies the sticky client of a request.
    #[cold]
    pub fn session_id(&self, headers: &HeaderList, client_ip: &[u8]) -> SessionId {
        // A stick table binds a whole address, and a prefix leaves its cookie after the pick.
        let has_own_cookies = self.stick_table().is_none() && !self.has_prefix_cookie();
        let cookies = headers.get(COOKIE).filter(|_| has_own_cookies);
        SessionId::new(client_ip, cookies.map(HeaderValue::as_bytes))
    }

    /// Records what a client's request has seen of a server.
    pub fn record_event(
        &self,
        index: usize,
        event: ResponseEvent,
        client_ip: &[u8],
        now: CoarseInstant,
    ) -> Option<EpisodeNotice> {
        let (peers, may_spare) = (self.peer_summary(index, now), || self.may_avoid(index, now));
        let notice = self.endpoint(index).responses.record(event, client_ip, peers, may_spare, now);
        // In a shared outage, the server that failed first must not leave all requests to the others.
        if !matches!(event, ResponseEvent::Served { .. } | ResponseEvent::Waiting { .. }) {
            for other in self.others(index).take(COMPARED_PEERS_MAX) {
                let responses = &self.endpoint(other).responses;
                if responses.is_avoided(now) {
                    responses.reconsider(self.peer_summary(other, now), now);
                }
            }
        }
        notice
    }

    /// Returns how a server's peers fare.
    fn peer_summary(&self, index: usize, now: CoarseInstant) -> PeerSummary {
        let peers = self.peers(index, now).take(COMPARED_PEERS_MAX);
        let histories = peers.map(|peer| &self.endpoint(peer).responses);
        PeerSummary::new(&self.endpoint(index).responses, histories)
    }

    /// Lets the strategy pick among the eligible peers of a server.
    pub(super) fn pick_peer(
        &self,
        index: usize,
        now: CoarseInstant,
        is_eligible: impl Fn(&Endpoint) -> bool,
    ) -> Option<usize> {
        let is_usable = |peer| self.is_peer(index, peer, now) && is_eligible(self.endpoint(peer));
        let first = self.indexes().find(|peer| is_usable(*peer))?;
        let candidates = Candidates { pool: self, now, is_usable };
        self.state().strategy_for(&self.members[first]).pick(&[], &candidates).or(Some(first))
    }

    fn peers(&self, index: usize, now: CoarseInstant) -> impl Iterator<Item = usize> {
        self.others(index).filter(move |other| self.is_peer(index, *other, now))
    }

    fn others(&self, index: usize) -> impl Iterator<Item = usize> + use<> {
        (index + 1..self.members.len()).chain(0..index)
    }

    fn is_peer(&self, index: usize, other: usize, now: CoarseInstant) -> bool {
        other != index
            && self.is_in_service_beside(index, other, now)
            && !self.endpoint(other).responses.is_avoided(now)
    }

    fn is_in_service_beside(&self, index: usize, other: usize, now: CoarseInstant) -> bool {
        self.tier(other) == self.tier(index)
            && self.has_share(other)
            && self.endpoint(other).is_available(now)
    }

    /// Returns `true` if the pool avoids servers, and at least half of the working ones would remain.
    fn may_avoid(&self, index: usize, now: CoarseInstant) -> bool {
        let others = self.others(index);
        let total =
            1 + others.filter(|other| self.is_in_service_beside(index, *other, now)).count();
        self.policy.avoids_failing_servers && 2 * self.peers(index, now).count() >= total
    }
}
