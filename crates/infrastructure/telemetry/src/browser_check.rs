//! Bot challenge outcomes and statistics, for the access log and the dashboard.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Outcome of the bot challenge for a request. The string values are stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrowserCheckOutcome {
    /// The browser solved the proof of work.
    Solved,
    /// The browser has no JavaScript and waited instead.
    Waited,
    /// The submitted solution is invalid.
    Wrong,
    /// The client has a valid pass cookie.
    Pass,
    Path,
    Method,
    From,
    Login,
    Crawler,
    Refuse,
    Program,
    Quiet,
    /// The request is for a subresource, not a navigation.
    Part,
    Page,
    WouldRefuse,
    WouldPart,
    WouldPage,
}

impl BrowserCheckOutcome {
    pub const ALL: [Self; 17] = [
        Self::Solved,
        Self::Waited,
        Self::Wrong,
        Self::Pass,
        Self::Path,
        Self::Method,
        Self::From,
        Self::Login,
        Self::Crawler,
        Self::Refuse,
        Self::Program,
        Self::Quiet,
        Self::Part,
        Self::Page,
        Self::WouldRefuse,
        Self::WouldPart,
        Self::WouldPage,
    ];

    /// Returns the access log value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Solved => "solved",
            Self::Waited => "waited",
            Self::Wrong => "wrong",
            Self::Pass => "pass",
            Self::Path => "path",
            Self::Method => "method",
            Self::From => "from",
            Self::Login => "login",
            Self::Crawler => "crawler",
            Self::Refuse => "refuse",
            Self::Program => "program",
            Self::Quiet => "quiet",
            Self::Part => "part",
            Self::Page => "page",
            Self::WouldRefuse => "would_refuse",
            Self::WouldPart => "would_part",
            Self::WouldPage => "would_page",
        }
    }
}

/// Outcome counters of one bot challenge middleware.
#[derive(Debug)]
pub struct BrowserCheckStats {
    started_at: SystemTime,
    /// Indexed like [`BrowserCheckOutcome::ALL`].
    outcome_counts: [AtomicU64; BrowserCheckOutcome::ALL.len()],
    /// Unix times at which high load began and was last observed. 0 if never.
    high_load_started_at: AtomicU64,
    high_load_seen_at: AtomicU64,
    networks: Mutex<Vec<BrowserCheckNetworkStats>>,
}

/// Challenge statistics of one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrowserCheckNetworkStats {
    /// Network address.
    pub network: IpAddr,
    pub prefix_length: u8,
    /// Request count. May include requests of networks that were evicted for this one.
    pub request_count: u64,
    /// Browsers from this network that have passed since it was first tracked.
    pub passed_count: u64,
}

/// Bounds the table, because clients control their networks. The one with the fewest requests is
/// evicted.
const NETWORKS_MAX: usize = 64;
/// High load ends this long after the last request from a busy network.
const HIGH_LOAD_COOLDOWN: Duration = Duration::from_secs(60);

impl BrowserCheckStats {
    pub fn new(now: SystemTime) -> Arc<Self> {
        Arc::new(Self {
            started_at: now,
            outcome_counts: Default::default(),
            high_load_started_at: AtomicU64::default(),
            high_load_seen_at: AtomicU64::default(),
            networks: Mutex::default(),
        })
    }

    pub fn record_outcome(&self, outcome: BrowserCheckOutcome) {
        self.outcome_counts[outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Records a request that is challenged because of high load. `now` is a Unix time.
    pub fn record_high_load(&self, now: u64) {
        let last = self.high_load_seen_at.load(Ordering::Relaxed);
        if last == now {
            return;
        }
        self.high_load_seen_at.store(now, Ordering::Relaxed);
        if now.saturating_sub(last) > HIGH_LOAD_COOLDOWN.as_secs() {
            self.high_load_started_at.store(now, Ordering::Relaxed);
        }
    }

    /// Counts a challenged request for its network. Never blocks: the sample is skipped if the lock
    /// is contended.
    pub fn record_challenge(&self, network: IpAddr, prefix_length: u8) {
        let Some(mut networks) = self.try_lock_networks() else { return };
        if let Some(known) = networks.iter_mut().find(|known| known.network == network) {
            known.request_count += 1;
            return;
        }
        if networks.len() < NETWORKS_MAX {
            networks.push(BrowserCheckNetworkStats {
                network,
                prefix_length,
                request_count: 1,
                passed_count: 0,
            });
        } else if let Some(least) = networks.iter_mut().min_by_key(|known| known.request_count) {
            // Inherit the evicted count (Space-Saving algorithm), so that frequent networks stay in
            // the table.
            *least = BrowserCheckNetworkStats {
                network,
                prefix_length,
                request_count: least.request_count + 1,
                passed_count: 0,
            };
        }
    }

    /// Records that a client from a network passed the challenge, which indicates real users.
    pub fn record_pass(&self, network: IpAddr) {
        let Some(mut networks) = self.try_lock_networks() else { return };
        let known = networks.iter_mut().find(|known| known.network == network);
        known.into_iter().for_each(|known| known.passed_count += 1);
    }

    fn try_lock_networks(&self) -> Option<MutexGuard<'_, Vec<BrowserCheckNetworkStats>>> {
        match self.networks.try_lock() {
            Ok(networks) => Some(networks),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    pub fn started_at(&self) -> SystemTime {
        self.started_at
    }

    pub fn outcome_count(&self, outcome: BrowserCheckOutcome) -> u64 {
        self.outcome_counts[outcome as usize].load(Ordering::Relaxed)
    }

    /// Returns the start of the current period of high load, if any.
    pub fn high_load_started_at(&self, now: SystemTime) -> Option<SystemTime> {
        let last = UNIX_EPOCH + Duration::from_secs(self.high_load_seen_at.load(Ordering::Relaxed));
        let is_over = now.duration_since(last).is_ok_and(|quiet| quiet > HIGH_LOAD_COOLDOWN);
        let since = Duration::from_secs(self.high_load_started_at.load(Ordering::Relaxed));
        (!is_over).then(|| UNIX_EPOCH + since)
    }

    /// Returns the most challenged networks, by descending request count.
    pub fn top_networks(&self) -> Vec<BrowserCheckNetworkStats> {
        let mut networks = self.networks.lock().unwrap_or_else(PoisonError::into_inner).clone();
        networks.sort_by_key(|known| std::cmp::Reverse(known.request_count));
        networks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outcome_has_its_own_counter() {
        let checks = BrowserCheckStats::new(UNIX_EPOCH);
        for (place, outcome) in BrowserCheckOutcome::ALL.into_iter().enumerate() {
            assert_eq!(outcome as usize, place);
            checks.record_outcome(outcome);
            assert_eq!(checks.outcome_count(outcome), 1);
        }
    }

    #[test]
    fn high_load_state_expires_after_a_minute() {
        let checks = BrowserCheckStats::new(UNIX_EPOCH);
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(checks.high_load_started_at(at(1000)), None);
        checks.record_high_load(1000);
        checks.record_high_load(1050);
        assert_eq!(checks.high_load_started_at(at(1100)), Some(at(1000)));
        assert_eq!(checks.high_load_started_at(at(1111)), None);
        checks.record_high_load(1200);
        assert_eq!(checks.high_load_started_at(at(1200)), Some(at(1200)));
    }

    #[test]
    fn top_networks_are_bounded_and_keep_the_busiest() {
        let checks = BrowserCheckStats::new(UNIX_EPOCH);
        let large = IpAddr::from([192, 0, 2, 0]);
        for number in 0..5000_u32 {
            checks.record_challenge(IpAddr::from(number.to_be_bytes()), 24);
            checks.record_challenge(large, 24);
        }
        let networks = checks.top_networks();
        assert_eq!((networks.len(), networks[0].network), (NETWORKS_MAX, large));
        assert!(networks[0].request_count >= 5000);
        checks.record_pass(large);
        checks.record_pass(IpAddr::from([203, 0, 113, 0]));
        let passed: Vec<u64> =
            checks.top_networks().iter().map(|crowd| crowd.passed_count).collect();
        assert_eq!((passed[0], passed.iter().sum::<u64>()), (1, 1));
    }
}
