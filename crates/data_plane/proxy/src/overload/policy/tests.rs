//! The policy in a simulated container, with sites of unequal cost per request.

use telemetry::saturation::WORK_BYTES;

use super::*;

const MIB: u64 = 1 << 20;
const CHAT: usize = 0;
const FILES: usize = 1;

#[derive(Clone, Copy, Default)]
struct Site {
    in_flight: usize,
    request_bytes: u64,
    /// Whether its requests get no response.
    is_hung: bool,
    /// The requests that have not taken their memory yet. A share of them does in each step.
    waiting: f64,
    waiting_share: f64,
    refused: usize,
    aborted: usize,
}

impl Site {
    fn bytes(&self) -> u64 {
        (self.in_flight as u64).saturating_sub(self.waiting as u64) * self.request_bytes
    }
}

struct Container {
    policy: MemoryPolicy,
    limit_bytes: u64,
    resting_bytes: u64,
    neighbor_bytes: u64,
    /// The part of the sites' bytes that is in socket buffers.
    socket_bytes: u64,
    idle_connections: usize,
    /// The allocator cannot return memory below this size of the process.
    retained_bytes: u64,
    sites: [Site; 2],
    reload: ReloadDemand,
    decision: Decision,
    now: Instant,
}

impl Container {
    fn start(limit_mib: u64, resting_mib: u64) -> Self {
        let site = |kib: u64| Site { request_bytes: kib << 10, ..Site::default() };
        let mut container = Self {
            policy: MemoryPolicy::default(),
            limit_bytes: limit_mib * MIB,
            resting_bytes: resting_mib * MIB,
            neighbor_bytes: 0,
            socket_bytes: 0,
            idle_connections: 0,
            retained_bytes: 0,
            sites: [site(20), site(200)],
            reload: ReloadDemand::default(),
            decision: Decision::default(),
            now: Instant::now(),
        };
        container.run(1, [0, 0]);
        container
    }

    fn process_bytes(&self) -> u64 {
        let held: u64 = self.sites.iter().map(Site::bytes).sum();
        self.retained_bytes.max(self.resting_bytes + held)
    }

    fn connections(&self) -> usize {
        self.idle_connections + self.sites.iter().map(|site| site.in_flight).sum::<usize>()
    }

    fn leave_free(&mut self, mib: u64) {
        self.neighbor_bytes = self.limit_bytes - self.process_bytes() - mib * MIB;
    }

    fn free_bytes(&self) -> u64 {
        let used_bytes = self.process_bytes() + self.neighbor_bytes;
        self.limit_bytes.checked_sub(used_bytes).expect("the process is not killed")
    }

    /// In each step of 10 ms, this many clients arrive at each site, and stay.
    fn run(&mut self, steps: usize, arrivals: [usize; 2]) {
        for _ in 0..steps {
            self.now += Duration::from_millis(10);
            let mut services = Vec::new();
            for (id, site) in self.sites.iter_mut().enumerate() {
                let order = self.decision.abort_orders.get(&id).filter(|order| {
                    order.takes_large && site.request_bytes > WORK_BYTES
                        || order.takes_waiting && site.is_hung
                });
                let share = order.map_or(0.0, |order| order.share);
                let aborted = (site.in_flight as f64 * share).ceil() as usize;
                let ceiling = self.decision.request_ceilings.get(&id).unwrap_or(&usize::MAX);
                let admitted = ceiling.saturating_sub(site.in_flight).min(arrivals[id]);
                site.aborted += aborted;
                site.refused += arrivals[id] - admitted;
                site.in_flight = site.in_flight + admitted - aborted;
                site.waiting = (site.waiting + admitted as f64) * site.waiting_share;
                let bytes = site.bytes();
                if bytes > 0 {
                    services.push(ServiceSample { id, in_flight: site.in_flight, bytes });
                }
            }
            let memory = MemoryReading {
                limit_bytes: self.limit_bytes,
                free_bytes: self.free_bytes(),
                process_bytes: self.process_bytes() - self.socket_bytes,
                socket_bytes: None,
            };
            self.decision = self.policy.decide(Sample {
                memory,
                connections: self.connections(),
                services: &services,
                socket_bytes: self.socket_bytes,
                reload: self.reload,
                now: self.now,
            });
        }
    }

    #[track_caller]
    fn assert_unharmed(&self, id: usize) {
        assert_eq!((self.sites[id].refused, self.sites[id].aborted), (0, 0));
        assert!(!self.decision.request_ceilings.contains_key(&id));
        assert!(!self.decision.abort_orders.contains_key(&id));
    }
}

#[test]
fn a_flood_is_refused_without_aborts_whatever_the_other_site_holds() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut container = Container::start(128, random.u64(10..30));
        container.run(random.usize(..300), [10, 0]);
        container.run(1000, [0, random.usize(1..20)]);
        container.assert_unharmed(CHAT);
        assert!(container.sites[FILES].refused > 0, "seed {seed}");
        assert_eq!(container.sites[FILES].aborted, 0, "seed {seed}");
        assert!(container.free_bytes() < 26 * MIB, "seed {seed}");
    }
}

#[test]
fn requests_that_grow_after_admission_are_aborted_and_a_larger_site_is_spared() {
    let mut container = Container::start(128, 12);
    container.run(100, [35, 0]);
    container.sites[FILES].request_bytes = 0;
    container.run(1, [0, 300]);
    for _ in 0..100 {
        container.sites[FILES].request_bytes += 10 << 10;
        container.run(1, [0, 0]);
    }
    assert!((20..50).contains(&container.sites[FILES].in_flight));
    container.assert_unharmed(CHAT);
}

#[test]
fn a_neighbor_that_leaves_some_room_causes_no_shedding() {
    let mut container = Container::start(512, 12);
    container.run(30, [10, 0]);
    container.neighbor_bytes = 488 * MIB;
    container.run(20, [1, 0]);
    container.assert_unharmed(CHAT);
}

#[test]
fn traffic_that_holds_little_is_not_aborted_in_a_full_container() {
    let mut container = Container::start(512, 12);
    container.run(30, [0, 1]);
    container.leave_free(0);
    container.run(500, [0, 0]);
    assert_eq!(container.sites[FILES].aborted, 0);
}

#[test]
fn a_site_with_a_few_large_requests_may_still_have_eight() {
    let mut container = Container::start(128, 12);
    container.sites[FILES].request_bytes = 50 * MIB;
    container.run(2, [0, 1]);
    assert_eq!(container.decision.request_ceilings[&FILES], 8);
}

#[test]
fn caches_shrink_in_a_nearly_full_container_without_traffic() {
    for (resting_mib, step) in [(110, MemoryPressure::None), (114, MemoryPressure::ShrinkCaches)] {
        assert_eq!(Container::start(128, resting_mib).decision.pressure, step);
    }
}

#[test]
fn the_site_with_most_bytes_pays_when_a_neighbor_takes_the_room() {
    let mut container = Container::start(256, 12);
    container.run(100, [10, 4]);
    container.leave_free(2);
    container.run(500, [0, 0]);
    assert!((1..80).contains(&container.sites[FILES].aborted));
    container.assert_unharmed(CHAT);
}

#[test]
fn a_refused_site_makes_way_for_a_smaller_one() {
    let mut container = Container::start(128, 12);
    container.run(500, [0, 5]);
    for _ in 0..1000 {
        container.sites[FILES].in_flight -= 2;
        container.run(1, [1, 5]);
    }
    container.assert_unharmed(CHAT);
    assert!(container.sites[FILES].in_flight > 300);
}

#[test]
fn uncounted_growth_is_not_blamed_on_a_steady_site() {
    let mut container = Container::start(128, 12);
    container.run(100, [30, 0]);
    while container.free_bytes() > MIB {
        container.resting_bytes += MIB;
        container.run(1, [0, 0]);
    }
    assert_eq!(container.decision.pressure, MemoryPressure::AbortRequests);
    container.assert_unharmed(CHAT);
}

#[test]
fn a_growing_site_pays_for_uncounted_growth_before_a_larger_steady_one() {
    let mut container = Container::start(128, 12);
    container.run(100, [42, 0]);
    container.run(30, [0, 1]);
    container.resting_bytes += container.free_bytes() - 4 * MIB;
    container.run(2, [0, 0]);
    assert!(container.sites[FILES].aborted > 0);
    assert_eq!(container.sites[CHAT].aborted, 0);
}

#[test]
fn uncounted_growth_during_a_reload_does_not_get_the_process_killed() {
    let mut container = Container::start(128, 12);
    container.run(500, [0, 5]);
    container.reload.running_bytes = Some(100 * MIB);
    for _ in 0..60 {
        container.resting_bytes += MIB;
        container.run(1, [0, 0]);
    }
    assert!(container.sites[FILES].aborted > 0);
}

#[test]
fn buffers_that_come_and_go_during_a_reload_do_not_count_as_configuration() {
    let mut container = Container::start(128, 12);
    container.run(100, [10, 0]);
    container.resting_bytes = 50 * MIB;
    container.run(1, [0, 0]);
    container.reload.running_bytes = Some(1);
    for mib in [45, 50].repeat(10) {
        container.resting_bytes = mib * MIB;
        container.run(1, [0, 0]);
    }
    assert_eq!(container.decision.resting_bytes, 12 * MIB);
}

#[test]
fn a_ceiling_ends_after_the_flood() {
    let mut container = Container::start(128, 12);
    container.run(500, [0, 5]);
    container.sites[FILES].in_flight = 100;
    container.run(1000, [0, 0]);
    assert!(container.decision.request_ceilings.is_empty());
}

#[test]
fn memory_pressure_levels_escalate_in_order() {
    let mut container = Container::start(128, 12);
    let mut steps = Vec::new();
    for _ in 0..600 {
        container.run(1, [0, 1]);
        let capacity = (116 * MIB) * 4 / 5;
        let percent = 100 * container.sites[FILES].bytes() / capacity;
        steps.push((container.decision.pressure as u8, percent));
    }
    steps.dedup_by_key(|(step, _)| *step);
    assert_eq!(steps, [(0, 0), (1, 60), (2, 70), (3, 80), (4, 90), (5, 100)]);
}

#[test]
fn a_large_configuration_that_arrives_under_traffic_causes_no_shedding() {
    let mut container = Container::start(512, 12);
    container.run(50, [10, 0]);
    container.reload.running_bytes = Some(0);
    container.resting_bytes = 470 * MIB;
    container.run(1, [0, 0]);
    container.reload.running_bytes = None;
    container.run(300, [1, 0]);
    container.assert_unharmed(CHAT);
    assert!(container.decision.pressure <= MemoryPressure::ShrinkCaches);
}

#[test]
fn a_reload_at_capacity_has_room_and_aborts_nothing() {
    let mut container = Container::start(128, 40);
    container.reload.parse_bytes_max = 30 * MIB;
    container.run(500, [0, 1]);
    assert!(container.free_bytes() >= 30 * MIB);
    container.reload.running_bytes = Some(30 * MIB);
    container.resting_bytes += 35 * MIB;
    container.run(300, [0, 1]);
    assert_eq!(container.sites[FILES].aborted, 0);
    assert_eq!(container.decision.connection_ceiling, None);
}

#[test]
fn a_reload_that_runs_short_aborts_the_waiting_requests_of_a_site_that_was_refused() {
    let check = |arrivals, estimated_mib, reload_mib, expected| {
        let mut container = Container::start(128, 40);
        container.sites[CHAT].is_hung = true;
        container.reload.parse_bytes_max = 30 * MIB;
        container.run(400, [arrivals, 0]);
        container.reload.running_bytes = Some(estimated_mib * MIB);
        for _ in 0..reload_mib {
            container.resting_bytes += MIB;
            container.run(1, [0, 0]);
        }
        let Site { aborted, in_flight, .. } = container.sites[CHAT];
        assert_eq!((aborted > 0, in_flight == 0), (expected, expected));
    };
    check(10, 100, 30, true);
    // The estimate is too high, or the reload fits into the reserve.
    check(10, 100, 15, false);
    check(10, 30, 35, false);
    // Long polls within the capacity.
    check(5, 100, 47, false);
}

#[test]
fn sockets_are_bounded_only_from_the_first_step_and_if_they_hold_much() {
    let check = |requests, socket_mib, expected| {
        let mut container = Container::start(128, 12);
        container.run(requests, [0, 1]);
        container.socket_bytes = socket_mib * MIB;
        container.run(1, [0, 0]);
        assert_eq!((container.decision.pressure, container.decision.bounds_sockets), expected);
    };
    check(250, 40, (MemoryPressure::None, false));
    check(300, 40, (MemoryPressure::ShrinkCaches, true));
    check(300, 4, (MemoryPressure::ShrinkCaches, false));
}

#[test]
fn the_reserve_follows_the_configuration_within_its_bounds() {
    let check = |resting_mib, parse_mib, expected_mib: u64| {
        let mut container = Container::start(resting_mib + 100, resting_mib);
        container.reload.parse_bytes_max = parse_mib * MIB;
        container.run(1000, [0, 1]);
        assert_eq!(container.free_bytes().div_ceil(MIB), expected_mib);
    };
    check(12, 0, 20);
    check(46, 0, 23);
    check(200, 0, 25);
    check(200, 30, 40);
    check(20, 500, 30);
    check(200, 500, 50);
}

#[test]
fn a_ceiling_rises_slowly_enough_for_requests_that_take_their_memory_late() {
    let mut container = Container::start(128, 12);
    container.sites[FILES].waiting_share = 0.97;
    container.run(1000, [0, 1]);
    for _ in 0..5 {
        container.sites[FILES].in_flight -= 150;
        container.run(500, [0, 100]);
    }
    assert_eq!(container.sites[FILES].aborted, 0);
}

#[test]
fn listeners_pause_before_the_aborts_and_leave_some_connections() {
    let mut container = Container::start(128, 12);
    container.run(300, [0, 1]);
    container.leave_free(11);
    container.run(1, [0, 0]);
    assert_eq!(container.decision.connection_ceiling, None);
    container.leave_free(8);
    container.run(10, [1, 0]);
    assert_eq!(container.decision.connection_ceiling, Some(301 + 64));
    assert_eq!(container.sites[FILES].aborted, 0);
}

#[test]
fn an_abort_that_returns_no_memory_repeats_only_after_growth_or_when_little_is_left() {
    let check = |free_mib, grown_kib: u64, repeats| {
        let mut container = Container::start(128, 12);
        container.run(400, [0, 1]);
        container.retained_bytes = container.process_bytes();
        container.leave_free(7);
        container.run(2, [0, 0]);
        let first_count = container.sites[FILES].aborted;
        assert!(first_count > 0);
        container.leave_free(free_mib);
        container.retained_bytes += grown_kib << 10;
        container.run(200, [0, 0]);
        assert_eq!(container.sites[FILES].aborted > first_count, repeats);
    };
    check(7, 200, false);
    check(7, 1500, true);
    check(2, 0, true);
}

#[test]
fn requests_are_aborted_late_if_idle_connections_hold_most_of_the_memory() {
    let mut container = Container::start(128, 12);
    container.idle_connections = 3000;
    container.resting_bytes += 70 * MIB;
    container.run(50, [0, 1]);
    container.leave_free(7);
    container.run(200, [0, 0]);
    assert_eq!(container.decision.pressure, MemoryPressure::AbortRequests);
    assert_eq!(container.sites[FILES].aborted, 0);
    container.leave_free(1);
    container.run(2, [0, 0]);
    assert!(container.sites[FILES].aborted > 0);
}

#[test]
fn growth_counts_as_traffic_only_as_far_as_connections_explain_it() {
    for (connections, resting_mib) in [(3, 109), (300, 12)] {
        let mut container = Container::start(128, 12);
        container.idle_connections = connections;
        container.resting_bytes += 100 * MIB;
        container.run(1, [0, 0]);
        assert_eq!(container.decision.resting_bytes, resting_mib * MIB);
    }
}

#[test]
fn a_reload_that_uses_its_reserve_gets_no_healthy_site_refused() {
    let mut container = Container::start(128, 40);
    container.reload.parse_bytes_max = 30 * MIB;
    container.run(200, [10, 0]);
    container.reload.running_bytes = Some(30 * MIB);
    container.resting_bytes += 35 * MIB;
    container.run(50, [1, 0]);
    container.assert_unharmed(CHAT);
}
