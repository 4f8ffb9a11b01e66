//! `cargo xtask sites`: the reference deployments on real engines, with drills under load.
//!
//! A [`script`] operates each site's engines. This module isolates it, and runs the [`drills`].
//! The [`load`] sends each kind of [`request`] through a [`target`] to the demo [`app`], also over
//! [`http2`], and yields an [`outcome`]. `scripts/sites/README.md` has the contract.

pub(crate) mod app;
mod drills;
mod http2;
mod load;
mod outcome;
mod request;
mod script;
mod target;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use testkit::temp_dir::TempDir;

use self::drills::DrillPlan;
use self::script::SiteScript;
use crate::cli_args::Options;
use crate::external_programs::{find_or_build_ferrovia, require};
use crate::namespaces;

pub(crate) const USAGE: &str = "\
usage: cargo xtask sites [NAME] [--drill LIST] [--seed N] [--short] [--ferrovia PATH] [--hold]
       cargo xtask sites outages[/ENGINE] [--ferrovia PATH] [--hold]
       cargo xtask sites trials[/NAME] [--ferrovia PATH] [--hold]

Sets up the sites of scripts/sites in network namespaces without an uplink, and runs drills under
load. Installs the engines from Debian and conda-forge. Needs root, iproute2 and micromamba.
`outages` breaks applications on each engine of scripts/sites/outages, and checks the alerts.
`trials` follows the manual with the platforms and applications of scripts/sites/trials.

  --drill LIST      rollout, update, rollback, broken-update, crash, power-loss, drain, reboot,
                    cold-start, or none; default: all. A rollback follows an update
  --seed N          decides the boot order of the cold start; default: random
  --short           end all uploads and WebSockets after 4 s, which speeds up shutdowns
  --ferrovia PATH   default: a release build of this workspace
  --hold            keep the site up afterwards, for debugging
";

/// The subdirectories whose scripts run only if named. They have their own clients and goals.
const GROUPS: [&str; 2] = ["outages", "trials"];
/// Tells a process inside the namespaces which site they belong to.
const SITE_ENV_VAR: &str = "FERROVIA_SITE";
/// Exists only in a site's private `/run`.
const ISOLATION_MARKER: &str = "/run/ferrovia-site";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let plan = DrillPlan::from_options(&mut options)?;
    let binary = options.take_path("--ferrovia")?;
    let must_hold = options.take_flag("--hold");
    let name = options.into_positional()?;
    if let Ok(name) = std::env::var(SITE_ENV_VAR) {
        let directory = std::env::var_os("SITE_DIR").context("SITE_DIR is not set")?;
        return run_inside(&SiteScript::new(&name, Path::new(&directory)), &plan, must_hold);
    }
    let group = name.as_deref().and_then(group_of).unwrap_or_default();
    let mut names = script::site_names(group)?;
    if let Some(name) = name.filter(|name| name != group) {
        ensure!(names.contains(&name), "unknown site {name:?}; choose from {}", names.join(", "));
        names = vec![name];
    }
    require("ip", "iproute2")?;
    let binary = find_or_build_ferrovia(binary.as_deref(), "release")?;
    names.retain(|name| {
        run_isolated(name, &binary).inspect_err(|error| eprintln!("{name}: {error:#}")).is_err()
    });
    ensure!(names.is_empty(), "failed sites: {}", names.join(", "));
    Ok(())
}

fn group_of(name: &str) -> Option<&'static str> {
    GROUPS.into_iter().find(|group| name.starts_with(group))
}

/// Installs a site's engines, and runs this command again in new namespaces.
fn run_isolated(name: &str, binary: &Path) -> Result<()> {
    let directory = TempDir::create("site")?;
    println!("{name}: starting in {}", directory.display());
    SiteScript::new(name, &directory).call("install_engines")?;
    let xtask = std::env::current_exe()?;
    let variables = [
        (SITE_ENV_VAR, Path::new(name)),
        ("SITE_DIR", directory.path()),
        ("FERROVIA", binary),
        ("XTASK", xtask.as_path()),
    ];
    let mut child = namespaces::rerun_command()?.envs(variables).spawn().context("setpriv")?;
    let variables = variables.map(|(name, value)| format!("{name}='{}'", value.display()));
    let enter = format!(
        "#!/bin/sh\nns=/proc/{}/ns\nexec nsenter --net=$ns/net --mount=$ns/mnt \
         --pid=$ns/pid_for_children env --chdir=\"$PWD\" {} \"$@\"\n",
        child.id(),
        variables.join(" ")
    );
    let written =
        fs::set_permissions(directory.write("enter", enter), fs::Permissions::from_mode(0o755));
    if !child.wait()?.success() {
        let directory = std::mem::ManuallyDrop::new(directory);
        bail!("the logs are in {}", directory.display());
    }
    Ok(written?)
}

fn run_inside(script: &SiteScript, plan: &DrillPlan, must_hold: bool) -> Result<()> {
    if std::process::id() == 1 {
        namespaces::ensure_isolated()?;
        script.call("create_network")?;
        fs::write(ISOLATION_MARKER, "")?;
        // Engines leave orphans, which a shell as PID 1 reaps.
        let mut shell = Command::new("bash");
        shell.args(["-c", "\"$@\"; exit", "init"]).arg(std::env::current_exe()?);
        shell.args(std::env::args_os().skip(1));
        return Err(shell.exec()).context("bash");
    }
    ensure!(Path::new(ISOLATION_MARKER).exists(), "this process is not in a site's namespaces");
    let hold = script.directory.join("hold");
    if hold.exists() {
        return plan.run(script);
    }
    let started_at = Instant::now();
    let result = script.call("up").and_then(|()| {
        println!("{}: up after {:.0?}", script.name, started_at.elapsed());
        plan.run(script)
    });
    if must_hold {
        if let Err(error) = &result {
            eprintln!("error: {error:#}");
        }
        fs::write(&hold, "")?;
        println!("holding until {} is removed", hold.display());
        while hold.exists() {
            std::thread::sleep(Duration::from_millis(500));
        }
    }
    result.and(script.call("tear_down"))
}
