//! Temporary bans for clients with too many offending requests.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use balance::counter_table::{CounterTable, EvictionPolicy};
use exchange::{BanList, BanListener, MiddlewareBuildContext, SharedBans, SharedMiddlewareState};

/// Offense counters and bans by client IP. They survive reloads and settings changes. Bans are
/// replicated, and counters are not.
pub(crate) struct BanTable {
    started_at: Instant,
    /// Each value packs a time in milliseconds (upper 44 bits), a count (19 bits) and a ban flag (1
    /// bit). The time is the end of the ban, or else the start of the counting window.
    state_by_client: CounterTable<IpAddr, EvictBansLast>,
    listener: OnceLock<BanListener>,
}

/// Ban threshold, counting window and ban duration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BanPolicy {
    pub(crate) max_offenses: i64,
    pub(crate) window: Duration,
    pub(crate) ban_duration: Duration,
}

impl SharedMiddlewareState for BanTable {}

impl BanList for BanTable {
    fn insert(&self, client: IpAddr, now: Instant, remaining: Duration) {
        self.extend_ban(client, self.deadline_millis(now, remaining));
    }

    fn set_listener(&self, listener: BanListener) -> bool {
        self.listener.set(listener).is_ok()
    }
}

/// Eviction policy: expired entries, then the lowest counts, and then the bans that end soonest.
struct EvictBansLast {
    started_at: Instant,
    /// The time of the last sweep or offense. Reading the clock for each entry would be slow.
    now_millis: AtomicU64,
    window_millis: AtomicU64,
}

impl EvictionPolicy<IpAddr> for EvictBansLast {
    const BAN_COST: Option<u64> = Some(1 << 63);

    fn eviction_cost(&self, _address: &IpAddr, number: u64) -> Option<u64> {
        let (time, count) = (number >> 20, number >> 1 & COUNT_MAX);
        let window = self.window_millis.load(Ordering::Relaxed);
        let (end, cost) = match number & 1 {
            1 => (time, 1 << 63 | time),
            _ => (time.saturating_add(window), count << 44 | time),
        };
        Some(if end > self.now_millis.load(Ordering::Relaxed) { cost } else { 0 })
    }

    fn expired_cost(&self) -> u64 {
        self.now_millis.fetch_max(self.started_at.elapsed().as_millis() as u64, Ordering::Relaxed);
        0
    }
}

/// Maximum number of tracked clients.
const CLIENTS_MAX: usize = 200_000;
const COUNT_MAX: u64 = (1 << 19) - 1;
const TIME_MAX: u64 = (1 << 44) - 2;

impl BanTable {
    /// Returns the ban table of the named middleware.
    pub(crate) fn for_middleware(
        kind: &str,
        name: &str,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Arc<Self>, String> {
        let table = context
            .get_or_create_state(&format!("{kind} {name}"), || Ok(Self::new(Instant::now())))?;
        context.expose_state(Arc::new(SharedBans(Arc::clone(&table) as Arc<_>)));
        Ok(table)
    }

    fn new(started_at: Instant) -> Self {
        let policy = EvictBansLast { started_at, now_millis: 0.into(), window_millis: 0.into() };
        let state_by_client = CounterTable::new(CLIENTS_MAX, policy);
        Self { started_at, state_by_client, listener: OnceLock::new() }
    }

    pub(crate) fn is_banned(&self, client: IpAddr, now: Instant) -> bool {
        let number = self.state_by_client.get(&client);
        number & 1 == 1 && number >> 20 > self.elapsed_millis(now)
    }

    pub(crate) fn ban(&self, client: IpAddr, now: Instant, time: Duration) {
        let until = self.deadline_millis(now, time);
        let before = self.extend_ban(client, until);
        // Each request of a banned client may extend its ban, so report only four steps per ban.
        let step = (until - self.elapsed_millis(now)).div_ceil(4).max(1000);
        if before <= self.elapsed_millis(now) || until / step > before / step {
            self.notify_listener(client, time);
        }
    }

    /// Bans a client at least until a time. Returns the end of its previous ban, or 0.
    fn extend_ban(&self, client: IpAddr, until: u64) -> u64 {
        let mut before = 0;
        self.state_by_client.update(&client, |number| {
            before = (number & 1) * (number >> 20);
            (until > before).then_some(until << 20 | 1)
        });
        before
    }

    fn notify_listener(&self, client: IpAddr, time: Duration) {
        if let Some(listener) = self.listener.get() {
            listener(client, time);
        }
    }

    /// Counts an offense. Returns `true` if the client is now banned.
    pub(crate) fn record_offense(&self, client: IpAddr, now: Instant, policy: &BanPolicy) -> bool {
        let (time, until) =
            (self.elapsed_millis(now), self.deadline_millis(now, policy.ban_duration));
        let count_for = u64::try_from(policy.window.as_millis()).unwrap_or(u64::MAX);
        let max = u64::try_from(policy.max_offenses).unwrap_or(0).clamp(1, COUNT_MAX);
        let eviction_policy = self.state_by_client.eviction_policy();
        eviction_policy.now_millis.store(time, Ordering::Relaxed);
        eviction_policy.window_millis.store(count_for, Ordering::Relaxed);
        let (mut is_banned, mut is_new) = (false, false);
        self.state_by_client.update(&client, |number| {
            let (since, count) = (number >> 20, number >> 1 & COUNT_MAX);
            if number & 1 == 1 && since > time {
                (is_banned, is_new) = (true, false);
                return None;
            }
            let goes_on = number & 1 == 0 && number != 0 && time.saturating_sub(since) < count_for;
            let (since, count) = if goes_on { (since, count + 1) } else { (time, 1) };
            (is_banned, is_new) = (count >= max, true);
            Some(if is_banned { until << 20 | 1 } else { since << 20 | count << 1 })
        });
        if is_banned && is_new {
            self.notify_listener(client, policy.ban_duration);
        }
        is_banned
    }

    /// Never returns zero, which marks an unknown client.
    fn elapsed_millis(&self, now: Instant) -> u64 {
        let since = now.saturating_duration_since(self.started_at).as_millis();
        u64::try_from(since).unwrap_or(TIME_MAX).saturating_add(1).min(TIME_MAX)
    }

    fn deadline_millis(&self, now: Instant, time: Duration) -> u64 {
        let time = u64::try_from(time.as_millis()).unwrap_or(TIME_MAX);
        self.elapsed_millis(now).saturating_add(time).min(TIME_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ban_listener_is_notified_only_of_this_nodes_bans_with_repeats_throttled() {
        let began = Instant::now();
        let (table, (sender, reports)) = (BanTable::new(began), std::sync::mpsc::channel());
        table.set_listener(Box::new(move |client, _| sender.send(client).expect("a receiver")));
        let [own, other] = [1, 2].map(|last| IpAddr::from([203, 0, 113, last]));
        let at = |seconds| began + Duration::from_secs(seconds);
        (0..60).for_each(|second| table.ban(own, at(second), Duration::from_secs(60)));
        table.insert(other, at(0), Duration::from_secs(60));
        table.insert(other, at(0), Duration::from_secs(1));
        assert!(table.is_banned(other, at(59)) && !table.is_banned(other, at(60)));
        assert_eq!(reports.try_iter().collect::<Vec<_>>(), [own; 4]);
    }

    #[test]
    fn offenses_within_window_trigger_expiring_ban() {
        let began = Instant::now();
        let offenders = BanTable::new(began);
        let (window, ban_duration) = (Duration::from_secs(10), Duration::from_secs(60));
        let policy = BanPolicy { max_offenses: 3, window, ban_duration };
        let client: IpAddr = "203.0.113.1".parse().expect("an address");
        let at = |seconds| began + Duration::from_secs(seconds);
        let outcomes =
            [0, 5, 11, 12, 13].map(|second| offenders.record_offense(client, at(second), &policy));
        assert_eq!(outcomes, [false, false, false, false, true]);
        assert!(offenders.is_banned(client, at(72)) && !offenders.is_banned(client, at(73)));
        assert!(!offenders.record_offense(client, at(74), &policy));
        offenders.ban(client, at(80), Duration::from_secs(u64::MAX));
        assert!(offenders.is_banned(client, at(1_000_000)));
    }

    #[test]
    fn expired_entries_are_evicted_first_then_low_counts_then_bans() {
        let began = Instant::now();
        let (table, minute) = (BanTable::new(began), Duration::from_secs(60));
        let policy = BanPolicy { max_offenses: 3, window: minute, ban_duration: minute };
        let client = |second: u8| IpAddr::from([203, 0, 113, second]);
        let offenses = [(0, 3), (1, 2), (100, 3), (101, 2), (102, 1)];
        for (second, count) in offenses {
            let now = began + Duration::from_secs(second.into());
            (0..count).for_each(|_| _ = table.record_offense(client(second), now, &policy));
        }
        let states = &table.state_by_client;
        let [old_ban, old_count, ban, twice, once] = offenses.map(|(second, _)| {
            states.eviction_policy().eviction_cost(&client(second), states.get(&client(second)))
        });
        assert_eq!([old_ban, old_count], [Some(0); 2]);
        assert!([Some(1), once, twice, EvictBansLast::BAN_COST, ban].is_sorted());
    }
}
