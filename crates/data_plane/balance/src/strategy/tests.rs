use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::{Just, any, prop, prop_assert_eq, prop_assert_ne, proptest};
use proptest::strategy::Strategy as _;

use super::*;

/// Members as a test describes them.
#[derive(Default)]
struct Fleet {
    down: BTreeSet<usize>,
    loads: Vec<LoadStats>,
    shares: Vec<f64>,
}

impl Fleet {
    fn new(length: usize) -> Self {
        let loads = (0..length).map(|_| LoadStats::default()).collect();
        Self { down: BTreeSet::new(), loads, shares: vec![1.0; length] }
    }

    fn busy(in_flight: &[usize]) -> Self {
        let fleet = Self::new(in_flight.len());
        for (load, count) in fleet.loads.iter().zip(in_flight) {
            (0..*count).for_each(|_| load.increment_in_flight());
        }
        fleet
    }

    fn answering(self, times_ms: &[u64]) -> Self {
        for (load, time) in self.loads.iter().zip(times_ms) {
            load.record_response_time(Duration::from_millis(*time), self.now());
        }
        self
    }
}

impl PoolMembers for Fleet {
    fn now(&self) -> CoarseInstant {
        CoarseInstant::from_bits(1_000_000)
    }

    fn is_usable(&self, index: usize) -> bool {
        !self.down.contains(&index)
    }

    fn load(&self, index: usize) -> &LoadStats {
        &self.loads[index]
    }

    fn slow_start_factor(&self, index: usize) -> f64 {
        self.shares[index]
    }
}

fn names(length: usize) -> Vec<String> {
    (0..length).map(|index| format!("http://10.0.0.{index}:80")).collect()
}

fn named(word: &str) -> BalancerStrategy {
    BalancerStrategy::parse(word).expect("a known strategy")
}

fn strategy(word: &str, weights: &[i64]) -> BalancingStrategy {
    BalancingStrategy::new(named(word), &names(weights.len()), weights, 0)
}

fn client(number: u32) -> String {
    std::net::Ipv4Addr::from(0x0a01_0000 + number).to_string()
}

/// How often each member is picked for so many clients, one after the other.
fn counts(strategy: &BalancingStrategy, fleet: &Fleet, picks: u32) -> Vec<u32> {
    let mut counts = vec![0; fleet.loads.len()];
    for number in 0..picks {
        if let Some(index) = strategy.pick(client(number).as_bytes(), fleet) {
            counts[index] += 1;
        }
    }
    counts
}

#[test]
fn pick_returns_none_without_usable_servers() {
    let mut fleet = Fleet::new(2);
    fleet.down = [0, 1].into();
    for name in ["wrr", "p2c", "hrw", "leasttime", "leastconn", "source"] {
        assert_eq!(strategy(name, &[1, 1]).pick(b"::1", &fleet), None, "{name}");
        assert_eq!(strategy(name, &[]).pick(b"::1", &Fleet::new(0)), None, "{name}");
    }
}

#[test]
fn weighted_strategies_never_pick_zero_weight() {
    let fleet = Fleet::new(3);
    for name in ["wrr", "hrw", "leasttime", "leastconn", "source"] {
        let counts = counts(&strategy(name, &[0, 1, -1]), &fleet, 50);
        assert_eq!(counts, [0, 50, 0], "{name}");
    }
    assert!(counts(&strategy("p2c", &[0, 1, 0]), &fleet, 300).iter().all(|count| *count > 50));
}

#[test]
fn slow_start_reduces_share_of_sequential_requests() {
    for name in ["wrr", "p2c", "leasttime", "leastconn"] {
        let mut fleet = Fleet::new(2);
        let mut last = 0;
        for share in [0.25, 0.5, 0.75] {
            fleet.shares[1] = share;
            let counts = counts(&strategy(name, &[1, 1]), &fleet, 10_000);
            let found = f64::from(counts[1]) / 5_000.0;
            assert!((found - share).abs() < 0.2, "{name}, {share}: {counts:?}");
            assert!(counts[1] > last + 500, "{name}, {share}: {counts:?} after {last}");
            last = counts[1];
        }
        fleet.shares = vec![1e-9; 2];
        assert!(strategy(name, &[1, 1]).pick(b"", &fleet).is_some(), "somebody has to go");
    }
}

#[test]
fn slow_start_reduces_share_of_concurrent_requests() {
    let mut fleet = Fleet::new(2);
    fleet.shares[1] = 0.25;
    let strategy = strategy("leastconn", &[1, 1]);
    for _ in 0..1_000 {
        let index = strategy.pick(b"", &fleet).expect("a usable member");
        fleet.loads[index].increment_in_flight();
    }
    let found = fleet.loads[1].in_flight();
    assert!((180..=220).contains(&found), "{found}");
}

#[test]
fn p2c_picks_the_less_loaded_server() {
    let counts = counts(&strategy("p2c", &[1, 1, 1]), &Fleet::busy(&[9, 1, 5]), 3000);
    assert_eq!(counts[0], 0, "it is never the less busy of two");
    assert!((1800..2200).contains(&counts[1]), "{counts:?}");
    let counts = self::counts(&strategy("p2c", &[1, 1]), &Fleet::busy(&[3, 2]), 100);
    assert_eq!(counts, [0, 100]);
    let counts = self::counts(&strategy("p2c", &[1, 1, 1]), &Fleet::new(3), 3000);
    assert!(counts.iter().all(|count| (850..1150).contains(count)), "{counts:?}");
}

/// Picks so often, each request staying under way; expects so many at each member in the end.
fn check_filling(weights: &[i64], before: &[usize], picks: usize, expected: &[usize]) {
    let (strategy, fleet) = (strategy("leastconn", weights), Fleet::busy(before));
    for _ in 0..picks {
        let index = strategy.pick(b"", &fleet).expect("a usable member");
        fleet.loads[index].increment_in_flight();
    }
    let found: Vec<usize> = fleet.loads.iter().map(LoadStats::in_flight).collect();
    assert_eq!(found, expected, "{weights:?} from {before:?}");
}

#[test]
fn leastconn_levels_in_flight_requests_by_weight() {
    check_filling(&[1, 1, 1], &[5, 0, 2], 8, &[5, 5, 5]);
    check_filling(&[1, 1, 1], &[0, 0, 0], 9, &[3, 3, 3]);
    check_filling(&[3, 1], &[0, 0], 8, &[6, 2]);
    check_filling(&[0, 1, 1], &[0, 7, 7], 2, &[0, 8, 8]);
}

#[test]
fn leastconn_and_leasttime_break_ties_by_weighted_round_robin() {
    assert_eq!(counts(&strategy("leastconn", &[1, 1, 1]), &Fleet::new(3), 9), [3, 3, 3]);
    assert_eq!(counts(&strategy("leastconn", &[3, 1]), &Fleet::new(2), 8), [6, 2]);
    assert_eq!(counts(&strategy("leasttime", &[2, 2]), &Fleet::new(2), 8), [4, 4]);
}

fn check_fastest(weights: &[i64], in_flight: &[usize], times_ms: &[u64], expected: usize) {
    let fleet = Fleet::busy(in_flight).answering(times_ms);
    let picked = strategy("leasttime", weights).pick(b"", &fleet);
    assert_eq!(picked, Some(expected), "{weights:?} {in_flight:?} {times_ms:?}");
}

#[test]
fn leasttime_weighs_latency_load_and_weight() {
    check_fastest(&[1, 1], &[0, 0], &[20, 10], 1);
    check_fastest(&[1, 1], &[0, 3], &[20, 10], 0);
    check_fastest(&[5, 1], &[0, 0], &[20, 10], 0);
    check_fastest(&[1, 1], &[50, 0], &[0, 10], 1);
    check_fastest(&[1, 1], &[0, 0], &[9], 1);
}

#[test]
fn leasttime_does_not_flood_an_unmeasured_server() {
    let (strategy, fleet) = (strategy("leasttime", &[1, 1]), Fleet::busy(&[0, 0]).answering(&[10]));
    let mut picks = 0;
    while strategy.pick(b"", &fleet) == Some(1) {
        fleet.loads[1].increment_in_flight();
        picks += 1;
        assert!(picks < 100);
    }
    assert!(picks >= 9, "{picks}");
}

#[test]
fn hrw_maps_clients_like_traefik() {
    // Recorded from Traefik 3.7.15 with `strategy: hrw`.
    let names = ["http://127.0.0.1:9101", "http://127.0.0.1:9102", "http://127.0.0.1:9103"];
    let strategy = BalancingStrategy::new(BalancerStrategy::Hrw, &names, &[1, 1, 1], 0);
    let picks: Vec<usize> = (1..=12)
        .filter_map(|last| strategy.pick(format!("127.0.0.{last}").as_bytes(), &Fleet::new(3)))
        .collect();
    assert_eq!(picks, TRAEFIKS_PICKS);
}

const TRAEFIKS_PICKS: [usize; 12] = [0, 0, 1, 2, 0, 0, 1, 2, 0, 0, 2, 1];

fn check_shares(name: &str, weights: &[i64]) {
    let found = counts(&strategy(name, weights), &Fleet::new(weights.len()), 20_000);
    let sum: i64 = weights.iter().sum();
    for (count, weight) in found.iter().zip(weights) {
        let due = 20_000.0 * *weight as f64 / sum as f64;
        assert!((f64::from(*count) - due).abs() < due * 0.08, "{weights:?}: {found:?}");
    }
}

#[test]
fn source_and_hrw_hashing_distribute_clients_by_server_weight() {
    check_shares("source", &[1, 1, 1]);
    check_shares("source", &[1, 2, 5]);
    check_shares("source", &[100; 10]);
    check_shares("hrw", &[1, 2, 5]);
}

proptest! {
    #[test]
    fn weighted_round_robin_pick_counts_equal_weights_per_cycle(weights in prop::collection::vec(0_i64..20, 1..8)) {
        let sum: i64 = weights.iter().sum();
        let fleet = Fleet::new(weights.len());
        let found = counts(&strategy("wrr", &weights), &fleet, (sum * 2) as u32);
        let expected: Vec<u32> = weights.iter().map(|weight| *weight as u32 * 2).collect();
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn hashing_remaps_only_clients_of_a_down_server(
        weights in prop::collection::vec(1_i64..9, 2..8),
        gone in any::<prop::sample::Index>(),
        clients in prop::collection::vec(any::<u32>(), 1..60),
        name in prop::sample::select(vec!["hrw", "source"]),
    ) {
        let strategy = strategy(name, &weights);
        let (all, mut less) = (Fleet::new(weights.len()), Fleet::new(weights.len()));
        let gone = gone.index(weights.len());
        less.down.insert(gone);
        for number in clients {
            let client = std::net::Ipv4Addr::from(number).to_string();
            let before = strategy.pick(client.as_bytes(), &all);
            let after = strategy.pick(client.as_bytes(), &less);
            prop_assert_ne!(after, Some(gone));
            if before != Some(gone) {
                prop_assert_eq!(before, after);
            }
        }
    }

    #[test]
    fn source_and_hrw_hashing_pick_same_server_regardless_of_list_order(
        order in Just((0..6_usize).collect::<Vec<_>>()).prop_shuffle(),
        client in any::<u32>(),
        name in prop::sample::select(vec!["hrw", "source"]),
    ) {
        let names = names(6);
        let shuffled: Vec<&String> = order.iter().map(|index| &names[*index]).collect();
        let straight = BalancingStrategy::new(named(name), &names, &[1; 6], 0);
        let other = BalancingStrategy::new(named(name), &shuffled, &[1; 6], 0);
        let client = std::net::Ipv4Addr::from(client).to_string();
        let picked = straight.pick(client.as_bytes(), &Fleet::new(6)).map(|index| &names[index]);
        let again = other.pick(client.as_bytes(), &Fleet::new(6)).map(|index| shuffled[index]);
        prop_assert_eq!(picked, again);
    }

    #[test]
    fn leastconn_always_picks_lowest_weighted_load(
        members in prop::collection::vec((1_i64..10, 0_usize..30, any::<bool>()), 1..9),
    ) {
        let weights: Vec<i64> = members.iter().map(|(weight, ..)| *weight).collect();
        let in_flight: Vec<usize> = members.iter().map(|(_, count, _)| *count).collect();
        let mut fleet = Fleet::busy(&in_flight);
        fleet.down = (0..members.len()).filter(|index| members[*index].2).collect();
        let score = |index: usize| in_flight[index] as f64 / weights[index] as f64;
        let least = (0..members.len())
            .filter(|index| !members[*index].2)
            .map(score)
            .min_by(f64::total_cmp);
        let picked = strategy("leastconn", &weights).pick(b"", &fleet);
        prop_assert_eq!(picked.map(score), least);
    }
}
