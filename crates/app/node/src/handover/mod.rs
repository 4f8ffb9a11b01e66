//! The runtime state that a binary upgrade hands over to the new process.
//!
//! Each kind of state is a named section of a [`Handover`]. Objects are identified by name, and
//! those that the new process lacks are skipped. Times are milliseconds relative to the export,
//! because the processes share no clock origin. This module does not know how the bytes travel.

mod addresses;
mod health;
mod middlewares;
mod pools;
mod stick_tables;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use balance::CoarseInstant;
use cluster::Cluster;
use control::handover::{Handover, INVENTORY_SECTION};
use control::{ControlPlaneState, ServedInventory};
use telemetry::traffic::TrafficArchive;
use util::CompactSort;

pub use self::addresses::check_addresses;
use crate::waf_findings_store::recorders;

/// Exports the state of the active configuration, most important first. Slow for large tables.
pub fn export(state: &ControlPlaneState, cluster: &Cluster, traffic: &TrafficArchive) -> Handover {
    let (pools, now) =
        (pools::collect(&state.runtime), CoarseInstant::from_instant(Instant::now()));
    let mut handover = Handover::default();
    handover.insert_section(READY_SECTION, &state.readiness.is_ready());
    handover.insert_section(INVENTORY_SECTION, &ServedInventory::new(state));
    handover.insert_section(ADDRESSES_SECTION, &addresses::export(state));
    handover.insert_section(RECORDS_SECTION, &cluster.handover_records());
    handover.insert_section(HEALTH_SECTION, &health::export(&pools, now));
    let worked = pools.iter().filter(|it| it.balancer.hands_over_holding(now)).map(|it| &it.name);
    handover.insert_section(WORKED_SECTION, &Vec::from_iter(worked));
    handover.insert_section(STICK_TABLES_SECTION, &stick_tables::export(&pools, now));
    handover.insert_section(MIDDLEWARES_SECTION, &middlewares::export(state));
    let findings = recorders(&state.runtime).into_iter().map(|(name, it)| (name, it.snapshot()));
    handover.insert_section(WAF_FINDINGS_SECTION, &findings.collect::<BTreeMap<_, _>>());
    handover.insert_section(TRAFFIC_SECTION, &traffic.export());
    handover
}

/// Imports the sections that this release knows. Slow for large tables.
pub fn import(
    handover: &Handover,
    state: &ControlPlaneState,
    cluster: &Cluster,
    traffic: &TrafficArchive,
) {
    cluster
        .replicated_store()
        .merge(handover.section::<Vec<_>>(RECORDS_SECTION).unwrap_or_default());
    let (pools, now) =
        (pools::collect(&state.runtime), CoarseInstant::from_instant(Instant::now()));
    if let Some(section) = handover.section(HEALTH_SECTION) {
        state.health_import.run(|| health::import(&section, &pools, now));
    }
    let worked: BTreeSet<String> = handover.section(WORKED_SECTION).unwrap_or_default();
    for pool in pools.iter().filter(|pool| worked.contains(&pool.name)) {
        pool.balancer.track_record().set_has_worked();
    }
    if let Some(section) = handover.section(STICK_TABLES_SECTION) {
        stick_tables::import(&section, &pools, now);
    }
    if let Some(section) = handover.section(MIDDLEWARES_SECTION) {
        middlewares::import(&section, state);
    }
    let mut findings: BTreeMap<String, _> =
        handover.section(WAF_FINDINGS_SECTION).unwrap_or_default();
    for (name, recorder) in recorders(&state.runtime) {
        findings.remove(name).into_iter().for_each(|table| recorder.replace_saved(table));
    }
    traffic.import(handover.section(TRAFFIC_SECTION).unwrap_or_default(), SystemTime::now());
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Limits the tables of a section to [`ENTRIES_MAX`] entries. Each table gets an equal share, and
/// what a small one leaves goes to the larger ones. Entries with a lower `rank` are kept.
fn limit_entries<T, R: Ord>(mut tables: Vec<&mut Vec<T>>, rank: impl Fn(&T) -> R) {
    tables.compact_sort_by_key(|table| table.len());
    let (mut room, count) = (ENTRIES_MAX, tables.len());
    for (position, table) in tables.into_iter().enumerate() {
        let share = room / (count - position);
        if table.len() > share {
            table.select_nth_unstable_by_key(share, &rank);
            table.truncate(share);
        }
        room -= table.len();
    }
}

/// Whether the process has become ready.
pub const READY_SECTION: &str = "ready";
/// The text that was last submitted to the REST provider.
pub const REST_SECTION: &str = "rest";
const ADDRESSES_SECTION: &str = "addresses";
/// Server overrides and bans that are not on disk.
const RECORDS_SECTION: &str = "records";
const HEALTH_SECTION: &str = "health";
/// The services whose requests are held during a restart, because they have served one.
const WORKED_SECTION: &str = "worked";
const STICK_TABLES_SECTION: &str = "stickTables";
const MIDDLEWARES_SECTION: &str = "middlewares";
const WAF_FINDINGS_SECTION: &str = "wafFindings";
const TRAFFIC_SECTION: &str = "traffic";
/// The limit of entries per section. It keeps a handover short, and below its size limit.
const ENTRIES_MAX: usize = 500_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handover_state_over_the_entry_limit_is_trimmed_from_its_largest_table() {
        let (mut large, mut small) = (Vec::from_iter((0..ENTRIES_MAX).rev()), vec![1, 2]);
        limit_entries(vec![&mut large, &mut small], |entry| *entry);
        assert_eq!(small, [1, 2]);
        assert_eq!((large.len(), large.iter().max()), (ENTRIES_MAX - 2, Some(&(ENTRIES_MAX - 3))));
    }
}
