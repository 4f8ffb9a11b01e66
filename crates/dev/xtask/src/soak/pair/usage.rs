//! What the nodes use over time, and while they are idle.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::chaos::node::{DATA_DIR, Node};
use crate::chaos::site;
use crate::external_programs::capture_output;

const NAMES: [&str; 5] = ["memory, KiB", "descriptors", "threads", "metric series", "dataDir, KiB"];
/// The growth that counts as noise, for the figures that must level off.
const NOISE: [u64; 4] = [2048, 20, 2, 50];
type Figures = [u64; NAMES.len()];

/// The highest figures among the nodes, after each round.
#[derive(Default)]
pub(super) struct Usage(Vec<(Duration, Figures)>);

impl Usage {
    /// Also prints the figures, every few minutes.
    pub(super) fn sample(&mut self, nodes: &[Node], elapsed: Duration) -> Result<()> {
        let figures = read_figures(nodes)?;
        let period = |time: Duration| time.as_secs() / REPORT_INTERVAL.as_secs();
        if self.0.last().is_none_or(|(last, _)| period(*last) < period(elapsed)) {
            println!("minute {}: {}", elapsed.as_secs() / 60, describe(&figures));
        }
        self.0.push((elapsed, figures));
        Ok(())
    }

    /// Compares the medians of the last two quarters. The first half fills pools and caches.
    pub(super) fn find_growth(&self) -> Vec<String> {
        if self.0.last().is_none_or(|(elapsed, _)| *elapsed < JUDGED_TIME_MIN) {
            println!("the run is too short to judge growth");
            return Vec::new();
        }
        let [earlier, later] = [2, 3].map(|quarter| self.median(quarter));
        println!("third quarter: {}\nlast quarter: {}", describe(&earlier), describe(&later));
        let figures = NAMES.into_iter().zip(NOISE).zip(earlier.into_iter().zip(later));
        figures
            .filter(|((_, noise), (earlier, later))| *later > earlier + (earlier / 20).max(*noise))
            .map(|((name, _), (earlier, later))| format!("{name}: grows from {earlier} to {later}"))
            .collect()
    }

    /// `dataDir` cannot level off in a run: the journal grows until its compaction, and logouts,
    /// the traffic history and deleted objects take hours to reach their limits.
    pub(super) fn find_oversized_data_dir(&self) -> Option<String> {
        self.0.iter().find_map(|(elapsed, [.., size])| {
            let minutes = elapsed.as_secs() / 60;
            let bound = EDIT_HISTORY_KIB + DATA_DIR_KIB_PER_MINUTE * minutes;
            (*size > bound).then(|| format!("dataDir: {size} KiB after {minutes} minutes"))
        })
    }

    fn median(&self, quarter: usize) -> Figures {
        let samples = &self.0[quarter * self.0.len() / 4..(quarter + 1) * self.0.len() / 4];
        std::array::from_fn(|index| {
            let mut values = Vec::from_iter(samples.iter().map(|(_, figures)| figures[index]));
            values.sort_unstable();
            values[values.len() / 2]
        })
    }
}

/// The cost of the nodes without traffic.
pub(super) struct IdleCost {
    /// Of one core, for both nodes.
    cpu_percent: f64,
    figures: Figures,
}

impl IdleCost {
    pub(super) fn measure(nodes: &[Node]) -> Result<Self> {
        let cpu_time = || -> Result<Duration> {
            nodes.iter().map(|node| node.process().as_ref().context("no process")?.cpu_time()).sum()
        };
        let before = cpu_time()?;
        thread::sleep(IDLE_TIME);
        let cpu_percent = 100.0 * (cpu_time()? - before).div_duration_f64(IDLE_TIME);
        let figures = read_figures(nodes)?;
        println!("idle: {cpu_percent:.2}% of a core; {}", describe(&figures));
        Ok(Self { cpu_percent, figures })
    }

    /// Waits until CPU time, descriptors and threads are as before. Returns a problem otherwise.
    pub(super) fn wait_for_return(nodes: &[Node], before: &Self) -> Result<Option<String>> {
        let started = Instant::now();
        while started.elapsed() < RETURN_TIMEOUT {
            let Self { cpu_percent, figures } = Self::measure(nodes)?;
            let is_back = |index: usize| figures[index] <= before.figures[index] + NOISE[index];
            if cpu_percent <= before.cpu_percent * 1.25 + 0.1 && is_back(1) && is_back(2) {
                return Ok(None);
            }
        }
        Ok(Some(format!("the nodes are not as idle as before within {RETURN_TIMEOUT:?}")))
    }
}

fn read_figures(nodes: &[Node]) -> Result<Figures> {
    let mut highest = Figures::default();
    for node in nodes {
        let metrics = site::api_request(node, "/metrics", None)?.body;
        let disk = capture_output(Command::new("du").arg("-sk").arg(node.path(DATA_DIR)));
        let process = node.process();
        let process = process.as_ref().context("no process")?;
        let figures = [
            process.anonymous_bytes()? / 1024,
            process.open_fd_count()? as u64,
            process.thread_count()? as u64,
            metrics.lines().filter(|line| !line.starts_with('#')).count() as u64,
            // The command fails if a file vanishes under it.
            disk.ok().and_then(|it| it.split_whitespace().next()?.parse().ok()).unwrap_or(0),
        ];
        highest = std::array::from_fn(|index| highest[index].max(figures[index]));
    }
    Ok(highest)
}

fn describe(figures: &Figures) -> String {
    let parts = NAMES.iter().zip(figures).map(|(name, value)| format!("{name}: {value}"));
    Vec::from_iter(parts).join("; ")
}

/// The journal holds a record up to three times, and the history keeps 200 changes of 40 KiB.
const EDIT_HISTORY_KIB: u64 = 3 * 200 * 40;
/// Three times 30 KiB of logouts, and about 25 KiB each of traffic history and deleted objects.
const DATA_DIR_KIB_PER_MINUTE: u64 = 150;
const REPORT_INTERVAL: Duration = Duration::from_secs(5 * 60);
const JUDGED_TIME_MIN: Duration = Duration::from_secs(30 * 60);
const IDLE_TIME: Duration = Duration::from_secs(30);
/// The connections of vanished clients end within this time.
const RETURN_TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_is_a_problem_and_a_plateau_is_not() {
        let figures = |minute: u64| [50_000 + 500 * minute, 100 + minute.min(40), 9, 400, 100];
        let samples = (1..=90).map(|minute| (Duration::from_secs(60 * minute), figures(minute)));
        let problems = Usage(samples.collect()).find_growth();
        assert_eq!(problems, ["memory, KiB: grows from 78500 to 89500"]);
    }

    #[test]
    fn data_dir_may_grow_only_until_a_compaction() {
        let find = |compaction_minutes: u64| {
            let figures = |minute: u64| [0, 0, 0, 0, 400 * (minute % compaction_minutes)];
            let time = |minute: u64| Duration::from_secs(60 * minute);
            let samples = (1..=120).map(|minute| (time(minute), figures(minute)));
            Usage(samples.collect()).find_oversized_data_dir()
        };
        assert_eq!(find(60), None);
        assert_eq!(find(1000).as_deref(), Some("dataDir: 38800 KiB after 97 minutes"));
    }
}
