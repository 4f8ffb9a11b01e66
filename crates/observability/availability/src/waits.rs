//! Where a router's visitors have waited lately. A wait is no failure, but calls for a site check.

use crate::visitor_log::{Outcome, SampledRequest};

#[derive(Default)]
pub struct Waits(Vec<Wait>);

/// The requests for one host that got no timely response from one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub host: u32,
    pub server: Option<u64>,
    /// Their URL, unless they have several.
    pub only_url: Option<u32>,
    /// When the first of them was overdue, or would have been if its client had stayed.
    pub overdue_ms: u64,
    last_seen_ms: u64,
}

impl Waits {
    /// Adds a request, finished or not, if it has waited for `limit_ms` or its client has given up.
    /// Returns `true` if none had waited for that host and server.
    pub fn record(&mut self, visit: &SampledRequest, limit_ms: u64) -> bool {
        let SampledRequest { request, server, started_ms, ended_ms, .. } = *visit;
        let overdue_ms = started_ms + limit_ms;
        let is_overdue = ended_ms >= overdue_ms && !request.may_wait;
        // A timeout of the proxy is a failure by itself.
        if !(is_overdue || visit.is_given_up()) || visit.outcome == Outcome::TimedOut {
            return false;
        }
        let is_same = |wait: &&mut Wait| wait.host == request.host && wait.server == server;
        if let Some(wait) = self.0.iter_mut().find(is_same) {
            wait.only_url = wait.only_url.filter(|url| *url == request.url);
            wait.last_seen_ms = wait.last_seen_ms.max(ended_ms);
            return false;
        }
        let has_room = self.0.len() < WAITS_MAX;
        if has_room {
            self.0.push(Wait {
                host: request.host,
                server,
                only_url: Some(request.url),
                overdue_ms,
                last_seen_ms: ended_ms.max(overdue_ms),
            });
        }
        has_room
    }

    /// Forgets the waits that have not recurred.
    pub fn evict(&mut self, now_ms: u64) {
        self.0.retain(|wait| wait.is_recent(now_ms));
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    pub fn recent(&self, now_ms: u64) -> impl Iterator<Item = Wait> {
        self.0.iter().copied().filter(move |wait| wait.is_recent(now_ms))
    }
}

impl Wait {
    fn is_recent(&self, now_ms: u64) -> bool {
        now_ms <= self.last_seen_ms + RETENTION_MS
    }
}

const RETENTION_MS: u64 = 30_000;
/// Clients choose the hosts.
const WAITS_MAX: usize = 64;
