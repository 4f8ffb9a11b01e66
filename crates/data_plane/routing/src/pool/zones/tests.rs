use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use balance::reachability::ServerState;
use header_list::HeaderList;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use crate::compile::CompileOutput;
use crate::testing::{compile_in_zone, parse_config};
use crate::{InFlightGuard, PickContext, ServerPool};

/// A node with one load balancer.
struct Node {
    protocol: &'static str,
    configuration: config::dynamic::Configuration,
    compiled: CompileOutput,
    headers: HeaderList,
}

impl Node {
    /// Starts in the zone `east`.
    fn new(protocol: &'static str, mut balancer: Value, mut servers: Vec<Value>) -> Self {
        for (index, server) in servers.iter_mut().enumerate() {
            match protocol {
                "http" => server["url"] = json!(format!("http://s{index}")),
                _ => server["address"] = json!(format!("s{index}:1")),
            }
        }
        balancer["servers"] = servers.into();
        let router = match protocol {
            "http" => json!({"service": "s", "entryPoints": ["web"], "rule": "Path(`/`)"}),
            "tcp" => json!({"service": "s", "entryPoints": ["web"], "rule": "HostSNI(`*`)"}),
            _ => json!({"service": "s", "entryPoints": ["dns"]}),
        };
        let services = json!({"s@x": {"loadBalancer": balancer}});
        let routes = json!({protocol: {"routers": {"r@x": router}, "services": services}});
        let configuration = parse_config(&routes.to_string());
        let compiled = compile_in_zone("east", &configuration, None);
        Self { protocol, configuration, compiled, headers: HeaderList::new() }
    }

    fn move_to(&mut self, zone: &str) {
        self.compiled = compile_in_zone(zone, &self.configuration, Some(&self.compiled));
    }

    fn pool(&self) -> Arc<ServerPool> {
        let status = &self.compiled.runtime_status;
        let service = match self.protocol {
            "tcp" => &status.tcp_services["s@x"].compiled,
            "udp" => &status.udp_services["s@x"].compiled,
            _ => {
                let service = status.services["s@x"].compiled.as_ref().expect("no errors");
                return Arc::clone(&service.0.load_balancer().expect("a load balancer").pool);
            }
        };
        let service = service.as_ref().expect("no errors");
        Arc::clone(&service.0.load_balancer().expect("a load balancer").pool)
    }

    fn context(&self) -> PickContext<'_> {
        PickContext { headers: &self.headers, client_ip: b"10.0.0.1", hash_key: None, now: now() }
    }

    fn admit(&self, failed: &[u64]) -> Option<(usize, InFlightGuard)> {
        let pool = self.pool();
        pool.try_acquire_slot(&pool.pick(self.context(), failed)?, failed)
    }

    /// Returns how many of 12 concurrent requests each server gets.
    fn shares(&self) -> Vec<usize> {
        let slots = [(); 12].map(|()| self.admit(&[]).expect("a slot"));
        let share = |index: usize| slots.iter().filter(|slot| slot.0 == index).count();
        self.pool().indexes().map(share).collect()
    }
}

fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}

fn in_zones(zones: &[&str]) -> Vec<Value> {
    zones.iter().map(|zone| json!({"zone": zone})).collect()
}

#[test]
fn http_tcp_and_udp_prefer_servers_in_proxys_current_zone_after_each_reload() {
    for protocol in ["http", "tcp", "udp"] {
        let mut node = Node::new(protocol, json!({}), in_zones(&["east", " EAST ", "west", ""]));
        assert_eq!(node.shares(), [6, 6, 0, 0], "{protocol}");
        for (zone, shares) in [("", [3; 4]), ("West\n", [0, 0, 12, 0]), ("north", [3; 4])] {
            node.move_to(zone);
            assert_eq!(node.shares(), shares, "{protocol} in {zone}");
        }
    }
}

#[test]
fn overflow_of_a_full_zone_is_balanced_by_weight() {
    let mut servers = in_zones(&["east", "west", "north"]);
    servers[0]["maxConnections"] = json!(3);
    servers[2]["weight"] = json!(2);
    assert_eq!(Node::new("http", json!({}), servers).shares(), [3, 3, 6]);
}

#[test]
fn proxy_zone_does_not_affect_sticky_hash_or_first_server_selection() {
    for balancer in [
        json!({"sticky": {"source": {}}}),
        json!({"strategy": "source"}),
        json!({"strategy": "hrw"}),
        json!({"strategy": "hash", "hash": {"by": "path"}}),
        json!({"strategy": "first"}),
    ] {
        let mut node = Node::new("http", balancer.clone(), in_zones(&["east", "west"]));
        let before = node.shares();
        node.move_to("west");
        assert_eq!(node.shares(), before, "{balancer}");
    }
}

#[test]
fn hedged_connect_prefers_servers_outside_the_slow_servers_zone() {
    let pool = Node::new("http", json!({}), in_zones(&["east", "east", "west"])).pool();
    assert_eq!(pool.equivalents(0, now()).collect::<Vec<_>>(), [2, 1]);
}

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Healthy,
    Late,
    Refusing,
    Down,
}

#[derive(Clone, Debug)]
enum Event {
    Request { failed_at: Option<usize> },
    Finish(usize),
    Change(usize, Condition),
    MoveNode(&'static str),
}

#[derive(Clone, Debug)]
struct ModelServer {
    zone: &'static str,
    is_backup: bool,
    limit: usize,
    in_flight: usize,
    condition: Condition,
}

const SERVER_COUNT: usize = 5;
const ZONES: &[&str] = &["east", "east", "west", "north", ""];

fn any_server() -> impl Strategy<Value = ModelServer> {
    (select(ZONES), proptest::bool::weighted(0.2), 1..4_usize).prop_map(
        |(zone, is_backup, limit)| ModelServer {
            zone,
            is_backup,
            limit,
            in_flight: 0,
            condition: Condition::Healthy,
        },
    )
}

fn any_event() -> impl Strategy<Value = Event> {
    use Condition::{Down, Healthy, Late, Refusing};

    let failure = proptest::option::weighted(0.3, 0..SERVER_COUNT);
    let change = (0..SERVER_COUNT, select(vec![Healthy, Healthy, Healthy, Late, Refusing, Down]));
    prop_oneof![
        10 => failure.prop_map(|failed_at| Event::Request { failed_at }),
        8 => (0..100_usize).prop_map(Event::Finish),
        4 => change.prop_map(|(index, condition)| Event::Change(index, condition)),
        1 => select(ZONES).prop_map(Event::MoveNode),
    ]
}

/// Returns the servers that the documented rule allows.
fn allowed_servers(servers: &[ModelServer], zone: &str, failed_at: Option<usize>) -> Vec<usize> {
    let rank = |index: usize| {
        let ModelServer { condition, is_backup, .. } = servers[index];
        (failed_at == Some(index), condition == Condition::Refusing, is_backup, condition)
    };
    let mut allowed: Vec<usize> =
        (0..SERVER_COUNT).filter(|index| servers[*index].condition != Condition::Down).collect();
    let best = allowed.iter().copied().map(rank).min();
    allowed.retain(|index| Some(rank(*index)) == best);
    allowed.retain(|index| servers[*index].in_flight < servers[*index].limit);
    let is_local = |index: usize| !zone.is_empty() && servers[index].zone == zone;
    let is_preferred = |index: &usize| is_local(*index) != failed_at.is_some_and(is_local);
    if allowed.iter().any(is_preferred) {
        allowed.retain(is_preferred);
    }
    allowed
}

fn set_condition(pool: &ServerPool, index: usize, condition: Condition) {
    let health = &pool.endpoint(index).health;
    let day = Duration::from_secs(86_400);
    let hold = |state| health.reachability.update(|it| it.hold(state, day, now()));
    health.reachability.reset();
    health.mark_up(now());
    match condition {
        Condition::Healthy => {}
        Condition::Late => hold(ServerState::Suspect),
        Condition::Refusing => hold(ServerState::Refusing),
        Condition::Down => {
            health.mark_down(now());
        }
    }
}

fn check_history(strategy: &str, mut servers: Vec<ModelServer>, events: Vec<Event>) {
    let settings = servers.iter().map(|server| {
        json!({"zone": server.zone, "backup": server.is_backup, "maxConnections": server.limit})
    });
    let balancer = json!({"strategy": strategy, "allBackups": true});
    let mut node = Node::new("http", balancer, settings.collect());
    let mut zone = "east";
    let mut slots: Vec<(usize, InFlightGuard)> = Vec::new();
    for event in events {
        let pool = node.pool();
        match event {
            Event::Request { failed_at } => {
                let allowed = allowed_servers(&servers, zone, failed_at);
                if failed_at.is_none() && !allowed.is_empty() {
                    assert_eq!(pool.preview(node.context()).candidates, allowed);
                }
                let failed = failed_at.map(|index| pool.endpoint(index).id);
                let Some(slot) = node.admit(failed.as_slice()) else {
                    assert!(allowed.is_empty(), "queued although {allowed:?} are free");
                    continue;
                };
                assert!(allowed.contains(&slot.0), "picked {} instead of {allowed:?}", slot.0);
                servers[slot.0].in_flight += 1;
                slots.push(slot);
            }
            Event::Finish(_) if slots.is_empty() => {}
            Event::Finish(position) => {
                let slot = slots.swap_remove(position % slots.len());
                servers[slot.0].in_flight -= 1;
            }
            Event::Change(index, condition) => {
                servers[index].condition = condition;
                set_condition(&pool, index, condition);
            }
            Event::MoveNode(next) => {
                zone = next;
                node.move_to(zone);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn local_zone_is_preferred_only_among_equally_usable_servers_under_random_events(
        strategy in select(vec!["wrr", "p2c", "leastconn", "leasttime"]),
        servers in vec(any_server(), SERVER_COUNT),
        events in vec(any_event(), 1..120),
    ) {
        check_history(strategy, servers, events);
    }
}
