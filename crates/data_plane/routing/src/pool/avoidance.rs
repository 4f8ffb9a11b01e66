//! Compares a server with its peers, the other working servers of its tier. `balance::results`
//! decides whether it is avoided.

#[cfg(test)]
mod simulation;

use std::time::Duration;

use balance::CoarseInstant;
use balance::results::{
    ClientId, EpisodeNotice, Outcome, PeerSummary, RequestEvent, RequestResult, ServerResults,
    SessionId,
};
use header_list::HeaderList;
use http::header::{COOKIE, HeaderValue};

use super::selection::Candidates;
use super::{ServerNotice, ServerPool};
use crate::Endpoint;

/// The peers that one comparison reads, so that its cost does not grow with the pool.
const COMPARED_PEERS_MAX: usize = 8;

/// What a request has reported about its wait for a response head.
#[derive(Clone, Copy, Default)]
pub struct ReportedWait {
    /// Set only once the request has proved slow.
    sent_at: Option<CoarseInstant>,
    /// Whether the server's results know of the wait. They must then learn how it ends.
    pub is_reported: bool,
    is_late: bool,
}

impl ReportedWait {
    /// When a request that has no response yet must first call [`ServerPool::check_wait`].
    pub const FIRST_CHECK: Duration = Duration::from_millis(100);

    /// Returns the event that ends the wait.
    pub fn end(self, result: RequestResult, now: CoarseInstant) -> RequestEvent {
        let waited = self.sent_at.map_or(Self::FIRST_CHECK, |sent_at| now.duration_since(sent_at));
        RequestEvent::Result(RequestResult { was_late: self.is_late, ..result }, waited)
    }
}

impl ServerPool {
    /// Reports a request that still waits for its response head. Also returns the time until the
    /// next check, if one is needed.
    pub fn check_wait(
        &self,
        index: usize,
        wait: &mut ReportedWait,
        (sent_at, now): (CoarseInstant, CoarseInstant),
        (client, describe): (ClientId, impl FnOnce(Outcome) -> RequestResult),
    ) -> (Option<ServerNotice>, Option<Duration>) {
        let (time_limit, waited) =
            (self.peer_summary(index, now).time_limit(), now.duration_since(sent_at));
        let (is_first, is_late) = (wait.sent_at.is_none(), waited >= time_limit);
        let may_avoid = self.policy.avoids_failing_servers;
        *wait = ReportedWait { sent_at: Some(sent_at), is_reported: may_avoid || is_late, is_late };
        let mut notice = None;
        if may_avoid && is_first {
            notice = self.record(index, (RequestEvent::Waiting { sent_at }, client), now);
        }
        if !is_late {
            return (notice, Some(time_limit - waited));
        }
        let event = RequestEvent::Result(describe(Outcome::Late), waited);
        (self.record(index, (event, client), now).or(notice), None)
    }

    /// Returns `true` if a page has succeeded on the server or one of its peers.
    pub fn has_page_worked(&self, index: usize, page: u32, now: CoarseInstant) -> bool {
        self.endpoint(index).results.has_page_worked(page, self.compared_peers(index, now))
    }

    /// Identifies the sticky client of a request.
    #[cold]
    pub fn session_id(&self, headers: &HeaderList, client_ip: &[u8]) -> SessionId {
        // A stick table binds a whole address, and a prefix leaves its cookie after the pick.
        let has_own_cookies = self.stick_table().is_none() && !self.has_prefix_cookie();
        let cookies = headers.get(COOKIE).filter(|_| has_own_cookies);
        SessionId::new(client_ip, cookies.map(HeaderValue::as_bytes))
    }

    pub(super) fn record_and_compare(
        &self,
        index: usize,
        (event, client): (RequestEvent, ClientId),
        now: CoarseInstant,
    ) -> Option<EpisodeNotice> {
        let peers = self.policy.avoids_failing_servers.then(|| self.compared_peers(index, now));
        let may_spare = || self.may_avoid(index, now);
        let notice = self.endpoint(index).results.record((event, client), peers, may_spare, now);
        // In a shared outage, the server that failed first must not leave all requests to the others.
        if event.result().is_some_and(|it| it.outcome != Outcome::Success) {
            for other in self.others(index).take(COMPARED_PEERS_MAX) {
                let results = &self.endpoint(other).results;
                if results.is_avoided(now) {
                    results.reconsider(self.peer_summary(other, now), now);
                }
            }
        }
        notice
    }

    /// Returns how a server's peers fare.
    fn peer_summary(&self, index: usize, now: CoarseInstant) -> PeerSummary {
        PeerSummary::new(&self.endpoint(index).results, self.compared_peers(index, now), now)
    }

    fn compared_peers(
        &self,
        index: usize,
        now: CoarseInstant,
    ) -> impl Iterator<Item = &ServerResults> + Clone {
        self.peers(index, now).take(COMPARED_PEERS_MAX).map(|peer| &self.endpoint(peer).results)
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

    fn peers(&self, index: usize, now: CoarseInstant) -> impl Iterator<Item = usize> + Clone {
        self.others(index).filter(move |other| self.is_peer(index, *other, now))
    }

    fn others(&self, index: usize) -> impl Iterator<Item = usize> + Clone + use<> {
        (index + 1..self.members.len()).chain(0..index)
    }

    fn is_peer(&self, index: usize, other: usize, now: CoarseInstant) -> bool {
        other != index
            && self.is_in_service_beside(index, other, now)
            && !self.endpoint(other).results.is_avoided(now)
    }

    fn is_in_service_beside(&self, index: usize, other: usize, now: CoarseInstant) -> bool {
        self.tier(other) == self.tier(index)
            && self.has_share(other)
            && self.endpoint(other).is_available(now)
    }

    /// Returns `true` if at least half of the working ones would remain.
    fn may_avoid(&self, index: usize, now: CoarseInstant) -> bool {
        let others = self.others(index);
        let total =
            1 + others.filter(|other| self.is_in_service_beside(index, *other, now)).count();
        2 * self.peers(index, now).count() >= total
    }
}
