//! A deterministic simulation of clusters under crashes, one-way partitions, full disks, clock
//! skew, empty and old data directories, and outages and wipes of the engine.
//!
//! `SIMULATION_SEEDS=5000..6000` selects the seeds. `cargo xtask simulate` runs many.

mod edits;
mod model;
mod scenario;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures_util::future::join_all;
use replication::{Record, Update};
use tokio::time::sleep;

use self::world::{EPOCH, World};

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().expect("a runtime").block_on(future)
}

fn seeds(default: &str) -> std::ops::Range<u64> {
    let seeds = std::env::var("SIMULATION_SEEDS").unwrap_or_else(|_| default.to_owned());
    let (first, end) = seeds.split_once("..").expect("a range such as 0..600");
    first.parse().expect("a number")..end.parse().expect("a number")
}

#[test]
fn clusters_converge_and_keep_acknowledged_edits() {
    let (seeds, mut acknowledged, mut lost) = (seeds("0..30"), 0, 0);
    for seed in seeds.clone() {
        let outcome = catch_unwind(AssertUnwindSafe(|| block_on(edits::run(seed))));
        let outcome = outcome.unwrap_or_else(|_| panic!("seed {seed} failed"));
        (acknowledged, lost) = (acknowledged + outcome.acknowledged, lost + outcome.lost);
    }
    println!("seeds {seeds:?}: {acknowledged} acknowledged edits, {lost} reported as lost");
    assert!(seeds.count() < 30 || acknowledged > 300 && lost > 0, "the runs exercise too little");
}

#[test]
fn clusters_converge_and_keep_acknowledged_writes() {
    let seeds = seeds("0..600");
    let (mut promises, mut conflicts) = (0, 0);
    for seed in seeds.clone() {
        let outcome = catch_unwind(AssertUnwindSafe(|| block_on(scenario::run(seed))));
        let outcome = outcome.unwrap_or_else(|_| panic!("seed {seed} failed"));
        (promises, conflicts) = (promises + outcome.promises, conflicts + outcome.conflicts);
    }
    println!("seeds {seeds:?}: {promises} acknowledged writes, {conflicts} conflicts at the end");
    assert!(seeds.count() < 100 || promises > 100 && conflicts > 0, "the runs exercise too little");
}

#[test]
fn simulation_is_deterministic_for_the_same_seed() {
    for seed in 0..24 {
        assert_eq!(block_on(scenario::run(seed)), block_on(scenario::run(seed)));
    }
}

#[test]
fn external_store_serializes_concurrent_writes() {
    block_on(async {
        let world = World::new(1, 3, 0, true);
        let stores = join_all((0..3).map(|node| world.start(node))).await;
        join_all(stores.iter().map(|store| store.catch_up(Duration::ZERO))).await;
        let increment = |current: Option<&Record>| {
            let count = current.and_then(|record| record.value.as_u64()).unwrap_or_default();
            Some(Update { value: (count + 1).into(), expires_at: None })
        };
        let writers = stores.iter().cycle().take(9);
        let results = join_all(writers.map(|store| store.update("editor/count", increment))).await;
        assert!(results.iter().all(Result::is_ok));
        for store in stores {
            assert_eq!((store.value("editor/count"), store.conflicts()), (Some(9.into()), vec![]));
        }
    });
}

#[test]
fn data_node_gets_write_error_despite_slow_control_node_peer() {
    block_on(async {
        let world = World::new(1, 2, 1, false);
        let stores = join_all((0..3).map(|node| world.start(node))).await;
        join_all(stores.iter().map(|store| store.catch_up(Duration::from_secs(4)))).await;
        world.state().dropped_requests.insert((0, 1));
        world.state().nodes[0].is_disk_full = true;
        let update = Update { value: 1.into(), expires_at: Some(EPOCH + 86_400) };
        let error = stores[2].put("sessions/a", update).await.expect_err("a full disk");
        assert!(error.to_string().contains("node0"), "{error}");
    });
}

#[test]
fn record_expired_early_by_a_fast_clock_returns_once_the_clock_is_corrected() {
    block_on(async {
        let world = World::new(1, 2, 0, true);
        let stores = join_all((0..2).map(|node| world.start(node))).await;
        let update = Update { value: 1.into(), expires_at: Some(EPOCH + 86_400) };
        stores[0].put("sessions/a", update).await.expect("a write");
        let held = || stores.iter().map(|it| it.get("sessions/a").is_some()).collect::<Vec<_>>();
        let is_in_engine = || {
            let state = world.state();
            state.engine.as_ref().is_some_and(|engine| engine.entries["sessions/a"].1.is_some())
        };
        world.state().nodes[1].skew = 365 * 86_400;
        sleep(Duration::from_secs(610)).await;
        assert_eq!((held(), is_in_engine()), (vec![true, false], true));
        world.state().nodes[1].skew = 0;
        sleep(Duration::from_secs(65)).await;
        assert_eq!(held(), [true, true]);
        world.state().nodes.iter_mut().for_each(|node| node.skew = 3 * 86_400);
        sleep(Duration::from_secs(610)).await;
        assert_eq!((held(), is_in_engine()), (vec![false, false], false));
    });
}
