//! Soak test that checks that no request is lost during changes under load (`cargo xtask soak`).
//!
//! A proxy serves 10,000 routers from files while continuously busy connections check every
//! response. Meanwhile, files get valid and invalid changes, upstreams are added and removed, and
//! the proxy receives bursts of signals and finally SIGTERM. One wrong or missing response fails
//! the run. The proxy is a black box, so Traefik can be tested too.

mod config_changes;
mod drain;
mod fixture;
mod options;
pub(crate) mod pair;
mod signals;

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use testkit::proxy_process::ProxyProcess;

use self::fixture::{PATH, ROUTER_COUNT, SoakFixture, TargetRouter};
pub(crate) use self::options::USAGE;
use self::options::{Options, SoakTest};
use crate::client::{ClientTarget, KeepAliveClient};
use crate::external_programs;
use crate::load_generator::{LoadGenerator, PhaseStats};

/// Runs the selected tests.
pub(crate) fn run(args: crate::cli_args::Options) -> Result<()> {
    let options = Options::parse(args)?;
    let binary =
        external_programs::find_or_build_ferrovia(options.ferrovia_binary.as_deref(), "release")?;
    let mut problems = Vec::new();
    for part in &options.tests {
        let started = Instant::now();
        println!("{}:", part.name());
        let found = match part {
            SoakTest::Reload => run_reload_test(&binary, &options)?,
            SoakTest::Signals => run_signal_test(&binary, &options)?,
            SoakTest::Drain => drain::run(&binary, &options)?,
        };
        let verdict = if found.is_empty() { "passed" } else { "FAILED" };
        println!("  {verdict} after {:.1} s", started.elapsed().as_secs_f32());
        problems.extend(found.into_iter().map(|problem| format!("{}: {problem}", part.name())));
    }
    fail_on(&problems)
}

fn fail_on(problems: &[String]) -> Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    for problem in problems {
        println!("problem: {problem}");
    }
    bail!("the soak found {} problems", problems.len())
}

/// Tests configuration changes under load. Returns the problems found.
fn run_reload_test(binary: &Path, options: &Options) -> Result<Vec<String>> {
    let mut site = SoakFixture::create()?;
    let started = Instant::now();
    let mut proxy = site.start(binary)?;
    println!(
        "  {ROUTER_COUNT} routers served {:.0} ms after startup",
        started.elapsed().as_secs_f64() * 1e3
    );
    let (load, started) = (start_load(&site, options), Instant::now());
    // Warm up the allocator and the pools before measuring memory.
    load.await_responses(options.requests / 20, &mut proxy)?;
    let resident_before = proxy.resident_bytes()?;
    let outcome = config_changes::apply(&mut site, &mut proxy, &load, options);
    load.enter_phase(PHASE_AFTER_RELOADS);
    let outcome = outcome.and_then(|summary| {
        load.await_responses(options.requests / 20, &mut proxy)?;
        load.await_total_responses(options.requests, &mut proxy)?;
        Ok(summary)
    });
    let resident_after = proxy.resident_bytes()?;
    let problems = stop_and_report(outcome, load, started, proxy);
    println!(
        "  resident memory: {:.1} MB before, {:.1} MB after the changes",
        resident_before as f64 / 1e6,
        resident_after as f64 / 1e6
    );
    Ok(problems)
}

/// Tests SIGHUP under load. Returns the problems found.
fn run_signal_test(binary: &Path, options: &Options) -> Result<Vec<String>> {
    let site = SoakFixture::create()?;
    let mut proxy = site.start(binary)?;
    let (load, started) = (start_load(&site, options), Instant::now());
    let outcome = signals::run(&site, &mut proxy, &load);
    Ok(stop_and_report(outcome, load, started, proxy))
}

/// Starts continuously busy connections that check every response. Half of them reconnect
/// periodically.
fn start_load(site: &SoakFixture, options: &Options) -> LoadGenerator {
    LoadGenerator::start(options.connections, Duration::ZERO, |index| {
        let mut client = KeepAliveClient::new(ClientTarget::Http1(site.web_address()));
        let expected = Arc::clone(&site.checker);
        let mut request_count = 0;
        move |number| {
            request_count += 1;
            if !index.is_multiple_of(2) && request_count % REQUESTS_PER_CONNECTION == 0 {
                client.disconnect();
            }
            let ask = TargetRouter::for_request(number);
            let live = expected.active_version(ask);
            let answer =
                client.request(&ask.host(), PATH, None).with_context(|| format!("{ask:?}"))?;
            expected.check(ask, live, &answer)
        }
    })
}

/// Stops the load and the proxy, prints the statistics, and returns the problems found.
fn stop_and_report(
    outcome: Result<impl Display>,
    load: LoadGenerator,
    started: Instant,
    proxy: ProxyProcess,
) -> Vec<String> {
    let (seen, took) = (load.stop(), started.elapsed());
    let answered: u64 = seen.iter().map(|seen| seen.latencies.count()).sum();
    let failed: u64 = seen.iter().map(|seen| seen.failure_count).sum();
    let mut problems: Vec<_> = seen.iter().flat_map(|seen| seen.failures.clone()).collect();
    if failed > 0 {
        problems.push(format!("{failed} requests failed"));
    }
    match outcome {
        Ok(summary) => println!("{summary}"),
        Err(error) => problems.push(format!("{error:#}\n{}", proxy.log_tail())),
    }
    let per_second = answered as f64 / took.as_secs_f64();
    println!("  {answered} requests succeeded ({per_second:.0} per second), {failed} failed");
    for (phase, PhaseStats { latencies, .. }) in PHASES.iter().zip(&seen) {
        if latencies.count() > 0 {
            println!(
                "  {phase:<16}{:>9} requests, p50 {:>8.2?}, p99 {:>8.2?}, p99.9 {:>8.2?}, max {:>8.2?}",
                latencies.count(),
                latencies.quantile(0.5),
                latencies.quantile(0.99),
                latencies.quantile(0.999),
                latencies.max(),
            );
        }
    }
    if let Err(error) = proxy.stop() {
        problems.push(format!("{error:#}"));
    }
    problems
}

/// The phases with separate latency statistics: before the first change, from a write until it
/// takes effect, between changes, and after the last one.
const PHASES: [&str; 4] = ["before", "while reloading", "between reloads", "after"];
const PHASE_RELOADING: usize = 1;
const PHASE_BETWEEN_RELOADS: usize = 2;
const PHASE_AFTER_RELOADS: usize = 3;
const REQUESTS_PER_CONNECTION: u64 = 500;
