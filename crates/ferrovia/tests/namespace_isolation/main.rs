//! Draws small shared clusters, and checks that one namespace cannot open another's site.
//!
//! `SIMULATION_SEEDS=0..10000` selects the clusters. `cargo xtask simulate` sets it.
//!
//! - What authors intend: `model.rs`; as Kubernetes objects: `objects.rs`
//! - Who must reach which pod: `guarantees.rs`, for the requests of `requests.rs`
//! - From objects to replies: `in_memory.rs`, and `real_proxy.rs` for some seeds
//! - Single cases: `cases.rs`; rare overlaps of providers: `overlaps.rs`

mod cases;
mod guarantees;
mod in_memory;
mod model;
mod objects;
mod overlaps;
mod real_proxy;
mod requests;
mod surroundings;

use std::collections::BTreeMap;
use std::ops::Range;

use self::guarantees::Violation;
use self::model::{Cluster, Site};
use self::surroundings::Surroundings;

/// One in so many clusters is also served by the binary.
const SEEDS_PER_REAL_RUN: u64 = 20;

#[test]
fn generated_clusters_keep_the_guarantees() {
    let seeds = selected_seeds();
    let surroundings = real_proxy::start_surroundings();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in seeds.clone() {
        let cluster = generate(seed);
        if let Err(violation) = guarantees::check(&cluster, &surroundings) {
            *counts.entry(violation.promise).or_default() += 1;
            let (cluster, violation) = reduce(cluster, violation, &surroundings);
            eprint!("seed {seed} ");
            report(&cluster, &violation, &surroundings);
        } else if seed.is_multiple_of(SEEDS_PER_REAL_RUN)
            && let Err(violation) = real_proxy::check(&cluster, &surroundings)
        {
            *counts.entry(violation.promise).or_default() += 1;
            eprint!("seed {seed} ");
            report(&cluster, &violation, &surroundings);
        }
    }
    let count: usize = counts.values().sum();
    println!("seeds {seeds:?}: {} clusters; {count} violations", seeds.clone().count());
    assert_eq!(counts, BTreeMap::new());
}

fn selected_seeds() -> Range<u64> {
    let seeds = std::env::var("SIMULATION_SEEDS").unwrap_or_else(|_| "0..40".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    first.parse().expect("a seed")..end.parse().expect("a seed")
}

fn generate(seed: u64) -> Cluster {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut cluster = Cluster::generate(&mut random);
    cluster.damage_one_site(&mut random);
    cluster
}

/// Simplifies a cluster for as long as it breaks the same promise.
fn reduce(
    mut cluster: Cluster,
    mut violation: Violation,
    surroundings: &Surroundings,
) -> (Cluster, Violation) {
    loop {
        let simpler = cluster.simplifications().into_iter().find_map(|simpler| {
            let found = guarantees::check(&simpler, surroundings).err()?;
            (found.promise == violation.promise).then_some((simpler, found))
        });
        match simpler {
            Some(simpler) => (cluster, violation) = simpler,
            None => return (cluster, violation),
        }
    }
}

fn report(cluster: &Cluster, violation: &Violation, surroundings: &Surroundings) {
    eprintln!("breaks \"{}\": {}", violation.promise, violation.detail);
    eprintln!("  {:?} {:?}", cluster.settings, cluster.defaults);
    for site @ Site { slot, .. } in &cluster.sites {
        eprintln!("  {}/{}: {site:?}", slot.namespace(), slot.name());
    }
    let is_boilerplate = |kind: &str| matches!(kind, "Secret" | "EndpointSlice" | "GatewayClass");
    for object in objects::write(cluster, surroundings) {
        if !is_boilerplate(&objects::identify(&object).0) {
            eprintln!("    {object}");
        }
    }
}
