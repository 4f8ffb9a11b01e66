//! Notices that clients keep giving up while a server responds to no page.
//!
//! A site check cannot show this for a hung API behind a working `/`, because it must not repeat a
//! visitor's URL. Nor does a router without a hostname get a check.

use std::collections::VecDeque;

use crate::visitor_log::{Class, SampledRequest, UrlHistory, disproves_hang};

/// The requests of a router that clients have abandoned since their servers last responded.
#[derive(Default)]
pub(crate) struct Silence {
    /// Each server has its own, because a sibling's responses say nothing about it.
    periods: Vec<Period>,
    /// What clients have abandoned, latest first. It outlasts the silence.
    abandoned: VecDeque<Call>,
}

struct Period {
    /// `None` for requests that have waited before any server, as in a queue.
    server: Option<u64>,
    /// When the first request was abandoned.
    since_ms: u64,
    last_abandoned_ms: u64,
    includes_home: bool,
}

/// What stays the same when the client of a long poll gives up and asks again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    /// A URL pattern that has never responded, whoever asks.
    UnknownPattern(u32),
    KnownUrl {
        url: u32,
        client: u32,
    },
}

impl Silence {
    /// Adds an abandoned request. Returns what it shows, if clients keep giving up.
    pub(crate) fn record_abandoned(
        &mut self,
        visit: &SampledRequest,
        history: UrlHistory,
    ) -> Option<Class> {
        // A user waits for a page in a browser, so that is no long poll.
        let may_renew_poll = !visit.is_interactive() && !self.remember_call(visit, history);
        let class = match (may_renew_poll, history) {
            (false, _) | (true, UrlHistory::Reliable) => Class::Regression,
            // A program that calls a hung API repeats its URLs too, but a site has few long polls.
            (true, UrlHistory::Prompt) => Class::Suspect,
            (true, UrlHistory::Unknown | UrlHistory::MayBeSlow) => return None,
        };
        let since_ms = self.extend_period(visit);
        // Clients that leave together, as when their network fails, do not keep giving up.
        let has_lasted =
            visit.started_ms >= since_ms && visit.ended_ms >= since_ms + DURATION_MS_MIN;
        has_lasted.then_some(class)
    }

    /// Adds the response of a page, which ends the silence of its server.
    pub(crate) fn record_response(&mut self, visit: &SampledRequest) {
        self.periods.retain(|period| {
            !disproves_hang((&visit.request, visit.server), period.server, period.includes_home)
        });
    }

    pub(crate) fn lasts_at(&self, server: Option<u64>) -> bool {
        self.periods.iter().any(|period| period.server == server)
    }

    /// Returns `true` if the call has not been abandoned before.
    fn remember_call(&mut self, visit: &SampledRequest, history: UrlHistory) -> bool {
        let request = &visit.request;
        let call = match history {
            UrlHistory::Unknown => Call::UnknownPattern(request.pattern),
            _ => Call::KnownUrl { url: request.url, client: request.client },
        };
        let is_new = !self.abandoned.contains(&call);
        if is_new {
            self.abandoned.truncate(CALLS_MAX - 1);
            self.abandoned.push_front(call);
        }
        is_new
    }

    /// Returns since when the server of an abandoned request has been silent.
    fn extend_period(&mut self, visit: &SampledRequest) -> u64 {
        // Two users who leave an hour apart say nothing about the time in between.
        self.periods.retain(|period| visit.started_ms <= period.last_abandoned_ms + PAUSE_MS_MAX);
        let earlier = self.periods.extract_if(.., |period| period.server == visit.server).next();
        let since_ms = earlier.as_ref().map_or(visit.ended_ms, |period| period.since_ms);
        self.periods.push(Period {
            server: visit.server,
            since_ms,
            last_abandoned_ms: visit.ended_ms,
            includes_home: visit.request.is_home || earlier.is_some_and(|it| it.includes_home),
        });
        since_ms
    }
}

const DURATION_MS_MIN: u64 = 10_000;
const PAUSE_MS_MAX: u64 = 300_000;
const CALLS_MAX: usize = 256;
