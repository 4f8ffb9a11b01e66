//! The scenario `overload`: ten times the clients that fit, against a proxy in a memory cgroup.
//!
//! - `case.rs` draws a case from a seed, and `site.rs` starts its proxy.
//! - `phases.rs` runs and judges it, in a child process with its own namespaces.
//! - `crowd.rs` has the clients of the busy or the innocent site, and `upstream.rs` their server.
//! - `neighbor.rs` is another process in the cgroup.
//! - `probes.rs` watches the quiet site, `/ping` and a protected route.
//! - `transport.rs` has the connections and bodies of them all.

mod case;
mod crowd;
mod neighbor;
mod phases;
mod probes;
mod site;
mod transport;
mod upstream;

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use testkit::temp_dir::TempDir;

use self::case::Case;
use super::memory_cgroup::MemoryCgroup;
use super::options::Machine;
use super::{Outcome, Report, Run};
use crate::external_programs::{capture_output, raise_fd_limit, require};
use crate::namespaces;

pub(super) fn run(run: &Run) -> Result<Outcome> {
    let search = &run.options.search;
    let is_emulated = run.options.machine != Machine::Host;
    let generate = |seed| Case::generate(seed, run.options.surge_seconds, is_emulated);
    if search.only_prints {
        let seed = search.first_seed.context("option --print needs --seed")?;
        println!("--case '{}'", serde_json::to_string(&generate(seed))?);
        return Ok(Outcome::Skipped("--print runs nothing".to_owned()));
    }
    let isolation = capture_output(Command::new("unshare").args(["--net", "--mount", "true"]));
    if let Err(error) = isolation.and_then(|_| MemoryCgroup::create(128 << 20)) {
        return Ok(Outcome::Skipped(format!("needs root for namespaces and cgroups: {error:#}")));
    }
    require("ip", "iproute2")?;
    // This process has the other end of each of the proxy's sockets, and the clients in its backlog.
    raise_fd_limit(case::DESCRIPTORS_MAX + 3000)?;
    // The first reader pays for the page cache, and unoptimized code would fill the cgroup.
    io::copy(&mut File::open(&run.binary)?, &mut io::sink())?;
    if let Some(case) = &search.case {
        let case = serde_json::from_str(case).context("option --case")?;
        return run_in_child(&run.binary, &case).map(Outcome::Ran);
    }
    let mut report = Report::default();
    let (first_seed, next_seed) = search.seed_source();
    let mut cases = 0;
    while let Some(seed) = next_seed() {
        let case = generate(seed);
        let started_at = Instant::now();
        let Report { measurements, problems } = run_in_child(&run.binary, &case)?;
        let verdict = match problems.is_empty() {
            true => "ok".to_owned(),
            false => format!("FAILED ({})", problems.join("; ")),
        };
        let figures = measurements.join("; ");
        let seconds = started_at.elapsed().as_secs();
        println!("{:<15} seed {seed} {verdict}: {case}; {figures} [{seconds} s]", "overload");
        report.expect(problems.is_empty(), || format!("seed {seed} failed"));
        cases += 1;
    }
    report.add_measurement(format!("{cases} cases from seed {first_seed}"));
    Ok(Outcome::Ran(report))
}

/// Runs a case in this process, which must be in new namespaces, and prints the report as JSON.
pub(super) fn run_isolated(binary: &Path, case: &str, cgroup: &Path) -> Result<()> {
    let report = phases::run(binary, &serde_json::from_str(case)?, cgroup)?;
    println!("{}", serde_json::to_string(&(report.measurements, report.problems))?);
    Ok(())
}

fn run_in_child(binary: &Path, case: &Case) -> Result<Report> {
    let cgroup = MemoryCgroup::create(case.limit_mib << 20)?;
    if case.swap_mib > 0 {
        cgroup.allow_swap(case.swap_mib << 20)?;
    }
    // Unlike `/tmp`, this directory is on a disk.
    let directory = TempDir::create_in(Path::new("/var/tmp"), "overload")?;
    let mut command = namespaces::rerun_command()?;
    command.env("TMPDIR", directory.path()).arg("--ferrovia").arg(binary);
    command.arg("--cgroup").arg(&cgroup.0).arg("--isolated-case").arg(serde_json::to_string(case)?);
    let output = command.output().context("setpriv")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    let (measurements, problems) = serde_json::from_slice(&output.stdout)?;
    Ok(Report { measurements, problems })
}
