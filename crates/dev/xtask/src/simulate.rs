//! `cargo xtask simulate`: runs many seeds of the simulations of replication, edits and outages.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::cli_args::Options;
use crate::external_programs::cargo_command;

pub(crate) const USAGE: &str = "\
usage: cargo xtask simulate [--seeds N] [--edit-seeds N] [--site-days N] [--only LIST] [--seed S]

Runs tests/simulation of the crates replication and availability. A failure prints its seed.

  --seeds N        seeds for the replicated store; default 100000, or 1 with --seed
  --edit-seeds N   seeds for concurrent edits; default 3000, or 1 with --seed
  --site-days N    seeds for site status and alerts; default 10000, or 1 with --seed
  --only LIST      any of writes, edits and sites; default all
  --seed S         the first seed; default 0
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let seed = options.take_seed()?;
    let writes = options.take_number("--seeds", seed.map_or(100_000, |_| 1), u64::MAX)?;
    let edits = options.take_number("--edit-seeds", seed.map_or(3000, |_| 1), u64::MAX)?;
    let days = options.take_number("--site-days", seed.map_or(10_000, |_| 1), u64::MAX)?;
    let selected = options.take_list(
        "--only",
        "simulation",
        &["writes", "edits", "sites"],
        |item, name| item == name,
    )?;
    options.finish()?;
    let first = seed.unwrap_or_default();
    for name in selected {
        match name {
            "writes" => simulate(
                "replication",
                "clusters_converge_and_keep_acknowledged_writes",
                first,
                writes,
            )?,
            "edits" => simulate(
                "replication",
                "clusters_converge_and_keep_acknowledged_edits",
                first,
                edits,
            )?,
            _ => simulate("availability", "outages_are_reported_once", first, days)?,
        }
    }
    Ok(())
}

fn simulate(package: &str, test: &str, first: u64, count: u64) -> Result<()> {
    let end = first.checked_add(count).context("option --seed: the last seed is too large")?;
    let started = Instant::now();
    let output = cargo_command()
        .args(["test", "--quiet", "--package", package, "--test", "simulation", "--"])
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
