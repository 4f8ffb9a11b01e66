//! The memory limit, and the measures of saturation for metrics and the API.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use telemetry::saturation::InFlightRequest;

use super::DataPlane;
use crate::overload::monitor;
use crate::overload::state::MemoryStatus;
use crate::worker_pool::WorkerCommand;

impl DataPlane {
    /// Sheds load from now on, to stay within this limit and those of the cgroup and the machine.
    ///
    /// # Errors
    /// If the monitor's thread cannot be created.
    pub fn limit_memory(&self, configured_bytes: Option<u64>) -> io::Result<()> {
        monitor::configure(&self.workers, configured_bytes)
    }

    /// Turns load shedding off or on. Memory is measured either way.
    pub fn disable_load_shedding(&self, is_disabled: bool) {
        self.workers.overload.is_disabled.store(is_disabled, Ordering::Relaxed);
    }

    /// Returns `None` if this system does not report memory use.
    pub fn memory_status(&self) -> Option<MemoryStatus> {
        self.workers.overload.status.load().as_deref().copied()
    }

    /// Returns the share of the last second that each worker has spent on a CPU.
    pub fn worker_utilizations(&self) -> impl Iterator<Item = f64> {
        self.workers.utilizations()
    }

    /// Returns the oldest requests of each service. It blocks, and skips a worker that is stuck.
    pub fn oldest_requests(&self) -> Vec<InFlightRequest> {
        let (sender, replies) = mpsc::channel();
        self.workers.broadcast(|_| WorkerCommand::ListOldest(sender.clone()));
        drop(sender);
        let deadline = Instant::now() + LIST_TIMEOUT;
        let next = || replies.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
        std::iter::from_fn(next).flatten().collect()
    }
}

const LIST_TIMEOUT: Duration = Duration::from_millis(500);
