//! Starts, monitors, signals and stops the process under test.

mod resource_usage;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::wait::{eventually_within, wait_for};

/// A running process. It is killed on drop, and prints its log if the test is failing.
#[derive(Debug)]
pub struct ProxyProcess {
    child: Child,
    log_path: PathBuf,
}

impl ProxyProcess {
    /// Starts `binary` with a static configuration file. Its output goes to `proxy.log` in
    /// `directory`.
    pub fn start(binary: &Path, static_file: &Path, directory: &Path) -> Result<Self> {
        let mut command = isolated_command(binary);
        command.arg(format!("--configFile={}", static_file.display()));
        Self::spawn_with_own_state(&mut command, directory)
    }

    /// Like [`Self::spawn`], but moves Ferrovia's default `dataDir` into `directory`. As root, tests
    /// would otherwise share their state with each other and with an installed Ferrovia.
    pub fn spawn_with_own_state(command: &mut Command, directory: &Path) -> Result<Self> {
        command.env("STATE_DIRECTORY", std::path::absolute(directory.join("var"))?);
        Self::spawn(command, directory)
    }

    /// Runs any program in a directory. Its output goes to `proxy.log` there.
    pub fn spawn(command: &mut Command, directory: &Path) -> Result<Self> {
        let log_path = directory.join("proxy.log");
        let output = File::create(&log_path).with_context(|| log_path.display().to_string())?;
        let child = command
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("starting {}", command.get_program().display()))?;
        Ok(Self { child, log_path })
    }

    /// Waits until `is_ready` holds. Fails on timeout, or if the process exits first.
    pub fn await_ready(&mut self, timeout: Duration, is_ready: impl Fn() -> bool) -> Result<()> {
        let ready = wait_for("the process to become ready", timeout, || {
            ensure!(self.child.try_wait()?.is_none(), "the process exited");
            Ok(is_ready().then_some(()))
        });
        ready.with_context(|| self.log_tail())
    }

    /// Waits until a condition holds. Panics on timeout, or if the process exits first.
    #[track_caller]
    pub fn wait_until(
        &mut self,
        what: &str,
        timeout: Duration,
        mut condition: impl FnMut() -> bool,
    ) {
        eventually_within(what, timeout, || {
            self.check_running().expect(what);
            condition()
        });
    }

    /// Fails with the tail of the log if the process has exited.
    pub fn check_running(&mut self) -> Result<()> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("the proxy exited with {status}:\n{}", self.log_tail()),
        }
    }

    /// Sends a signal, named without `SIG`.
    pub fn signal(&self, name: &str) -> Result<()> {
        send_signal(self.pid(), name)
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        wait_for("the process to exit", timeout, || Ok(self.child.try_wait()?))
    }

    /// Sends SIGTERM, and fails unless the process exits in time with code 0.
    pub fn stop(mut self) -> Result<()> {
        self.check_running()?;
        self.signal("TERM")?;
        let status = self.wait(STOP_TIMEOUT).context("after SIGTERM")?;
        ensure!(status.success(), "after SIGTERM: {status}:\n{}", self.log_tail());
        Ok(())
    }

    /// Returns the PID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns all output of the process.
    pub fn read_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log_path).unwrap_or_default()).into_owned()
    }

    /// Returns the last lines of output.
    pub fn log_tail(&self) -> String {
        let log = self.read_log();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

impl Drop for ProxyProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.log_path.display(), self.read_log());
        }
        // After a binary upgrade, a child of the original process serves traffic.
        let others = descendants(self.pid());
        let _ = self.child.kill();
        let _ = self.child.wait();
        for pid in others {
            let _ = send_signal(pid, "KILL");
        }
    }
}

/// Sends a signal, named without `SIG`.
pub fn send_signal(pid: u32, name: &str) -> Result<()> {
    // Every shell has this command, but a minimal system has no such program.
    let sent = Command::new("sh").args(["-c", &format!("kill -s {name} {pid}")]).output()?;
    ensure!(sent.status.success(), "failed to send signal {name} to process {pid}");
    Ok(())
}

/// Returns a command that inherits neither Traefik's options nor an HTTP proxy.
pub fn isolated_command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars() {
        let upper = name.to_uppercase();
        if upper.starts_with("TRAEFIK_") || upper.ends_with("_PROXY") {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the PIDs of all descendants that `/proc` lists.
fn descendants(process: u32) -> Vec<u32> {
    let path = format!("/proc/{process}/task/{process}/children");
    let children = fs::read_to_string(path).unwrap_or_default();
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    children.flat_map(|child| [child].into_iter().chain(descendants(child))).collect()
}

const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const LOG_TAIL_LINES: usize = 15;
