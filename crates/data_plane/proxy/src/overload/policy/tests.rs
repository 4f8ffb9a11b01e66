//! Seeded histories of a node with a busy and a quiet site.

use std::collections::VecDeque;

use super::*;

const MIB: u64 = 1 << 20;
const QUIET_REQUESTS: usize = 4;
const STEP: Duration = Duration::from_millis(5);

/// A process whose allocator reuses freed memory at once, and returns it late.
struct Node {
    policy: MemoryPolicy,
    limit_bytes: u64,
    resting_bytes: u64,
    request_bytes: u64,
    busy_requests: usize,
    is_reconfigured: bool,
    recent_usage: VecDeque<u64>,
    now: Instant,
}

impl Node {
    fn start(random: &mut fastrand::Rng, resting_percent: u64) -> Self {
        let limit_bytes = [128, 512, 4096][random.usize(..3)] * MIB;
        let mut node = Self {
            policy: MemoryPolicy::default(),
            limit_bytes,
            resting_bytes: limit_bytes * resting_percent / 100,
            request_bytes: random.u64(16..128) << 10,
            busy_requests: 0,
            is_reconfigured: false,
            recent_usage: vec![0; random.usize(1..100)].into(),
            now: Instant::now(),
        };
        node.step(0);
        node
    }

    fn fitting_requests(&self) -> usize {
        ((self.limit_bytes - self.resting_bytes) / self.request_bytes) as usize
    }

    /// Measures, applies the decision, and admits some of `arrivals`.
    fn step(&mut self, arrivals: usize) -> Decision {
        let count = self.busy_requests;
        self.now += STEP;
        self.recent_usage.pop_front();
        self.recent_usage.push_back(self.resting_bytes + count as u64 * self.request_bytes);
        let used_bytes = self.recent_usage.iter().max().expect("a usage");
        let decision = self.policy.decide(Sample {
            limit_bytes: self.limit_bytes,
            free_bytes: self.limit_bytes.checked_sub(*used_bytes).expect("no kill"),
            process_bytes: *used_bytes,
            connections: count,
            spooled_bytes: 0,
            is_reconfigured: std::mem::take(&mut self.is_reconfigured),
            census: Census { in_flight: count, largest_weight: count, ..Census::default() },
            now: self.now,
        });
        let kept = count.min(decision.abort_above.unwrap_or(count));
        let ceiling = decision.weight_ceiling.unwrap_or(usize::MAX);
        self.busy_requests = (kept + arrivals).min(ceiling.max(kept));
        decision
    }
}

#[test]
fn load_shedding_trims_busy_site_and_spares_quiet_one() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut node = Node::start(&mut random, 5 + seed % 25);
        let fitting = node.fitting_requests();
        for step in 0..400 {
            node.busy_requests -= random.usize(..=node.busy_requests / 100);
            let decision = node.step(random.usize(fitting / 50..fitting / 25));
            assert!(decision.weight_ceiling.is_none_or(|ceiling| ceiling > QUIET_REQUESTS));
            assert_eq!(decision.abort_above, None, "seed {seed}");
            assert!(step < 100 || node.busy_requests >= fitting * 7 / 10, "seed {seed}");
        }
        node.busy_requests = 0;
        assert!(node.step(0).pressure <= MemoryPressure::ShrinkCaches, "seed {seed}");
    }
}

#[test]
fn growing_in_flight_requests_are_aborted_before_memory_limit_is_reached() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut node = Node::start(&mut random, 10);
        node.busy_requests = node.fitting_requests() * 3 / 4;
        // Within a second, they grow by a half, or sevenfold. The latter may cost nearly all of them.
        let is_extreme = seed % 2 == 0;
        for _ in 0..200 {
            node.request_bytes +=
                random.u64(..node.request_bytes / if is_extreme { 50 } else { 250 });
            node.step(0);
        }
        assert!(is_extreme || node.busy_requests >= node.fitting_requests() / 2, "seed {seed}");
    }
}

#[test]
fn a_configuration_that_fills_most_memory_causes_no_shedding() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut node = Node::start(&mut random, 60 + seed % 36);
        for _ in 0..100 {
            node.busy_requests = random.usize(..node.fitting_requests() * 2 / 5);
            assert!(node.step(0).pressure <= MemoryPressure::ShrinkCaches, "seed {seed}");
        }
    }
}

#[test]
fn memory_pressure_levels_escalate_in_order() {
    let mut node = Node::start(&mut fastrand::Rng::with_seed(1), 10);
    let mut steps = Vec::new();
    for percent in 0..95 {
        node.busy_requests = node.fitting_requests() * percent / 100;
        steps.push(node.step(0).pressure as u8);
    }
    steps.dedup();
    assert_eq!(steps, [0, 1, 2, 3, 4, 5, 6]);
}

#[test]
fn body_spooled_to_tmpfs_raises_memory_pressure() {
    let mut policy = MemoryPolicy::default();
    let first_refusal = (0..100).find(|mebibytes| {
        let decision = policy.decide(Sample {
            limit_bytes: 110 * MIB,
            free_bytes: (100 - mebibytes) * MIB,
            process_bytes: 10 * MIB,
            connections: 1,
            spooled_bytes: mebibytes * MIB,
            is_reconfigured: false,
            census: Census::default(),
            now: Instant::now(),
        });
        decision.pressure >= MemoryPressure::RefuseRequests
    });
    assert_eq!(first_refusal, Some(80));
}

#[test]
fn a_large_configuration_that_arrives_under_traffic_causes_no_shedding() {
    for seed in 0..100 {
        let mut node = Node::start(&mut fastrand::Rng::with_seed(seed), 10);
        node.request_bytes = 20 << 10;
        node.step(100);
        node.resting_bytes = node.limit_bytes * 85 / 100;
        node.is_reconfigured = true;
        for _ in 0..10 {
            assert!(node.step(0).pressure <= MemoryPressure::ShrinkCaches, "seed {seed}");
        }
    }
}
