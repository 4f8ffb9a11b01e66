//! Schedules full syncs of the decision list. Most requests fetch only the changes since the last
//! request with the same key. Other users of the key can consume those changes: another node, the
//! old process during a binary upgrade, or a middleware that looks up single IPs.

use std::time::{Duration, Instant};

pub(super) struct FullSyncSchedule {
    started_at: Instant,
    /// Time of the last fetch of any kind.
    last_fetch_at: Instant,
    /// Time of the last full sync. `None` if there was none, or changes may have been lost since.
    last_full_sync_at: Option<Instant>,
}

/// How long the old process may keep polling after a binary upgrade.
const UPGRADE_OVERLAP: Duration = Duration::from_secs(15);
/// Interval between full syncs.
const INTERVAL: Duration = Duration::from_secs(3600);
/// After a minute without polling, a single-IP lookup advances the delta cursor. The margin allows
/// for clock skew.
const CURSOR_ADVANCE_IDLE_TIME: Duration = Duration::from_secs(50);

impl FullSyncSchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self { started_at: now, last_fetch_at: now, last_full_sync_at: None }
    }

    /// Returns `true` if a full sync is due. `had_single_lookup` means that a single-IP lookup
    /// happened since the last fetch.
    pub(super) fn is_due(&self, now: Instant, had_single_lookup: bool) -> bool {
        let Some(whole) = self.last_full_sync_at else { return true };
        whole.saturating_duration_since(self.started_at) < UPGRADE_OVERLAP
            || now.saturating_duration_since(whole) >= INTERVAL
            || had_single_lookup
                && now.saturating_duration_since(self.last_fetch_at) >= CURSOR_ADVANCE_IDLE_TIME
    }

    /// Records a successful fetch that started at `fetched_at`.
    pub(super) fn record_success(&mut self, fetched_at: Instant, is_full_sync: bool) {
        self.last_fetch_at = fetched_at;
        if is_full_sync {
            self.last_full_sync_at = Some(fetched_at);
        }
    }

    /// Records a failed fetch.
    pub(super) fn record_failure(&mut self) {
        self.last_full_sync_at = None;
    }

    /// Returns `true` if a full sync succeeded and no fetch has failed since.
    pub(super) fn is_synced(&self) -> bool {
        self.last_full_sync_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks each time after so many seconds, and says at which of them for all.
    fn wholes(interval: u64, times: u64, had_single_lookup: bool) -> Vec<u64> {
        let began = Instant::now();
        let mut whole = FullSyncSchedule::new(began);
        let is_due = |time: &u64| {
            let now = began + Duration::from_secs(time * interval);
            let is_due = whole.is_due(now, had_single_lookup);
            whole.record_success(now, is_due);
            is_due
        };
        (0..times).filter(is_due).map(|time| time * interval).collect()
    }

    #[test]
    fn full_sync_runs_at_startup_and_hourly() {
        assert_eq!(wholes(5, 1000, false), [0, 5, 10, 15, 3615]);
        assert_eq!(wholes(60, 70, false), [0, 60, 3660]);
    }

    #[test]
    fn live_lookups_force_full_sync_only_at_minute_intervals() {
        assert_eq!(wholes(5, 100, true), [0, 5, 10, 15]);
        assert_eq!(wholes(60, 5, true), [0, 60, 120, 180, 240]);
        assert_eq!(wholes(60, 5, false), [0, 60]);
    }

    #[test]
    fn failed_poll_forces_full_sync() {
        let now = Instant::now();
        let mut whole = FullSyncSchedule::new(now);
        let later = now + Duration::from_secs(60);
        whole.record_success(later, true);
        assert!(!whole.is_due(later, false));
        whole.record_failure();
        assert!(whole.is_due(later, false) && !whole.is_synced());
    }
}
