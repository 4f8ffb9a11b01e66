//! One node: its process, its disk and its clock.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use testkit::proxy_process::ProxyProcess;

use super::network::Host;
use crate::external_programs::capture_output;

pub(crate) struct Node {
    pub(crate) host: Host,
    pub(crate) is_control: bool,
    binary: PathBuf,
    directory: PathBuf,
    process: Mutex<Option<ProxyProcess>>,
    status: Mutex<Status>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Status {
    pub(crate) phase: Phase,
    /// The host has no node at the moment.
    pub(crate) is_absent: bool,
    /// Counts the faults that excuse a failed request.
    pub(crate) outage_count: usize,
    pub(crate) start_count: usize,
    pub(crate) round: RoundStatus,
}

/// What has happened to a node since the last convergence.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RoundStatus {
    pub(crate) is_disk_full: bool,
    /// Its data directory was emptied or replaced by an old copy.
    pub(crate) is_wiped: bool,
    /// Its process was replaced, and its disk may lack what the previous one had in memory.
    pub(crate) may_lose_state: bool,
    pub(crate) is_restarted: bool,
    /// All running control nodes may have been deployed with stale files.
    pub(crate) may_get_stale_files: bool,
    pub(crate) is_store_wiped: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Phase {
    /// Dead, frozen, or without its routes.
    #[default]
    Faulted,
    /// It has not served a request since the fault.
    Recovering,
    Serving,
}

impl Node {
    pub(crate) fn create(
        host: Host,
        is_control: bool,
        binary: &Path,
        root: &Path,
        disk_size: &str,
    ) -> Result<Self> {
        let (binary, directory) = (binary.to_owned(), root.join(&host.name));
        let (process, status) = Default::default();
        let node = Self { host, is_control, binary, directory, process, status };
        fs::create_dir_all(node.path("dynamic"))?;
        mount_disk(&node.path("disk"), disk_size)?;
        Ok(node)
    }

    pub(crate) fn name(&self) -> &str {
        &self.host.name
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Replaces a file atomically.
    pub(crate) fn write_file(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.path("new"), text)?;
        Ok(fs::rename(self.path("new"), self.path(name))?)
    }

    pub(crate) fn append_line(&self, name: &str, line: &str) -> Result<()> {
        let mut file = File::options().create(true).append(true).open(self.path(name))?;
        Ok(writeln!(file, "{}", line.trim_end())?)
    }

    pub(crate) fn remove_dynamic_files(&self) -> Result<()> {
        self.replace_directory("dynamic", None)
    }

    pub(crate) fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn process(&self) -> MutexGuard<'_, Option<ProxyProcess>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a command of the binary with this node's configuration.
    pub(crate) fn run_command(&self, args: &[&str]) -> Result<String> {
        capture_output(self.host.command().arg(&self.binary).args(args).arg(self.config_option()))
    }

    fn config_option(&self) -> String {
        format!("--configFile={}", self.path("static.yml").display())
    }

    /// Starts the process unless it is running. Each start has its own log.
    pub(crate) fn start(&self) -> Result<()> {
        if self.process().is_some() {
            return Ok(());
        }
        let starts = {
            let mut status = self.status();
            status.start_count += 1;
            status.round.is_restarted = true;
            status.start_count
        };
        let directory = self.path(&format!("start-{starts:03}"));
        fs::create_dir(&directory)?;
        let mut command = self.host.command();
        command.arg(format!("CHAOS_NODE={}", self.name()));
        if self.path("clock").exists() {
            command
                .arg(format!("LD_PRELOAD={}", find_libfaketime()?.display()))
                .arg(format!("FAKETIME_TIMESTAMP_FILE={}", self.path("clock").display()))
                .args(["FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1"])
                .arg("NO_FAKE_STAT=1");
        }
        command.arg(&self.binary).arg(self.config_option());
        *self.process() = Some(ProxyProcess::spawn(&mut command, &directory)?);
        Ok(())
    }

    /// Ends whichever fault keeps the process from serving.
    pub(crate) fn recover(&self) -> Result<()> {
        if self.status().phase == Phase::Faulted {
            self.host.signal("CONT")?;
            self.start()?;
            self.status().phase = Phase::Recovering;
        }
        Ok(())
    }

    fn begin_outage(&self) {
        let mut status = self.status();
        (status.phase, status.outage_count) = (Phase::Faulted, status.outage_count + 1);
    }

    pub(crate) fn kill(&self) -> Result<()> {
        self.begin_outage();
        self.record_process_replaced();
        let had_crashed = self.check_running();
        drop(self.process().take());
        while self.host.signal("KILL")? {}
        had_crashed
    }

    pub(crate) fn freeze(&self) -> Result<()> {
        self.begin_outage();
        self.host.signal("STOP").map(drop)
    }

    /// Runs a binary upgrade to its end. Requests must not fail meanwhile.
    pub(crate) fn upgrade(&self) -> Result<()> {
        let upgrades = || self.read_log().matches("serves now").count();
        let (before, started) = (upgrades(), Instant::now());
        self.record_process_replaced();
        self.status().round.is_restarted = true;
        self.process().as_ref().context("no process")?.signal("USR2")?;
        while upgrades() == before {
            let has_failed = self.read_log().contains("binary upgrade failed");
            ensure!(!has_failed && started.elapsed() < WAIT_TIMEOUT, "{}: no upgrade", self.name());
            thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    fn record_process_replaced(&self) {
        let round = &mut self.status().round;
        round.may_lose_state |= round.is_disk_full;
    }

    pub(crate) fn read_log(&self) -> String {
        self.process().as_ref().map(ProxyProcess::read_log).unwrap_or_default()
    }

    pub(crate) fn check_running(&self) -> Result<()> {
        let log = self.read_log();
        // After an upgrade, a supervisor replaces a process that crashes.
        if let Some(line) = log.lines().find(|it| it.contains("panicked") || it.contains("crashed"))
        {
            bail!("{} has crashed: {line}", self.name());
        }
        let is_running = self.process().as_mut().map_or(Ok(()), ProxyProcess::check_running);
        is_running.with_context(|| format!("{} has crashed", self.name()))
    }

    /// Without a call before its start, a node has the real clock.
    pub(crate) fn set_clock_offset(&self, offset_seconds: i64) -> Result<()> {
        self.write_file("clock", &format!("{offset_seconds:+}\n"))
    }

    pub(crate) fn fill_disk(&self) -> Result<()> {
        self.status().round.is_disk_full = true;
        let mut ballast = File::create(self.path(BALLAST_FILE))?;
        match io::copy(&mut io::repeat(1).take(64 << 20), &mut ballast) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            other => bail!("{}: the disk is not full: {other:?}", self.name()),
        }
    }

    pub(crate) fn free_disk(&self) -> Result<()> {
        File::create(self.path(BALLAST_FILE)).map(drop).context(BALLAST_FILE)
    }

    /// Copies the data directory as an operator would: again if a file vanishes meanwhile.
    pub(crate) fn back_up(&self) -> Result<()> {
        let copy = || self.replace_directory("backup", Some(DATA_DIR));
        copy().or_else(|_| copy()).or_else(|_| copy())
    }

    /// Replaces the data directory of a dead node by a copy of another one, or by an empty one.
    pub(crate) fn replace_data(&self, source: Option<&str>) -> Result<()> {
        let mut status = self.status();
        (status.round.is_wiped, status.round.may_lose_state) = (true, true);
        self.free_disk()?;
        self.replace_directory(DATA_DIR, source)
    }

    /// Runs `ferrovia backup`.
    pub(crate) fn save_archive(&self) -> Result<()> {
        self.run_command(&["backup", &self.path(ARCHIVE_FILE).to_string_lossy()]).map(drop)
    }

    /// Runs `ferrovia restore` on a dead node, with the backup of any node.
    pub(crate) fn restore_archive(&self, source: &Self) -> Result<()> {
        let mut status = self.status();
        (status.round.is_wiped, status.round.may_lose_state) = (true, true);
        self.free_disk()?;
        self.run_command(&["restore", &source.path(ARCHIVE_FILE).to_string_lossy()]).map(drop)
    }

    fn replace_directory(&self, name: &str, source: Option<&str>) -> Result<()> {
        let path = self.path(name);
        capture_output(Command::new("rm").arg("-rf").arg(&path))?;
        match source {
            Some(source) => {
                capture_output(Command::new("cp").arg("-a").arg(self.path(source)).arg(path))
            }
            None => capture_output(Command::new("mkdir").arg("--mode=700").arg(path)),
        }
        .map(drop)
    }
}

pub(crate) fn mount_disk(path: &Path, size: &str) -> Result<()> {
    fs::create_dir_all(path)?;
    let options = format!("size={size},mode=700");
    capture_output(Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(path))
        .map(drop)
}

pub(crate) fn find_libfaketime() -> Result<PathBuf> {
    let arch = std::env::consts::ARCH;
    let path = PathBuf::from(format!("/usr/lib/{arch}-linux-gnu/faketime/libfaketimeMT.so.1"));
    ensure!(path.exists(), "libfaketime is not installed (Debian package: libfaketime)");
    Ok(path)
}

pub(crate) const DATA_DIR: &str = "disk/data";
const ARCHIVE_FILE: &str = "backup.tar.gz";
const BALLAST_FILE: &str = "disk/ballast";
/// The limit of every wait. It is far more than a healthy cluster needs on a busy machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
