//! `cargo xtask simulate`: runs many seeds of the simulations of replication and of edits.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::cli_args::Options;
use crate::external_programs::cargo_command;

pub(crate) const USAGE: &str = "\
usage: cargo xtask simulate [--seeds N] [--edit-seeds N] [--seed S]

Runs crates/clustering/replication/tests/simulation. A failure prints its seed and its events.

  --seeds N        seeds for the replicated store; default 100000, or 1 with --seed
  --edit-seeds N   seeds for concurrent edits; default 3000, or 1 with --seed
  --seed S         the first seed; default 0
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let seed = options.take_seed()?;
    let writes = options.take_number("--seeds", seed.map_or(100_000, |_| 1), u64::MAX)?;
    let edits = options.take_number("--edit-seeds", seed.map_or(3000, |_| 1), u64::MAX)?;
    options.finish()?;
    let first = seed.unwrap_or_default();
    simulate("clusters_converge_and_keep_acknowledged_writes", first, writes)?;
    simulate("clusters_converge_and_keep_acknowledged_edits", first, edits)
}

fn simulate(test: &str, first: u64, count: u64) -> Result<()> {
    let end = first.checked_add(count).context("option --seed: the last seed is too large")?;
    let started = Instant::now();
    let output = cargo_command()
        .args(["test", "--quiet", "--package", "replication", "--test", "simulation", "--"])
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
