//! CPU time, memory and file descriptors of the process, from proc(5).

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::ProxyProcess;

impl ProxyProcess {
    /// Returns the RSS. PSS would depend on other processes that run the same binary.
    pub fn resident_bytes(&self) -> Result<u64> {
        self.memory_bytes("Rss:")
    }

    /// Returns the resident heap and stacks, without the binary's pages, which the kernel may evict.
    pub fn anonymous_bytes(&self) -> Result<u64> {
        self.memory_bytes("Anonymous:")
    }

    fn memory_bytes(&self, label: &str) -> Result<u64> {
        let text = self.read_proc_file("smaps_rollup")?;
        let line = text.lines().find_map(|line| line.strip_prefix(label));
        let kilobytes = line.and_then(|line| line.split_whitespace().next());
        Ok(kilobytes.context("resident memory")?.parse::<u64>()? * 1024)
    }

    /// Returns the number of open file descriptors.
    pub fn open_fd_count(&self) -> Result<usize> {
        Ok(fs::read_dir(format!("/proc/{}/fd", self.pid()))?.count())
    }

    /// Returns the number of threads.
    pub fn thread_count(&self) -> Result<usize> {
        Ok(fs::read_dir(format!("/proc/{}/task", self.pid()))?.count())
    }

    /// Returns the total CPU time.
    pub fn cpu_time(&self) -> Result<Duration> {
        let [user, system] = self.cpu_times()?;
        Ok(user + system)
    }

    /// Returns the CPU time of each live thread. Unlike the total, it is not rounded to clock ticks.
    pub fn cpu_time_by_thread(&self) -> Result<HashMap<OsString, Duration>> {
        let mut times = HashMap::new();
        for task in fs::read_dir(format!("/proc/{}/task", self.pid()))? {
            let task = task?;
            // The thread may have exited.
            let stat = fs::read_to_string(task.path().join("schedstat")).unwrap_or_default();
            let nanos = stat.split_whitespace().next().and_then(|field| field.parse().ok());
            times.extend(nanos.map(|nanos| (task.file_name(), Duration::from_nanos(nanos))));
        }
        Ok(times)
    }

    /// Returns the voluntary context switches of each live thread, as a count of wakeups.
    pub fn wakeups_by_thread(&self) -> Result<HashMap<OsString, u64>> {
        let mut counts = HashMap::new();
        for task in fs::read_dir(format!("/proc/{}/task", self.pid()))? {
            let task = task?;
            // The thread may have exited.
            let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
            let line =
                status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
            let count = line.and_then(|count| count.trim().parse::<u64>().ok());
            counts.extend(count.map(|count| (task.file_name(), count)));
        }
        Ok(counts)
    }

    /// Returns the user CPU time.
    pub fn user_time(&self) -> Result<Duration> {
        Ok(self.cpu_times()?[0])
    }

    /// Returns the longest total run queue wait of any thread.
    pub fn max_run_queue_wait(&self) -> Result<Duration> {
        let mut longest = 0;
        for task in fs::read_dir(format!("/proc/{}/task", self.pid()))? {
            // Fields: run time, wait time (both in nanoseconds) and time slices. The thread may
            // have exited.
            let stat = fs::read_to_string(task?.path().join("schedstat")).unwrap_or_default();
            let waited = stat.split_whitespace().nth(1).and_then(|field| field.parse().ok());
            longest = longest.max(waited.unwrap_or(0));
        }
        Ok(Duration::from_nanos(longest))
    }

    /// Sets a soft resource limit with prlimit(1), such as `nofile`.
    pub fn set_rlimit(&self, resource: &str, soft: &str) -> Result<()> {
        let done = Command::new("prlimit")
            .args(["--pid", &self.pid().to_string(), &format!("--{resource}={soft}:")])
            .status()
            .context("prlimit")?;
        ensure!(done.success(), "failed to set limit {resource} to {soft}");
        Ok(())
    }

    fn cpu_times(&self) -> Result<[Duration; 2]> {
        parse_cpu_times(&self.read_proc_file("stat")?).context("CPU time")
    }

    fn read_proc_file(&self, file: &str) -> Result<String> {
        let path = format!("/proc/{}/{file}", self.pid());
        fs::read_to_string(&path).context(path)
    }
}

/// Parses user and system time from `/proc/PID/stat`: fields 14 and 15.
fn parse_cpu_times(stat: &str) -> Option<[Duration; 2]> {
    // The second field is the parenthesized command name, which may contain spaces and parentheses.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let mut time =
        || Some(Duration::from_millis(fields.next()?.parse::<u64>().ok()? * TICK_MILLIS));
    Some([time()?, time()?])
}

/// The kernel reports times in hundredths of a second, regardless of its own tick rate.
const TICK_MILLIS: u64 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_times_are_parsed_despite_parentheses_in_the_process_name() {
        let line = "77 (a) b (c)) S 12 77 77 0 -1 4194560 5 0 0 0 41 42 0 0 20 0 1 0 9 1 1";
        assert_eq!(parse_cpu_times(line), Some([410, 420].map(Duration::from_millis)));
        assert_eq!(parse_cpu_times("77 (short) S 12"), None);
    }
}
