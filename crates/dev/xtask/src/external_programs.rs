//! Finds, builds and starts external programs.

use std::env;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use testkit::proxy_process::ProxyProcess;

/// The command line that starts a program: its path, optionally preceded by a loader and its
/// arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Executable(pub(crate) Vec<String>);

/// Space-separated arguments, and environment variables.
pub(crate) type Invocation = (&'static str, &'static [(&'static str, &'static str)]);

impl Executable {
    pub(crate) fn from_path(path: &Path) -> Self {
        Self(vec![path.display().to_string()])
    }

    /// Starts the program in a directory, optionally pinned to a core. The kernel kills it when
    /// the calling thread exits.
    pub(crate) fn start(
        &self,
        (args, env): Invocation,
        directory: &Path,
        core: Option<usize>,
    ) -> Result<ProxyProcess> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]);
        if let Some(core) = core {
            command.args(["taskset", "-c", &core.to_string()]);
        }
        ProxyProcess::spawn(
            command.args(&self.0).args(args.split(' ')).envs(env.iter().copied()),
            directory,
        )
    }
}

/// Returns the binary at `path`, or builds the workspace's binary with `profile`.
pub(crate) fn find_or_build_ferrovia(path: Option<&Path>, profile: &str) -> Result<PathBuf> {
    if let Some(path) = path {
        ensure!(is_executable(path), "{} is not an executable", path.display());
        return Ok(path.to_owned());
    }
    eprintln!("building ferrovia with the profile {profile}");
    let mut build = cargo_command();
    build.args(["build", "--quiet", "--package", "ferrovia", "--profile", profile]);
    if profile == "quick" {
        // With this feature, it is the binary that the tests have built.
        build.args(["--features", "tokio/test-util"]);
    }
    let built = build.status().context("cargo")?;
    ensure!(built.success(), "failed to build ferrovia");
    let target = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    Ok(workspace_root().join(target).join(profile).join("ferrovia"))
}

/// Returns a command that runs Cargo in the workspace.
pub(crate) fn cargo_command() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(workspace_root());
    command
}

/// Runs a script, and returns its output. It stops at the first error.
pub(crate) fn run_shell(script: &str) -> Result<String> {
    let script = format!("PATH=$PATH:/usr/sbin\n{script}");
    capture_output(Command::new("sh").args(["-ec", &script]))
}

pub(crate) fn capture_output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Finds a program on PATH.
pub(crate) fn find_on_path(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    // Debian installs servers in sbin, which a user's PATH may lack.
    env::split_paths(&path)
        .chain(["/usr/sbin".into(), "/usr/local/sbin".into()])
        .map(|directory| directory.join(name))
        .find(|file| is_executable(file))
}

/// Fails unless a program is on PATH.
pub(crate) fn require(name: &str, package: &str) -> Result<()> {
    ensure!(find_on_path(name).is_some(), "{name} is not installed (Debian package: {package})");
    Ok(())
}

pub(crate) fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}

/// The root of the workspace.
pub(crate) fn workspace_root() -> PathBuf {
    // Prefer the runtime value, because the binary may have been built in another checkout.
    let manifest = env::var_os("CARGO_MANIFEST_DIR");
    let xtask = manifest.map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    xtask.ancestors().nth(3).map(Path::to_owned).unwrap_or_default()
}

/// Raises the open file limit of this process and its children to `count`.
pub(crate) fn raise_fd_limit(count: u64) -> Result<()> {
    let limits = fs::read_to_string("/proc/self/limits").context("/proc/self/limits")?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    let soft = line.and_then(|line| line.split_whitespace().next());
    if soft.is_some_and(|soft| soft == "unlimited" || soft.parse().is_ok_and(|n: u64| n >= count)) {
        return Ok(());
    }
    // `N:` raises only the soft limit, which needs no privilege up to the hard limit.
    let pid = std::process::id().to_string();
    for limit in [format!("{count}:"), format!("{count}:{count}")] {
        let raised = Command::new("prlimit")
            .args(["--pid", &pid, &format!("--nofile={limit}")])
            .stderr(Stdio::null())
            .status()
            .context("prlimit")?;
        if raised.success() {
            return Ok(());
        }
    }
    bail!("failed to raise the open file limit to {count}; run `ulimit -n {count}` first")
}
