//! A bounded table of findings.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use util::CompactSort;

use crate::Finding;

/// The findings and totals of one middleware. This is a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FindingsTable {
    /// When counting began, in milliseconds since the Unix epoch.
    pub since: Option<u64>,
    pub requests: u64,
    /// Requests that were denied, or would have been.
    pub refused: u64,
    /// Sorted by key.
    findings: Vec<Finding>,
}

impl FindingsTable {
    pub(crate) fn new(since: u64) -> Self {
        Self { since: Some(since), ..Self::default() }
    }

    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    pub fn has_denials(&self) -> bool {
        self.refused > 0 || !self.findings.is_empty()
    }

    /// Returns `true` if a finding with the same key already counts this one's request.
    pub(crate) fn has_sample_of(&self, finding: &Finding) -> bool {
        let known = self.position(finding).map(|at| &self.findings[at]);
        known.is_ok_and(|it| it.request_ids.contains(&finding.sample.request_id))
    }

    /// Adds the findings of one request. They are never evicted to make room for each other.
    pub(crate) fn add(&mut self, findings: Vec<Finding>) {
        let new = findings.iter().filter(|it| self.position(it).is_err()).count();
        if self.findings.len() + new > FINDINGS_MAX {
            let excess = self.findings.len() + new - FINDINGS_MAX;
            self.evict(excess.max(EVICTION_BATCH_MIN), findings[0].last);
        }
        for finding in findings {
            match self.position(&finding) {
                Ok(at) => self.findings[at].merge(finding),
                Err(at) => self.findings.insert(at, finding),
            }
        }
    }

    /// Adds the totals and findings of other requests.
    pub fn merge(&mut self, mut other: Self) {
        self.since = self.since.into_iter().chain(other.since).min();
        self.requests = self.requests.saturating_add(other.requests);
        self.refused = self.refused.saturating_add(other.refused);
        other.findings.compact_sort_by_key(|it| it.last);
        other.findings.into_iter().for_each(|finding| self.add(vec![finding]));
    }

    /// Removes the findings that no request has matched for [`RETENTION_MILLIS`].
    pub fn remove_expired(&mut self, now: u64) {
        self.findings.retain(|it| now.saturating_sub(it.last) < RETENTION_MILLIS);
    }

    /// Removes some of the least useful findings, for a table that is too large to store.
    pub fn shrink(&mut self, now: u64) {
        self.evict(EVICTION_BATCH_MIN, now);
    }

    fn position(&self, finding: &Finding) -> Result<usize, usize> {
        self.findings.binary_search_by(|known| known.key.cmp(&finding.key))
    }

    /// Evicts stale findings first, then those of a client that floods the table. Among equals,
    /// the newer half goes first, so that a flood from many addresses displaces only itself.
    fn evict(&mut self, count: usize, now: u64) {
        let mut shares: HashMap<IpAddr, usize> = HashMap::new();
        self.findings.iter().for_each(|it| *shares.entry(it.sample.client).or_default() += 1);
        self.findings.compact_sort_by_key(|it| it.first);
        let half = self.findings.len() / 2;
        let mut seen: HashMap<IpAddr, usize> = HashMap::new();
        let ranked = self.findings.drain(..).enumerate().map(|(age, finding)| {
            let (share, own) = (shares[&finding.sample.client], seen.entry(finding.sample.client));
            let own_age = *own.and_modify(|it| *it += 1).or_default();
            let is_flood = share > FINDINGS_MAX / 3 && own_age >= share / 2;
            let is_stale = now.saturating_sub(finding.last) > 7 * DAY_MILLIS;
            ((!is_stale, !is_flood, age < half, finding.count, finding.last), finding)
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.compact_sort_by_key(|(rank, _)| *rank);
        self.findings.extend(ranked.into_iter().skip(count).map(|(_, finding)| finding));
        self.findings.compact_sort_by(|one, other| one.key.cmp(&other.key));
    }
}

/// Converts a time to the unit of findings.
pub fn unix_millis(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

pub const RETENTION_MILLIS: u64 = 30 * DAY_MILLIS;
pub(crate) const FINDINGS_MAX: usize = 600;
/// Evicting in batches keeps the cost per request low during a flood.
const EVICTION_BATCH_MIN: usize = 30;
const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;
