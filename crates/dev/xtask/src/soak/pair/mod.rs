//! The whole product over a long time: a pair of nodes under mixed traffic and constant changes.
//!
//! Nothing in the run is a fault, so no request may fail, and no alert may be sent.

mod changes;
mod deployment;
mod traffic;
mod usage;
mod vanishing_clients;

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use testkit::wait::wait_for;

use self::changes::Changes;
use self::deployment::Deployment;
use self::traffic::Traffic;
use self::usage::{IdleCost, Usage};
use crate::chaos::node::WAIT_TIMEOUT;
use crate::cli_args::Options;
use crate::external_programs::{find_or_build_ferrovia, require};
use crate::namespaces;

pub(crate) const USAGE: &str = "\
usage: cargo xtask soak pair [--minutes N] [--ferrovia PATH]

Runs two nodes with the dashboard, logs, alerts, a cache and logins, in isolated network namespaces.
All protocols meet reloads, containers, short certificates and drains, and at last a binary upgrade.
Needs root, iproute2, nftables, curl and Pebble, and an otherwise idle machine.

  --minutes N       how long the traffic lasts; default 90. Growth is judged from 30 minutes on
  --ferrovia PATH   default: built here with the profile `dist`
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let duration = Duration::from_secs(60 * options.take_number("--minutes", 90, 24 * 60)?);
    let binary = options.take_path("--ferrovia")?;
    options.finish()?;
    let programs =
        [("ip", "iproute2"), ("nft", "nftables"), ("curl", "curl"), ("pebble", "pebble")];
    programs.into_iter().try_for_each(|(program, package)| require(program, package))?;
    let binary = find_or_build_ferrovia(binary.as_deref(), "dist")?;
    match namespaces::directory() {
        Some(directory) => run_isolated(&binary, &directory, duration),
        None => namespaces::rerun_in_directory("soak", &["--ferrovia".as_ref(), binary.as_ref()]),
    }
}

fn run_isolated(binary: &Path, directory: &Path, duration: Duration) -> Result<()> {
    let deployment = Deployment::start(binary, directory)?;
    let outcome = soak(&deployment, duration);
    deployment.stop();
    super::fail_on(&outcome?)
}

/// Returns the problems found.
fn soak(deployment: &Deployment, duration: Duration) -> Result<Vec<String>> {
    let nodes = &deployment.nodes;
    thread::sleep(STARTUP_TIME);
    let idle_before = IdleCost::measure(nodes)?;

    let (traffic, started) = (Traffic::start(deployment)?, Instant::now());
    let (mut changes, mut usage) = (Changes::new(deployment), Usage::default());
    let mut problems = Vec::new();
    let mut outcome = Ok(());
    while outcome.is_ok() && started.elapsed() < duration {
        outcome = changes.run_round().and_then(|()| usage.sample(nodes, started.elapsed()));
        problems.extend(report_false_alerts(deployment));
    }
    problems.extend(traffic.stop());
    println!("{changes}; {} certificates", deployment.certificate_count());
    problems.extend(usage.find_growth());
    problems.extend(usage.find_oversized_data_dir());
    // A run that ends early still prints its figures.
    outcome?;

    // An upgrade would hide what the traffic has left behind, so this comes first.
    problems.extend(IdleCost::wait_for_return(nodes, &idle_before)?);

    println!("binary upgrade:");
    let traffic = Traffic::start(deployment)?;
    for node in nodes.iter() {
        changes.run_round()?;
        node.upgrade()?;
    }
    changes.run_round()?;
    problems.extend(traffic.stop());
    problems.extend(report_false_alerts(deployment));

    // The silence so far means something only if a real outage is reported.
    println!("a real outage:");
    deployment.break_upstreams();
    let _traffic = Traffic::start(deployment)?;
    let alert = wait_for("an alert", WAIT_TIMEOUT, || Ok(deployment.take_alerts().pop()));
    problems.extend(alert.err().map(|_| "a real outage sent no alert".to_owned()));
    Ok(problems)
}

/// Prints and returns the alerts since the last call.
fn report_false_alerts(deployment: &Deployment) -> Vec<String> {
    let problems = deployment.take_alerts().into_iter().map(|it| format!("a false alert: {it}"));
    problems.inspect(|problem| println!("  {problem}")).collect()
}

/// The nodes return the memory of their startup within this time.
const STARTUP_TIME: Duration = Duration::from_secs(10);
