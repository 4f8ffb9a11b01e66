//! The scenario `mixed`: tests the guarantees for healthy sites with generated workloads.
//!
//! - `case.rs` is the model, and `generate.rs` draws a case from a seed.
//! - `run/` runs a case against the binary, in a child process with its own namespaces.
//! - `history.rs` is what it records. `oracles.rs` and `starvation.rs` judge that.
//! - `bandwidth.rs` adds a bandwidth limit to some sites.
//! - `baseline.rs` compares the binary with an earlier build.
//! - `shrink.rs` reduces a failing case.
//!
//! A seed determines the case, but not its timing.

mod bandwidth;
mod baseline;
mod case;
mod generate;
mod history;
mod oracles;
mod run;
mod shrink;
mod starvation;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use testkit::temp_dir::TempDir;

use self::baseline::Baseline;
use self::case::Case;
use self::oracles::{Guarantee, Verdict};
pub(super) use self::run::payload;
use super::{Outcome, Report, Run};
use crate::external_programs::{capture_output, require};
use crate::{cli_args, namespaces};

/// Which cases to run, and how.
#[derive(Debug, PartialEq)]
pub(super) struct Search {
    pub(super) first_seed: Option<u64>,
    seed_count: u64,
    /// No case starts after this time.
    pub(super) duration: Duration,
    /// A case to run instead of seeds.
    pub(super) case: Option<String>,
    pub(super) only_prints: bool,
    baseline: Option<PathBuf>,
    jobs: usize,
    shrink_time: Option<Duration>,
}

pub(super) fn run(run: &Run) -> Result<Outcome> {
    if let Err(error) = capture_output(Command::new("unshare").args(["--net", "--mount", "true"])) {
        return Ok(Outcome::Skipped(format!(
            "needs root for namespaces: {}",
            error.to_string().trim()
        )));
    }
    require("ip", "iproute2")?;
    require("nft", "nftables")?;
    let search = &run.options.search;
    if search.only_prints {
        let seed = search.first_seed.context("option --print needs --seed")?;
        println!("--case '{}'", generate::case(seed));
        return Ok(Outcome::Skipped("--print runs nothing".to_owned()));
    }
    let mut report = Report::default();
    let baseline = search.baseline.as_deref().map(Baseline::probe).transpose()?;
    if baseline.as_ref().is_some_and(|baseline| !baseline.has_zones_and_limits) {
        report.add_measurement(
            "without zones and bandwidth limits, which the baseline lacks".to_owned(),
        );
    }
    let judge = |case: &Case| match &baseline {
        Some(baseline) => baseline.compare(&run.binary, case),
        None => run_in_child(&run.binary, case),
    };
    if let Some(case) = &search.case {
        let verdict = judge(&serde_json::from_str(case).context("option --case")?)?;
        report.add_measurement(format!("{} requests", verdict.requests));
        for (guarantee, problem) in verdict.violations {
            report.problems.push(format!("violates \"{guarantee}\": {problem}"));
        }
        return Ok(Outcome::Ran(report));
    }
    for (guarantee, seeds) in search.run_seeds(&judge, &mut report) {
        let mut problem = format!("\"{guarantee}\" is violated by the seeds {seeds:?}");
        if let Some(time) = search.shrink_time {
            let fails = |case: &Case| {
                let violations = judge(case).map(|verdict| verdict.violations);
                violations.is_ok_and(|all| all.iter().any(|(violated, _)| *violated == guarantee))
            };
            let case = generate::case(seeds[0]);
            let reduced = shrink::reduce(case, search.jobs, Instant::now() + time, fails);
            problem += &format!("; {} reduces to\n--case '{reduced}'", seeds[0]);
        }
        report.problems.push(problem);
    }
    Ok(Outcome::Ran(report))
}

/// Runs a case in this process, which must be in new namespaces, and prints the verdict as JSON.
pub(super) fn run_isolated(binary: &Path, case: &str) -> Result<()> {
    let case: Case = serde_json::from_str(case)?;
    let history = run::record(binary, &case)?;
    println!("{}", serde_json::to_string(&oracles::judge(&case, &history))?);
    Ok(())
}

impl Search {
    pub(super) fn parse(args: &mut cli_args::Options, default_seconds: u64) -> Result<Self> {
        let first_seed = args.take_seed()?;
        // 0 stands for an absent option.
        let count = args.take_number("--seeds", 0, 1_000_000)?;
        let seconds = args.take_number("--mixed-seconds", 0, 1_000_000)?;
        let (seed_count, seconds) = match (count, seconds) {
            (0, 0) if first_seed.is_some() => (1, u64::MAX),
            (0, 0) => (u64::MAX, default_seconds),
            (0, seconds) => (u64::MAX, seconds),
            (count, 0) => (count, u64::MAX),
            both => both,
        };
        let shrink_time = Duration::from_secs(args.take_number("--shrink-seconds", 90, 3600)?);
        let baseline = args.take_path("--baseline")?;
        let default_jobs = if baseline.is_some() { 2 } else { 4 };
        Ok(Self {
            baseline,
            first_seed,
            seed_count,
            duration: Duration::from_secs(seconds),
            case: args.take_value("--case")?,
            only_prints: args.take_flag("--print"),
            jobs: args.take_number("--jobs", default_jobs, 64)? as usize,
            shrink_time: (!args.take_flag("--no-shrink")).then_some(shrink_time),
        })
    }

    /// Returns the first seed, and a function that returns seeds until the search ends.
    pub(super) fn seed_source(&self) -> (u64, impl Fn() -> Option<u64> + Sync) {
        let random_seed = || generate::FIRST_SEED_WITH_ZONES + fastrand::u64(..1_000_000_000);
        let first_seed = self.first_seed.unwrap_or_else(random_seed);
        let started_at = Instant::now();
        let next_index = AtomicU64::new(0);
        let next_seed = move || {
            let index = next_index.fetch_add(1, Ordering::Relaxed);
            let is_due = index < self.seed_count && started_at.elapsed() < self.duration;
            is_due.then_some(first_seed.wrapping_add(index))
        };
        (first_seed, next_seed)
    }

    /// Prints each violation as it is found. Returns the seeds that violate each guarantee.
    fn run_seeds(
        &self,
        judge: &(impl Fn(&Case) -> Result<Verdict> + Sync),
        report: &mut Report,
    ) -> BTreeMap<Guarantee, Vec<u64>> {
        let (first_seed, next_seed) = self.seed_source();
        let next_seed = &next_seed;
        let mut failures: BTreeMap<Guarantee, Vec<u64>> = BTreeMap::new();
        let mut cases = 0;
        let mut requests = 0;
        let mut contended = 0;
        thread::scope(|scope| {
            let (sender, results) = mpsc::channel();
            for sender in vec![sender; self.jobs] {
                scope.spawn(move || {
                    while let Some(seed) = next_seed() {
                        let _ = sender.send((seed, judge(&generate::case(seed))));
                    }
                });
            }
            for (seed, result) in results {
                cases += 1;
                let verdict = match result {
                    Ok(verdict) => verdict,
                    Err(error) => {
                        report.problems.push(format!("seed {seed} failed to run: {error:#}"));
                        continue;
                    }
                };
                requests += verdict.requests;
                contended += verdict.contended;
                for (guarantee, problem) in verdict.violations {
                    println!("{:<15} seed {seed} violates \"{guarantee}\": {problem}", "mixed");
                    failures.entry(guarantee).or_default().push(seed);
                }
            }
        });
        report.add_measurement(format!("{cases} cases from seed {first_seed}"));
        report.add_measurement(format!("{requests} requests, {contended} checked for starvation"));
        failures
    }
}

fn run_in_child(binary: &Path, case: &Case) -> Result<Verdict> {
    // Every child has PID 1, so the names of their temporary files would collide.
    let directory = TempDir::create("mixed")?;
    let mut command = namespaces::rerun_command()?;
    command.env("TMPDIR", directory.path()).arg("--ferrovia").arg(binary);
    let output =
        command.args(["--isolated-case", &case.to_string()]).output().context("setpriv")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(serde_json::from_slice(&output.stdout)?)
}
