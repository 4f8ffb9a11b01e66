//! The CPU time of a proxy for a single action, such as one request or one change.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use testkit::proxy_process::ProxyProcess;
use testkit::wait::wait_for;

use super::results::median;

/// Runs an action three times, and returns the median in milliseconds.
pub(super) fn median_cpu_millis(
    proxy: &ProxyProcess,
    action: impl Fn() -> Result<()>,
) -> Result<f64> {
    let times = (0..RUNS).map(|_| cpu_millis(proxy, &action));
    Ok(median(times.collect::<Result<_>>()?).unwrap_or_default())
}

/// Measures three times, with the number of the run from 1, and returns the least. A long action is
/// more likely than a short one to overlap with periodic work, which would count as its growth.
pub(super) fn least_of_runs(measure: impl FnMut(u64) -> Result<f64>) -> Result<f64> {
    let times = (1..=RUNS).map(measure).collect::<Result<Vec<_>>>()?;
    Ok(times.into_iter().fold(f64::INFINITY, f64::min))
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
pub(super) fn cpu_millis(proxy: &ProxyProcess, action: impl FnOnce() -> Result<()>) -> Result<f64> {
    let before = proxy.cpu_time_by_thread()?;
    action()?;
    let after = proxy.cpu_time_by_thread()?.into_iter();
    let spent =
        after.map(|(id, time)| time.saturating_sub(before.get(&id).copied().unwrap_or_default()));
    Ok(spent.sum::<Duration>().as_secs_f64() * 1e3)
}

const RUNS: u64 = 3;
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
const IDLE_TIME: Duration = Duration::from_millis(300);
