//! `cargo xtask simulate`: runs many seeds of the simulations, which tests run with a few.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::cli_args::Options;
use crate::external_programs::cargo_command;

pub(crate) const USAGE: &str = "\
usage: cargo xtask simulate [--only LIST] [--seed S] [--seeds N] [--edit-seeds N] [--site-days N]
                            [--clusters N] [--cached-sites N] [--router-sets N] [--years N]

Runs the simulations. A failure prints its seed. With --seed, each count defaults to 1.

  --only LIST        any of writes, edits, sites, namespaces, cache, reach and certificates; default all
  --seed S           the first seed; default 0
  --seeds N          writes: seeds for the replicated store; default 100000
  --edit-seeds N     edits: seeds for concurrent edits; default 3000
  --site-days N      sites: seeds for site status and alerts; default 1000
  --clusters N       namespaces: seeds for shared Kubernetes clusters; default 2000
  --cached-sites N   cache: seeds for sites with and without a cache; default 1000
  --router-sets N    reach: seeds for routers and the strangers who visit them; default 300
  --years N          certificates: seeds for a year of orders and renewals; default 1000
";

/// A test that reads its seeds from `SIMULATION_SEEDS`, and prints a summary.
struct Simulation {
    name: &'static str,
    /// The option for the number of seeds, and its default.
    count: (&'static str, u64),
    package: &'static str,
    /// Cargo's option for the test target.
    target: &'static str,
    test: &'static str,
}

const SIMULATIONS: [Simulation; 7] = [
    Simulation {
        name: "writes",
        count: ("--seeds", 100_000),
        package: "replication",
        target: "--test=simulation",
        test: "clusters_converge_and_keep_acknowledged_writes",
    },
    Simulation {
        name: "edits",
        count: ("--edit-seeds", 3000),
        package: "replication",
        target: "--test=simulation",
        test: "clusters_converge_and_keep_acknowledged_edits",
    },
    Simulation {
        name: "sites",
        count: ("--site-days", 1000),
        package: "site_status",
        target: "--lib",
        test: "outages_are_reported_once",
    },
    Simulation {
        name: "namespaces",
        count: ("--clusters", 2000),
        package: "ferrovia",
        target: "--test=namespace_isolation",
        test: "generated_clusters_keep_the_guarantees",
    },
    Simulation {
        name: "cache",
        count: ("--cached-sites", 1000),
        package: "ferrovia",
        target: "--test=cache_simulation",
        test: "cache_never_changes_what_a_visitor_gets",
    },
    Simulation {
        name: "reach",
        count: ("--router-sets", 300),
        package: "ferrovia",
        target: "--test=reach_simulation",
        test: "reported_access_agrees_with_requests",
    },
    Simulation {
        name: "certificates",
        count: ("--years", 1000),
        package: "acme",
        target: "--lib",
        test: "certificates_stay_valid_for_a_year",
    },
];

pub(crate) fn run(mut options: Options) -> Result<()> {
    let seed = options.take_seed()?;
    let names = SIMULATIONS.each_ref().map(|simulation| simulation.name);
    let selected = options.take_list("--only", "simulation", &names, |item, name| item == name)?;
    let mut runs = Vec::new();
    for simulation in &SIMULATIONS {
        let (option, default) = simulation.count;
        let count = options.take_number(option, seed.map_or(default, |_| 1), u64::MAX)?;
        if selected.contains(&simulation.name) {
            runs.push((simulation, count));
        }
    }
    options.finish()?;
    let first = seed.unwrap_or_default();
    runs.into_iter().try_for_each(|(simulation, count)| simulate(simulation, first, count))
}

fn simulate(simulation: &Simulation, first: u64, count: u64) -> Result<()> {
    let Simulation { package, target, test, .. } = *simulation;
    let end = first.checked_add(count).context("option --seed: the last seed is too large")?;
    let started = Instant::now();
    let output = cargo_command()
        .args(["test", "--quiet", "--package", package, target, "--"])
        .args([test, "--nocapture"])
        .env("SIMULATION_SEEDS", format!("{first}..{end}"))
        .stderr(std::io::stderr())
        .output()
        .context("cargo")?;
    ensure!(output.status.success(), "the simulation failed");
    let output = String::from_utf8_lossy(&output.stdout);
    let summary = output.lines().find_map(|it| it.get(it.find("seeds ")?..));
    let summary = summary.with_context(|| format!("the test {test} did not run"))?;
    println!("{summary}; passed in {} s", started.elapsed().as_secs());
    Ok(())
}
