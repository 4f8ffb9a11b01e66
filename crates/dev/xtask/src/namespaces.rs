//! Runs a command of this program in its own network, mount and PID namespaces.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use testkit::temp_dir::TempDir;

use crate::external_programs::run_shell;

/// Returns this process's command line in new namespaces. All processes and mounts end with them.
pub(crate) fn rerun_command() -> Result<Command> {
    let mut command = Command::new("setpriv");
    command
        .args(["--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--fork"])
        .args(["--mount-proc", "--kill-child"])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1));
    Ok(command)
}

/// Runs this command again in new namespaces, with more arguments and a new [`directory`], which
/// stays after a failure.
pub(crate) fn rerun_in_directory(name: &str, arguments: &[&OsStr]) -> Result<()> {
    let directory = TempDir::create(name)?;
    let status = rerun_command()?.args(arguments).env(DIRECTORY_ENV_VAR, &directory.0).status();
    if !status.context("setpriv")?.success() {
        let directory = std::mem::ManuallyDrop::new(directory);
        bail!("the run failed; the logs and data directories are in {}", directory.0.display());
    }
    Ok(())
}

/// Returns the directory of a process that [`rerun_in_directory`] has started.
pub(crate) fn directory() -> Option<PathBuf> {
    std::env::var_os(DIRECTORY_ENV_VAR).map(PathBuf::from)
}

/// Fails unless this process's namespaces are new and empty.
pub(crate) fn ensure_isolated() -> Result<()> {
    let links = run_shell("ip -oneline link")?;
    let is_isolated = std::process::id() == 1 && links.lines().all(|link| link.contains("DOWN"));
    ensure!(is_isolated, "this process is not in namespaces of its own");
    Ok(())
}

const DIRECTORY_ENV_VAR: &str = "FERROVIA_RUN_DIRECTORY";
