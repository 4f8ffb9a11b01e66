//! The CPU time of a proxy for a single action, such as one request or one change.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use testkit::proxy_process::ProxyProcess;
use testkit::wait::wait_for;

use super::results::median;

/// Runs an action three times, with the number of the run from 1, and returns the median in
/// milliseconds.
pub(super) fn median_cpu_millis(
    proxy: &ProxyProcess,
    action: impl FnMut(u64) -> Result<()>,
) -> Result<f64> {
    Ok(median(time_runs(proxy, action)?).unwrap_or_default())
}

/// Like [`median_cpu_millis`], but returns the cheapest run. A long action is more likely than a
/// short one to overlap with periodic work, such as site checks, which would count as its growth.
pub(super) fn least_cpu_millis(
    proxy: &ProxyProcess,
    action: impl FnMut(u64) -> Result<()>,
) -> Result<f64> {
    Ok(time_runs(proxy, action)?.into_iter().fold(f64::INFINITY, f64::min))
}

fn time_runs(proxy: &ProxyProcess, mut action: impl FnMut(u64) -> Result<()>) -> Result<Vec<f64>> {
    (1..=RUNS).map(|run| cpu_millis(proxy, || action(run))).collect()
}

/// Waits until the proxy uses less than a hundredth of a core.
pub(super) fn wait_until_idle(proxy: &ProxyProcess) -> Result<()> {
    wait_for("an idle proxy", TIMEOUT, || {
        let pause = || {
            sleep(IDLE_TIME);
            Ok(())
        };
        let is_idle = cpu_millis(proxy, pause)? < IDLE_TIME.as_secs_f64() * 10.0;
        Ok(is_idle.then_some(()))
    })
}

/// Adds up the threads, because the total of a process has a resolution of 10 ms. The runtime keeps
/// an idle thread for ten seconds, so none that has worked is missing.
fn cpu_millis(proxy: &ProxyProcess, action: impl FnOnce() -> Result<()>) -> Result<f64> {
    let before = proxy.cpu_time_by_thread()?;
    action()?;
    let after = proxy.cpu_time_by_thread()?.into_iter();
    let spent =
        after.map(|(id, time)| time.saturating_sub(before.get(&id).copied().unwrap_or_default()));
    Ok(spent.sum::<Duration>().as_secs_f64() * 1e3)
}

pub(super) const RUNS: u64 = 3;
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
const IDLE_TIME: Duration = Duration::from_millis(300);
