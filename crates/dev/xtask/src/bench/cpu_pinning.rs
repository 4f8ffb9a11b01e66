//! CPU pinning: one core for the proxy under test, one for everything else.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};

/// The cores of a benchmark.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cores {
    pub(super) proxy: usize,
    pub(super) load_generator: usize,
}

impl Cores {
    /// Picks the first two cores that this process may use and pins the process to the second.
    pub(super) fn select_and_pin() -> anyhow::Result<Self> {
        let allowed = allowed_cores()?;
        let &[proxy, load_generator, ..] = allowed.as_slice() else {
            bail!("two CPU cores are required, but this process may use only {allowed:?}");
        };
        taskset(&["-a", "-p", "-c", &load_generator.to_string(), &std::process::id().to_string()])?;
        Ok(Self { proxy, load_generator })
    }

    /// Lets the threads that `spawn` starts use both cores. Only for the main thread.
    pub(super) fn spawn_on_both<T>(
        self,
        spawn: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let both = format!("{},{}", self.proxy, self.load_generator);
        taskset(&["-p", "-c", &both, &std::process::id().to_string()])?;
        let spawned = spawn();
        pin_thread(self.load_generator)?;
        spawned
    }
}

/// Moves the calling thread to a core.
pub(super) fn pin_thread(core: usize) -> anyhow::Result<()> {
    let task = fs::read_link("/proc/thread-self").context("/proc/thread-self")?;
    let id = task.file_name().context("a thread ID")?.to_string_lossy();
    taskset(&["-p", "-c", &core.to_string(), &id])
}

/// Replaces the system call, because this crate has no unsafe code.
fn taskset(arguments: &[&str]) -> anyhow::Result<()> {
    let pinned = Command::new("taskset").args(arguments).output().context("taskset")?;
    if !pinned.status.success() {
        bail!("taskset: {}", String::from_utf8_lossy(&pinned.stderr).trim());
    }
    Ok(())
}

/// Returns a command that runs a load generator on one core. It is killed when this process exits
/// or the time limit expires.
pub(super) fn pinned_command(core: usize, limit_seconds: u64, program: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["-k", "1", &limit_seconds.to_string()]).args([
        "setpriv",
        "--pdeathsig",
        "KILL",
        "taskset",
        "-c",
        &core.to_string(),
        program,
    ]);
    command
}

/// Returns a core's total non-idle time since boot.
pub(super) fn busy_time(core: usize) -> anyhow::Result<Duration> {
    let stat = fs::read_to_string("/proc/stat").context("/proc/stat")?;
    let ticks = busy_ticks(&stat, core).with_context(|| format!("/proc/stat: core {core}"))?;
    Ok(Duration::from_millis(ticks * 10))
}

/// See proc_stat(5); guest time is part of user time.
fn busy_ticks(stat: &str, core: usize) -> Option<u64> {
    let name = format!("cpu{core}");
    let mut lines = stat.lines().map(str::split_whitespace);
    let line = lines.find_map(|mut line| (line.next()? == name).then_some(line))?;
    let ticks: Vec<u64> = line.map_while(|word| word.parse().ok()).collect();
    let &[user, nice, system, _idle, _iowait, irq, softirq, steal, ..] = ticks.as_slice() else {
        return None;
    };
    Some(user + nice + system + irq + softirq + steal)
}

/// Returns the cores that this process may use.
fn allowed_cores() -> anyhow::Result<Vec<usize>> {
    let status = fs::read_to_string("/proc/self/status").context("/proc/self/status")?;
    let allowed = status
        .lines()
        .find_map(|line| line.strip_prefix("Cpus_allowed_list:"))
        .context("/proc/self/status: Cpus_allowed_list is missing")?;
    parse_list(allowed)
}

/// Parses the kernel's CPU list format: `0-3,8`.
fn parse_list(list: &str) -> anyhow::Result<Vec<usize>> {
    let mut cores = Vec::new();
    for part in list.trim().split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let read = |core: &str| core.parse().with_context(|| format!("CPU list {list:?}"));
        let (first, last): (usize, usize) = (read(first)?, read(last)?);
        cores.extend(first..=last);
    }
    Ok(cores)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(list: &str, expected: Option<&[usize]>) {
        assert_eq!(parse_list(list).ok().as_deref(), expected, "{list}");
    }

    #[test]
    fn cpu_list_parses_ranges_and_single_cores() {
        check("\t0-3,8\n", Some(&[0, 1, 2, 3, 8]));
        check("5", Some(&[5]));
        check("x-2", None);
        check("", None);
    }

    #[test]
    fn busy_ticks_exclude_idle_and_iowait() {
        let stat = "cpu 9 9 9 9 9 9 9 9 9 9\ncpu0 1 2 3 400 500 6 7 8 0 0\ncpu1 1 1\nintr 5\n";
        assert_eq!(busy_ticks(stat, 0), Some(27));
        assert_eq!(busy_ticks(stat, 1), None);
        assert_eq!(busy_ticks(stat, 2), None);
    }
}
