//! Everything that is known about one server's results. It takes events and the time, and decides.

use std::time::Duration;

use super::avoidance::{Episode, Waits};
use super::window::{Entry, Window};
use super::{ClientId, EpisodeNotice, Outcome, PeerSummary, RequestResult, Standing};
use crate::CoarseInstant;

#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) window: Window,
    pub(super) episode: Option<Episode>,
    pub(super) standing: Standing,
    waits: Option<Waits>,
    timely_response_at: Option<CoarseInstant>,
    /// The last two different clients that got a timely success, newest first.
    served_clients: [Option<(ClientId, CoarseInstant)>; 2],
    /// The client of the last miss.
    last_blaming_client: Option<ClientId>,
}

impl Account {
    /// Records a request that has no response head yet.
    pub(super) fn record_wait(
        &mut self,
        client: ClientId,
        sent_at: CoarseInstant,
        now: CoarseInstant,
    ) {
        if self.timely_response_at <= Some(sent_at) && self.accepts_blame_from(client, now) {
            let waits = self.waits.get_or_insert(Waits { count: 0, first_sent_at: sent_at });
            waits.count = waits.count.saturating_add(1);
            waits.first_sent_at = waits.first_sent_at.min(sent_at);
        }
    }

    pub(super) fn record(&mut self, result: RequestResult, client: ClientId, now: CoarseInstant) {
        let is_weightless = match result.outcome {
            Outcome::Success => result.page.is_auxiliary && self.window.has_failing_pages(),
            outcome => outcome.is_error() && !self.accepts_blame_from(client, now),
        };
        let entry = Entry { at: now, result, is_weightless };
        // The late response of a pinned client may be its long poll, which no peer gets.
        if matches!(result.outcome, Outcome::Success | Outcome::Rejected)
            && (!result.was_late || result.is_pinned)
        {
            (self.waits, self.timely_response_at) = (None, Some(now));
        }
        if entry.is_timely_success() {
            if self.served_clients[0].is_some_and(|(newest, _)| newest != client) {
                self.served_clients[1] = self.served_clients[0];
            }
            self.served_clients[0] = Some((client, now));
        }
        if let Some(episode) = &mut self.episode {
            episode.record(&entry);
        }
        self.window.push(entry);
        if entry.is_timely_success() && self.is_spotless() {
            self.standing = Standing::Working;
        }
    }

    /// Begins, continues or ends an episode after a request. `may_spare` returns `true` if the pool can
    /// do without one more server, and `has_worked` whether a page has ever succeeded.
    pub(super) fn judge(
        &mut self,
        peers: PeerSummary,
        may_spare: impl FnOnce() -> bool,
        has_worked: impl Fn(u32) -> bool,
        now: CoarseInstant,
    ) -> Option<EpisodeNotice> {
        let previous = self.episode;
        self.episode = Episode::judge(previous, (&self.window, self.waits), peers, now)
            .filter(|_| previous.is_some() || may_spare());
        let Some(episode) = &mut self.episode else {
            // Peers that are gone, or fail too, are no recovery.
            let has_succeeded = self.window.latest().next().is_some_and(Entry::is_timely_success);
            return (previous?.is_reported && has_succeeded).then_some(EpisodeNotice::Recovered);
        };
        let period = (episode.starts_at, LASTING_EPISODE_MIN);
        if episode.is_reported || !peers.confirm(&self.window, period, true, has_worked, now) {
            return None;
        }
        episode.is_reported = true;
        let cause = episode.cause(&self.window);
        if !matches!(self.standing, Standing::Failing { .. }) {
            self.standing = Standing::failing(&self.window, episode.starts_at, cause);
        }
        Some(EpisodeNotice::Lasting(cause))
    }

    /// Ends an episode if the peers have become as bad. Their results do not prolong it.
    pub(super) fn reconsider(&mut self, peers: PeerSummary, now: CoarseInstant) {
        let Some(Episode { lapses_at, .. }) = self.episode else { return };
        self.episode = Episode::judge(self.episode, (&self.window, self.waits), peers, now);
        if let Some(episode) = &mut self.episode {
            episode.lapses_at = lapses_at;
        }
    }

    /// Returns `true` if a fast response would change next to nothing.
    pub(super) fn is_spotless(&self) -> bool {
        self.window.is_spotless() && self.waits.is_none() && self.episode.is_none()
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

/// How long a timely response to one client excuses another's misses.
const OTHER_CLIENT_WINDOW: Duration = Duration::from_secs(2);
/// Healthy servers are avoided now and then, but never this long.
const LASTING_EPISODE_MIN: Duration = Duration::from_secs(10);
