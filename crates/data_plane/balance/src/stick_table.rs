//! A stick table that maps client IPs to their last server. hot path

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::CoarseInstant;
use crate::counter_table::{CounterTable, EvictionPolicy};

/// Keeps clients on the same server until their entry expires.
pub struct StickTable {
    clients: CounterTable<IpAddr, LruRetention>,
    capacity: usize,
    ttl: Duration,
    /// Entries not yet replicated to other nodes. Used only once the table is shared.
    pending_updates: CounterTable<IpAddr, PendingRetention>,
    is_replicated: AtomicBool,
}

/// Retention policy that evicts replicated entries and keeps all pending ones.
struct PendingRetention;

impl EvictionPolicy<IpAddr> for PendingRetention {
    fn eviction_cost(&self, _: &IpAddr, value: u64) -> Option<u64> {
        (value == 0).then_some(0)
    }
}

/// Retention policy that evicts the least recently seen client.
#[derive(Default)]
struct LruRetention {
    /// Clients last seen up to this second had expired when the newest client arrived.
    expired_second: AtomicU64,
}

impl EvictionPolicy<IpAddr> for LruRetention {
    fn eviction_cost(&self, _: &IpAddr, value: u64) -> Option<u64> {
        Some(value >> SERVER_ID_BITS)
    }

    fn expired_cost(&self) -> u64 {
        self.expired_second.load(Ordering::Relaxed)
    }
}

/// The low bits of a value identify the server; the high bits hold the second in which the client
/// was last seen.
const SERVER_ID_BITS: u32 = 32;

impl StickTable {
    /// Creates a table for `capacity` clients.
    pub fn new(capacity: usize, ttl: Duration) -> Self {
        // Sets fill unevenly; 50% spare capacity prevents early eviction.
        Self {
            clients: CounterTable::new(capacity.saturating_mul(2), LruRetention::default()),
            capacity,
            ttl,
            pending_updates: CounterTable::new(REPLICATED_ENTRIES_MAX, PendingRetention),
            is_replicated: AtomicBool::new(false),
        }
    }

    /// Returns `true` if the table has these settings.
    pub fn has_settings(&self, capacity: usize, ttl: Duration) -> bool {
        (self.capacity, self.ttl) == (capacity, ttl)
    }

    /// Returns the client's last server, or `None` if it has no entry or the entry has expired.
    pub fn find(&self, client: IpAddr, now: CoarseInstant) -> Option<u32> {
        let value = self.clients.get(&client);
        let last_seen = value >> SERVER_ID_BITS;
        let is_live = value != 0 && to_seconds(now) <= last_seen + self.ttl.as_secs();
        is_live.then_some(value as u32)
    }

    /// Records the client's current server.
    pub fn insert(&self, client: IpAddr, server: u32, now: CoarseInstant) {
        let value = to_seconds(now) << SERVER_ID_BITS | u64::from(server);
        let mut needs_replication = false;
        // Replicate periodically, so that active clients do not expire on other nodes.
        let refresh_interval = (self.ttl.as_secs() / 4).max(1);
        self.clients.update(&client, |previous| {
            if previous == 0 {
                let second = to_seconds(now).saturating_sub(self.ttl.as_secs()).saturating_sub(1);
                self.clients.eviction_policy().expired_second.store(second, Ordering::Relaxed);
            }
            needs_replication = previous as u32 != server
                || (previous >> SERVER_ID_BITS) / refresh_interval
                    != to_seconds(now) / refresh_interval;
            (previous != value).then_some(value)
        });
        if needs_replication && self.is_replicated.load(Ordering::Relaxed) {
            self.pending_updates.update(&client, |_| Some(1));
        }
    }

    /// Takes the entries to replicate: clients whose server changed since the last call, or that
    /// are due for a refresh.
    pub fn take_pending_updates(&self, now: CoarseInstant) -> Vec<(IpAddr, u32)> {
        self.is_replicated.store(true, Ordering::Relaxed);
        let mut pending = self.pending_updates.entries();
        pending.retain(|(_, value)| *value > 0);
        let take_entry = |(client, _): &(IpAddr, u64)| {
            self.pending_updates.update(client, |_| Some(0));
            Some((*client, self.find(*client, now)?))
        };
        pending.iter().filter_map(take_entry).collect()
    }

    /// Records an entry replicated from another node.
    pub fn insert_replicated(&self, client: IpAddr, server: u32, now: CoarseInstant) {
        let value = to_seconds(now) << SERVER_ID_BITS | u64::from(server);
        self.clients.update(&client, |_| Some(value));
    }

    /// Returns each unexpired client, its server, and the time since it was last seen.
    pub fn entries(&self, now: CoarseInstant) -> Vec<(IpAddr, u32, Duration)> {
        let entry = |(client, value): (IpAddr, u64)| {
            let idle = to_seconds(now).saturating_sub(value >> SERVER_ID_BITS);
            (idle <= self.ttl.as_secs()).then_some((
                client,
                value as u32,
                Duration::from_secs(idle),
            ))
        };
        self.clients.entries().into_iter().filter_map(entry).collect()
    }

    /// Records a client that the previous process last saw `idle` ago.
    pub fn restore(&self, client: IpAddr, server: u32, idle: Duration, now: CoarseInstant) {
        self.insert_replicated(client, server, now.saturating_sub(idle));
    }

    /// Marks all entries for replication.
    pub fn mark_all_pending(&self) {
        if self.is_replicated.load(Ordering::Relaxed) {
            for (client, _) in self.clients.entries() {
                self.pending_updates.update(&client, |_| Some(1));
            }
        }
    }
}

/// Capacity for already replicated entries in the pending table.
const REPLICATED_ENTRIES_MAX: usize = 1024;

fn to_seconds(instant: CoarseInstant) -> u64 {
    instant.to_bits() / 1000
}

impl std::fmt::Debug for StickTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StickTable({} for {:?})", self.capacity, self.ttl)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn client(value: u32) -> IpAddr {
        value.to_be_bytes().into()
    }

    #[test]
    fn entries_expire_after_idle_ttl() {
        let table = StickTable::new(100, Duration::from_secs(60));
        let now = CoarseInstant::from_instant(Instant::now());
        assert_eq!(table.find(client(1), now), None);
        table.insert(client(1), 7, now);
        let later = now.saturating_add(Duration::from_secs(50));
        assert_eq!(table.find(client(1), later), Some(7));
        table.insert(client(1), 7, later);
        assert_eq!(table.find(client(1), now.saturating_add(Duration::from_secs(100))), Some(7));
        assert_eq!(table.find(client(1), now.saturating_add(Duration::from_secs(112))), None);
    }

    #[test]
    fn new_and_refreshed_entries_are_queued_for_replication() {
        let (one, two) = [(); 2].map(|()| StickTable::new(100, Duration::from_secs(60))).into();
        let now = CoarseInstant::from_instant(Instant::now());
        one.insert(client(1), 7, now);
        assert_eq!(one.take_pending_updates(now), [], "nobody was there");
        one.insert(client(2), 8, now);
        one.insert(client(2), 8, now);
        assert_eq!(one.take_pending_updates(now), [(client(2), 8)]);
        assert_eq!(one.take_pending_updates(now), []);
        one.mark_all_pending();
        let mut all = one.take_pending_updates(now);
        all.sort();
        assert_eq!(all, [(client(1), 7), (client(2), 8)]);
        two.take_pending_updates(now);
        two.insert_replicated(client(1), 7, now);
        assert_eq!(
            (two.find(client(1), now), two.take_pending_updates(now)),
            (Some(7), Vec::new())
        );
        let later = now.saturating_add(Duration::from_secs(30));
        one.insert(client(1), 7, later);
        assert_eq!(one.take_pending_updates(later), [(client(1), 7)], "or others would forget it");
    }

    #[test]
    fn full_table_evicts_oldest_entries() {
        let table = StickTable::new(1000, Duration::from_secs(3600));
        let now = CoarseInstant::from_instant(Instant::now());
        for value in 0..50_000 {
            table.insert(
                client(value),
                value,
                now.saturating_add(Duration::from_secs(value.into())),
            );
        }
        let end = now.saturating_add(Duration::from_secs(50_000));
        assert!((49_500..50_000).all(|value| table.find(client(value), end) == Some(value)));
        assert!((0..40_000).all(|value| table.find(client(value), end).is_none()));
    }

    #[test]
    fn restored_stick_table_entry_keeps_its_remaining_ttl() {
        let (now, minute) =
            (CoarseInstant::from_instant(std::time::Instant::now()), Duration::from_secs(60));
        let (table, client) = (StickTable::new(10, 10 * minute), IpAddr::from([192, 0, 2, 1]));
        table.restore(client, 7, 8 * minute, now);
        assert_eq!(table.entries(now), [(client, 7, 8 * minute)]);
        assert_eq!(table.find(client, now.saturating_add(minute)), Some(7));
        assert_eq!(table.find(client, now.saturating_add(3 * minute)), None);
    }
}
