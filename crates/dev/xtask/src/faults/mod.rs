//! Fault injection tests (`cargo xtask faults`): failing upstreams, truncated responses, slow
//! clients, exhausted file descriptors, disk and memory, leaks, and generated workloads.
//!
//! Each scenario treats the proxy as a black box. It observes only client and upstream traffic and
//! the kernel's process statistics, and prints one line of figures. No wait is a guess: a sleep is
//! always the duration of a fault.

mod config_fixtures;
mod disk_full;
mod fd_exhaustion;
mod http2_floods;
pub(crate) mod leak_check;
mod memory_cgroup;
mod memory_limit;
mod mixed;
mod mock_upstream;
mod options;
mod overload;
mod slow_client;
mod slowloris;
mod truncated_responses;
mod upstream_failures;
mod upstream_request_log;
mod virtual_machine;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use testkit::proxy_process::ProxyProcess;

use self::http2_floods::Attack;
pub(crate) use self::options::USAGE;
use self::options::{Machine, Options};
use self::slow_client::ClientProtocol;
use self::slowloris::SlowPhase;
use self::upstream_failures::{Protocol, UpstreamFault};
use crate::external_programs;
use crate::latencies::Latencies;
use crate::load_generator::PhaseStats;
use crate::proxy_fixture::ProxyFixture;

/// A fault scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    /// One of three upstreams fails repeatedly. Clients and upstreams use this protocol.
    Server(UpstreamFault, Protocol),
    /// Responses truncated at every byte offset.
    CutOff,
    /// Thousands of slow clients.
    Slow(SlowPhase, ClientProtocol),
    /// One client floods the proxy with HTTP/2 frames.
    Attack(Attack),
    /// File descriptor exhaustion.
    Descriptors,
    /// The log file cannot grow.
    LogLimit,
    /// The log's disk is full.
    LogDisk,
    /// Clients request more data than the memory limit allows.
    Memory,
    /// Steady traffic and reloads, which must not leak.
    Leaks,
    /// Generated workloads on a healthy site.
    Mixed,
    /// Generated workloads with ten times the clients that fit in memory.
    Overload,
}

/// The result of a scenario.
enum Outcome {
    Ran(Report),
    /// The scenario cannot run on this machine, for this reason.
    Skipped(String),
}

/// The measurements and failed checks of a scenario.
#[derive(Default)]
struct Report {
    measurements: Vec<String>,
    problems: Vec<String>,
}

/// The input of all scenarios.
struct Run {
    binary: PathBuf,
    options: Options,
}

/// Runs the selected scenarios.
pub(crate) fn run(mut args: crate::cli_args::Options) -> Result<()> {
    if let Some(case) = args.take_value("--isolated-case")? {
        let binary = args.take_path("--ferrovia")?.context("option --ferrovia is missing")?;
        return match args.take_path("--cgroup")? {
            Some(cgroup) => overload::run_isolated(&binary, &case, &cgroup),
            None => mixed::run_isolated(&binary, &case),
        };
    }
    let options = Options::parse(args)?;
    // Each slow client needs one file descriptor here, and its upstream connection two.
    external_programs::raise_fd_limit(3 * options.clients as u64 + 1000)?;
    let binary = if options.search.only_prints {
        Default::default()
    } else {
        external_programs::find_or_build_ferrovia(options.ferrovia_binary.as_deref(), "release")?
    };
    if options.machine == Machine::StartsGuest && !options.search.only_prints {
        return virtual_machine::rerun(&binary);
    }
    let run = Run { binary, options };
    let mut failed = 0;
    for scenario in &run.options.scenarios {
        let started = Instant::now();
        let outcome = scenario.run(&run);
        let name = scenario.name();
        let seconds = started.elapsed().as_secs_f32();
        match outcome {
            Ok(Outcome::Skipped(reason)) => println!("{name:<15} skipped: {reason}"),
            Ok(Outcome::Ran(report)) => {
                let verdict = if report.problems.is_empty() { "ok    " } else { "FAILED" };
                println!(
                    "{name:<15} {verdict} {} [{seconds:.0} s]",
                    report.measurements.join("; ")
                );
                for problem in &report.problems {
                    println!("{:<15}   problem: {problem}", "");
                }
                failed += usize::from(!report.problems.is_empty());
            }
            Err(error) => {
                println!("{name:<15} FAILED {error:#} [{seconds:.0} s]");
                failed += 1;
            }
        }
    }
    if failed > 0 {
        bail!("{failed} scenarios failed");
    }
    Ok(())
}

impl Scenario {
    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for protocol in [Protocol::Http1, Protocol::H2c] {
            all.extend(UpstreamFault::ALL.into_iter().map(|fault| Self::Server(fault, protocol)));
        }
        all.push(Self::CutOff);
        for over in ClientProtocol::ALL {
            all.extend(SlowPhase::ALL.into_iter().map(|slowness| Self::Slow(slowness, over)));
        }
        all.extend(Attack::ALL.into_iter().map(Self::Attack));
        all.extend([Self::Descriptors, Self::LogLimit, Self::LogDisk, Self::Memory]);
        all.extend([Self::Overload, Self::Leaks, Self::Mixed]);
        all
    }

    /// Returns `true` if `name` is the scenario's name or group.
    fn matches_name(self, name: &str) -> bool {
        self.name() == name || self.group() == name
    }

    fn group(self) -> &'static str {
        match self {
            Self::Server(..) => "servers",
            Self::CutOff => "responses",
            Self::Slow(..) => "clients",
            Self::Attack(_) => "attacks",
            Self::Descriptors | Self::LogLimit | Self::LogDisk | Self::Memory | Self::Overload => {
                "resources"
            }
            Self::Leaks | Self::Mixed => "time",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Server(fault, protocol) => fault.name(protocol),
            Self::CutOff => "cut-off",
            Self::Slow(slowness, over) => slowness.name(over),
            Self::Attack(attack) => attack.name(),
            Self::Descriptors => "descriptors",
            Self::LogLimit => "log-limit",
            Self::LogDisk => "log-disk",
            Self::Memory => "memory",
            Self::Leaks => "leaks",
            Self::Mixed => "mixed",
            Self::Overload => "overload",
        }
    }

    fn run(self, run: &Run) -> Result<Outcome> {
        let report = match self {
            Self::Server(fault, protocol) => upstream_failures::run(run, fault, protocol)?,
            Self::CutOff => truncated_responses::run(run)?,
            Self::Slow(slowness, over) => slowloris::run(run, slowness, over)?,
            Self::Attack(attack) => http2_floods::run(run, attack)?,
            Self::Descriptors => fd_exhaustion::run(run)?,
            Self::LogLimit => disk_full::run_file_size_limit(run)?,
            Self::LogDisk => return disk_full::run_no_space(run),
            Self::Memory => return memory_limit::run(run),
            Self::Leaks => leak_check::run(run)?,
            Self::Mixed => return mixed::run(run),
            Self::Overload => return overload::run(run),
        };
        Ok(Outcome::Ran(report))
    }
}

impl Run {
    /// Starts a proxy and waits until it responds.
    fn start_proxy(&self, site: &ProxyFixture) -> Result<ProxyProcess> {
        site.start(&self.binary, || site.fetch_status("/ready") == Ok(200))
    }
}

impl Report {
    fn add_measurement(&mut self, measurement: impl Into<String>) {
        self.measurements.push(measurement.into());
    }

    /// Checks the probe's results during the fault against its baseline.
    fn compare_with_baseline(&mut self, [baseline, under_fault, ..]: &[PhaseStats; 4]) {
        self.check_probe(under_fault);
        self.add_measurement(format!("baseline {}", format_latencies(&baseline.latencies)));
        let bound = (baseline.latencies.quantile(0.99) * 3).max(ACCEPTABLE_LATENCY);
        self.expect(under_fault.latencies.quantile(0.99) <= bound, || {
            "probe latency is too high".into()
        });
    }

    /// Checks that the probe's requests succeeded.
    fn check_probe(&mut self, PhaseStats { latencies, failure_count, failures }: &PhaseStats) {
        let count = latencies.count();
        self.add_measurement(format!(
            "probe: {count} responses, {failure_count} failed, {}",
            format_latencies(latencies)
        ));
        self.expect(*failure_count == 0, || format!("probe requests failed: {}", failures[0]));
        self.expect(count > 0, || "probe got no responses".into());
    }

    /// Records a problem unless the condition holds.
    fn expect(&mut self, holds: bool, problem: impl FnOnce() -> String) {
        if !holds {
            self.problems.push(problem());
        }
    }
}

fn format_latencies(latencies: &Latencies) -> String {
    let [median, high, max] = [0.5, 0.99, 1.0].map(|share| latencies.quantile(share));
    format!("p50 {median:.1?} p99 {high:.1?} max {max:.1?}")
}

/// A latency that is always acceptable.
const ACCEPTABLE_LATENCY: Duration = Duration::from_millis(50);
