//! The final drain, in which each entry point can have its own timeout.

use std::sync::Arc;
use std::time::Duration;

use telemetry::metrics::LiveGauge;
use tokio::time::Instant;

use super::{ABORT_TIMEOUT, DRAIN_POLL_INTERVAL, DataPlane};
use crate::worker_pool::WorkerCommand;

impl DataPlane {
    /// Drains, and aborts the remaining connections after `grace`, or after the shorter timeout of
    /// their entry point. Returns their number.
    pub async fn shut_down(&self, grace: Duration, timeouts: &[(String, Duration)]) -> usize {
        let shorter = timeouts.iter().filter(|(_, timeout)| *timeout < grace);
        let mut aborts: Vec<_> =
            shorter.map(|(name, timeout)| self.plan_abort(name, *timeout)).collect();
        let left = tokio::select! {
            biased;
            left = self.drain(grace) => left,
            never = self.run_aborts(&mut aborts) => never,
        };
        let closed: usize = aborts.iter().map(EarlyAbort::closed_count).sum();
        if left > 0 {
            self.abort_all().await;
        }
        closed + left
    }

    fn plan_abort(&self, name: &str, timeout: Duration) -> EarlyAbort {
        let mut gauges = Vec::new();
        for (listener, open) in self.lock_listeners().iter() {
            if *listener.entry_point == *name {
                gauges.push(open.entry_point.connections.clone());
                gauges.extend(open.http3.iter().map(|group| group.entry_point.connections.clone()));
            }
        }
        EarlyAbort { entry_point: name.into(), timeout, gauges, count_at_timeout: None }
    }

    async fn run_aborts(&self, aborts: &mut [EarlyAbort]) -> ! {
        let started_at = Instant::now();
        loop {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
            for abort in &mut *aborts {
                let Some(overdue) = started_at.elapsed().checked_sub(abort.timeout) else {
                    continue;
                };
                // Repeat, because some tasks start waiting for something else.
                if abort.count_at_timeout.is_none() || overdue < ABORT_TIMEOUT {
                    abort.count_at_timeout = abort.count_at_timeout.or(Some(abort.open_count()));
                    let name = &abort.entry_point;
                    self.workers.broadcast(|_| WorkerCommand::CutEntryPoint(Arc::clone(name)));
                    self.socket_groups.abort_entry_point(name);
                }
            }
        }
    }
}

/// An entry point whose connections are aborted while others still drain.
struct EarlyAbort {
    entry_point: Arc<str>,
    timeout: Duration,
    gauges: Vec<LiveGauge>,
    count_at_timeout: Option<usize>,
}

impl EarlyAbort {
    fn open_count(&self) -> usize {
        self.gauges.iter().map(LiveGauge::value).sum()
    }

    fn closed_count(&self) -> usize {
        self.count_at_timeout.unwrap_or_default().saturating_sub(self.open_count())
    }
}
