//! Stick table entries that arrive before this node knows their server.
//!
//! Peers send their tables once, when a node joins. Its providers and DNS lookups may finish later.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use util::table_budget::list_capacity;

use crate::rate_limit_usage::{REPORT_BYTES, RateLimitUsageReport};

/// About 20 MB.
const ENTRIES_MAX: usize = 100_000;
const RETENTION: Duration = Duration::from_secs(60);

/// A table's name, and the hash of a server's name.
type TableServer = (String, u64);

#[derive(Default)]
pub(crate) struct DeferredSticks {
    by_server: HashMap<TableServer, (Instant, Vec<RateLimitUsageReport>)>,
    count: usize,
}

impl DeferredSticks {
    /// Keeps the stick table entries whose server is not known. A late rate limit count is useless.
    pub(crate) fn defer(
        &mut self,
        reports: &[RateLimitUsageReport],
        known: impl FnOnce() -> HashSet<TableServer>,
        now: Instant,
    ) {
        let known = std::cell::LazyCell::new(known);
        for report in reports.iter().filter(|report| is_stick_entry(report)) {
            let server = (report.limit.clone(), report.passed);
            if self.count < list_capacity(ENTRIES_MAX, REPORT_BYTES) && !known.contains(&server) {
                self.by_server.entry(server).or_insert((now, Vec::new())).1.push(report.clone());
                self.count += 1;
            }
        }
    }

    /// Returns the entries whose server is known by now, and drops the expired ones.
    pub(crate) fn take_ready(
        &mut self,
        known: impl FnOnce() -> HashSet<TableServer>,
        now: Instant,
    ) -> Vec<RateLimitUsageReport> {
        let (known, mut ready) = (std::cell::LazyCell::new(known), Vec::new());
        self.by_server.retain(|server, (since, entries)| {
            if known.contains(server) {
                ready.append(entries);
            }
            !entries.is_empty() && now - *since < RETENTION
        });
        self.count = self.by_server.values().map(|(_, entries)| entries.len()).sum();
        ready
    }
}

/// These prefixes are part of the protocol between nodes.
fn is_stick_entry(report: &RateLimitUsageReport) -> bool {
    ["http sticks ", "tcp sticks "].iter().any(|prefix| report.limit.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "http sticks app@file";

    fn report(limit: &str, passed: u64) -> RateLimitUsageReport {
        RateLimitUsageReport { limit: limit.into(), source: "::1".into(), passed, node: "a".into() }
    }

    fn servers(count: u64) -> HashSet<TableServer> {
        (0..count).map(|server| (TABLE.to_owned(), server)).collect()
    }

    #[test]
    fn stick_entries_are_deferred_until_server_exists_or_expiry() {
        let (mut deferred, now) = (DeferredSticks::default(), Instant::now());
        let reports = [report(TABLE, 0), report(TABLE, 1), report(TABLE, 2), report("limit", 1)];
        deferred.defer(&reports, || servers(1), now);
        assert_eq!(deferred.count, 2);
        assert_eq!(deferred.take_ready(|| servers(2), now), [report(TABLE, 1)]);
        assert_eq!(deferred.take_ready(|| servers(2), now + RETENTION), []);
        assert_eq!(deferred.take_ready(|| servers(3), now + RETENTION), []);
    }

    #[test]
    fn deferred_stick_entries_are_capped() {
        let (mut deferred, now) = (DeferredSticks::default(), Instant::now());
        deferred.defer(&vec![report(TABLE, 0); ENTRIES_MAX + 1], HashSet::new, now);
        assert_eq!(deferred.take_ready(|| servers(1), now).len(), ENTRIES_MAX);
    }
}
