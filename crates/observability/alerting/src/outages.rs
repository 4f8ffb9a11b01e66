//! The list of past and current outages of sites, including muted ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use replication::ReplicatedStore;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use util::CompactSort;

use crate::ledger::json_bytes;
use crate::observation::{AlertKey, Condition, Extent, Observations, single_line};

/// An item of the record `alerts/outages`, which has the newest first.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outage {
    pub(crate) site: String,
    /// The router, unless the whole site was down.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) route: String,
    pub(crate) start: u64,
    pub(crate) end: Option<u64>,
    pub(crate) cause: String,
}

impl Outage {
    fn key(&self) -> AlertKey {
        let extent = if self.route.is_empty() { Extent::Site } else { Extent::Route };
        AlertKey::site(&self.site).with_part(extent, &self.route)
    }
}

pub(crate) struct OutageRecorder {
    /// When each site was last seen failing, and why.
    last_failures: BTreeMap<AlertKey, (u64, String)>,
    /// The sites that were down at the last update.
    recorded: Vec<AlertKey>,
    has_record_changed: Arc<AtomicBool>,
}

impl OutageRecorder {
    pub(crate) fn new(store: &ReplicatedStore) -> Self {
        let has_record_changed = Arc::new(AtomicBool::new(true));
        let flag = Arc::clone(&has_record_changed);
        store.subscribe(OUTAGES_KEY, move |_| flag.store(true, Ordering::Relaxed));
        Self { last_failures: BTreeMap::new(), recorded: Vec::new(), has_record_changed }
    }

    pub(crate) fn observe(&mut self, observations: &Observations, now: u64) {
        self.last_failures.retain(|_, (time, _)| now.saturating_sub(*time) < FAILURE_TTL_MILLIS);
        for (key, problem) in observations.problems.iter().filter(|(key, _)| key.is_outage()) {
            self.last_failures
                .insert(key.clone(), (now, single_line(&problem.cause, CAUSE_BYTES_MAX)));
        }
        for (key, condition) in &observations.conditions {
            if key.is_outage() && *condition == Condition::Failing {
                self.last_failures.entry(key.clone()).or_default().0 = now;
            }
        }
    }

    /// Takes the current problems with their start times. Returns the new record, if it changes.
    pub(crate) fn update<'a>(
        &mut self,
        store: &ReplicatedStore,
        current: impl Iterator<Item = (&'a AlertKey, u64)>,
        now: u64,
    ) -> Option<Value> {
        let sites = current.filter(|(key, _)| key.is_outage()).take(CURRENT_MAX);
        let mut current = BTreeMap::from_iter(sites.map(|(key, start)| (key.clone(), start)));
        if !self.has_record_changed.swap(false, Ordering::Relaxed)
            && current.keys().eq(&self.recorded)
        {
            return None;
        }
        self.recorded = current.keys().cloned().collect();
        let stored = load(store);
        let mut outages = stored.clone();
        for outage in outages.iter_mut().filter(|outage| outage.end.is_none()) {
            if current.remove(&outage.key()).is_none() {
                outage.end =
                    Some(self.last_failures.get(&outage.key()).map_or(now, |(time, _)| *time));
            }
        }
        for (key, start) in current {
            let cause =
                self.last_failures.get(&key).map(|(_, cause)| cause.clone()).unwrap_or_default();
            outages.push(Outage { site: key.subject, route: key.part, start, end: None, cause });
        }
        evict(&mut outages);
        (outages != stored).then(|| json!(outages))
    }
}

pub(crate) fn load(store: &ReplicatedStore) -> Vec<Outage> {
    store
        .value(OUTAGES_KEY)
        .and_then(|value| serde_json::from_value(value).ok())
        .unwrap_or_default()
}

fn evict(outages: &mut Vec<Outage>) {
    outages.compact_sort_by_key(|outage| std::cmp::Reverse((outage.end.is_none(), outage.start)));
    let mut counts = BTreeMap::<String, usize>::new();
    outages.retain(|outage| {
        *counts.entry(outage.site.clone()).and_modify(|count| *count += 1).or_insert(1)
            <= PER_SITE_MAX
    });
    let mut bytes = 0;
    outages.retain(|outage| {
        bytes += json_bytes(outage) + 1;
        bytes <= RECORD_BYTES_MAX
    });
}

pub(crate) const OUTAGES_KEY: &str = "alerts/outages";
const PER_SITE_MAX: usize = 50;
const CURRENT_MAX: usize = 1000;
const RECORD_BYTES_MAX: usize = 256 << 10;
const CAUSE_BYTES_MAX: usize = 160;
const FAILURE_TTL_MILLIS: u64 = 3_600_000;
