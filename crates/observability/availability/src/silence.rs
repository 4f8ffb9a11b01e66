//! Notices that clients keep giving up while no page responds.
//!
//! A site check cannot show this for a hung API behind a working `/`, because it must not repeat a
//! visitor's URL. Nor does a router without a hostname get a check.

use std::collections::VecDeque;

use crate::visitor_log::SampledRequest;

/// The requests of a router that clients have abandoned since a page last responded.
#[derive(Default)]
pub(crate) struct Silence {
    /// When the first of them was abandoned.
    since_ms: Option<u64>,
    last_abandoned_ms: u64,
    includes_home: bool,
    /// What clients have abandoned, latest first. It outlasts the silence.
    abandoned: VecDeque<Call>,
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
    /// Adds an abandoned request. Returns `true` if it is a failure: clients keep giving up, and
    /// this one has not merely renewed a long poll. `is_known` says whether its pattern has worked.
    pub(crate) fn record_abandoned(&mut self, visit: &SampledRequest, is_known: bool) -> bool {
        let request = &visit.request;
        // A user waits for these in a browser, so they are no long polls.
        if !visit.is_interactive() {
            let call = if is_known {
                Call::KnownUrl { url: request.url, client: request.client }
            } else {
                Call::UnknownPattern(request.pattern)
            };
            if self.abandoned.contains(&call) {
                return false;
            }
            self.abandoned.truncate(CALLS_MAX - 1);
            self.abandoned.push_front(call);
        }
        // Two users who leave an hour apart say nothing about the time in between.
        self.since_ms.take_if(|_| visit.started_ms > self.last_abandoned_ms + PAUSE_MS_MAX);
        self.last_abandoned_ms = visit.ended_ms;
        self.includes_home |= request.is_home;
        let since_ms = *self.since_ms.get_or_insert(visit.ended_ms);
        // Clients that leave together, as when their network fails, do not keep giving up.
        visit.started_ms >= since_ms && visit.ended_ms >= since_ms + DURATION_MS_MIN
    }

    /// Adds the response of a page. Returns `true` if it ends the silence.
    pub(crate) fn record_response(&mut self, visit: &SampledRequest) -> bool {
        // A static home page outlives the API behind it.
        if visit.request.is_home && !self.includes_home {
            return false;
        }
        self.since_ms = None;
        self.includes_home = false;
        true
    }
}

const DURATION_MS_MIN: u64 = 10_000;
const PAUSE_MS_MAX: u64 = 300_000;
const CALLS_MAX: usize = 256;
